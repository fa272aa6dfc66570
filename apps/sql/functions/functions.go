package functions

import (
	"bytes"
	"crypto/md5"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ncruces/go-sqlite3"
)

// The names of the collations.
const (
	collationNumeric     = "numeric"
	collationTimestamptz = "timestamptz"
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
	for _, f := range scalars {
		errs = append(errs, db.CreateFunction(f.name, f.arguments, pure, f.strict))
	}
	return errors.Join(errs...)
}

// SetClock replaces the time that the function now returns: in PostgreSQL, that of the transaction.
func SetClock(db *sqlite3.Conn, now func() time.Time) error {
	return db.CreateFunction("now", 0, sqlite3.INNOCUOUS, func(ctx sqlite3.Context, _ ...sqlite3.Value) { ctx.ResultText(FormatTime(now())) })
}

const pure = sqlite3.DETERMINISTIC | sqlite3.INNOCUOUS

func compareNumeric(a, b []byte) int {
	if wholeNumber(a) && wholeNumber(b) {
		if len(a) != len(b) {
			return len(a) - len(b)
		}
		return strings.Compare(string(a), string(b))
	}
	x, errX := parseDecimal(string(a))
	y, errY := parseDecimal(string(b))
	if errX != nil || errY != nil { // a collation must order all texts
		return order(errX != nil, errY != nil, strings.Compare(string(a), string(b)))
	}
	return x.cmp(y)
}

// wholeNumber reports whether a text has nothing but digits, and no leading zero.
func wholeNumber(text []byte) bool {
	for _, c := range text {
		if c < '0' || c > '9' {
			return false
		}
	}
	return len(text) > 0 && (text[0] != '0' || len(text) == 1)
}

// order puts texts that cannot be parsed after the others.
func order(badA, badB bool, otherwise int) int {
	switch {
	case badA == badB:
		return otherwise
	case badA:
		return 1
	}
	return -1
}

func compareTimes(a, b []byte) int {
	if len(a) == len(b) && string(a[max(0, len(a)-3):]) == "+00" && string(b[max(0, len(b)-3):]) == "+00" {
		return strings.Compare(string(a), string(b))
	}
	x, errX := ParseTime(string(a))
	y, errY := ParseTime(string(b))
	if errX != nil || errY != nil {
		return order(errX != nil, errY != nil, strings.Compare(string(a), string(b)))
	}
	return x.Compare(y)
}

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

// Texts of this length and no more are made by repeat and lpad.
const maxText = 1 << 20

var errTooLong = errors.New("requested length too large")

