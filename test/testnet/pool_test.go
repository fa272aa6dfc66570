package testnet

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethclient"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// transfer returns a transfer of some wei to the sink.
func (c *cluster) transfer(from account, nonce uint64, wei int64) *types.Transaction {
	signer := types.LatestSignerForChainID(new(big.Int).SetUint64(c.manifest.ChainID))
	return types.MustSignNewTx(from.key, signer, &types.LegacyTx{Nonce: nonce, To: &sink, Value: big.NewInt(wei), Gas: 21000, GasPrice: new(big.Int)})
}

// client returns the client of a node, in turn like a balancer.
func (c *cluster) client(i int) *ethclient.Client { return c.Nodes[i%len(c.Nodes)].Running().Client }

func (c *cluster) sendTo(node int, txs ...*types.Transaction) {
	c.T.Helper()
	for _, tx := range txs {
		require.NoError(c.T, c.client(node).SendTransaction(c.T.Context(), tx), "nonce %d to node %d", tx.Nonce(), node)
	}
}

func (c *cluster) receiptAt(node int, tx *types.Transaction) (r *types.Receipt) {
	c.T.Helper()
	testenv.Retry(c.T, fmt.Sprintf("nonce %d is included", tx.Nonce()), func() (err error) {
		r, err = c.client(node).TransactionReceipt(c.T.Context(), tx.Hash())
		return err
	})
	return r
}

// wantPool asks every node for the waiting transactions.
func (c *cluster) wantPool(txs ...*types.Transaction) {
	c.T.Helper()
	var want []common.Hash
	for _, tx := range txs {
		want = append(want, tx.Hash())
	}
	for i := range c.Nodes {
		var content map[string]map[string]map[string]struct{ Hash common.Hash }
		require.NoError(c.T, c.client(i).Client().Call(&content, "txpool_content"))
		var have []common.Hash
		for _, senders := range content {
			for _, txs := range senders {
				for _, tx := range txs {
					have = append(have, tx.Hash)
				}
			}
		}
		require.ElementsMatch(c.T, want, have, "node %d", i)
	}
}

func (c *cluster) drop(node int, tx *types.Transaction) error {
	var dropped bool
	err := c.client(node).Client().Call(&dropped, "admin_dropTransaction", tx.Hash())
	require.Equal(c.T, err == nil, dropped)
	return err
}

// withAdmin makes a node serve admin_dropTransaction.
const withAdmin = "LEDGERD_RPC_NAMESPACES=eth,net,log,ledger,txpool,admin"

// TestOnePool sends to four members and two observers in turn, under each engine.
func TestOnePool(t *testing.T) {
	testenv.GateAndShard(t, "ledger")
	c := newCluster(t, "reconfigure.toml")
	c.Env = append(c.Env, withAdmin)
	c.start(c.Nodes...)
	c.awaitLinks()
	across := c.accounts[19]
	c.sendTo(5, c.transfer(across, 1, 1))
	for i, engine := range []string{"raft", "comet", "paxos"}[:testenv.Size(2, 2, 3)] {
		if i > 0 {
			c.reconfigure(c.Nodes[0], "--engine="+engine)
		}
		a := c.accounts[5*i:]
		c.takesThePendingNonceElsewhere(a[0], testenv.Size(0, 42, 1000))
		c.noncesShareBlocks(a[1])
		c.announcesTheTransactionsOfOthers(a[2])
		c.readsTheBlockOfAnotherNode(a[3], testenv.Size(0, 12, 200))
		c.replacesAndDrops(a[4], engine, c.transfer(across, 1, 1))
	}
	c.sendTo(1, c.transfer(across, 0, 1))
	c.receiptAt(2, c.transfer(across, 1, 1))
	c.Stop()
}

// awaitLinks waits until the observers have connected to the members that started after them.
func (c *cluster) awaitLinks() {
	for _, n := range c.Nodes[c.manifest.Nodes:] {
		testenv.Eventually(c.T, "the observer has its links", func() bool {
			return n.Metric("ledgerd_txpool_links") == float64(c.manifest.Nodes)
		})
	}
}

func (c *cluster) takesThePendingNonceElsewhere(from account, sends int) {
	t := c.T
	var last *types.Transaction
	for i := range sends {
		nonce, err := c.client(2*i+i/3).PendingNonceAt(t.Context(), from.address)
		require.NoError(t, err)
		require.EqualValues(t, i, nonce)
		last = c.transfer(from, nonce, 1)
		if c.sendTo(2*i+i/3+1, last); i%4 == 0 {
			_, _, err := c.client(2*i+i/3+2).TransactionByHash(t.Context(), last.Hash())
			require.NoError(t, err)
		}
	}
	c.receiptAt(0, last)
	t.Logf("%d of %d sends took the pending nonce at one node and went to the next", sends, sends)
}

