package history

import (
	"fmt"
	"io"
	"math/big"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/apps/kit/filestore"
	"ledgerd/ledger/budget"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// fullTransfers is the size at which the homes are compared, with the default limits of payloads.
const fullTransfers = 5_000_000

// TestLedgerInABucket compares a member that evicts its blocks with an observer that keeps all, and with one that joins
// later. The first observer keeps only a window in the end. LEDGERD_TRANSFERS sets the size. Few transfers get a longer
// input, so that they fill three files. LEDGERD_BLOCK_PERIOD, in seconds, makes blocks of up to 5,000 transfers.
func TestLedgerInABucket(t *testing.T) {
	testenv.Shard(t, "history")
	transfers := testenv.Number(t, "LEDGERD_TRANSFERS", 2000)
	c, b := newChain(t, 1, "--observers", "2", "--apps", "topics"), newBucket(t)
	if transfers < fullTransfers {
		c.Env = append(c.Env, "LEDGERD_APPS_RETAIN_BYTES=4MiB")
	}
	evicting, whole, joining := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.Env = append(c.Env, "LEDGERD_SQL_LISTEN=127.0.0.1:0", "LEDGERD_SQL_TRUST_LOCAL=true")
	b.evictInto(t, evicting, "ledger")
	c.Start(evicting, whole)
	c.transfer(1, 0)
	old, oldTx, last := c.transfer(1, 0), c.sent[1], uint64(0)
	perBlock, reads := min(transfers/40, 1000), min(transfers/10, 10_000) // at most
	period := testenv.Number(t, "LEDGERD_BLOCK_PERIOD", 0)
	if period > 0 {
		perBlock, reads = 5000, 300 // a read of such a block has megabytes
		c.Must(evicting.Reconfiguration("--block-period", fmt.Sprint(period, "s"))...)
	}
	for len(c.sent) < transfers {
		last = c.transfer(perBlock, max(3*blockFileBytes/transfers-200, 0))
		whole.Reach(evicting.Last())
	}
	if period > 0 { // or the times of new transfers would show only the period
		c.Must(evicting.Reconfiguration("--block-period", "0s")...)
	}
	c.awaitClosed(last)
	for _, r := range c.Nodes[:2] {
		testenv.Eventually(t, "the payloads are dropped", func() bool { return hasDropped(r) })
	}
	awaitZero(t, evicting, blockFiles("local"))
	require.Positive(t, evicting.Metric(blockFiles("evicted")))

	// The snapshots so far contain a minute of open blocks at full speed. New ones show the size of a quiet chain.
	for _, r := range c.Nodes[:2] {
		homeBytes(t, r)
		for range 2 {
			_, err := ask(r, "log_snapshot")
			require.NoError(t, err)
			r.Reach(r.Last() + 3)
		}
	}
	// A start empties the caches, and deletes the databases' obsolete files.
	restart(t, evicting)
	restart(t, whole)
	small, large := homeBytes(t, evicting), homeBytes(t, whole)
	t.Logf("%d transfers in %d blocks: the home with eviction takes %.2f of the other one", transfers, last, float64(small)/float64(large))
	require.Less(t, small, large)

	b.delay.Store(int64(50 * time.Millisecond))
	before := b.fileReads.Load()
	_, err := evicting.Client.TransactionReceipt(t.Context(), oldTx)
	require.NoError(t, err)
	require.EqualValues(t, 1, b.fileReads.Load()-before, "requests for an old receipt")
	restart(t, evicting)
	c.measureIndexer(last, uint64(min(10_000/perBlock, 10)), whole, evicting)
	b.delay.Store(0)
	whole.Reach(evicting.Last())
	c.requireSameReads(reads, last, whole, evicting)

	whole.Terminate(t)
	b.away.Store(true)
	restart(t, evicting)
	for _, request := range readsOf(old, oldTx) {
		c.requireCode(jsonrpc.CodeLimitExceeded, evicting, request...)
	}
	c.requireSQLState(evicting, "40001")
	status, text := c.get(evicting, "/topics/chain.logs")
	require.Equal(t, http.StatusServiceUnavailable, status)
	require.Contains(t, text, filestore.ErrUnavailable.Error())
	c.transfer(1, 0)
	consumer := c.consumeLogs(evicting)
	testenv.Eventually(t, "the consumer meets the outage", func() bool { return consumer.fetches.Load() > 0 })
	b.away.Store(false)
	require.Equal(t, old, consumer.firstBlock())

	// A reader gets the blocks of the one file in the cache, and then the error.
	restart(t, evicting)
	_, err = evicting.Client.TransactionReceipt(t.Context(), oldTx)
	require.NoError(t, err)
	b.away.Store(true)
	_, text = c.get(evicting, "/topics/chain.logs/events")
	require.Contains(t, text, oldTx.Hex())
	require.Contains(t, text, fmt.Sprintf(`{"error":%q}`, filestore.ErrUnavailable))
	b.away.Store(false)
	whole.Start()
	whole.Reach(evicting.Last())

	for _, r := range c.Nodes[:2] { // or the new node would replay the writes beside the indexer, which can be 100,000
		_, err := ask(r, "log_snapshot")
		require.NoError(t, err)
	}
	begin := time.Now()
	joining.Start("LEDGERD_NODE_JOIN=snapshot")
	joining.Reach(evicting.Last())
	t.Logf("a new node serves after %v", time.Since(begin))
	awaitZero(t, joining, "ledgerd_ledger_unindexed_blocks")
	awaitZero(t, joining, blockFiles("missing"))
	t.Logf("it has all files and indexes after %v", time.Since(begin))
	c.requireSameReads(60, last, whole, joining)

	restart(t, whole, "LEDGERD_LEDGER_BLOCK_HISTORY=1")
	c.checkWindow(whole, old, oldTx)
}

// get returns the answer of a node's port for applications.
func (c *chain) get(r *process.Replica, path string) (status int, body string) {
	page, err := http.Get("http://" + r.Address(testnet.PortApps) + path)
	require.NoError(c.T, err)
	defer page.Body.Close()
	text, err := io.ReadAll(page.Body)
	require.NoError(c.T, err)
	return page.StatusCode, string(text)
}

// awaitClosed waits until the head is so much younger than a block that its file may close.
func (c *chain) awaitClosed(block uint64) {
	timeOf := func(number *big.Int) uint64 {
		h, err := c.Nodes[0].Client.HeaderByNumber(c.T.Context(), number)
		require.NoError(c.T, err)
		return h.Time
	}
	due := timeOf(new(big.Int).SetUint64(block)) + budget.Horizon + 5
	testenv.Eventually(c.T, "a minute of heartbeats", func() bool { return timeOf(nil) > due })
}

// checkWindow checks a node that has pruned a block with a transaction.
func (c *chain) checkWindow(r *process.Replica, block uint64, tx common.Hash) {
	awaitZero(c.T, r, blockFiles("local"))
	var earliest *types.Header
	testenv.Eventually(c.T, "the window begins later", func() bool {
		require.NoError(c.T, r.Client.Client().Call(&earliest, "eth_getBlockByNumber", "earliest", false))
		return earliest.Number.Uint64() > block
	})
	for _, request := range readsOf(block, tx) {
		c.requireCode(jsonrpc.CodePruned, r, request...)
	}
	newest := c.transfer(1, 0)
	r.Reach(c.Nodes[0].Last())
	for _, request := range [][]any{
		{"eth_getLogs", map[string]any{"fromBlock": "earliest", "toBlock": "earliest"}}, {"eth_getHeaderByNumber", hexutil.Uint64(block)},
		{"eth_feeHistory", 1024, "latest", []int{50}}, {"ledger_transactions", nil, nil, 100}, {"ledger_events", map[string]any{}, nil, 100},
	} {
		_, err := ask(r, request...)
		require.NoError(c.T, err, request)
	}
	c.requireSQLState(r, "55000")
	require.NoError(c.T, c.query(r, fmt.Sprintf("SELECT * FROM chain.logs WHERE block_number >= %d ORDER BY block_number DESC", earliest.Number)))
	first := c.consumeLogs(r).firstBlock()
	require.True(c.T, earliest.Number.Uint64() <= first && first <= newest, "the topic begins with block %d", first)
	require.Contains(c.T, c.Refused("permissions", "show", "--rpc", r.HTTP), "has pruned the blocks")
}

func (c *chain) query(r *process.Replica, text string) error {
	conn, err := pgx.Connect(c.T.Context(), r.SQL+"?sslmode=disable&user=tester&dbname=ledger")
	require.NoError(c.T, err)
	defer conn.Close(c.T.Context())
	_, err = conn.Exec(c.T.Context(), text)
	return err
}

// requireSQLState requires that each table fails to read the old blocks.
func (c *chain) requireSQLState(r *process.Replica, state string) {
	for _, table := range []string{"blocks", "transactions", "receipts", "logs", "token_transfers"} {
		require.ErrorContains(c.T, c.query(r, "SELECT * FROM chain."+table), "SQLSTATE "+state, table)
	}
}

// A logConsumer reads the topic chain.logs from its start, at one node.
type logConsumer struct {
	t       testing.TB
	client  *kgo.Client
	fetches fetchCounter
}

func (c *chain) consumeLogs(r *process.Replica) *logConsumer {
	consumer := &logConsumer{t: c.T}
	consumer.client = kafkaAt(c.T, r, kgo.ConsumeTopics("chain.logs"), kgo.WithHooks(&consumer.fetches))
	return consumer
}

// firstBlock returns the block of the first message, and ends the consumer.
func (l *logConsumer) firstBlock() uint64 {
	defer l.client.Close()
	fetched := l.client.PollRecords(testenv.Context(l.t), 1)
	require.NoError(l.t, fetched.Err())
	return uint64(fetched.Records()[0].Offset >> 24)
}

// measureIndexer reads all logs at two nodes, in steps of blocks that have at most 10,000 logs. It reports the rates,
// and the time of a new transfer meanwhile.
func (c *chain) measureIndexer(last, step uint64, nodes ...*process.Replica) {
	send := func() { c.transfer(1, 0) }
	c.T.Log("without an indexer,", latencies(send, func(done int) bool { return done < 100 }))
	counts := make([]int, len(nodes))
	for i, r := range nodes {
		took, meanwhile := beside(c.T, send, func() error {
			for from := uint64(0); from <= last; from += step {
				logs, err := ask(r, "eth_getLogs", map[string]any{"fromBlock": hexutil.Uint64(from), "toBlock": hexutil.Uint64(min(from+step-1, last))})
				if counts[i] += strings.Count(logs, "logIndex"); err != nil {
					return err
				}
			}
			return nil
		})
		require.Positive(c.T, counts[i])
		require.Equal(c.T, counts[0], counts[i])
		c.T.Logf("an indexer at %s reads %.0f logs a second; %s", r.Name, float64(counts[i])/took.Seconds(), meanwhile)
	}
}
