package functions

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ncruces/go-sqlite3"
)

// A Session computes the functions with the body session. The result is a time.Time,
// or what SetResult takes.
type Session func(f *Function, args []any) (any, error)

// A Runtime runs the functions of one connection. Only one goroutine may use it. Its errors have a
// method SQLState, unless they come from SQLite or from the Session.
type Runtime struct {
	// Reserve is told how many bytes the running functions are about to hold, at each further 64 KiB.
	// An error ends the function. Nil: only the limit of Register applies.
	Reserve func(bytes int64) error

	limit    int64 // in bytes
	db       *sqlite3.Conn
	session  Session
	free     int64 // the bytes that functions may still reserve
	failure  error // of the last function that has failed
	patterns map[string]*pattern
}

// Register adds the functions and the collations to a connection. Together, the running functions
// may take maxMemory bytes from Go's heap.
func Register(db *sqlite3.Conn, maxMemory int64, session Session) (*Runtime, error) {
	r := &Runtime{db: db, session: session, limit: maxMemory, free: maxMemory, patterns: make(map[string]*pattern)}
	errs := []error{db.CreateCollation(Numeric.Collation, compareNumeric), r.registerLateral()}
	for _, t := range Types {
		if t.Collation == t.Name && t != Numeric {
			errs = append(errs, db.CreateCollation(t.Name, func(a, b []byte) int { return t.compare(string(a), string(b)) }))
		}
	}
	for _, f := range listed {
		switch body := f.body.(type) {
		case sessionBody:
			errs = append(errs, r.registerScalar(f, askSession))
		case func(*call) any:
			errs = append(errs, r.registerScalar(f, body))
		case func() accumulator:
			errs = append(errs, r.registerAggregate(f, body))
		case func(*call) rows:
			errs = append(errs, r.registerRows(f, body))
		}
	}
	return r, errors.Join(errs...)
}

// Cause returns the error of the function that has made a statement fail, or else err. SQLite passes
// on only the text.
func (r *Runtime) Cause(err error) error {
	cause := r.failure
	if r.failure = nil; err != nil && cause != nil && strings.Contains(err.Error(), cause.Error()) {
		return cause
	}
	return err
}

// Parse returns the value that a client means by a text.
func (r *Runtime) Parse(t *Type, text string) (v any, err error) {
	c := &call{Runtime: r}
	defer c.release()
	err = c.try(func() {
		c.reserve(copies * int64(len(text)))
		v = c.parse(t, validText(text))
	})
	return v, err
}

// Evaluate returns the value of one of SQLite's expressions without columns and parameters.
func (r *Runtime) Evaluate(expression string) (any, error) {
	stmt, _, err := r.db.Prepare("SELECT " + expression)
	if err != nil {
		return nil, err
	}
	defer stmt.Close()
	if !stmt.Step() {
		return nil, r.Cause(stmt.Err())
	}
	return ColumnValue(stmt, 0), nil
}

// ColumnValue returns a value of the current row.
func ColumnValue(stmt *sqlite3.Stmt, column int) any {
	switch stmt.ColumnType(column) {
	case sqlite3.INTEGER:
		return stmt.ColumnInt64(column)
	case sqlite3.FLOAT:
		return stmt.ColumnFloat(column)
	case sqlite3.TEXT:
		return stmt.ColumnText(column)
	case sqlite3.BLOB:
		return stmt.ColumnBlob(column, []byte{})
	}
	return nil
}

// SetResult passes a value, a bool, an int or a uint32 to SQLite.
func SetResult(ctx sqlite3.Context, v any) {
	switch v := v.(type) {
	case nil:
		ctx.ResultNull()
	case bool:
		ctx.ResultBool(v)
	case int:
		ctx.ResultInt(v)
	case uint32:
		ctx.ResultInt64(int64(v))
	case int64:
		ctx.ResultInt64(v)
	case float64:
		ctx.ResultFloat(v)
	case []byte:
		ctx.ResultBlob(v)
	default:
		ctx.ResultText(v.(string))
	}
}

// A failure is the panic with which a function ends.
type failure struct{ error }

type stateError struct{ code, message string }

func (e *stateError) Error() string { return e.message }

// SQLState returns the code of PostgreSQL's manual, appendix A.
func (e *stateError) SQLState() string { return e.code }

func errorf(code, format string, args ...any) failure {
	return failure{&stateError{code, strings.ToValidUTF8(fmt.Sprintf(format, args...), "")}}
}

// refuse returns the failure for arguments whose result in PostgreSQL is not known here.
func refuse(format string, args ...any) failure {
	return errorf("0A000", format+" are not supported", args...)
}

