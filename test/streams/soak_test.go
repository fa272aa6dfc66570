package streams

import (
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// head has the fields of a header that the test needs.
type head struct {
	Number           hexutil.Uint64
	Hash, ParentHash common.Hash
}

// TestManySubscribers: websocket clients follow eth_subscribe newHeads while transactions make
// blocks. Every client sees every head once, in order.
func TestManySubscribers(t *testing.T) {
	const clients, batch = 200, 20
	transactions := testenv.Size(100, 400, 2000)
	n := process.Dev(t, process.Binary(t), filepath.Join(t.TempDir(), "home"))
	s := newSender(t, n)
	s.deploy()
	ctx, cancel := context.WithTimeout(t.Context(), 5*testenv.Timeout) // it takes seconds; a loaded machine with the race detector takes minutes
	defer cancel()
	g, gctx := errgroup.WithContext(ctx)
	var last atomic.Uint64 // number of the last head; 0: not known yet
	known := make(chan struct{})
	var headers atomic.Int64
	before, err := n.Client.HeaderByNumber(ctx, nil)
	require.NoError(t, err)
	first := before.Number.Uint64()
	for i := range clients {
		c, err := gethrpc.DialContext(ctx, "ws"+n.URL[len("http"):])
		require.NoError(t, err)
		heads := make(chan head, 16)
		sub, err := c.EthSubscribe(ctx, heads, "newHeads")
		require.NoError(t, err)
		g.Go(func() error {
			defer c.Close()
			defer sub.Unsubscribe()
			next, parent, end := first+1, before.Hash(), known
			for {
				if number := last.Load(); number > 0 && next == number+1 {
					return nil
				}
				select {
				case h := <-heads:
					if uint64(h.Number) != next || h.ParentHash != parent {
						return fmt.Errorf("client %d: head %d on %v, want %d on %v", i, h.Number, h.ParentHash, next, parent)
					}
					next, parent = next+1, h.Hash
					headers.Add(1)
				case <-end:
					end = nil
				case err := <-sub.Err():
					return fmt.Errorf("client %d at head %d: %w", i, next, err)
				case <-gctx.Done():
					return fmt.Errorf("client %d misses heads %d to %d: %w", i, next, last.Load(), gctx.Err())
				}
			}
		})
	}
	begin := time.Now()
	for range transactions / batch {
		require.NoError(t, s.batch(ctx, batch))
	}
	end, err := n.Client.BlockNumber(ctx)
	require.NoError(t, err)
	last.Store(end)
	close(known)
	require.NoError(t, g.Wait())
	require.EqualValues(t, clients*(end-first), headers.Load())
	t.Logf("%d clients saw %d heads each, of %d transactions, in %v", clients, end-first, transactions, time.Since(begin).Round(time.Millisecond))
	n.Terminate(t)
}
