package topicsources

import (
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/topics"
	"ledgerd/ledger"
	"ledgerd/node/config"
	"ledgerd/node/devkeys"
	"ledgerd/node/ethrpc"
	"ledgerd/test/testenv"
)

// The contracts of these tests take a count and a first topic. Each log has the count that remains.
const (
	threeTopics = "0x5f355b805f52803360203560205fa3600190038060025700"
	fourTopics  = "0x5f355b805f5280803360203560205fa4600190038060025700"
	noTopics    = "0x5f355b5f5fa0600190038060025700"
	reverts     = "0x60205ffd"
)

var (
	transfer = crypto.Keccak256Hash([]byte("Transfer(address,address,uint256)"))
	sender   = strings.ToLower(devkeys.Addresses()[0].Hex())
)

func addressOf(code string) string { return hexutil.Encode(crypto.Keccak256([]byte(code))[:20]) }

// startChain returns a chain with the contracts, which makes blocks only on request.
func startChain(t *testing.T) *fixture {
	f := start(t, nil, ledger.App)
	f.call(nil, "evm_setAutomine", false)
	for _, code := range []string{threeTopics, fourTopics, noTopics, reverts} {
		f.call(nil, "anvil_setCode", addressOf(code), code)
	}
	return f
}

func (f *fixture) call(result any, method string, args ...any) {
	f.t.Helper()
	server, _ := f.RPC()
	client := server.Client()
	defer client.Close()
	require.NoError(f.t, client.Call(f.t.Context(), result, method, args...), method)
}

func (f *fixture) emit(code string, count int, topic common.Hash) {
	f.t.Helper()
	gas := 2300
	if code == noTopics {
		gas = 410
	}
	f.call(nil, "eth_sendTransaction", map[string]any{
		"from": sender, "to": addressOf(code), "gas": hexutil.Uint(50_000 + count*gas),
		"data": hexutil.Bytes(slices.Concat(common.BigToHash(big.NewInt(int64(count))).Bytes(), topic[:])),
	})
}

func (f *fixture) mine(blocks int) { f.call(nil, "anvil_mine", hexutil.Uint(blocks)) }

// fill makes blocks with few and many logs, between runs of empty blocks.
func (f *fixture) fill() {
	for i := range 12 {
		f.emit(threeTopics, 1+i*i, common.Hash{1})
		if i%4 == 1 {
			f.emit(threeTopics, i, transfer)
		}
		f.emit(reverts, 1, transfer)
		f.emit(fourTopics, 2, transfer)
		f.emit(noTopics, 3, transfer)
		f.mine(1 + i%3*4)
	}
}

func (f *fixture) register(artifact []byte) {
	_, _, err := ethrpc.Of(f.Node).Contracts.AddFile(artifact)
	require.NoError(f.t, err)
}

func (f *fixture) registerToken() {
	artifact, err := os.ReadFile("../../contracts/artifacts/Token.json")
	require.NoError(f.t, err)
	f.register(artifact)
}

