package oracle

import (
	"context"
	"iter"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth"
	"github.com/ethereum/go-ethereum/eth/ethconfig"
	"github.com/ethereum/go-ethereum/eth/filters"
	"github.com/ethereum/go-ethereum/node"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
	"ledgerd/rpc"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/trace"
	"ledgerd/test/testenv"
)

// startGeth runs go-ethereum with a chain, whose last block is also safe and final. It listens on
// HTTP, on a free port of loopback.
func startGeth(t testing.TB, g *core.Genesis, blocks []*types.Block) (url string) {
	t.Helper()
	stack, err := node.New(&node.Config{Name: "oracle", HTTPHost: "127.0.0.1", HTTPModules: []string{"eth", "net", "web3", "txpool", "debug"}, HTTPPort: testenv.FreePorts(t, 1)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, stack.Close()) })
	config := ethconfig.Defaults
	config.Genesis, config.NetworkId, config.SyncMode = g, g.Config.ChainID.Uint64(), ethconfig.FullSync
	config.NoPruning, config.StateScheme, config.TransactionHistory, config.LogHistory = true, "hash", 0, 0
	config.RPCEVMTimeout = rpc.DefaultOptions().CallTimeout
	backend, err := eth.New(stack, &config)
	require.NoError(t, err)
	system := filters.NewFilterSystem(backend.APIBackend, filters.Config{LogCacheSize: 32, LogQueryLimit: 1000})
	stack.RegisterAPIs([]gethrpc.API{{Namespace: "eth", Service: filters.NewFilterAPI(system)}})
	require.NoError(t, stack.Start())
	_, err = backend.BlockChain().InsertChain(blocks)
	require.NoError(t, err)
	head := backend.BlockChain().CurrentHeader()
	backend.BlockChain().SetFinalized(head)
	backend.BlockChain().SetSafe(head)
	backend.SetSynced()
	awaitLogIndex(t, backend, head.Number.Uint64())
	return stack.HTTPEndpoint()
}

// awaitLogIndex waits until go-ethereum's log index has all blocks up to head. go-ethereum builds
// the index in the background, which takes about 20 minutes for 100,000 blocks, and searches other
// blocks one by one.
func awaitLogIndex(t testing.TB, backend *eth.Ethereum, head uint64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	matcher := backend.APIBackend.NewMatcherBackend()
	defer matcher.Close()
	for ; ; time.Sleep(10 * time.Millisecond) {
		r, err := matcher.SyncLogIndex(ctx)
		require.NoError(t, err)
		if !r.IndexedBlocks.IsEmpty() && r.IndexedBlocks.First() == 0 && r.IndexedBlocks.Last() == head {
			return
		}
		require.NoError(t, ctx.Err(), "geth's log index has blocks %v of %d", r.IndexedBlocks, head)
	}
}

// startLedgerd serves an imported chain.
func startLedgerd(t testing.TB, g *core.Genesis, blocks []*types.Block) (url string) {
	t.Helper()
	l, err := ledger.Open(t.TempDir(), genesisUpTo(t, g, blocks), ledger.Options{CacheBytes: 16 << 20, ArchiveProofs: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	n, err := l.Import(context.Background(), sequence(blocks))
	require.NoError(t, err)
	require.Equal(t, len(blocks), n)
	server, err := jsonrpc.New(jsonrpc.Options{})
	require.NoError(t, err)
	service, err := rpc.New(server, stoppedClock{l}, l.Pool(), nil, rpc.Options{})
	require.NoError(t, err)
	trace.Register(service.Query())
	web := httptest.NewServer(server)
	t.Cleanup(web.Close)
	return web.URL
}

// stoppedClock is a ledger whose pending block can be recorded, because its time is fixed.
type stoppedClock struct{ *ledger.Ledger }

func (l stoppedClock) NextHeader(head *types.Header, _ time.Time) *types.Header {
	return l.Ledger.NextHeader(head, time.Unix(int64(head.Time), 0))
}

func sequence(blocks []*types.Block) iter.Seq2[*types.Block, error] {
	return func(yield func(*types.Block, error) bool) {
		for _, b := range blocks {
			if !yield(b, nil) {
				return
			}
		}
	}
}

// lines reads a file of testdata without its comments.
func lines(t testing.TB, file string) (all []string) {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			all = append(all, line)
		}
	}
	return all
}
