package keyhint

import (
	"math/rand/v2"
	"testing"

	"github.com/consensys/gnark-crypto/ecc/secp256k1"
	"github.com/consensys/gnark-crypto/ecc/secp256k1/fr"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"
)

// TestSum compares sums with their discrete logarithms. Few points and scalars, related to each other,
// make equal and opposite points meet in the columns and in Horner's rule.
func TestSum(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	anyScalar := func() fr.Element {
		return scalarOf(&uint256.Int{random.Uint64(), random.Uint64(), random.Uint64(), random.Uint64()})
	}
	special := []fr.Element{fr.NewElement(0), fr.One(), fr.NewElement(2), fr.NewElement(3), fr.NewElement(17), lambda, anyScalar()}
	for _, bit := range []uint{64, 127, 128, 129, 255} {
		power := new(uint256.Int).Lsh(uint256.NewInt(1), bit)
		special = append(special, scalarOf(power), scalarOf(power.SubUint64(power, 1)))
	}
	var s sum
	for round := range 200 {
		pick := func(first int) fr.Element {
			k := special[first+random.IntN(min(1+round/8, len(special)-1))]
			if round%4 == 3 {
				k = anyScalar()
			}
			if random.IntN(2) == 0 {
				k.Neg(&k)
			}
			return k
		}
		var want fr.Element
		for range round % 9 {
			log, k := pick(1), pick(random.IntN(2))
			p := times(&log)
			s.add(&point{p.X.Bits(), p.Y.Bits()}, &k)
			want.Add(&want, k.Mul(&k, &log))
		}
		for _, c := range s.columns[132:] {
			require.Empty(t, c, "a scalar is not short")
		}
		total := s.take()
		var got secp256k1.G1Jac
		got.X.SetBigInt(bigOf(total.x))
		got.Y.SetBigInt(bigOf(total.y))
		got.Z.SetBigInt(bigOf(total.z))
		require.Equal(t, times(&want), new(secp256k1.G1Affine).FromJacobian(&got), "round %d", round)
	}
}
