package ledger_test

import (
	"encoding/binary"
	"fmt"
	"math/big"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
)

// BenchmarkCatchUp measures how fast a ledger replays an existing log with one transfer per block.
// Such blocks are the most expensive way to order transactions, and typical of an idle chain. On a
// busy machine, cpu-ms/block is more reliable than the wall time.
//
//	go test ./ledger -run '^$' -bench CatchUp -benchtime 20000x
func BenchmarkCatchUp(b *testing.B) {
	catchUp(b, ledger.Options{}, 1, transferEther)
}

// BenchmarkCatalog measures the cost of the catalog in the same way: with transfers of ether, and
// with a token that only logs its transfers, each to another account. The second number counts
// transactions in a block.
//
//	go test ./ledger -run '^$' -bench Catalog/token-100 -benchtime 200x -count 10
func BenchmarkCatalog(b *testing.B) {
	for name, data := range map[string]func(int) *types.DynamicFeeTx{"ether": transferEther, "token": transferToken} {
		for _, txs := range []int{1, 100} {
			b.Run(fmt.Sprintf("%s-%d/off", name, txs), func(b *testing.B) { catchUp(b, ledger.Options{}, txs, data) })
			b.Run(fmt.Sprintf("%s-%d/on", name, txs), func(b *testing.B) { catchUp(b, ledger.Options{Catalog: true}, txs, data) })
		}
	}
}

func transferEther(i int) *types.DynamicFeeTx {
	to := address((i + 1) % accounts)
	return &types.DynamicFeeTx{Gas: 21_000, To: &to, Value: big.NewInt(1)}
}

func transferToken(i int) *types.DynamicFeeTx {
	if i == 0 {
		return &types.DynamicFeeTx{Gas: 200_000, Data: program.New().ReturnViaCodeCopy(tokenCode()).Bytes()}
	}
	token, to := crypto.CreateAddress(address(0), 0), crypto.Keccak256Hash(big.NewInt(int64(i)).Bytes())
	return &types.DynamicFeeTx{Gas: 50_000, To: &token, Data: append(make([]byte, 32), to[:]...)}
}

// catchUp replays b.N blocks.
func catchUp(b *testing.B, opts ledger.Options, transactions int, data func(i int) *types.DynamicFeeTx) {
	log := apptest.NewLog(networkID(b))
	for block := range b.N {
		var raws [][]byte
		for i := block * transactions; i < (block+1)*transactions; i++ {
			tx := data(i)
			tx.ChainID, tx.Nonce, tx.GasFeeCap, tx.GasTipCap = big.NewInt(1337), uint64(i/accounts), new(big.Int), new(big.Int)
			raws = append(raws, sign(i%accounts, tx))
		}
		log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(block + 1)}, Payload: batch.Encode(raws)})
	}
	opts.CacheBytes = 128 << 20
	l := open(b, b.TempDir(), opts)
	used := timeReplay(b, l, log)
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "blocks/s")
	b.ReportMetric(used.Seconds()*1000/float64(b.N), "cpu-ms/block")
	require.NoError(b, l.Close())
}

// timeReplay times how a ledger replays a log of b.N blocks, and returns the processor time of all
// cores.
func timeReplay(b *testing.B, l *ledger.Ledger, log *apptest.Log) time.Duration {
	b.ResetTimer()
	before := cpuTime(b)
	applier, stop := apptest.Start(b, log, ledger.App, l, true)
	require.NoError(b, applier.WaitApplied(b.Context(), consensus.LSN(b.N)))
	require.NoError(b, l.Drain(b.Context()))
	used := cpuTime(b) - before
	b.StopTimer()
	stop()
	require.EqualValues(b, b.N, l.CurrentHeader().Number.Uint64())
	return used
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkGrowth measures blocks of 200 transfers to random accounts, in a state of 10,000 and of
// 1,000,000 accounts. The accounts are part of the genesis, which takes some minutes to make.
//
//	go test ./ledger -run '^$' -bench Growth -benchtime 1000x
func BenchmarkGrowth(b *testing.B) {
	const transfers = 200
	for _, accounts := range []int{10_000, 1_000_000} {
		b.Run(fmt.Sprintf("accounts=%d", accounts), func(b *testing.B) {
			receiver := func(i int) common.Address {
				return common.BytesToAddress(crypto.Keccak256(binary.BigEndian.AppendUint64(nil, uint64(i))))
			}
			g := testGenesis()
			for i := range accounts {
				g.Alloc[receiver(i)] = types.Account{Balance: big.NewInt(1)}
			}
			l, err := ledger.Open(b.TempDir(), g, ledger.Options{})
			require.NoError(b, err)
			defer func() { require.NoError(b, l.Close()) }()
			id, err := g.NetworkID()
			require.NoError(b, err)
			log, rng, sender, signer := apptest.NewLog(id), rand.New(rand.NewPCG(1, 2)), key(0), types.LatestSignerForChainID(big.NewInt(1337))
			for n := range b.N {
				raws := make([][]byte, transfers)
				for i := range raws {
					to := receiver(rng.IntN(accounts))
					tx := types.MustSignNewTx(sender, signer, &types.DynamicFeeTx{
						ChainID: big.NewInt(1337), Nonce: uint64(n*transfers + i), Gas: 21_000, GasFeeCap: new(big.Int), GasTipCap: new(big.Int), To: &to, Value: big.NewInt(1),
					})
					raws[i], err = tx.MarshalBinary()
					require.NoError(b, err)
				}
				log.Put(consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: uint64(n + 1)}, Payload: batch.Encode(raws)})
			}
			used := timeReplay(b, l, log)
			b.ReportMetric(float64(b.N*transfers)/b.Elapsed().Seconds(), "tx/s")
			b.ReportMetric(used.Seconds()*1e6/float64(b.N*transfers), "cpu-µs/tx")
		})
	}
}
