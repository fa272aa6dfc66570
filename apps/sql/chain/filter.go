package chain

import (
	"encoding/hex"
	"errors"
	"math"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ncruces/go-sqlite3"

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
}

func newFilter(v *View) (filter, error) {
	f := filter{View: v, to: math.MaxInt64, used: math.MaxUint64}
	if v.chain.Ledger == nil {
		return f, nil
	}
	h, err := v.snapshot.header(v.ctx)
	if err == nil {
		f.newest = h.Number.Uint64()
	}
	return f, err
}

// add adds a condition. It ignores a time that cannot be parsed.
func (f *filter) add(u use, column int, op string, v sqlite3.Value) {
	if v.Type() == sqlite3.NULL {
		f.nothing = true // no comparison with NULL is true
		return
	}
	switch u {
	case byPosition:
		f.boundValue(op, v)
	case byTime:
		if t, err := functions.ParseTime(v.Text()); err == nil {
			f.boundTime(op, t)
		}
	default:
		if v.Type() == sqlite3.BLOB {
			f.nothing = true // no text is equal
		}
		f.setEqual(column, v.Text())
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
		if v.Type() != sqlite3.BLOB {
			f.equal[column] = append(f.equal[column], v.Text())
		}
	}
	f.nothing = f.nothing || len(f.equal[column]) == 0
	const done = sqlite3.ErrorCode(101) // SQLITE_DONE
	if !errors.Is(err, done) {
		return err
	}
	return nil
}

// boundValue bounds the positions by any value but NULL, as SQLite compares it with an integer.
func (f *filter) boundValue(op string, v sqlite3.Value) {
	const beyond = 1 << 62 // every position
	x := float64(beyond)   // texts and blobs sort after numbers
	switch v.Type() {
	case sqlite3.INTEGER:
		f.bound(op, v.Int64())
		return
	case sqlite3.FLOAT:
		x = v.Float()
	case sqlite3.TEXT: // Value.NumericType would change a value that the statement may use again
		if text := strings.TrimSpace(v.Text()); strings.Trim(text, "0123456789+-.eE") == "" {
			if n, err := strconv.ParseFloat(text, 64); !errors.Is(err, strconv.ErrSyntax) {
				x = n
			}
		}
	}
	x = min(max(x, -beyond), beyond)
	below, above := int64(math.Floor(x)), int64(math.Ceil(x))
	switch op {
	case ">", "<=":
		f.bound(op, below)
	case ">=", "<":
		f.bound(op, above)
	default:
		f.bound(">=", above)
		f.bound("<=", below)
	}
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

// boundTime turns a range of times into one of blocks, whose times ascend.
func (f *filter) boundTime(op string, t time.Time) {
	first := func(late func(blockTime int64) bool) int64 {
		return int64(sort.Search(int(f.newest)+1, func(n int) bool {
			h := f.chain.Ledger.HeaderByNumber(uint64(n))
			return h == nil || late(int64(h.Time))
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

// hash returns the value of a condition on a column. ok is false if it cannot be the hash of
// anything; set, if there is such a condition.
func (f *filter) hash(column int) (h common.Hash, set, ok bool) {
	all, set := f.hashes(column)
	if len(all) == 0 {
		return h, set, !set
	}
	return all[0], true, true
}

// address is hash for an address.
func (f *filter) address(column int) (a common.Address, set, ok bool) {
	all, set := f.addresses(column)
	if len(all) == 0 {
		return a, set, !set
	}
	return all[0], true, true
}

// hashes returns the hashes that a column may have. If set is true and there are none, no row meets
// the conditions.
func (f *filter) hashes(column int) (all []common.Hash, set bool) {
	values, set := f.equal[column]
	for _, text := range values {
		if raw, ok := fromHex(text, common.HashLength); ok {
			all = append(all, common.Hash(raw))
		}
	}
	return all, set
}

// addresses is hashes for addresses.
func (f *filter) addresses(column int) (all []common.Address, set bool) {
	values, set := f.equal[column]
	for _, text := range values {
		if raw, ok := fromHex(text, common.AddressLength); ok {
			all = append(all, common.Address(raw))
		}
	}
	return all, set
}

func fromHex(text string, length int) ([]byte, bool) {
	digits, prefixed := strings.CutPrefix(text, "0x")
	raw, err := hex.DecodeString(digits)
	return raw, prefixed && err == nil && len(raw) == length && digits == strings.ToLower(digits)
}
