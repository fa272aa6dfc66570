package peers

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts/artifacts"
)

// readers is the number of connections that read at a time.
const readers = 8

// reads returns the calls that wallets and indexers make most often.
func (l *load) reads(t testing.TB) []struct {
	name    string
	request []byte
} {
	t.Helper()
	holder := crypto.PubkeyToAddress(l.senders[0].key.PublicKey)
	last := l.transfers(1)
	l.send(t, l.senders[0], last[0][0])
	for i, from := range l.senders[1:] {
		l.send(t, from, last[i+1][0])
	}
	l.s.await(t, l.rpc, last[0][0].hash)
	var head hexutil.Uint64
	require.NoError(t, l.rpc.Call(&head, "eth_blockNumber"))
	balance := map[string]any{"to": l.token, "data": hexutil.Bytes(artifacts.Token.Call("balanceOf", holder))}
	// The transfers of one sender in the last blocks.
	logs := map[string]any{"address": l.token, "fromBlock": max(head, 100) - 100, "toBlock": head, "topics": []any{nil, common.BytesToHash(holder[:])}}
	return []struct {
		name    string
		request []byte
	}{
		{"eth_blockNumber", request("eth_blockNumber")},
		{"eth_getBalance", request("eth_getBalance", holder, "latest")},
		{"eth_call balanceOf", request("eth_call", balance, "latest")},
		{"eth_getTransactionReceipt", request("eth_getTransactionReceipt", last[0][0].hash)},
		{"eth_getLogs, 100 blocks", request("eth_getLogs", logs)},
	}
}

// read repeats a call on every connection for a time, and returns how long each call took.
func (l *load) read(t testing.TB, request []byte, lasting time.Duration) []time.Duration {
	t.Helper()
	times, errs := make([][]time.Duration, readers), make([]error, readers)
	end := time.Now().Add(lasting)
	var wg sync.WaitGroup
	for i := range readers {
		wg.Go(func() {
			for c := newClient(l.s.urls[i%len(l.s.urls)]); time.Now().Before(end); {
				begun := time.Now()
				if _, errs[i] = c.post(request); errs[i] != nil {
					return
				}
				times[i] = append(times[i], time.Since(begun))
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		require.NoError(t, err, l.s.name)
	}
	return slices.Concat(times...)
}

// An arrival is a new head at one subscriber.
type arrival struct {
	number uint64
	at     time.Time
}

// subscribed opens subscriptions to new heads and sends n transactions of each sender at a fixed
// rate. It returns how long after a block's first transaction each subscriber had the block's head.
func (l *load) subscribed(t testing.TB, subscribers, n int, interval time.Duration) []time.Duration {
	t.Helper()
	arrivals, complete := make([][]arrival, subscribers), make(chan struct{})
	var last hexutil.Uint64 // number of the last block; set when complete is closed
	var wg sync.WaitGroup
	for i := range subscribers {
		c, err := gethrpc.Dial(l.s.socket)
		require.NoError(t, err)
		defer c.Close()
		heads := make(chan struct{ Number hexutil.Uint64 }, 1024)
		sub, err := c.EthSubscribe(t.Context(), heads, "newHeads")
		require.NoError(t, err)
		wg.Go(func() {
			defer sub.Unsubscribe()
			for open := complete; ; {
				select {
				case head := <-heads:
					arrivals[i] = append(arrivals[i], arrival{uint64(head.Number), time.Now()})
				case <-open:
					open = nil
				case <-time.After(30 * time.Second):
					t.Errorf("%s: subscriber %d does not get the last heads", l.s.name, i)
					return
				}
				if have := arrivals[i]; open == nil && len(have) > 0 && have[len(have)-1].number >= uint64(last) {
					return
				}
			}
		})
	}
	sent := map[common.Hash]time.Time{}
	all, tick := l.transfers(n), time.Tick(interval)
	for i := range n {
		for s, from := range l.senders {
			<-tick
			sent[all[s][i].hash] = time.Now()
			l.send(t, from, all[s][i])
		}
	}
	l.settled(t)
	require.NoError(t, l.rpc.Call(&last, "eth_blockNumber"))
	close(complete)
	wg.Wait()
	return latencies(l.begun(t, sent, uint64(last)), arrivals)
}

// begun returns when the first transaction of each block was sent.
func (l *load) begun(t testing.TB, sent map[common.Hash]time.Time, last uint64) map[uint64]time.Time {
	t.Helper()
	begun := map[uint64]time.Time{}
	for number := last; len(sent) > 0; number-- {
		var b struct{ Transactions []common.Hash }
		require.NoError(t, l.rpc.Call(&b, "eth_getBlockByNumber", hexutil.Uint64(number), false))
		for _, hash := range b.Transactions {
			if at, ok := sent[hash]; ok && (begun[number].IsZero() || at.Before(begun[number])) {
				begun[number] = at
			}
			delete(sent, hash)
		}
	}
	return begun
}

func latencies(begun map[uint64]time.Time, arrivals [][]arrival) (all []time.Duration) {
	for _, heads := range arrivals {
		for _, head := range heads {
			if at, ok := begun[head.number]; ok {
				all = append(all, head.at.Sub(at))
			}
		}
	}
	return all
}