func validText(text string) string {
	if !utf8.ValidString(text) || strings.ContainsRune(text, 0) {
		panic(errorf("22021", "invalid byte sequence for encoding \"UTF8\""))
	}
	return text
}

// A call is a running function.
type call struct {
	*Runtime
	*Function
	args     []any
	reserved int64 // in bytes
}

// try returns the failure of f.
func (c *call) try(f func()) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case failure:
			c.failure, err = p.error, p.error
		default:
			panic(p)
		}
	}()
	f()
	return nil
}

// copies is the memory that a call gets for each byte of its arguments. It covers the argument, and
// a result of up to twice the size with one copy. A function that needs more reserves it.
const copies = 5

func (c *call) reserve(bytes int64) {
	if bytes > c.free {
		panic(errorf("53200", "out of memory"))
	}
	if held := c.limit - c.free; c.Reserve != nil && (held+bytes)>>16 > held>>16 {
		if err := c.Reserve(held + bytes); err != nil {
			panic(errorf("53200", "%v", err))
		}
	}
	c.free, c.reserved = c.free-bytes, c.reserved+bytes
}

func (c *call) release() { c.free, c.reserved = c.free+c.reserved, 0 }

// write appends to a text. A growing buffer may take twice the text's length.
func (c *call) write(out *strings.Builder, parts ...string) {
	for _, part := range parts {
		c.reserve(2 * int64(len(part)))
		out.WriteString(part)
	}
}

// checkInterrupt ends a call whose statement was canceled.
func (c *call) checkInterrupt() {
	if err := c.db.GetInterrupt().Err(); err != nil {
		panic(failure{err})
	}
}

// limitWork refuses a call that cannot be interrupted and may take more than about a second.
func (c *call) limitWork(steps int64) {
	if c.checkInterrupt(); steps > 1<<27 {
		panic(refuse("such long arguments of %s", c.Name))
	}
}

// load copies the arguments, and reports whether the function wants them.
func (c *call) load(args []sqlite3.Value) (wanted bool) {
	c.args, wanted = c.args[:0], true
	for _, arg := range args {
		var v any
		switch arg.Type() {
		case sqlite3.INTEGER:
			v = arg.Int64()
		case sqlite3.FLOAT:
			v = arg.Float()
		case sqlite3.TEXT:
			raw := arg.RawText()
			c.reserve(copies * int64(len(raw)))
			v = string(raw)
		case sqlite3.BLOB:
			raw := arg.RawBlob()
			c.reserve(copies * int64(len(raw)))
			v = append([]byte{}, raw...)
		default:
			wanted = c.lax
		}
		c.args = append(c.args, v)
	}
	return wanted
}

func (c *call) int(i int) int64         { return c.args[i].(int64) }
func (c *call) float(i int) float64     { return c.args[i].(float64) }
func (c *call) text(i int) string       { return c.args[i].(string) }
func (c *call) bytes(i int) []byte      { return c.args[i].([]byte) }
func (c *call) printed(i int) string    { return c.Arg(i).print(c.args[i]) }
func (c *call) number(i int) decimal    { return parseDecimal(c.text(i)) }
func (c *call) time(i int) time.Time    { return parseTime(c.text(i), true) }
func (c *call) interval(i int) interval { return parseInterval(c.text(i)) }

// optional returns an argument that the call may lack.
func optional[T any](c *call, i int, fallback T) T {
	if i < len(c.args) {
		return c.args[i].(T)
	}
	return fallback
}

// result returns the value for what a function has computed, if the function's type can hold it.
func (c *call) result(computed any) any {
	switch v := computed.(type) {
	case int64:
		if bits := 64 - 8*c.Result.Size; c.Result.IsInteger() && v<<bits>>bits != v {
			panic(outOfRange(c.Result))
		}
	case float64:
		if math.IsInf(v, 0) {
			panic(errorf("22003", "value out of range: overflow"))
		}
	case time.Time:
		return formatTime(c.Result, v)
	case fmt.Stringer:
		return v.String()
	}
	return computed
}

func (r *Runtime) registerScalar(f *Function, body func(*call) any) error {
	flags, c := sqlite3.DETERMINISTIC, &call{Runtime: r, Function: f}
	if f.Name == "set_config" || f.Name == "current_setting" { // one statement may call both
		flags = 0
	}
	return r.db.CreateFunction(f.signature, -1, flags, func(ctx sqlite3.Context, args ...sqlite3.Value) {
		ctx.ResultError(c.try(func() {
			if c.load(args) {
				SetResult(ctx, c.result(body(c)))
			}
		}))
		clear(c.args)
		c.release()
	})
}

func askSession(c *call) any {
	v, err := c.session(c.Function, c.args)
	if err != nil {
		panic(failure{err})
	}
	return v
}
