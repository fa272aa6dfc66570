package keyhint

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/consensys/gnark-crypto/ecc/secp256k1/fp"
)

// An element is a coordinate: a number below the prime p = 2^256 - fold, in four words with the least
// significant first. gnark-crypto's fp.Element does not use the form of p, and multiplies half
// as fast. Operands and results may be the same variable.
type element [4]uint64

const fold = 1<<32 + 977 // 2^256 modulo p

// setBytes reads 32 big-endian bytes, and reports whether their number is below p. Otherwise z must
// not be used.
func (z *element) setBytes(b []byte) bool {
	for i := range z {
		z[i] = binary.BigEndian.Uint64(b[24-8*i:])
	}
	return z[1]&z[2]&z[3] != math.MaxUint64 || z[0] <= math.MaxUint64-fold
}

func (z *element) isZero() bool { return z[0]|z[1]|z[2]|z[3] == 0 }

func (z *element) sub(x, y *element) *element {
	z0, b := bits.Sub64(x[0], y[0], 0)
	z1, b := bits.Sub64(x[1], y[1], b)
	z2, b := bits.Sub64(x[2], y[2], b)
	z3, b := bits.Sub64(x[3], y[3], b)
	// A borrow has added 2^256, which is p + fold.
	z0, b = bits.Sub64(z0, fold&-b, 0)
	z1, b = bits.Sub64(z1, 0, b)
	z2, b = bits.Sub64(z2, 0, b)
	z3, _ = bits.Sub64(z3, 0, b)
	z[0], z[1], z[2], z[3] = z0, z1, z2, z3
	return z
}

func (z *element) neg(x *element) *element { return z.sub(new(element), x) }

func (z *element) add(x, y *element) *element { return z.sub(x, new(element).neg(y)) }

// mul has five equal steps. Each adds the product of four words and one word to four words of t, which
// always fits five words. As calls of a function they take a quarter longer.
func (z *element) mul(x, y *element) *element {
	h0, l0 := bits.Mul64(x[0], y[0])
	h1, l1 := bits.Mul64(x[1], y[0])
	h2, l2 := bits.Mul64(x[2], y[0])
	h3, l3 := bits.Mul64(x[3], y[0])
	l1, c := bits.Add64(l1, h0, 0)
	l2, c = bits.Add64(l2, h1, c)
	l3, c = bits.Add64(l3, h2, c)
	h3, _ = bits.Add64(h3, 0, c)
	t0, t1, t2, t3, t4 := l0, l1, l2, l3, h3

	h0, l0 = bits.Mul64(x[0], y[1])
	h1, l1 = bits.Mul64(x[1], y[1])
	h2, l2 = bits.Mul64(x[2], y[1])
	h3, l3 = bits.Mul64(x[3], y[1])
	l1, c = bits.Add64(l1, h0, 0)
	l2, c = bits.Add64(l2, h1, c)
	l3, c = bits.Add64(l3, h2, c)
	h3, _ = bits.Add64(h3, 0, c)
	t1, c = bits.Add64(t1, l0, 0)
	t2, c = bits.Add64(t2, l1, c)
	t3, c = bits.Add64(t3, l2, c)
	t4, c = bits.Add64(t4, l3, c)
	t5, _ := bits.Add64(h3, 0, c)

	h0, l0 = bits.Mul64(x[0], y[2])
	h1, l1 = bits.Mul64(x[1], y[2])
	h2, l2 = bits.Mul64(x[2], y[2])
	h3, l3 = bits.Mul64(x[3], y[2])
	l1, c = bits.Add64(l1, h0, 0)
	l2, c = bits.Add64(l2, h1, c)
	l3, c = bits.Add64(l3, h2, c)
	h3, _ = bits.Add64(h3, 0, c)
	t2, c = bits.Add64(t2, l0, 0)
	t3, c = bits.Add64(t3, l1, c)
	t4, c = bits.Add64(t4, l2, c)
	t5, c = bits.Add64(t5, l3, c)
	t6, _ := bits.Add64(h3, 0, c)

	h0, l0 = bits.Mul64(x[0], y[3])
	h1, l1 = bits.Mul64(x[1], y[3])
	h2, l2 = bits.Mul64(x[2], y[3])
	h3, l3 = bits.Mul64(x[3], y[3])
	l1, c = bits.Add64(l1, h0, 0)
	l2, c = bits.Add64(l2, h1, c)
	l3, c = bits.Add64(l3, h2, c)
	h3, _ = bits.Add64(h3, 0, c)
	t3, c = bits.Add64(t3, l0, 0)
	t4, c = bits.Add64(t4, l1, c)
	t5, c = bits.Add64(t5, l2, c)
	t6, c = bits.Add64(t6, l3, c)
	t7, _ := bits.Add64(h3, 0, c)

	// Replace 2^256 by fold twice. After the first time, t4 <= fold.
	h0, l0 = bits.Mul64(t4, fold)
	h1, l1 = bits.Mul64(t5, fold)
	h2, l2 = bits.Mul64(t6, fold)
	h3, l3 = bits.Mul64(t7, fold)
	l1, c = bits.Add64(l1, h0, 0)
	l2, c = bits.Add64(l2, h1, c)
	l3, c = bits.Add64(l3, h2, c)
	h3, _ = bits.Add64(h3, 0, c)
	t0, c = bits.Add64(t0, l0, 0)
	t1, c = bits.Add64(t1, l1, c)
	t2, c = bits.Add64(t2, l2, c)
	t3, c = bits.Add64(t3, l3, c)
	t4, _ = bits.Add64(h3, 0, c)

	hi, lo := bits.Mul64(t4, fold)
	t0, c = bits.Add64(t0, lo, 0)
	t1, c = bits.Add64(t1, hi, c)
	t2, c = bits.Add64(t2, 0, c)
	t3, c = bits.Add64(t3, 0, c)
	// The number is below 2^256 + 2^65, so below 2p. To subtract p, add fold and drop 2^256.
	if c != 0 || t1&t2&t3 == math.MaxUint64 && t0 > math.MaxUint64-fold {
		t0, c = bits.Add64(t0, fold, 0)
		t1, t2, t3 = t1+c, 0, 0
	}
	z[0], z[1], z[2], z[3] = t0, t1, t2, t3
	return z
}

// invert sets z to 1/x.
func (z *element) invert(x *element) {
	e := fp.Element(*x) // in Montgomery's form, these words mean x/2^256
	*z = e.Mul(&e, &montgomery).Inverse(&e).Bits()
}

var montgomery = fp.NewElement(fold)
