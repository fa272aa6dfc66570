package index

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// FuzzUnpack: a snapshot may have any packed value.
func FuzzUnpack(f *testing.F) {
	f.Add(byte(postingTouched), []byte{9, 2, 0, 1, 3, 0})
	f.Add(byte(postingTouched), []byte{9, 0xff, 0xff, 0x7f})
	f.Add(byte(postingAddress), make([]byte, 300))
	f.Fuzz(func(t *testing.T, kind byte, value []byte) {
		key := make([]byte, packedKeyLen)
		key[1] = kind
		all, _ := unpack(nil, key, value)
		require.LessOrEqual(t, len(all), packMask+1)
		var packed []byte
		for _, p := range all {
			packed = p.pack(packed, key)
		}
		again, err := unpack(nil, key, packed)
		require.NoError(t, err)
		require.ElementsMatch(t, all, again)
	})
}
