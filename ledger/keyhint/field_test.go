package keyhint

import (
	"math"
	"math/big"
	"testing"

	"github.com/consensys/gnark-crypto/ecc/secp256k1/fp"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

var prime = fp.Modulus()

func bigOf(x element) *big.Int { return (*uint256.Int)(&x).ToBig() }

// checkField compares the arithmetic with math/big's.
func checkField(t *testing.T, x, y element) {
	a, b := bigOf(x), bigOf(y)
	if a.Cmp(prime) >= 0 || b.Cmp(prime) >= 0 {
		return
	}
	for i, want := range []*big.Int{new(big.Int).Mul(a, b), new(big.Int).Sub(a, b), new(big.Int).Add(a, b)} {
		z := x
		[]func(x, y *element) *element{z.mul, z.sub, z.add}[i](&z, &y)
		if bigOf(z).Cmp(want.Mod(want, prime)) != 0 {
			t.Fatalf("operation %d of %x and %x gives %x, want %x", i, a, b, bigOf(z), want)
		}
	}
}

// TestField uses the words that make carries, which random numbers almost never do.
func TestField(t *testing.T) {
	var all []element
	words := []uint64{0, 1, 1 << 63, math.MaxUint64}
	for _, low := range append(words, 2, fold, math.MaxUint64-fold, math.MaxUint64-fold+1) {
		for i := range 64 {
			all = append(all, element{low, words[i%4], words[i/4%4], words[i/16]})
		}
	}
	for i, x := range all {
		var z element
		below := bigOf(x).Cmp(prime) < 0
		require.Equal(t, below, z.setBytes(bigOf(x).FillBytes(make([]byte, 32))))
		require.Equal(t, x, z)
		for _, y := range testenv.Size(all[i%8*64:][:64], all, all) {
			checkField(t, x, y)
		}
		if !below || x.isZero() {
			continue
		}
		// Small products need the last step of the reduction.
		z.invert(&x)
		for _, product := range []element{{1}, {fold - 1}, {fold}, {math.MaxUint64}, {0, 1}, {fold, 1}, {0, 2}} {
			var y element
			checkField(t, x, *y.mul(&z, &product))
			require.Equal(t, product, *y.mul(&x, &y))
		}
	}
}

func FuzzField(f *testing.F) {
	const most = uint64(math.MaxUint64)
	f.Add(most-fold, most, most, most, most-fold, most, most, most)
	f.Fuzz(func(t *testing.T, a, b, c, d, e, f, g, h uint64) {
		checkField(t, element{a, b, c, d}, element{e, f, g, h})
		checkField(t, element{^a, ^b, ^c, ^d}, element{^e, ^f, ^g, ^h})
	})
}
