package functions

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ncruces/go-sqlite3"
)

// Register adds the functions and the collations to a connection.
func Register(db *sqlite3.Conn) error {
	errs := []error{
		SetClock(db, time.Now),
		db.CreateCollation(collationNumeric, compareNumeric),
		db.CreateCollation(collationTimestamptz, compareTimes),
		db.CreateFunction("random_float", 0, sqlite3.INNOCUOUS, func(ctx sqlite3.Context, _ ...sqlite3.Value) { ctx.ResultFloat(rand.Float64()) }),
		db.CreateFunction("format_text", -1, pure, formatText),
		db.CreateFunction("greatest", -1, pure, extreme(1, bytes.Compare)),
		db.CreateFunction("least", -1, pure, extreme(-1, bytes.Compare)),
		db.CreateFunction("numeric_greatest", -1, pure, extreme(1, compareNumeric)),
		db.CreateFunction("numeric_least", -1, pure, extreme(-1, compareNumeric)),
		db.CreateWindowFunction("numeric_sum", 1, pure, func() sqlite3.AggregateFunction { return new(sum) }),
		db.CreateWindowFunction("numeric_avg", 1, pure, func() sqlite3.AggregateFunction { return &sum{average: true} }),
		db.CreateWindowFunction("bool_and", 1, pure, func() sqlite3.AggregateFunction { return &allOf{want: true} }),
		db.CreateWindowFunction("bool_or", 1, pure, func() sqlite3.AggregateFunction { return &allOf{want: false} }),
	}
	for _, f := range slices.Concat(castFunctions, numberFunctions, textFunctions, timeFunctions) {
		errs = append(errs, db.CreateFunction(f.name, f.arguments, pure, f.strict))
	}
	return errors.Join(errs...)
}

// SetClock replaces the time that the function now returns: in PostgreSQL, the transaction's start.
func SetClock(db *sqlite3.Conn, now func() time.Time) error {
	return db.CreateFunction("now", 0, sqlite3.INNOCUOUS, func(ctx sqlite3.Context, _ ...sqlite3.Value) { ctx.ResultText(FormatTime(now())) })
}

const pure = sqlite3.DETERMINISTIC | sqlite3.INNOCUOUS

// A scalar is a function that returns NULL if one of its arguments is NULL.
type scalar struct {
	name      string
	arguments int // -1: any number
	call      func(ctx sqlite3.Context, arg []sqlite3.Value) error
}

func (f scalar) strict(ctx sqlite3.Context, arg ...sqlite3.Value) {
	for _, a := range arg {
		if a.Type() == sqlite3.NULL {
			ctx.ResultNull()
			return
		}
	}
	if err := f.call(ctx, arg); err != nil {
		ctx.ResultError(err)
	}
}
