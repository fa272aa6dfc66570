package functions

import (
	"cmp"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

func outOfRange(t *Type) failure { return errorf("22003", "%s out of range", t.Title) }

func checkDivisor(zero bool) {
	if zero {
		panic(errorf("22012", "division by zero"))
	}
}

var (
	numberSyntax  = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$`)
	specialNumber = regexp.MustCompile(`(?i)inf|nan|0x|e\s|\d{9}`)
)

// plainNumber returns a number in decimal notation, without spaces.
func plainNumber(t *Type, text string) string {
	number := strings.Trim(text, spaces)
	switch {
	case len(number) > 3*maxDigits:
		panic(tooManyDigits())
	case numberSyntax.MatchString(number):
		return number
	case specialNumber.MatchString(number):
		panic(refuse("numbers such as \"%.100s\"", text))
	}
	panic(invalid(t, text))
}

func parseFloat(t *Type, text string) float64 {
	number := plainNumber(t, text)
	f, err := strconv.ParseFloat(number, 8*t.Size)
	if mantissa, _, _ := strings.Cut(strings.ToLower(number), "e"); err != nil || f == 0 && strings.Trim(mantissa, "+-.0") != "" {
		panic(errorf("22003", "\"%.100s\" is out of range for type %s", text, t.Title))
	}
	return f
}

// appendFloat appends the shortest number that identifies f. Unlike package strconv, PostgreSQL never
// chooses a number exactly halfway to the next float.
func appendFloat(out []byte, f float64, bits int) []byte {
	size, plain, whole := math.Abs(f), 1e15, float64(1<<53)
	if bits == 32 {
		plain, whole = 1e6, 1<<24
	}
	if size == 0 || size >= 1e-4 && size < plain || bits == 32 && float32(size) == 1e-4 {
		return strconv.AppendFloat(out, f, 'f', -1, bits)
	}
	text := strconv.FormatFloat(f, 'e', -1, bits)
	for digits := 0; size >= whole && !isNearest(text, f, bits); digits++ {
		text = strconv.FormatFloat(f, 'e', digits, bits)
	}
	return append(out, text...)
}

// isNearest reports whether a whole number is nearer to f than to any other float.
func isNearest(number string, f float64, bits int) bool {
	exact, _ := new(big.Rat).SetString(number)
	below, _ := strconv.ParseFloat(new(big.Rat).Sub(exact, big.NewRat(1, 4)).FloatString(2), bits)
	above, _ := strconv.ParseFloat(new(big.Rat).Add(exact, big.NewRat(1, 4)).FloatString(2), bits)
	return below == f && above == f
}

func toInteger(c *call) any {
	switch v := c.args[0].(type) {
	case float64:
		if v = math.RoundToEven(v); v >= -1<<63 && v < 1<<63 {
			return int64(v)
		}
	case string:
		if n := c.number(0).rescale(0).coefficient; n.IsInt64() {
			return n.Int64()
		}
	case int64:
		if c.Args[0] == oid && c.Result == Int4 {
			return int64(int32(v))
		}
		return v
	}
	panic(outOfRange(c.Result))
}

func calculateIntegers(c *call) any {
	a, b := c.int(0), c.int(1)
	n, fits := int64(0), true
	switch c.Name {
	case "+":
		n, fits = a+b, a+b > a == (b > 0)
	case "-":
		n, fits = a-b, a-b < a == (b > 0)
	case "*":
		n, fits = a*b, a == 0 || a*b/a == b && (a != -1 || b != math.MinInt64)
	case "/":
		checkDivisor(b == 0)
		n, fits = a/b, a != math.MinInt64 || b != -1
	case "%", "mod":
		checkDivisor(b == 0)
		n = a % b
	case "&":
		n = a & b
	case "|":
		n = a | b
	case "#":
		n = a ^ b
	}
	if !fits {
		panic(outOfRange(c.Result))
	}
	return n
}

func negateInteger(c *call) any {
	switch n := c.int(0); {
	case n == math.MinInt64:
		panic(outOfRange(c.Result))
	case n > 0 && c.Name == "abs":
		return n
	default:
		return -n
	}
}

func calculateFloats(c *call) any {
	a, b := c.float(0), c.float(1)
	f := a * b
	switch c.Name {
	case "+":
		return a + b
	case "-":
		return a - b
	case "/":
		checkDivisor(b == 0)
		f = a / b
	}
	if f == 0 && a != 0 && b != 0 {
		panic(errorf("22003", "value out of range: underflow"))
	}
	return f
}

func squareRoot(c *call) any {
	if c.float(0) < 0 {
		panic(errorf("2201F", "cannot take square root of a negative number"))
	}
	return math.Sqrt(c.float(0))
}

// powerOfFloat knows only exact results. The last digit of others depends on the C library.
func powerOfFloat(c *call) any {
	if base, n := c.float(0), c.float(1); base != 0 && n >= 0 && n <= 1023 && n == math.Trunc(n) {
		power := big.NewFloat(1)
		exact := true
		for range int(n) {
			exact = exact && power.Mul(power, big.NewFloat(base)).Acc() == big.Exact
		}
		if f, accuracy := power.Float64(); exact && accuracy == big.Exact {
			return f
		}
	}
	panic(refuse("powers without an exact result in double precision"))
}

func powerOfNumeric(c *call) any {
	const scale = 16 // the least that PostgreSQL 15 gives a power
	base, exponent := c.number(0), c.number(1)
	n := exponent.coefficient
	if base.scale > 0 || exponent.scale > 0 || n.Sign() < 0 || n.BitLen() > 12 || int(n.Int64())*base.coefficient.BitLen() > 4*maxDigits {
		panic(refuse("powers with fractions, a negative exponent or a very large result"))
	}
	return decimal{new(big.Int).Exp(base.coefficient, n, nil), 0}.rescale(scale)
}

func floatToNumeric(c *call) any { return parseDecimal(strconv.FormatFloat(c.float(0), 'g', 15, 64)) }

func fitNumeric(c *call) any {
	precision, scale := c.int(1), c.int(2)
	if scale < 0 || scale > precision || precision < 1 || precision > maxDigits {
		panic(refuse("types such as numeric(%d,%d)", precision, scale))
	}
	d := c.number(0).rescale(int(scale))
	if d.coefficient.CmpAbs(power10(int(precision))) >= 0 {
		panic(errorf("22003", "numeric field overflow"))
	}
	return d
}

func roundNumeric(c *call) any {
	scale := int(optional(c, 1, int64(0)))
	switch {
	case scale > maxDigits || scale < -maxDigits:
		panic(tooManyDigits())
	case c.Name == "trunc":
		return c.number(0).truncate(scale, 0).rescale(max(0, scale))
	}
	return c.number(0).rescale(scale).rescale(max(0, scale))
}

func trimScale(c *call) any {
	if text := c.text(0); strings.Contains(text, ".") {
		return strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
	}
	return c.text(0)
}

// compareNumeric is the collation of numeric. The digits have no leading zeros.
func compareNumeric(a, b []byte) int {
	sign := 1
	switch negativeA, negativeB := a[0] == '-', b[0] == '-'; {
	case negativeA && negativeB:
		sign = -1
	case negativeA || negativeB:
		return cmp.Compare(a[0], b[0])
	}
	wholeA, fractionA, _ := strings.Cut(string(a), ".")
	wholeB, fractionB, _ := strings.Cut(string(b), ".")
	if order := cmp.Or(cmp.Compare(len(wholeA), len(wholeB)), strings.Compare(wholeA, wholeB)); order != 0 {
		return sign * order
	}
	return sign * strings.Compare(strings.TrimRight(fractionA, "0"), strings.TrimRight(fractionB, "0"))
}
