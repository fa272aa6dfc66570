package index

import (
	"bytes"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/stretchr/testify/require"
)

// FuzzStoredLog: a scan reads every log that go-ethereum decodes in the same way, and does not
// panic on anything else.
func FuzzStoredLog(f *testing.F) {
	for topics := range 5 {
		for _, data := range []int{0, 1, 32, 98, 99, 164, 165, 70_000} {
			l := &types.Log{Address: common.Address{0xf8}, Topics: []common.Hash{{1}, {2}, {3}, {4}}[:topics], Data: bytes.Repeat([]byte{0xf8}, data)}
			raw, err := rlp.EncodeToBytes(l)
			require.NoError(f, err)
			f.Add(raw)
			f.Add(raw[:len(raw)-1])
		}
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		var stored storedLog
		var got, want types.Log
		rest, err := stored.split(raw)
		if err == nil {
			err = stored.decode(&got, new(logMemory))
		}
		if rlp.DecodeBytes(raw, &want) == nil {
			require.NoError(t, err)
			require.Empty(t, rest)
			require.Equal(t, want, got)
		}
	})
}
