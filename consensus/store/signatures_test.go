package store

import (
	"crypto/ed25519"
	"encoding/hex"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestCheckAgreesWithStandardLibrary includes the points of small order, on which the variants of
// Ed25519 disagree.
func TestCheckAgreesWithStandardLibrary(t *testing.T) {
	var c signatureCache
	accepted := 0
	compare := func(key, message, signature []byte) {
		want := ed25519.Verify(key, message, signature)
		require.Equal(t, want, c.check(key, message, signature), "key %x, message %x, signature %x", key, message, signature)
		if want {
			accepted++
		}
	}
	key := ed25519.NewKeyFromSeed(payload(1, ed25519.SeedSize))
	signature := ed25519.Sign(key, nil)
	compare(key.Public().(ed25519.PublicKey), nil, signature)
	for i := range signature {
		changed := slices.Clone(signature)
		changed[i] ^= 0x80
		compare(key.Public().(ed25519.PublicKey), nil, changed)
	}
	var small [][]byte
	for _, text := range []string{
		"01" + strings.Repeat("00", 31), "01" + strings.Repeat("00", 30) + "80", "ee" + strings.Repeat("ff", 30) + "7f", // order 1
		"ec" + strings.Repeat("ff", 30) + "7f", strings.Repeat("00", 32), "ed" + strings.Repeat("ff", 30) + "7f", // 2, 4, 4
		"c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a", "02" + strings.Repeat("00", 31), // 8, no point
	} {
		point, err := hex.DecodeString(text)
		require.NoError(t, err)
		small = append(small, point)
	}
	for _, a := range small {
		for _, r := range small {
			for message := range byte(4) {
				compare(a, []byte{message}, slices.Concat(r, make([]byte, 32)))
			}
		}
	}
	require.Greater(t, accepted, 10)
}

func BenchmarkCheck(b *testing.B) {
	key := ed25519.NewKeyFromSeed(payload(1, ed25519.SeedSize))
	signature := ed25519.Sign(key, nil)
	for name, c := range map[string]*signatureCache{"standard": nil, "tables": {}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				c.check(key.Public().(ed25519.PublicKey), nil, signature)
			}
		})
	}
}
