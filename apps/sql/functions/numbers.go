package functions

import (
	"errors"
	"math"
	"math/big"

	"github.com/ncruces/go-sqlite3"
)

var numberFunctions = []scalar{
	arithmetic("numeric_add", '+'), arithmetic("numeric_sub", '-'), arithmetic("numeric_mul", '*'), arithmetic("numeric_div", '/'), arithmetic("numeric_mod", '%'),
	{"scale", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		d, err := parseDecimal(arg[0].Text())
		ctx.ResultInt(d.scale)
		return err
	}},
	{"whole_div", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[1].Int64() == 0 {
			return errDivisionByZero
		}
		ctx.ResultInt64(arg[0].Int64() / arg[1].Int64())
		return nil
	}},
	{"whole_mod", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[1].Int64() == 0 {
			return errDivisionByZero
		}
		ctx.ResultInt64(arg[0].Int64() % arg[1].Int64())
		return nil
	}},
	{"float_div", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[1].Float() == 0 {
			return errDivisionByZero
		}
		ctx.ResultFloat(arg[0].Float() / arg[1].Float())
		return nil
	}},
	{"float_round", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultFloat(math.RoundToEven(arg[0].Float()))
		return nil
	}},
	{"no_overflow", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[0].Type() == sqlite3.FLOAT && math.Abs(arg[0].Float()) >= 1<<63 {
			return errors.New("value overflows bigint")
		}
		ctx.ResultValue(arg[0])
		return nil
	}},
	rounding("numeric_abs", func(d decimal) decimal { return decimal{new(big.Int).Abs(d.coefficient), d.scale} }),
	rounding("numeric_floor", func(d decimal) decimal { return d.whole(-1) }),
	rounding("numeric_ceil", func(d decimal) decimal { return d.whole(1) }),
	rounding("numeric_trunc", func(d decimal) decimal { return d.whole(0) }),
	{"numeric_round", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		d, err := parseDecimal(arg[0].Text())
		if err == nil {
			scale := max(-maxDigits, min(arg[1].Int(), maxScale))
			d = d.rescale(scale).rescale(max(0, scale))
		}
		ctx.ResultText(textOf(d, err))
		return err
	}},
}

func textOf(d decimal, err error) string {
	if err != nil {
		return ""
	}
	return d.String()
}

func rounding(name string, f func(decimal) decimal) scalar {
	return scalar{name, 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		d, err := parseDecimal(arg[0].Text())
		if err == nil {
			ctx.ResultText(f(d).String())
		}
		return err
	}}
}

func arithmetic(name string, op byte) scalar {
	return scalar{name, 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		x, errX := parseDecimal(arg[0].Text())
		y, errY := parseDecimal(arg[1].Text())
		if err := errors.Join(errX, errY); err != nil {
			return err
		}
		z, err := calculate(op, x, y)
		if err == nil && (z.coefficient.BitLen() > maxDigits*4 || z.scale > 2*maxScale) {
			err = errNumericRange
		}
		ctx.ResultText(textOf(z, err))
		return err
	}}
}
