package statehash_test

import (
	"crypto/sha256"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/statehash"
)

// TestSetHash: the order of the elements does not matter, and removing one undoes its insertion.
func TestSetHash(t *testing.T) {
	element := func(i int) [32]byte { return sha256.Sum256([]byte{byte(i)}) }
	var all, without, again statehash.Set
	for _, i := range rand.Perm(100) {
		all.Insert(element(i))
	}
	for i := range 99 {
		without.Insert(element(i))
	}
	require.NotEqual(t, all, without)
	for _, i := range rand.Perm(100) {
		again.Insert(element(i))
	}
	require.Equal(t, all, again)
	all.Remove(element(99))
	require.Equal(t, without, all)
}

func BenchmarkSetHash(b *testing.B) {
	var h statehash.Set
	for i := 0; b.Loop(); i++ {
		h.Insert([32]byte{byte(i), byte(i >> 8)})
	}
}
