package rpc

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/txpool"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/testenv"
)

// watchedPool reports the deadline of each wait for a transaction.
type watchedPool struct {
	*txpool.Pool
	period time.Duration
	waits  chan time.Duration // from the arrival of the request
}

func (p *watchedPool) BlockPeriod() time.Duration { return p.period }

// Delayed does not depend on the time that the test takes.
func (p *watchedPool) Delayed(hash common.Hash) bool {
	return p.Status(hash).State == txpool.StateQueued
}

func (p *watchedPool) Await(ctx context.Context, hash common.Hash) error {
	deadline, _ := ctx.Deadline()
	p.waits <- deadline.Sub(jsonrpc.Arrival(ctx))
	return p.Pool.Await(ctx, hash)
}

func startWatched(t *testing.T, opts Options, serverOpts jsonrpc.Options) (*testNode, *watchedPool) {
	pool := &watchedPool{waits: make(chan time.Duration, 1000)}
	return startNode(t, opts, serverOpts, func(s *jsonrpc.Server, b Backend, p Pool, l SharedLog, o Options) (*Service, error) {
		pool.Pool = p.(*txpool.Pool)
		return New(s, b, pool, l, o)
	}), pool
}

func TestReceiptWaits(t *testing.T) {
	const waiting = 100 // more than a websocket may have unanswered
	n, pool := startWatched(t, Options{ReceiptWait: time.Hour}, jsonrpc.Options{MaxConnections: 2 * waiting})
	c, tx, gapped, dropped := n.dial(t, "ws"), alice.transfer(0), alice.transfer(2), bob.transfer(0)
	for _, tx := range []*types.Transaction{tx, gapped, dropped} {
		require.NoError(t, n.Pool().Add(tx))
	}
	answers := make(chan string, waiting)
	ask := func(tx *types.Transaction) {
		var r *types.Receipt
		err := c.Call(&r, "eth_getTransactionReceipt", tx.Hash())
		answers <- fmt.Sprint(r != nil, err)
	}
	for _, hopeless := range []*types.Transaction{gapped, alice.transfer(9)} {
		go ask(hopeless)
		require.Equal(t, "false <nil>", testenv.Receive(t, answers))
	}
	go ask(dropped)
	require.Equal(t, time.Hour, testenv.Receive(t, pool.waits), "all calls of a batch have this deadline")
	n.Pool().Drop(dropped.Hash())
	require.Equal(t, "false <nil>", testenv.Receive(t, answers))

	for range waiting {
		go ask(tx)
		testenv.Receive(t, pool.waits)
	}
	go ask(tx)
	require.Equal(t, "false <nil>", testenv.Receive(t, answers), "the socket still serves, but no further call may wait")
	n.mine(tx)
	for range waiting {
		require.Equal(t, "true <nil>", testenv.Receive(t, answers))
	}
}

func TestWaitsFollowThePeriod(t *testing.T) {
	n, pool := startWatched(t, Options{ReceiptWait: time.Millisecond, SyncTimeout: time.Millisecond}, jsonrpc.Options{})
	pool.period = 30 * time.Millisecond
	tx := alice.transfer(0)
	require.Contains(t, askService(t, n.server, "eth_sendRawTransactionSync", rawOf(tx)), "wasn't processed in 31ms")
	begun := time.Now()
	require.Equal(t, "null", askService(t, n.server, "eth_getTransactionReceipt", tx.Hash()))
	require.Greater(t, time.Since(begun), pool.period)
}

// BenchmarkSendRawTransaction measures a request from its body to the pool's journal and the answer.
func BenchmarkSendRawTransaction(b *testing.B) {
	for _, size := range []int{1, 50} {
		b.Run(fmt.Sprintf("calls=%d", size), func(b *testing.B) {
			var bodies []string
			for first := 0; first < 500; first += size {
				var calls []string
				for nonce := first; nonce < first+size; nonce++ {
					calls = append(calls, fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":"eth_sendRawTransaction","params":["%v"]}`, rawOf(alice.transfer(uint64(nonce)))))
				}
				if body := strings.Join(calls, ","); size == 1 {
					bodies = append(bodies, body)
				} else {
					bodies = append(bodies, "["+body+"]")
				}
			}
			var server *Service
			b.ReportAllocs()
			for i := 0; b.Loop(); i = (i + 1) % len(bodies) {
				if i == 0 { // with an empty pool
					b.StopTimer()
					chain := newChain(b, false)
					server = newService(b, chain, chain.Pool(), nil, Options{}, jsonrpc.Options{})
					b.StartTimer()
				}
				r, _ := http.NewRequestWithContext(b.Context(), http.MethodPost, "/", strings.NewReader(bodies[i]))
				r.Header.Set("Content-Type", "application/json")
				r.RemoteAddr = "127.0.0.1:1"
				w := httptest.NewRecorder()
				server.rpc.ServeHTTP(w, r)
				require.Equal(b, size, strings.Count(w.Body.String(), `"result"`), w.Body)
			}
		})
	}
}