// expected returns the messages of the chain's topics, from the answers of JSON-RPC.
func (f *fixture) expected() map[string][]topics.Message {
	all := make(map[string][]topics.Message)
	var head hexutil.Uint64
	f.call(&head, "eth_blockNumber")
	for number := range head + 1 {
		var raw json.RawMessage
		var block struct {
			Hash                              string
			MilliTimestamp, LogSequenceNumber hexutil.Uint64
			Transactions                      []string
		}
		f.call(&raw, "eth_getBlockByNumber", number, false)
		require.NoError(f.t, json.Unmarshal(raw, &block))
		add := func(name string, offset int64, key string, value []byte) {
			m := topics.Message{Offset: offset, UnixMilli: int64(block.MilliTimestamp), Key: []byte(key), Value: value}
			if block.LogSequenceNumber > 0 {
				m.Headers = []topics.Header{{Key: "lsn", Value: []byte(strconv.Itoa(int(block.LogSequenceNumber)))}}
			}
			all[name] = append(all[name], m)
		}
		add("chain.blocks", int64(number), block.Hash, raw)
		for i, hash := range block.Transactions {
			var tx json.RawMessage
			var receipt map[string]json.RawMessage
			f.call(&tx, "eth_getTransactionByHash", hash)
			f.call(&receipt, "eth_getTransactionReceipt", hash)
			for _, field := range []string{"status", "gasUsed", "contractAddress", "revertReason"} {
				if receipt[field] != nil {
					tx = fmt.Appendf(tx[:len(tx)-1], `,%q:%s}`, field, receipt[field])
				}
			}
			add("chain.transactions", int64(number)<<24+int64(i), sender, tx)
		}
		var logs []json.RawMessage
		f.call(&logs, "eth_getLogs", map[string]any{"blockHash": block.Hash})
		for i, raw := range logs {
			var l types.Log
			require.NoError(f.t, json.Unmarshal(raw, &l))
			offset, address := int64(number)<<24+int64(i), hexutil.Encode(l.Address[:])
			add("chain.logs", offset, address, raw)
			if len(l.Topics) == 3 && l.Topics[0] == transfer {
				add("events.token_transfer", offset, address, fmt.Appendf(nil,
					`{"block_number":%d,"log_index":%d,"transaction_index":%d,"transaction_hash":"%v","time":%d,"address":%q,"from":%q,"to":"0x%x","value":"%v"}`,
					l.BlockNumber, i, l.TxIndex, l.TxHash, l.BlockTimestamp, address, sender, l.Topics[2][12:], l.Topics[2].Big()))
			}
		}
	}
	return all
}

var chainTopics = []string{"chain.blocks", "chain.transactions", "chain.logs", "events.token_transfer"}

func (f *fixture) equalsRPC() {
	f.t.Helper()
	want := f.expected()
	for _, name := range chainTopics {
		require.Equal(f.t, want[name], f.readAll(name), name)
	}
}

func TestChainEqualsRPC(t *testing.T) {
	f := startChain(t)
	f.registerToken()
	f.equalsRPC() // without messages
	f.fill()
	f.equalsRPC()
	f.fill() // the search for the end continues after the known head
	f.equalsRPC()
	for _, name := range chainTopics {
		_, err := f.Source(name).Read(t.Context(), -1, 1)
		require.ErrorIs(t, err, kerr.OffsetOutOfRange)
	}
}

func TestSearch(t *testing.T) {
	f := startChain(t)
	f.registerToken()
	f.call(nil, "anvil_setBlockTimestampInterval", 1)
	f.fill()
	all := f.expected()
	for _, name := range chainTopics {
		for _, block := range all["chain.blocks"] {
			for _, at := range []int64{block.UnixMilli - 1, block.UnixMilli, block.UnixMilli + 1} {
				want := [2]int64{-1, -1}
				if i := slices.IndexFunc(all[name], func(m topics.Message) bool { return m.UnixMilli >= at }); i >= 0 {
					want = [2]int64{all[name][i].Offset, all[name][i].UnixMilli}
				}
				offset, found, err := f.Source(name).Search(t.Context(), at)
				require.NoError(t, err)
				require.Equal(t, want, [2]int64{offset, found}, "%s at %d", name, at)
			}
		}
	}
}

func TestWatchOfChain(t *testing.T) {
	f := startChain(t)
	f.registerToken()
	for _, name := range chainTopics {
		f.awaits(name, func() { f.emit(threeTopics, 1, transfer); f.mine(1) })
	}
}

