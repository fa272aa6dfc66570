package ledger_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/index"
)

// BenchmarkDisk measures the bytes of a token's transfer in each table after a compaction, in the closed files
// and in a snapshot, and its processor time in each stage. The transfers are between 1,000 accounts.
//
//	go test ./ledger -run '^$' -bench Disk/rules=7/block=100$ -benchtime 1000000x
func BenchmarkDisk(b *testing.B) {
	for _, rules := range []uint32{genesis.OldestRules, 7} {
		for _, block := range []int{1, 100, 1000} {
			b.Run(fmt.Sprintf("rules=%d/block=%d", rules, block), func(b *testing.B) { measureDisk(b, rules, block) })
		}
	}
}

func measureDisk(b *testing.B, rules uint32, block int) {
	g, token := testGenesis(), address(-1)
	g.Network.Rules = map[string]uint32{ledger.App: rules}
	logger := program.New().Push(32).Push(36).Push0().Op(gethvm.CALLDATACOPY).Push(4).Op(gethvm.CALLDATALOAD, gethvm.CALLER).
		Push(index.TransferTopic).Push(32).Push0().Op(gethvm.LOG3)
	g.Alloc[token] = types.Account{Code: logger.Bytes(), Nonce: 1, Balance: new(big.Int)}
	files := must(filestore.Open(b.TempDir(), filestore.Options{Format: *ledger.Kind().Files}))
	l := must(ledger.Open(b.TempDir(), g, ledger.Options{Files: files, Catalog: true, StateHistory: 128}.WithFileBytes(min(b.N*10, 8<<20))))
	defer l.Close()

	var nonces [1000]uint64
	log, rng := apptest.NewLog(must(g.NetworkID())), rand.New(rand.NewPCG(1, 2))
	for done := 0; done < b.N; done += block {
		var raws [][]byte
		for range block {
			from, to := rng.IntN(len(nonces)), crypto.Keccak256(fmt.Append(nil, rng.IntN(len(nonces))))[:common.AddressLength]
			data := common.FromHex(fmt.Sprintf("a9059cbb%064x%064x", to, rng.IntN(1000)))
			raws = append(raws, sign(from, &types.DynamicFeeTx{ChainID: big.NewInt(1337), Nonce: nonces[from], Gas: 30_000, To: &token, Data: data}))
			nonces[from]++
		}
		log.Now = func() uint64 { return 1_700_000_000_000 + uint64(done/block)*60_000 }
		log.Put(consensus.Record{App: ledger.App, Payload: batch.Encode(raws)})
	}
	before := cpuTime(b)
	report := func(stage string) {
		b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), stage+"-ns/op")
		before = cpuTime(b)
	}
	for _, e := range must(log.Follow(b.Context(), 1, b.N)) {
		must(l.Apply(b.Context(), apptest.Unbatched(e)))
	}
	require.NoError(b, errors.Join(l.Drain(b.Context()), l.Database().Compact(nil, nil)))
	report("apply")
	if size := 0; rules > genesis.OldestRules {
		require.NoError(b, errors.Join(l.CloseFiles(), l.Database().Compact(nil, nil)))
		report("close")
		for _, f := range l.Files().Closed {
			size += len(must(files.Load(b.Context(), f)))
		}
		report("verify")
		b.ReportMetric(float64(size)/float64(max(1, l.Files().Next-1))/float64(block), "files-B/op")
	}
	for stage, topics := range map[string][][]common.Hash{"all-logs": nil, "one-sender": {nil, {common.BytesToHash(address(0).Bytes())}}} {
		_, _, err := l.SearchLogs(b.Context(), index.LogQuery{To: headNumber(l), Topics: topics})
		require.NoError(b, err)
		report(stage)
	}
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(b, l, &snapshot)
	b.ReportMetric(float64(snapshot.Len())/float64(b.N), "snapshot-B/op")
	for name, tables := range map[string]string{"headers": "hH", "blocks": "br", "lookups": "l\xf9", "postings": "\xf1", "catalog": "\xf3", "senders": "\xf6"} {
		size := uint64(0)
		for _, table := range []byte(tables) {
			size += must(l.Database().DiskUsage([]byte{table}, []byte{table + 1}))
		}
		b.ReportMetric(float64(size)/float64(b.N), name+"-B/op")
	}
}