func (c *cluster) noncesShareBlocks(from account) {
	const n = 150
	var sending errgroup.Group
	for nonce := 1; nonce < n; nonce++ {
		sending.Go(func() error {
			return c.client(nonce).SendTransaction(c.T.Context(), c.transfer(from, uint64(nonce), 1))
		})
	}
	require.NoError(c.T, sending.Wait())
	c.sendTo(0, c.transfer(from, 0, 1))
	first, last := c.receiptAt(1, c.transfer(from, 0, 1)), c.receiptAt(2, c.transfer(from, n-1, 1))
	require.Equal(c.T, first.BlockNumber, last.BlockNumber)
}

func (c *cluster) announcesTheTransactionsOfOthers(from account) {
	t := c.T
	c.Agree()
	var heard []chan common.Hash
	for _, n := range []*node{c.Nodes[1], c.Nodes[4]} {
		socket, err := gethrpc.Dial("ws" + strings.TrimPrefix(n.HTTP, "http"))
		require.NoError(t, err)
		defer socket.Close()
		heard = append(heard, make(chan common.Hash, 1000))
		_, err = socket.EthSubscribe(t.Context(), heard[len(heard)-1], "newPendingTransactions")
		require.NoError(t, err)
	}
	var sent []common.Hash
	for nonce := range uint64(10) {
		tx := c.transfer(from, nonce, 1)
		c.sendTo(0, tx)
		sent = append(sent, tx.Hash())
	}
	for _, hashes := range heard {
		for missing := slices.Clone(sent); len(missing) > 0; {
			hash := testenv.Receive(t, hashes)
			missing = slices.DeleteFunc(missing, func(h common.Hash) bool { return h == hash })
		}
	}
}

func (c *cluster) readsTheBlockOfAnotherNode(from account, rounds int) {
	t := c.T
	for i := range rounds {
		raw, err := c.transfer(from, uint64(i), 1).MarshalBinary()
		require.NoError(t, err)
		var r types.Receipt
		require.NoError(t, c.client(i).Client().Call(&r, "eth_sendRawTransactionSync", hexutil.Bytes(raw)))
		var reading errgroup.Group
		reading.Go(func() error {
			_, err := c.client(i+1).FilterLogs(t.Context(), ethereum.FilterQuery{FromBlock: r.BlockNumber, ToBlock: r.BlockNumber})
			return err
		})
		reading.Go(func() error {
			_, err := c.client(i+2).TransactionReceipt(t.Context(), r.TxHash)
			return err
		})
		nonce, err := c.client(i+3).NonceAt(t.Context(), from.address, nil)
		require.NoError(t, errors.Join(err, reading.Wait()))
		require.EqualValues(t, i+1, nonce)
	}
}

// replacesAndDrops runs while the pool has one other transaction.
func (c *cluster) replacesAndDrops(from account, engine string, other *types.Transaction) {
	for i := range c.Nodes {
		c.sendTo(i, c.transfer(from, 1, int64(i)))
		c.wantPool(other, c.transfer(from, 1, int64(i)))
	}
	last := c.transfer(from, 1, int64(len(c.Nodes)-1))
	require.ErrorContains(c.T, c.drop(4, last), "ask a member")
	if engine == "comet" {
		require.ErrorContains(c.T, c.drop(1, last), "1 more")
		c.wantPool(other, last)
	}
	require.NoError(c.T, c.drop(2, last))
	c.wantPool(other)
}

