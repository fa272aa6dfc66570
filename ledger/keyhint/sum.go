package keyhint

import (
	"math/bits"
	"slices"

	"github.com/consensys/gnark-crypto/ecc/secp256k1/fr"
	"github.com/holiman/uint256"
)

// The curve's endomorphism is lambda·(x, y) = (beta·x, y). The short vectors (b2, -b1) and
// (b1+b2, b2) span the lattice of the pairs (i, j) with i + j·lambda = 0 (Guide to Elliptic Curve
// Cryptography, §3.5).
var (
	beta   = (*element)(uint256.MustFromHex("0x7ae96a2b657c07106e64479eac3434e99cf0497512f58995c1396c28719501ee"))
	lambda = scalarOf(uint256.MustFromHex("0x5363ad4cc05c30e0a5261c028812645a122e22ea20816678df02967c1b23bd72"))
	b1     = uint256.MustFromHex("0xe4437ed6010e88286f547fa90abfe4c3")
	b2     = uint256.MustFromHex("0x3086d221a7d46bcde86c90e49284eb15")
	order  = uint256.MustFromBig(fr.Modulus())
)

const (
	window    = 5                 // bits of a signed digit
	tableSize = 1 << (window - 2) // the odd multiples of a point: 1, 3, …, 15
)

// A sum is a multi-scalar multiplication by Straus's method:
//
//	split each long scalar into two of about 128 bits, with the endomorphism
//	write each scalar with few odd digits (wNAF)
//	make a table of the odd multiples of each point
//	put the multiple for each digit into the column of the digit's bit
//	add up each column, then combine the columns by Horner's rule
//
// Nearly all additions are independent, so they are affine and share their inversions. gnark-crypto's
// MultiExp does that only for thousands of points, and treats every scalar as a long one.
//
// The zero value is an empty sum. The time depends on the scalars.
type sum struct {
	tables  []table
	columns [257][]digit // by bit
	points  []point      // of all columns
	adder   adder
}

type table struct {
	odd   [tableSize]point
	twice point
}

// A digit names a multiple of a point.
type digit struct {
	table            int32
	odd              uint8
	negative, mapped bool // mapped by the endomorphism
}

// add adds k·p to the sum. p is not infinity.
func (s *sum) add(p *point, k *fr.Element) {
	if whole := uint256.Int(k.Bits()); whole.BitLen() <= 128 {
		s.write(whole, false, false)
	} else {
		// Any k2 gives the right sum, because k1 is computed from it. This k2 makes both short.
		var c1, c2 uint256.Int
		c1.MulDivOverflow(&whole, b2, order)
		c2.MulDivOverflow(&whole, b1, order)
		k1, k2 := scalarOf(c2.Mul(&c2, b2)), scalarOf(c1.Mul(&c1, b1))
		k2.Sub(&k2, &k1)
		k1.Sub(k, k1.Mul(&k2, &lambda))
		for i, half := range [...]fr.Element{k1, k2} {
			negative := half.LexicographicallyLargest()
			if negative {
				half.Neg(&half)
			}
			s.write(half.Bits(), negative, i == 1)
		}
	}
	s.tables = append(s.tables, table{odd: [tableSize]point{*p}, twice: *p})
}

// write puts the digits of k < 2^255 into the columns, for the next table.
func (s *sum) write(k uint256.Int, negative, mapped bool) {
	for bit := uint(0); !k.IsZero(); {
		zeros := uint(bits.TrailingZeros64(k[0]))
		k.Rsh(&k, zeros)
		if bit += zeros; zeros == 64 {
			continue
		}
		d, low := digit{table: int32(len(s.tables)), negative: negative, mapped: mapped}, k[0]%(1<<window)
		if k[0] -= low; low > 1<<(window-1) {
			low, d.negative = 1<<window-low, !negative
			k.AddUint64(&k, 1<<window)
		}
		d.odd = uint8(low / 2)
		s.columns[bit] = append(s.columns[bit], d)
	}
}

// take returns the sum and empties it.
func (s *sum) take() (total jacobian) {
	s.fillTables()
	columns := s.fillColumns()
	for more := true; more; s.adder.flush() {
		more = false
		for bit, c := range columns {
			for i := range len(c) / 2 {
				s.adder.add(&c[i], &c[len(c)-1-i])
			}
			columns[bit], more = c[:(len(c)+1)/2], more || len(c) > 2
		}
	}
	for _, c := range slices.Backward(columns[:]) {
		if total.double(); len(c) > 0 {
			total.add(&c[0])
		}
	}
	s.tables = s.tables[:0]
	return total
}

func (s *sum) fillTables() {
	for i := range s.tables {
		s.adder.add(&s.tables[i].twice, &s.tables[i].odd[0])
	}
	s.adder.flush()
	for j := 1; j < tableSize; j++ {
		for i := range s.tables {
			t := &s.tables[i]
			t.odd[j] = t.odd[j-1]
			s.adder.add(&t.odd[j], &t.twice)
		}
		s.adder.flush()
	}
}

// fillColumns takes the digits out of the columns, and returns their points.
func (s *sum) fillColumns() (columns [257][]point) {
	digits := 0
	for _, c := range s.columns {
		digits += len(c)
	}
	s.points = slices.Grow(s.points[:0], digits)
	free := s.points[:digits]
	for bit, c := range s.columns {
		for i, d := range c {
			p := &free[i]
			if *p = s.tables[d.table].odd[d.odd]; d.negative {
				p.y.neg(&p.y)
			}
			if d.mapped {
				p.x.mul(&p.x, beta)
			}
		}
		columns[bit], free, s.columns[bit] = free[:len(c)], free[len(c):], c[:0]
	}
	return columns
}

// scalarOf returns k modulo the order of the curve.
func scalarOf(k *uint256.Int) (e fr.Element) {
	b := k.Bytes32()
	e.SetBytes(b[:])
	return e
}
