package replication

import (
	"encoding/binary"
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestWraparound: the server ignores feedback with a wrong epoch.
func TestWraparound(t *testing.T) {
	slot := func(xmin uint32) Slot {
		return Slot{State: binary.LittleEndian.AppendUint32(make([]byte, catalogXminOffset), xmin)}
	}
	h := Horizon{Xmin: 4, CatalogXmin: CatalogXmin(Set{Slots: []Slot{slot(5), slot(0xfffffff0), {Name: "lost"}}}, Set{Slots: []Slot{slot(3)}})}
	require.Equal(t, "00000004"+"00000007"+"fffffff0"+"00000006", hex.EncodeToString(h.feedback(7<<32 | 9)[1+8:]))
}
