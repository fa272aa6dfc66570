package functions

import (
	"cmp"
	"math/big"
	"slices"

	"github.com/ncruces/go-sqlite3"
)

// sum implements sum and avg for exact numbers and integers.
type sum struct {
	average bool
	total   decimal
	count   int64
	integer big.Int // the last argument, if it was one
	err     error
}

// Step implements sqlite3.AggregateFunction.
func (s *sum) Step(_ sqlite3.Context, arg ...sqlite3.Value) { s.add(arg[0], 1) }

// Inverse implements sqlite3.WindowFunction.
func (s *sum) Inverse(_ sqlite3.Context, arg ...sqlite3.Value) { s.add(arg[0], -1) }

func (s *sum) add(v sqlite3.Value, sign int64) {
	var d decimal
	switch kind := v.Type(); {
	case kind == sqlite3.NULL, s.err != nil:
		return
	case kind == sqlite3.INTEGER:
		d.coefficient = s.integer.SetInt64(v.Int64())
	default:
		if d, s.err = parseDecimal(v.Text()); s.err != nil {
			return
		}
	}
	if sign < 0 {
		d.coefficient.Neg(d.coefficient)
	}
	if s.count == 0 {
		s.total = decimal{new(big.Int), d.scale}
	}
	if s.count += sign; d.scale == s.total.scale {
		s.total.coefficient.Add(s.total.coefficient, d.coefficient)
	} else {
		s.total, s.err = calculate('+', s.total, d)
	}
}

// Value implements sqlite3.AggregateFunction.
func (s *sum) Value(ctx sqlite3.Context) {
	total, err := s.total, s.err
	if err == nil && s.average && s.count > 0 {
		total, err = calculate('/', total, decimal{big.NewInt(s.count), 0})
	}
	switch {
	case err != nil:
		ctx.ResultError(err)
	case s.count == 0:
		ctx.ResultNull()
	default:
		ctx.ResultText(total.String())
	}
}

// allOf implements bool_and, and bool_or with the values inverted.
type allOf struct {
	want           bool
	values, others int
}

// Step implements sqlite3.AggregateFunction.
func (a *allOf) Step(_ sqlite3.Context, arg ...sqlite3.Value) { a.add(arg[0], 1) }

// Inverse implements sqlite3.WindowFunction.
func (a *allOf) Inverse(_ sqlite3.Context, arg ...sqlite3.Value) { a.add(arg[0], -1) }

func (a *allOf) add(v sqlite3.Value, sign int) {
	if v.Type() == sqlite3.NULL {
		return
	}
	if a.values += sign; v.Bool() != a.want {
		a.others += sign
	}
}

// Value implements sqlite3.AggregateFunction.
func (a *allOf) Value(ctx sqlite3.Context) {
	if a.values == 0 {
		ctx.ResultNull()
		return
	}
	ctx.ResultBool((a.others == 0) == a.want)
}

// extreme returns greatest (sign 1) or least (-1), which unlike SQLite's max and min ignore NULL.
func extreme(sign int, compareTexts func(a, b []byte) int) sqlite3.ScalarFunction {
	compare := func(a, b sqlite3.Value) int {
		switch {
		case a.Type() == sqlite3.INTEGER && b.Type() == sqlite3.INTEGER:
			return sign * cmp.Compare(a.Int64(), b.Int64())
		case a.Type() == sqlite3.INTEGER || a.Type() == sqlite3.FLOAT:
			return sign * cmp.Compare(a.Float(), b.Float())
		}
		return sign * compareTexts([]byte(a.Text()), []byte(b.Text()))
	}
	return func(ctx sqlite3.Context, arg ...sqlite3.Value) {
		values := slices.DeleteFunc(slices.Clone(arg), func(v sqlite3.Value) bool { return v.Type() == sqlite3.NULL })
		if len(values) == 0 {
			ctx.ResultNull()
			return
		}
		ctx.ResultValue(slices.MaxFunc(values, compare))
	}
}
