package functions

import (
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// An accumulator computes an aggregate for one group. The call lasts as long as the group, and pays
// for the accumulator's memory.
type accumulator interface {
	add(c *call)
	value(c *call) any
}

// An aggregate implements sqlite3.WindowFunction.
type aggregate struct {
	call
	accumulator
}

func (r *Runtime) registerAggregate(f *Function, start func() accumulator) error {
	return r.db.CreateWindowFunction(f.signature, -1, sqlite3.DETERMINISTIC, func() sqlite3.AggregateFunction {
		return &aggregate{call{Runtime: r, Function: f}, start()}
	})
}

func (a *aggregate) withRow(ctx sqlite3.Context, args []sqlite3.Value, use func(*call)) {
	row := call{Runtime: a.Runtime, Function: a.Function, args: a.args}
	defer row.release()
	ctx.ResultError(a.try(func() {
		wanted := row.load(args)
		if a.args = row.args; wanted {
			use(&a.call)
		}
	}))
}

// Step implements sqlite3.AggregateFunction.
func (a *aggregate) Step(ctx sqlite3.Context, args ...sqlite3.Value) { a.withRow(ctx, args, a.add) }

// Inverse implements sqlite3.WindowFunction.
func (a *aggregate) Inverse(ctx sqlite3.Context, args ...sqlite3.Value) {
	a.withRow(ctx, args, func(c *call) {
		sum, ok := a.accumulator.(interface{ change(c *call, sign int64) })
		if !ok {
			panic(refuse("frames with a moving start for %s(%s)", c.Name, c.Args[0].Title))
		}
		sum.change(c, -1)
	})
}

// Value implements sqlite3.AggregateFunction.
func (a *aggregate) Value(ctx sqlite3.Context) {
	result := call{Runtime: a.Runtime, Function: a.Function}
	defer result.release()
	ctx.ResultError(a.try(func() { SetResult(ctx, a.result(a.value(&result))) }))
}

// Close implements io.Closer.
func (a *aggregate) Close() error {
	a.release()
	return nil
}

// An exactSum implements sum and avg for integers and numeric.
type exactSum struct {
	total  decimal
	count  int64
	scales map[int]int64 // the number of rows with each scale above 0; the largest one is the result's
}

func newExactSum() accumulator { return &exactSum{total: whole(0)} }

func (s *exactSum) add(c *call) { s.change(c, 1) }

func (s *exactSum) change(c *call, sign int64) {
	var d decimal
	if n, ok := c.args[0].(int64); ok {
		d = whole(n)
	} else if d = c.number(0); d.scale > 0 {
		if s.scales == nil {
			s.scales = make(map[int]int64)
		}
		if s.scales[d.scale] += sign; s.scales[d.scale] == 0 {
			delete(s.scales, d.scale)
		}
	}
	if s.count += sign; sign < 0 {
		d.coefficient.Neg(d.coefficient)
	}
	s.total = s.total.rescale(max(s.total.scale, d.scale))
	s.total.coefficient.Add(s.total.coefficient, d.rescale(s.total.scale).coefficient)
}

func (s *exactSum) value(c *call) any {
	if s.count == 0 {
		return nil
	}
	total := s.total.rescale(slices.Max(slices.AppendSeq([]int{0}, maps.Keys(s.scales))))
	if c.Name == "avg" {
		return calculate("/", total, whole(s.count))
	}
	return total
}

// A floatSum cannot drop a row again, because the rounding would differ.
type floatSum struct{ total, count float64 }

func (s *floatSum) add(c *call) {
	if math.Abs(c.float(0)) > 1e100 { // PostgreSQL also adds squares, which may overflow
		panic(refuse("sums of numbers above 1e100"))
	}
	if s.count++; s.count == 1 && c.Name == "sum" {
		s.total = c.float(0) // keeps the sign of -0
	} else {
		s.total += c.float(0)
	}
}

func (s *floatSum) value(c *call) any {
	switch {
	case s.count == 0:
		return nil
	case c.Name == "avg":
		return s.total / s.count
	}
	return s.total
}

type intervalSum struct {
	total interval
	count int64
}

func (s *intervalSum) add(c *call) { s.change(c, 1) }

func (s *intervalSum) change(c *call, sign int64) {
	s.total, s.count = s.total.plus(c.interval(0).times(sign)), s.count+sign
}

func (s *intervalSum) value(c *call) any {
	switch {
	case s.count == 0:
		return nil
	case c.Name == "avg":
		return s.total.scaled("/", float64(s.count))
	}
	return s.total
}

// A list implements string_agg, array_agg and json_agg.
type list struct {
	text  strings.Builder
	begun bool
}

func newList() accumulator { return new(list) }

func (l *list) add(c *call) {
	var separator, item string
	switch v := c.args[0]; {
	case c.Result.Element != nil:
		separator, item = ",", elementText(c.Args[0], v)
	case c.Result != Text:
		separator, item = ", ", c.encode(c.Args[0], v)
	case v == nil:
		return
	default:
		item = c.text(0)
		separator, _ = c.args[1].(string)
	}
	if !l.begun {
		l.begun, separator = true, ""
	}
	c.write(&l.text, separator, item)
}

func (l *list) value(c *call) any {
	switch c.reserve(int64(l.text.Len())); {
	case !l.begun:
		return nil
	case c.Result == Text:
		return l.text.String()
	case c.Result.Element != nil:
		return "{" + l.text.String() + "}"
	}
	return c.parseJSON(c.Result, "["+l.text.String()+"]")
}

// onlyRow is the value of a subquery in an expression. SQLite would take the first of several rows.
type onlyRow struct {
	first any
	seen  bool
}

func (o *onlyRow) add(c *call) {
	if o.seen {
		panic(errorf("21000", "more than one row returned by a subquery used as an expression"))
	}
	o.first, o.seen = c.args[0], true
}

func (o *onlyRow) value(*call) any { return o.first }