func TestHashIsAPromise(t *testing.T) {
	testenv.GateAndShard(t, "ledger")
	c := newCluster(t, "raft3.toml")
	c.Env = append(c.Env, withAdmin)
	a, b := c.Nodes[0], c.Nodes[1]
	c.start(c.Nodes...)

	// Only the journals have these transactions. Node b also rebuilds its ledger.
	waiter, dropped, lonely := c.accounts[0], c.transfer(c.accounts[1], 1, 1), c.accounts[2]
	c.sendTo(1, c.transfer(waiter, 1, 1), dropped)
	c.Stop(b)
	require.NoError(t, c.drop(2, dropped))
	c.Stop(c.Nodes[2])
	for nonce := range uint64(5) {
		c.sendTo(0, c.transfer(lonely, nonce, 1))
	}
	c.do(testnet.Kill, a)
	require.NoError(t, os.RemoveAll(filepath.Join(b.Home, "data", "apps", "ledger-1")))

	// Damage stops the start. A cut tail does not.
	journal := filepath.Join(a.Home, "local", "ledger", "pool.journal")
	good, err := os.ReadFile(journal)
	require.NoError(t, err)
	damaged := slices.Clone(good)
	damaged[len(damaged)/2]++
	require.NoError(t, os.WriteFile(journal, damaged, 0o644))
	err = a.TryStart()
	require.ErrorContains(t, err, "ended with code 65")
	require.ErrorContains(t, err, journal)
	require.NoError(t, os.WriteFile(journal, append(good, good[30:70]...), 0o644))

	a.Env = []string{"LEDGERD_RPC_ACKNOWLEDGE=ordered"}
	c.start(c.Nodes...)
	c.receiptAt(2, c.transfer(lonely, 4, 1))
	c.wantPool(c.transfer(waiter, 1, 1))

	// An ordered transaction needs nothing of its node.
	c.sendTo(0, c.transfer(waiter, 0, 1))
	_, err = c.client(0).TransactionReceipt(t.Context(), c.transfer(waiter, 0, 1).Hash())
	require.NoError(t, err)
	c.do(testnet.Kill, a)
	c.receiptAt(2, c.transfer(waiter, 1, 1))
}

// TestRestartsLoseNoHash stops and kills the members in turn under 1,000 transactions a second. No
// client sends a transaction again after it has got the hash.
func TestRestartsLoseNoHash(t *testing.T) {
	testenv.GateAndShard(t, "ledger")
	c := newCluster(t, "raft3.toml")
	c.start(c.Nodes...)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var clients sync.WaitGroup
	var hashes atomic.Int64
	sent, errs, begun := make([]uint64, len(c.accounts)), make([]error, len(c.accounts)), time.Now()
	const size = 5
	for i, from := range c.accounts {
		clients.Go(func() {
			every := size * time.Duration(len(c.accounts)) * time.Second / 1000
			for at, due := i, begun; ctx.Err() == nil && errs[i] == nil; sent[i] += size {
				due = due.Add(every)
				time.Sleep(time.Until(due))
				var txs []*types.Transaction
				for k := range uint64(size) {
					txs = append(txs, c.transfer(from, sent[i]+k, 1))
				}
				at, errs[i] = c.sendUntilPromised(at+i%2, txs) // half of the clients change the node each time
				hashes.Add(size)
			}
		})
	}
	rounds := testenv.Size(0, 1, 20)
	for i := range 2 * rounds {
		before := hashes.Load()
		testenv.Eventually(t, "the load runs", func() bool { return hashes.Load() > before+500 })
		c.do([]string{testnet.Stop, testnet.Kill}[i%2], c.Nodes[i%3])()
	}
	stop()
	clients.Wait()
	require.NoError(t, errors.Join(errs...))
	rate := float64(hashes.Load()) / time.Since(begun).Seconds()
	for i, from := range c.accounts {
		c.receiptAt(i, c.transfer(from, sent[i]-1, 1)) // and so all earlier nonces, each of which was signed once
	}
	t.Logf("%d restarts and %d kills: %d hashes at %.0f a second, 0 lost, in %d blocks", rounds, rounds, hashes.Load(), rate, c.head())
	c.wantPool()
}

// sendUntilPromised sends a batch to the nodes from at on, until one answers, and returns that node. Like a client,
// it also leaves a node that is still catching up after its start.
func (c *cluster) sendUntilPromised(at int, txs []*types.Transaction) (int, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Timeout)
	defer cancel()
	calls := make([]gethrpc.BatchElem, len(txs))
	for i, tx := range txs {
		raw, err := tx.MarshalBinary()
		if err != nil {
			return at, err
		}
		calls[i] = gethrpc.BatchElem{Method: "eth_sendRawTransaction", Args: []any{hexutil.Bytes(raw)}, Result: new(common.Hash)}
	}
	repeated := false
	starting := func(call gethrpc.BatchElem) bool {
		return call.Error != nil && strings.Contains(call.Error.Error(), "catching up after its start")
	}
	for ; c.client(at).Client().BatchCallContext(ctx, calls) != nil || slices.ContainsFunc(calls, starting); at++ {
		if repeated = true; ctx.Err() != nil {
			return at, ctx.Err()
		}
	}
	for _, call := range calls {
		if err := call.Error; err != nil && (!repeated || !strings.Contains(err.Error(), "already known") && !strings.Contains(err.Error(), "nonce too low")) {
			return at, err
		}
	}
	return at, nil
}
