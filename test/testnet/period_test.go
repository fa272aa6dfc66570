package testnet

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/wait"
	"ledgerd/ledger"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// flood sends a transfer every 10 ms, and waits for no receipt. It never repeats a transaction that a node has
// accepted. stop ends it, and waits until blocks have all of them.
func (b *book) flood() (stop func()) {
	t := b.c.T
	ctx, cancel := context.WithCancel(t.Context())
	var sending sync.WaitGroup
	const clients = 4
	for client := range clients {
		sending.Go(func() {
			for at, accepted := client, true; (ctx.Err() == nil || !accepted) && wait.Sleep(t.Context(), clients*10*time.Millisecond) == nil; {
				next := newTransfer()
				next.Nonce = b.nonces[client]
				err := b.c.Nodes[at%len(b.c.Nodes)].Running().Client.SendTransaction(t.Context(), types.MustSignNewTx(b.c.accounts[client].key, b.signer, next))
				if accepted = err == nil || strings.Contains(err.Error(), "already known") || strings.Contains(err.Error(), "nonce too low"); accepted {
					b.nonces[client]++
				} else {
					at++
				}
			}
		})
	}
	return func() {
		cancel()
		sending.Wait()
		for client := range clients {
			testenv.Eventually(t, "blocks have all accepted transactions", func() bool {
				nonce, err := b.c.Nodes[0].Client.NonceAt(t.Context(), b.c.accounts[client].address, nil)
				return err == nil && nonce == b.nonces[client]
			})
		}
	}
}

// awaitBlocks waits for the next blocks of a node.
func awaitBlocks(t *testing.T, n *node, blocks uint64) {
	first, err := n.Client.BlockNumber(t.Context())
	require.NoError(t, err)
	for i := range blocks {
		testenv.Eventually(t, "the next block", func() bool {
			head, err := n.Client.BlockNumber(t.Context())
			return err == nil && head > first+i
		})
	}
}

// TestBlockPeriod kills members and changes the engine while a block is nearly always open.
func TestBlockPeriod(t *testing.T) {
	testenv.GateAndShard(t, "switch")
	c := newCluster(t, "comet4.toml", "--engine", "raft", "--block-period", "1s")
	c.start(c.Nodes...)
	b := newBook(c)
	stop := b.flood()
	for round := range testenv.Size(1, 1, 10) {
		awaitBlocks(t, c.Nodes[0], 2)
		c.do(testnet.Kill, c.Leader())()
		changed := c.Reconfigure("--engine", []string{"paxos", "comet", "raft"}[round%3], "--gas-limit", fmt.Sprint(100_000_000+round))
		c.inEpoch(changed.Epoch, "orders", c.Nodes...)
		c.do(testnet.Kill, c.Nodes[round%len(c.Nodes):]...)()
	}
	awaitBlocks(t, c.Nodes[0], 2)
	stop()
	b.verify()
	var before ledger.Position
	for _, hash := range b.blocks[1:] {
		h, err := c.Nodes[0].Client.HeaderByHash(t.Context(), hash)
		require.NoError(t, err)
		at, _ := ledger.PositionOf(h)
		require.GreaterOrEqual(t, at.UnixMilli, before.UnixMilli+1000, "block %d", h.Number)
		before = at
	}
	require.NoError(t, c.Nodes[1].Client.Client().Call(nil, "ledger_verify", "earliest", "latest"))
	t.Logf("%d accepted transactions in %d blocks", len(b.included), len(b.blocks)-1)

	c.Reconfigure("--base-fee", "5000000000")
	testenv.Eventually(t, "a block of the idle chain has the new base fee", func() bool {
		h, err := c.Nodes[0].Client.HeaderByNumber(t.Context(), nil)
		return err == nil && h.BaseFee.Int64() == 5e9
	})
	c.Verify(c.Nodes[0])
}

// TestNobodyHurriesTheChain: neither a flood nor a proposer whose clock runs fast makes blocks come sooner.
func TestNobodyHurriesTheChain(t *testing.T) {
	testenv.Shard(t, "comet")
	c := newCluster(t, "comet4.toml", "--block-period", "1s")
	liar := c.Nodes[3]
	liar.Binary, liar.Env = process.Byzantine(t), []string{"LEDGERD_BYZANTINE=hasty-block"}
	c.start(c.Nodes...)
	b, begun := newBook(c), time.Now()
	stop := b.flood()
	awaitBlocks(t, c.Nodes[0], 60)
	took := time.Since(begun)
	stop()
	b.verify()
	t.Logf("60 blocks took %v", took)
	require.GreaterOrEqual(t, took, 57*time.Second)
	require.Contains(t, liar.Stderr(), "lie=hasty-block")
}
