package functions

import (
	"math/big"
	"strconv"
	"strings"
)

// A decimal is coefficient / 10^scale.
type decimal struct {
	coefficient *big.Int
	scale       int
}

// maxDigits bounds the digits before and after the point, so that a short text cannot make a large
// number.
const maxDigits = 1000

func tooManyDigits() failure { return refuse("numbers with more than %d digits", maxDigits) }

func whole(n int64) decimal { return decimal{big.NewInt(n), 0} }

// parseDecimal reads a result of plainNumber, such as "-12.50" or "1e18".
func parseDecimal(text string) decimal {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return whole(n)
	}
	mantissa, exponent, hasExponent := strings.Cut(strings.ToLower(text), "e")
	shift, err := strconv.Atoi(exponent)
	if hasExponent && (err != nil || shift > maxDigits || shift < -maxDigits) {
		panic(tooManyDigits())
	}
	before, after, _ := strings.Cut(mantissa, ".")
	coefficient, _ := new(big.Int).SetString(before+after, 10)
	d := decimal{coefficient, len(after) - shift}
	return d.rescale(max(0, d.scale))
}

func power10(n int) *big.Int { return new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(n)), nil) }

// with applies a method of big.Int to the coefficient.
func (d decimal) with(f func(z, x *big.Int) *big.Int) decimal {
	return decimal{f(new(big.Int), d.coefficient), d.scale}
}

// rescale returns d with another scale. It rounds half away from zero.
func (d decimal) rescale(scale int) decimal {
	switch {
	case scale > d.scale:
		return decimal{new(big.Int).Mul(d.coefficient, power10(scale-d.scale)), scale}
	case scale < d.scale:
		return decimal{divideRounded(d.coefficient, power10(d.scale-scale)), scale}
	}
	return d
}

// truncate drops the digits after a scale. It rounds down (-1), up (1) or towards zero (0).
func (d decimal) truncate(scale, towards int) decimal {
	if scale >= d.scale {
		return d
	}
	q, r := new(big.Int).QuoRem(d.coefficient, power10(d.scale-scale), new(big.Int))
	if r.Sign() == towards {
		q.Add(q, big.NewInt(int64(towards)))
	}
	return decimal{q, scale}
}

func divideRounded(a, b *big.Int) *big.Int {
	q, r := new(big.Int).QuoRem(a, b, new(big.Int))
	if r.Abs(r).Lsh(r, 1).CmpAbs(b) >= 0 {
		q.Add(q, big.NewInt(int64(a.Sign()*b.Sign())))
	}
	return q
}

func (d decimal) String() string {
	digits, negative := strings.CutPrefix(d.coefficient.String(), "-")
	if d.scale > maxDigits || len(digits)-d.scale > maxDigits {
		panic(tooManyDigits())
	}
	if d.scale > 0 {
		digits = strings.Repeat("0", max(0, d.scale+1-len(digits))) + digits
		digits = digits[:len(digits)-d.scale] + "." + digits[len(digits)-d.scale:]
	}
	if negative {
		return "-" + digits
	}
	return digits
}

// calculate applies one of + - * / % mod div.
func calculate(op string, x, y decimal) decimal {
	if op == "*" {
		return decimal{new(big.Int).Mul(x.coefficient, y.coefficient), x.scale + y.scale}
	}
	scale := max(x.scale, y.scale)
	a, b := x.rescale(scale).coefficient, y.rescale(scale).coefficient
	checkDivisor(op != "+" && op != "-" && b.Sign() == 0)
	switch op {
	case "+":
		return decimal{new(big.Int).Add(a, b), scale}
	case "-":
		return decimal{new(big.Int).Sub(a, b), scale}
	case "%", "mod":
		return decimal{new(big.Int).Rem(a, b), scale}
	case "div":
		return decimal{new(big.Int).Quo(a, b), 0}
	}
	scale = quotientScale(x, y)
	return decimal{divideRounded(new(big.Int).Mul(a, power10(scale)), b), scale}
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
	return min(max(16-weight*4, x.scale, y.scale), maxDigits)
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
	group, _ = strconv.Atoi(digits[:len(digits)-4*(groups-1)])
	return groups - 1 - aligned.scale/4, group
}