// TestRevert removes blocks, and replaces them by as many others, while a reader continues.
func TestRevert(t *testing.T) {
	f := startChain(t)
	f.registerToken()
	f.emit(threeTopics, 5, transfer)
	f.mine(1)
	var snapshot string
	f.call(&snapshot, "evm_snapshot")
	f.emit(threeTopics, 7, transfer)
	f.mine(2)
	f.equalsRPC()
	f.call(nil, "evm_revert", snapshot)
	f.mine(2)
	f.equalsRPC()

	defer watch(func(ctx context.Context) {
		for i := 0; ctx.Err() == nil; i++ {
			if _, err := f.Source(chainTopics[i%4]).Read(t.Context(), 0, 1<<20); err != nil && !kerr.IsRetriable(err) {
				t.Error(err)
			}
		}
	})()
	for i := range 20 {
		f.call(&snapshot, "evm_snapshot")
		f.emit(threeTopics, 1+i, transfer)
		f.mine(3)
		f.call(nil, "evm_revert", snapshot)
	}
	f.equalsRPC()
}

// TestSparse has a billion idle blocks between two messages, and after the last one.
func TestSparse(t *testing.T) {
	testenv.NotShort(t)
	f := startChain(t)
	f.registerToken()
	for range 2 {
		f.emit(threeTopics, 1, transfer)
		f.mine(1)
		f.mine(1e9)
	}
	for _, name := range chainTopics[1:] {
		all := f.readAll(name)
		require.Len(t, all, 2)
		require.EqualValues(t, int64(1e9+2)<<24, all[1].Offset)
	}
	f.mine(1 << 39)
	_, _, err := f.Source("chain.logs").Bounds(t.Context())
	require.ErrorContains(t, err, "beyond the offsets")
}

// TestFullBlock has more than 2²⁰ logs in one block.
func TestFullBlock(t *testing.T) {
	testenv.Shard(t, "topics")
	f := startChain(t)
	f.call(nil, "anvil_setBlockGasLimit", hexutil.Uint(1e9))
	for range 27 {
		f.emit(noTopics, 40_000, transfer)
	}
	f.mine(1)
	f.emit(noTopics, 1, transfer)
	f.mine(1)
	all := f.readAll("chain.logs")
	require.Len(t, all, 27*40_000+1)
	require.EqualValues(t, 1<<24+27*40_000-1, all[len(all)-2].Offset)
	require.EqualValues(t, 2<<24, all[len(all)-1].Offset)
}

func TestNamesOfChain(t *testing.T) {
	f := start(t, nil, ledger.App)
	require.Subset(t, f.Names(), chainTopics[:3])
	for _, name := range []string{changesName, "events.token_transfer", "events.", "chain", ""} {
		require.True(t, f.Source(name) == nil, name)
	}
	f.register([]byte(`{"contractName": "Cash$Box", "deployedBytecode": "0x6001", "abi": [{"type": "event", "name": "PaidOut", "inputs": []}]}`))
	require.Contains(t, f.Names(), "events.cash-_box_paid_out")
	require.True(t, slices.IsSorted(f.Names()))
	for _, name := range f.Names() {
		require.Regexp(t, `^[A-Za-z0-9._-]{1,249}$`, name)
		require.NotNil(t, f.Source(name))
	}
}

func TestRightsOfChain(t *testing.T) {
	const remote, local = "192.0.2.1:1", "127.0.0.1:1"
	f := start(t, nil, ledger.App)
	require.NoError(t, f.Source("chain.logs").Check(f.from(local)))
	require.ErrorIs(t, f.Source("chain.logs").Check(f.from(remote)), access.ErrLogin, "JSON-RPC is not public")
	f = start(t, func(c *config.Config) { c.RPC.Public = true }, ledger.App)
	require.NoError(t, f.Source("chain.logs").Check(f.from(remote)))

	f, clients := start(t, nil, ledger.App, access.App), accesstest.New(t)
	clients.Token("reader", "ledger:read")
	clients.Token("other", "kv:admin")
	for _, name := range f.Names() {
		require.NoError(t, f.Source(name).Check(access.WithClient(t.Context(), clients.Named("reader"))))
		require.ErrorIs(t, f.Source(name).Check(access.WithClient(t.Context(), clients.Named("other"))), access.ErrDenied)
	}
}
