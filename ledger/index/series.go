package index

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sort"
	"time"

	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/vm/foreign"
)

// latencyBuckets bound the latencies of transactions: bucket i ends at half a millisecond times the
// square root of 2 to the power of i. The last one is open, above a minute.
const latencyBuckets = 35

func latencyBucket(d time.Duration) int {
	i := math.Ceil(2 * math.Log2(float64(d)/float64(500*time.Microsecond)))
	return int(min(max(i, 0), latencyBuckets-1))
}

func latencyBound(bucket int) time.Duration {
	return time.Duration(float64(500*time.Microsecond) * math.Exp2(float64(bucket)/2))
}

// totals are the sums of the blocks up to one. They have 64 bits, like the gas of a block, and the
// chain cannot reach their end.
type totals struct {
	transactions, gas uint64
	latencies         [latencyBuckets]uint64 // numbers of transactions, by their latency on this node
}

func (t *totals) add(b *Block) {
	t.transactions += uint64(len(b.Transactions()))
	t.gas += b.GasUsed()
	for _, d := range b.Latencies {
		t.latencies[latencyBucket(d)]++
	}
}

func (t *totals) encode() []byte {
	out := binary.AppendUvarint(make([]byte, 0, 64), t.transactions)
	out = binary.AppendUvarint(out, t.gas)
	last := latencyBuckets
	for last > 0 && t.latencies[last-1] == 0 {
		last--
	}
	for _, n := range t.latencies[:last] {
		out = binary.AppendUvarint(out, n)
	}
	return out
}

func decodeTotals(raw []byte) (t totals, err error) {
	next := func() (v uint64) {
		v, n := binary.Uvarint(raw)
		if n <= 0 {
			err = fmt.Errorf("ledger: catalog: %w: damaged sums", consensus.ErrCorrupt)
			raw = nil
			return 0
		}
		raw = raw[n:]
		return v
	}
	t.transactions, t.gas = next(), next()
	for i := 0; i < latencyBuckets && len(raw) > 0; i++ {
		t.latencies[i] = next()
	}
	return t, err
}

// A Sample sums up the blocks of a time.
type Sample struct {
	Time         uint64 // its begin, in seconds since 1970
	Blocks       uint64
	Transactions uint64
	Gas          uint64
	// Latencies are the median, the 95th and the 99th percentile of the time from a transaction's
	// arrival at this node to its execution. They are 0 if none arrived here.
	Latencies [3]time.Duration
}

// Series returns a sample for each step of [from, to) that has blocks. from must be a multiple of
// step; all are in seconds.
//
// Errors: ErrNoCatalog, ErrCatalogBuilding, ctx's.
func (r *Reader) Series(ctx context.Context, from, to, step uint64) (all []Sample, err error) {
	if err := r.catalogReady(); err != nil {
		return nil, err
	}
	head := r.head()
	first := r.firstAt(r.chain.OldestBlock()+1, head, from)
	before, err := r.catalog.totalsAt(first - 1)
	for err == nil && first <= head {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		s := Sample{Time: foreign.Seconds(r.chain.HeaderByNumber(first)) / step * step}
		if s.Time >= to {
			break
		}
		next := r.firstAt(first, head, s.Time+step)
		var sums totals
		if sums, err = r.catalog.totalsAt(next - 1); err != nil {
			break
		}
		s.Blocks, s.Transactions, s.Gas = next-first, sums.transactions-before.transactions, sums.gas-before.gas
		s.Latencies = sums.quantilesSince(&before)
		all = append(all, s)
		first, before = next, sums
	}
	return all, err
}

// firstAt returns the first block from low on whose time is at least t, head+1 if there is none.
// The search begins with doubling steps, because samples are short.
func (r *Reader) firstAt(low, head, t uint64) uint64 {
	late := func(n uint64) bool { return n > head || foreign.Seconds(r.chain.HeaderByNumber(n)) >= t }
	high := low
	for step := uint64(1); !late(high); step *= 2 {
		low, high = high+1, min(high+step, head+1)
	}
	return low + uint64(sort.Search(int(high-low), func(i int) bool { return late(low + uint64(i)) }))
}

// LastWithTransactions returns the newest block up to number that has transactions, or 0. With a
// catalog it finds that block among any number of empty ones by bisection; otherwise it reads all
// headers between.
func (r *Reader) LastWithTransactions(ctx context.Context, number uint64) (uint64, error) {
	base := r.chain.OldestBlock()
	for ; number > base && r.chain.HeaderByNumber(number).TxHash == types.EmptyTxsHash; number-- {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		if r.catalog == nil {
			continue
		}
		sums, err := r.catalog.totalsAt(number)
		if errors.Is(err, ErrCatalogBuilding) {
			continue
		}
		last := base + uint64(sort.Search(int(number-base), func(i int) bool {
			before, failed := r.catalog.totalsAt(base + uint64(i))
			err = errors.Join(err, failed)
			return before.transactions == sums.transactions
		}))
		if last == base {
			last = 0
		}
		return last, err
	}
	if number == base {
		number = 0
	}
	return number, nil
}

// quantilesSince returns the median, the 95th and the 99th percentile of the latencies after
// before.
func (t *totals) quantilesSince(before *totals) (found [3]time.Duration) {
	var sum uint64
	for i, n := range t.latencies {
		sum += n - before.latencies[i]
	}
	if sum == 0 {
		return found
	}
	for i, quantile := range []float64{0.5, 0.95, 0.99} {
		rank := quantile * float64(sum)
		for bucket := range t.latencies {
			n := float64(t.latencies[bucket] - before.latencies[bucket])
			if rank > n {
				rank -= n
				continue
			}
			var low time.Duration
			if bucket > 0 {
				low = latencyBound(bucket - 1)
			}
			found[i] = low + time.Duration(rank/n*float64(latencyBound(bucket)-low))
			break
		}
	}
	return found
}