var scalars = []scalar{
	arithmetic("numeric_add", '+'), arithmetic("numeric_sub", '-'), arithmetic("numeric_mul", '*'), arithmetic("numeric_div", '/'), arithmetic("numeric_mod", '%'),
	{"to_numeric", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		d, err := parseDecimal(arg[0].Text())
		ctx.ResultText(textOf(d, err))
		return err
	}},
	{"to_integer", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[0].Type() == sqlite3.INTEGER {
			ctx.ResultInt64(arg[0].Int64())
			return nil
		}
		if arg[0].Type() == sqlite3.FLOAT && math.Abs(arg[0].Float()) < 1<<63 {
			ctx.ResultInt64(int64(math.RoundToEven(arg[0].Float())))
			return nil
		}
		d, err := parseDecimal(arg[0].Text())
		if err != nil || arg[0].Type() == sqlite3.TEXT && d.scale > 0 && !strings.Contains(arg[0].Text(), ".") {
			return fmt.Errorf("invalid input syntax for type integer: %q", arg[0].Text())
		}
		if d = d.rescale(0); !d.coefficient.IsInt64() {
			return errors.New("value overflows integer")
		}
		ctx.ResultInt64(d.coefficient.Int64())
		return nil
	}},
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
	{"float_text", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultRawText(AppendFloat(nil, arg[0].Float()))
		return nil
	}},
	{"numeric_fit", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error { // value, precision, scale
		d, err := parseDecimal(arg[0].Text())
		if err != nil {
			return err
		}
		if d = d.rescale(max(0, min(arg[2].Int(), maxScale))); d.coefficient.CmpAbs(power10(min(arg[1].Int(), maxDigits))) >= 0 {
			return errors.New("numeric field overflow")
		}
		ctx.ResultText(d.String())
		return nil
	}},
	{"json_text", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) (err error) {
		text := arg[0].Text()
		if text == "null" {
			return nil
		}
		if strings.HasPrefix(text, `"`) {
			err = json.Unmarshal([]byte(text), &text)
		}
		ctx.ResultText(text)
		return err
	}},
	{"checksummed", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error { // EIP-55
		text := arg[0].Text()
		if common.IsHexAddress(text) {
			text = common.HexToAddress(text).Hex()
		}
		ctx.ResultText(text)
		return nil
	}},
	{"no_overflow", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[0].Type() == sqlite3.FLOAT && math.Abs(arg[0].Float()) >= 1<<63 {
			return errors.New("value overflows bigint")
		}
		ctx.ResultValue(arg[0])
		return nil
	}},
	{"to_boolean", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		if arg[0].Type() != sqlite3.TEXT {
			ctx.ResultBool(arg[0].Bool())
			return nil
		}
		switch strings.ToLower(strings.TrimSpace(arg[0].Text())) {
		case "t", "true", "y", "yes", "on", "1":
			ctx.ResultBool(true)
		case "f", "false", "n", "no", "off", "0":
			ctx.ResultBool(false)
		default:
			return fmt.Errorf("invalid input syntax for type boolean: %q", arg[0].Text())
		}
		return nil
	}},
	{"to_bytea", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		binary := arg[0].Type() == sqlite3.BLOB
		text, isHex := strings.CutPrefix(arg[0].Text(), `\x`)
		if !isHex || binary {
			ctx.ResultBlob(append([]byte{}, arg[0].RawBlob()...)) // nil would be NULL
			return nil
		}
		raw, err := hex.DecodeString(text)
		ctx.ResultBlob(raw)
		return err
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
	{"to_timestamptz", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[0].Text())
		ctx.ResultText(FormatTime(t))
		return err
	}},
	{"to_local_timestamp", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := parseZoned(arg[0].Text())
		_, offset := t.Zone()
		ctx.ResultText(FormatTime(t.Add(time.Duration(offset) * time.Second)))
		return err
	}},
	{"interval_mul", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		i, err := parseInterval(arg[0].Text())
		i = i.times(arg[1].Float())
		ctx.ResultText(fmt.Sprintf("%d mons %d days %f seconds", i.months, i.days, i.rest.Seconds()))
		return err
	}},
	{"to_date", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := parseZoned(arg[0].Text())
		ctx.ResultText(t.Format(time.DateOnly))
		return err
	}},
	{"to_timestamp", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultText(FormatTime(time.UnixMicro(int64(arg[0].Float() * 1e6))))
		return nil
	}},
	{"time_add", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[0].Text())
		if err != nil {
			return err
		}
		i, err := parseInterval(arg[2].Text())
		ctx.ResultText(FormatTime(i.addTo(t, arg[1].Int())))
		return err
	}},
	{"date_trunc", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[1].Text())
		if err == nil {
			t, err = truncate(arg[0].Text(), t)
		}
		ctx.ResultText(FormatTime(t))
		return err
	}},
	{"date_part", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[1].Text())
		if err != nil {
			return err
		}
		v, err := part(arg[0].Text(), t)
		ctx.ResultFloat(v)
		return err
	}},
	{"to_char", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[0].Text())
		ctx.ResultText(formatChar(t, arg[1].Text()))
		return err
	}},
	{"regexp_like", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		re, err := pattern(ctx, 1, arg[1].Text(), arg[2].Text())
		if err == nil {
			ctx.ResultBool(re.MatchString(arg[0].Text()))
		}
		return err
	}},
	{"regexp_replace", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		re, err := pattern(ctx, 1, arg[1].Text(), "")
		if err != nil {
			return err
		}
		text := arg[0].Text()
		at := re.FindStringSubmatchIndex(text)
		if at == nil {
			ctx.ResultText(text)
			return nil
		}
		replacement := regexp.MustCompile(`\\(\d)`).ReplaceAllString(strings.ReplaceAll(arg[2].Text(), "$", "$$"), "$${$1}")
		ctx.ResultText(text[:at[0]] + string(re.ExpandString(nil, replacement, text, at)) + text[at[1]:])
		return nil
	}},
	{"matched_text", 2, matchedText},
	{"left", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		text := []rune(arg[0].Text())
		ctx.ResultText(string(text[:within(arg[1].Int(), len(text))]))
		return nil
	}},
	{"right", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		text := []rune(arg[0].Text())
		ctx.ResultText(string(text[len(text)-within(arg[1].Int(), len(text)):]))
		return nil
	}},
	{"split_part", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		parts, n := strings.Split(arg[0].Text(), arg[1].Text()), arg[2].Int()
		if n < 1 || n > len(parts) {
			ctx.ResultText("")
			return nil
		}
		ctx.ResultText(parts[n-1])
		return nil
	}},
	{"lpad", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		text, width, fill := arg[0].Text(), arg[1].Int(), arg[2].Text()
		if width > maxText {
			return errTooLong
		}
		missing := width - utf8.RuneCountInString(text)
		if missing <= 0 || fill == "" {
			runes := []rune(text)
			ctx.ResultText(string(runes[:within(width, len(runes))]))
			return nil
		}
		ctx.ResultText(string([]rune(strings.Repeat(fill, missing))[:missing]) + text)
		return nil
	}},
	{"repeat", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		text, n := arg[0].Text(), max(0, arg[1].Int())
		if n > maxText || len(text)*n > maxText {
			return errTooLong
		}
		ctx.ResultText(strings.Repeat(text, n))
		return nil
	}},
	{"md5", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		sum := md5.Sum([]byte(arg[0].Text()))
		ctx.ResultText(hex.EncodeToString(sum[:]))
		return nil
	}},
	{"starts_with", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultBool(strings.HasPrefix(arg[0].Text(), arg[1].Text()))
		return nil
	}},
	{"quote_ident", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultText(quoteIdent(arg[0].Text()))
		return nil
	}},
}

var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// within returns the number of characters that n, counted from the end if it is negative, leaves.
func within(n, length int) int {
	if n < 0 {
		n += length
	}
	return max(0, min(n, length))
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

// pattern compiles a regular expression once for each statement.
func pattern(ctx sqlite3.Context, place int, text, flags string) (*regexp.Regexp, error) {
	if re, ok := ctx.GetAuxData(place).(*regexp.Regexp); ok {
		return re, nil
	}
	if flags != "" {
		text = "(?" + flags + ")" + text
	}
	re, err := regexp.Compile(text)
	if err != nil {
		return nil, fmt.Errorf("invalid regular expression: %w", err)
	}
	ctx.SetAuxData(place, re)
	return re, nil
}
