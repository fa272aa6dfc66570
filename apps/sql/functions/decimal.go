package functions

import (
	"errors"
	"math"
	"math/big"
	"strconv"
	"strings"
)

// A decimal is coefficient / 10^scale.
type decimal struct {
	coefficient *big.Int
	scale       int
}

// Limits of a decimal, so that a short text cannot make a large number.
const (
	maxDigits = 1000
	maxScale  = 1000
)

var (
	errNotNumeric     = errors.New("invalid input syntax for type numeric")
	errNumericRange   = errors.New("value overflows numeric format")
	errDivisionByZero = errors.New("division by zero")
)

// parseDecimal reads a number in PostgreSQL's format, such as "-12.50" or "1e18".
func parseDecimal(text string) (d decimal, err error) {
	text = strings.TrimSpace(text)
	mantissa, exponent, hasExponent := strings.Cut(strings.ToLower(text), "e")
	shift := 0
	if hasExponent {
		e, ok := new(big.Int).SetString(strings.TrimPrefix(exponent, "+"), 10)
		if !ok {
			return d, errNotNumeric
		}
		if !e.IsInt64() || e.Int64() > maxDigits || e.Int64() < -maxScale {
			return d, errNumericRange
		}
		shift = int(e.Int64())
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	digits := strings.TrimPrefix(whole, "+") + fraction
	if len(digits) > maxDigits+maxScale {
		return d, errNumericRange
	}
	for i, c := range digits {
		if (c < '0' || c > '9') && (c != '-' || i > 0) {
			return d, errNotNumeric
		}
	}
	coefficient, ok := new(big.Int).SetString(digits, 10)
	if !ok {
		return d, errNotNumeric
	}
	d = decimal{coefficient, len(fraction) - shift}
	if d.scale < 0 {
		d = d.rescale(0)
	}
	return d, nil
}

// Numeric returns a number such as "1e3" as PostgreSQL prints a numeric value.
func Numeric(text string) (string, error) {
	d, err := parseDecimal(text)
	return textOf(d, err), err
}

// AppendFloat appends a number as PostgreSQL prints a double precision value.
func AppendFloat(out []byte, f float64) []byte {
	if size := math.Abs(f); size == 0 || size >= 1e-4 && size < 1e15 {
		return strconv.AppendFloat(out, f, 'f', -1, 64)
	}
	return strconv.AppendFloat(out, f, 'e', -1, 64)
}

func power10(n int) *big.Int { return new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(n)), nil) }

// rescale returns d with another scale. It rounds half away from zero.
func (d decimal) rescale(scale int) decimal {
	if scale >= d.scale {
		return decimal{new(big.Int).Mul(d.coefficient, power10(scale-d.scale)), scale}
	}
	return decimal{divideRounded(d.coefficient, power10(d.scale-scale)), scale}
}

// whole returns d without its fraction: the next whole number below (-1) or above (1), or the one
// towards zero (0).
func (d decimal) whole(towards int) decimal {
	q, r := new(big.Int).QuoRem(d.coefficient, power10(d.scale), new(big.Int))
	if r.Sign() == towards {
		q.Add(q, big.NewInt(int64(towards)))
	}
	return decimal{q, 0}
}

func divideRounded(a, b *big.Int) *big.Int {
	q, r := new(big.Int).QuoRem(a, b, new(big.Int))
	if r.Abs(r).Lsh(r, 1).CmpAbs(b) >= 0 {
		q.Add(q, big.NewInt(int64(a.Sign()*b.Sign())))
	}
	return q
}

func (d decimal) String() string {
	digits := new(big.Int).Abs(d.coefficient).String()
	if d.scale > 0 {
		if missing := d.scale + 1 - len(digits); missing > 0 {
			digits = strings.Repeat("0", missing) + digits
		}
		digits = digits[:len(digits)-d.scale] + "." + digits[len(digits)-d.scale:]
	}
	if d.coefficient.Sign() < 0 {
		return "-" + digits
	}
	return digits
}

func (d decimal) cmp(e decimal) int {
	scale := max(d.scale, e.scale)
	return d.rescale(scale).coefficient.Cmp(e.rescale(scale).coefficient)
}

// calculate returns x op y, for one of + - * / %.
func calculate(op byte, x, y decimal) (decimal, error) {
	scale := max(x.scale, y.scale)
	switch op {
	case '+':
		return decimal{new(big.Int).Add(x.rescale(scale).coefficient, y.rescale(scale).coefficient), scale}, nil
	case '-':
		return decimal{new(big.Int).Sub(x.rescale(scale).coefficient, y.rescale(scale).coefficient), scale}, nil
	case '*':
		return decimal{new(big.Int).Mul(x.coefficient, y.coefficient), x.scale + y.scale}, nil
	}
	if y.coefficient.Sign() == 0 {
		return decimal{}, errDivisionByZero
	}
	if op == '%' {
		return decimal{new(big.Int).Rem(x.rescale(scale).coefficient, y.rescale(scale).coefficient), scale}, nil
	}
	scale = quotientScale(x, y)
	// x/10^xs / (y/10^ys) * 10^scale
	numerator := new(big.Int).Mul(x.coefficient, power10(scale+y.scale))
	return decimal{divideRounded(numerator, new(big.Int).Mul(y.coefficient, power10(x.scale))), scale}, nil
}

// quotientScale returns the scale of x / y as PostgreSQL does (select_div_scale in numeric.c): at
// least 16 significant digits, counted in groups of four.
func quotientScale(x, y decimal) int {
	xWeight, xFirst := x.firstGroup()
	yWeight, yFirst := y.firstGroup()
	weight := xWeight - yWeight
	if xFirst <= yFirst {
		weight--
	}
	return min(max(16-weight*4, x.scale, y.scale, 0), maxScale)
}

// firstGroup returns the first group of four digits that is not zero, counted from the decimal
// point, and its place: 0 for the group before the point.
func (d decimal) firstGroup() (weight, group int) {
	if d.coefficient.Sign() == 0 {
		return 0, 0
	}
	aligned := d.rescale((d.scale + 3) / 4 * 4)
	digits := new(big.Int).Abs(aligned.coefficient).String()
	groups := (len(digits) + 3) / 4
	for _, c := range digits[:len(digits)-4*(groups-1)] {
		group = 10*group + int(c-'0')
	}
	return groups - 1 - aligned.scale/4, group
}
