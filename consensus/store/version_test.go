package store

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

func errorOf[T any](_ T, err error) error { return err }

// TestOtherVersion: each format refuses another version, whatever follows it, and names both.
func TestOtherVersion(t *testing.T) {
	other := []byte{99, 1, 2, 3}
	// refusal returns the error of opening a closed store again, after damage.
	refusal := func(damage func(vfs.FS)) error {
		fs := vfs.NewMem()
		require.NoError(t, storeWith(t, fs, 3).Close())
		damage(fs)
		return errorOf(Open(t.Context(), storeOptions(fs)))
	}
	stored := func(k []byte) func(vfs.FS) {
		return func(fs vfs.FS) { change(t, fs, func(db *pebble.DB) { set(k, other)(t, db) }) }
	}
	var disk vfs.FS
	var before string
	store := refusal(func(fs vfs.FS) {
		stored([]byte{keyFormat})(fs)
		disk, before = fs, fmt.Sprint(fs)
	})
	require.Equal(t, before, fmt.Sprint(disk), "the names and sizes of the files")
	marker := refusal(func(fs vfs.FS) {
		f, err := fs.Create(fs.PathJoin(testDir, syncMarkerName), vfs.WriteCategoryUnspecified)
		require.NoError(t, err)
		require.NoError(t, errorOf(f.Write(binary.BigEndian.AppendUint32(other, crc32.Checksum(other, castagnoli)))))
	})
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	require.NoError(t, s.AllowVoting(1))
	require.NoError(t, errorOf(replicaOf(t, s).Enter(1, 99, false)))
	for name, tt := range map[string]struct {
		own int
		err error
	}{
		"store":       {storeVersion, store},
		"sync marker": {syncMarkerVersion, marker},
		"engine area": {7, errorOf(replicaOf(t, s).Enter(2, 7, false))},
		"cut file":    {cutVersion, ReadCut(bytes.NewReader(other), nil)},
		"log state":   {logStateVersion, errorOf(DecodeLogState(other))},
		"segment":     {int(fixture.New().Segment().Encode()[0]) + 1, refusal(stored(key(keySegment, consensus.Epoch(1))))}, // with organisations
		"mark":        {positionVersion, refusal(stored(key(keyApplied, consensus.Epoch(1))))},
	} {
		require.ErrorIs(t, tt.err, consensus.ErrVersion, name)
		require.NotErrorIs(t, tt.err, consensus.ErrCorrupt, name)
		require.ErrorContains(t, tt.err, fmt.Sprintf("has version 99, and this program has version %d", tt.own), name)
	}
}
