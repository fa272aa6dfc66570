package leader

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// TestStoredGroup: a member stores a group without its large payloads, a log server stores it whole,
// and both load the same group again.
func TestStoredGroup(t *testing.T) {
	var records []consensus.Record
	for i, size := range []int{40, store.FilePayloadBytes, 0, 2 * store.FilePayloadBytes} {
		records = append(records, consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: uint64(i)}, Payload: bytes.Repeat([]byte{byte(i)}, size)})
	}
	group := AppendGroup(nil, 7, records...)
	for _, server := range []bool{false, true} {
		st, err := store.Open(t.Context(), store.Options{NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: "test"}, Small: server})
		require.NoError(t, err)
		area, key := st.EngineArea(1), []byte("slot")
		var stored []byte
		require.NoError(t, area.Write(true, func(b *store.EngineBatch) (err error) {
			stored, err = StoreGroup(b, key, group)
			require.NoError(t, err)
			return b.Set(key, stored)
		}))
		require.Equal(t, server, len(stored) > 1<<10)
		loaded, err := LoadGroup(area, stored)
		require.NoError(t, err)
		require.Equal(t, group, loaded)
		if !server {
			_, err = LoadGroup(area, stored[:len(stored)-1])
			require.ErrorIs(t, err, consensus.ErrCorrupt)
		}
		require.NoError(t, st.Close())
	}
}
