package chain

import (
	"errors"
	"math"
	"sort"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps"
	"ledgerd/apps/sql/functions"
)

// A filter has the conditions of a query that help to find rows.
type filter struct {
	*View
	newest uint64 // the block that the statement sees
	// from and to bound the blocks, or the entries of the log.
	from, to    uint64
	equal       map[int][]string // the column has one of these values
	newestFirst bool
	nothing     bool   // the conditions exclude each other
	used        uint64 // the columns that the query reads, a bit for each

	keys apps.KeyRange // of an application's table
	stop func()        // frees the rows of open; nil: they need no such call
}

func newFilter(v *View, t *table) (filter, error) {
	f := filter{View: v, to: math.MaxInt64, used: math.MaxUint64}
	if err := t.mayRead(v.ctx); err != nil {
		return f, err
	}
	if v.chain.Ledger == nil || t.ofApplication {
		return f, nil
	}
	h, err := v.snapshot.header(v.ctx)
	if err == nil {
		f.newest = h.Number.Uint64()
	}
	return f, err
}

// add adds a condition. Package dialect has converted the value to the column's type. An infinite
// time sets no bound.
func (f *filter) add(t *table, on condition, v sqlite3.Value) {
	switch c := t.columns[on.column]; {
	case v.Type() == sqlite3.NULL:
		f.nothing = true // no comparison with NULL is true
	case c.use == byPosition:
		f.bound(on.op, v.Int64())
	case c.use == byRange, c.use == byLaterKey:
		f.boundKey(on.column, c.kind, on.op, v)
	case c.use == byTime:
		if limit, err := functions.ParseTime(v.Text()); err == nil {
			f.boundTime(on.op, limit)
		}
	default:
		f.setEqual(on.column, v.Text())
	}
}

func (f *filter) setEqual(column int, values ...string) {
	if f.equal == nil {
		f.equal = make(map[int][]string)
	}
	f.equal[column] = values
}

// addList adds the condition that a column has one of the values of a list.
func (f *filter) addList(column int, list sqlite3.Value) error {
	f.setEqual(column)
	v, err := list.InFirst()
	for ; err == nil; v, err = list.InNext() {
		f.equal[column] = append(f.equal[column], v.Text())
	}
	f.nothing = f.nothing || len(f.equal[column]) == 0
	const done = sqlite3.ErrorCode(101) // SQLITE_DONE
	if !errors.Is(err, done) {
		return err
	}
	return nil
}

func (f *filter) bound(op string, n int64) {
	if op == ">" && n < math.MaxInt64 {
		op, n = ">=", n+1
	}
	if op == "<" && n > math.MinInt64 {
		op, n = "<=", n-1
	}
	if n < 0 {
		f.nothing = f.nothing || op != ">="
		return
	}
	if op != "<=" {
		f.from = max(f.from, uint64(n))
	}
	if op != ">=" {
		f.to = min(f.to, uint64(n))
	}
	f.nothing = f.nothing || f.from > f.to
}

// boundTime turns a range of times into a range of blocks. The times of blocks ascend.
func (f *filter) boundTime(op string, t time.Time) {
	first := func(late func(blockTime int64) bool) int64 {
		return int64(sort.Search(int(f.newest)+1, func(n int) bool {
			h := f.chain.Ledger.HeaderByNumber(uint64(n))
			if h == nil { // after the head of a development chain, or before the blocks that the node has
				return uint64(n) > f.chain.Ledger.CurrentHeader().Number.Uint64()
			}
			return late(int64(timeOf(h.Time)))
		}))
	}
	if op != "<" && op != "<=" {
		f.bound(">=", first(func(bt int64) bool { return !time.Unix(bt, 0).Before(t) }))
	}
	if op != ">" && op != ">=" {
		f.bound("<", first(func(bt int64) bool { return time.Unix(bt, 0).After(t) }))
	}
}

// blocks returns the range of blocks that the statement sees. It is empty if last < first.
func (f *filter) blocks() (first, last int64) { return int64(f.from), int64(min(f.to, f.newest)) }

// selects reports whether a block is in that range.
func (f *filter) selects(number uint64) bool {
	return f.from <= number && number <= min(f.to, f.newest)
}

// wanted returns the hashes or addresses that a column may have, nil if there is no such condition.
// A condition without a valid value sets f.nothing, and the cursor then ignores the result of open.
func wanted[T common.Hash | common.Address](f *filter, column int, of func([]byte) T) (all []T) {
	var zero T
	values, set := f.equal[column]
	for _, text := range values {
		if raw, err := hexutil.Decode(text); err == nil && len(raw) == len(zero) && text == strings.ToLower(text) {
			all = append(all, of(raw))
		}
	}
	f.nothing = f.nothing || set && all == nil
	return all
}
