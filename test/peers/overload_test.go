package peers

import (
	"bytes"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/process"
)

// BenchmarkOverload offers a node more than it can execute, until its pool is full. Meanwhile
// another client asks for the newest block.
func BenchmarkOverload(b *testing.B) {
	k := ledgerd("ledgerd", process.Binary(b))
	r := report{kinds: []string{k.name}}
	overload := scenario{run: func(t testing.TB, l *load, r *report) {
		all := l.costly(3000)
		answers := l.probe(t)
		refused := l.flood(t, all)
		r.latencies(k.name, "eth_blockNumber", answers())
		r.add(k.name, "refused: txpool is full", "tx", float64(refused))
		r.add(k.name, "most resident memory", "MiB", l.s.peakMemory())
	}}
	publish(b, takeTurns(b, []kind{k}, func(k kind) string { return k.name }, func(b *testing.B, k kind) { overload.measure(b, k, &r) }), &r)
}

// costly signs n transactions of each sender that loop until their gas is used up. Transfers do not
// fill the pool, because a node executes them as fast as it checks their signatures.
func (l *load) costly(n int) [][]transfer {
	code := program.New().Op(vm.JUMPDEST).Jump(0).Bytes()
	all := make([][]transfer, len(l.senders))
	for i, from := range l.senders {
		for range n {
			all[i] = append(all[i], l.sign(from, nil, nil, code, setupGas))
		}
	}
	return all
}

// flood sends transactions in batches of 50, and returns how many the full pool has refused.
func (l *load) flood(t testing.TB, all [][]transfer) int64 {
	t.Helper()
	var refused atomic.Int64
	var sending errgroup.Group
	for i, from := range l.senders {
		sending.Go(func() error {
			for some := range slices.Chunk(all[i], 50) {
				text, err := from.client.post(requestOf(some))
				full := bytes.Count(text, []byte("txpool is full")) // geth's words
				if text == nil || full != bytes.Count(text, []byte(`"error"`)) {
					return err
				}
				refused.Add(int64(full))
			}
			return nil
		})
	}
	require.NoError(t, sending.Wait())
	require.Positive(t, refused.Load(), "the load was not above the node's capacity")
	return refused.Load()
}

// probe calls eth_blockNumber up to a hundred times a second. stop ends it and returns the times.
func (l *load) probe(t testing.TB) (stop func() []time.Duration) {
	c, call := newClient(l.s.urls[0]), request("eth_blockNumber")
	return sample(t, 10*time.Millisecond, func() error { _, err := c.post(call); return err })
}
