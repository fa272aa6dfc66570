package ledger_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/ledger"
)

// forge returns a snapshot in which one key and its value are replaced, with a correct checksum. An
// empty new key removes the pair.
func forge(t *testing.T, snapshot, key []byte, change func(value []byte) (newKey, newValue []byte)) []byte {
	t.Helper()
	at := bytes.Index(snapshot, key)
	require.Positive(t, at)
	require.EqualValues(t, len(key), binary.BigEndian.Uint32(snapshot[at-8:]))
	end := at + len(key) + int(binary.BigEndian.Uint32(snapshot[at-4:]))
	forged := slices.Clone(snapshot[:at-8])
	if key, value := change(snapshot[at+len(key) : end]); len(key) > 0 {
		forged = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(forged, uint32(len(key))), uint32(len(value)))
		forged = slices.Concat(forged, key, value)
	}
	forged = append(forged, snapshot[end:len(snapshot)-sha256.Size]...)
	sum := sha256.Sum256(forged)
	return append(forged, sum[:]...)
}

// TestForgedSnapshot: a lying peer cannot change the state in ways that the root does not show.
func TestForgedSnapshot(t *testing.T) {
	l := open(t, t.TempDir(), ledger.Options{})
	replay(t, l, new(history), 10)
	var snapshot bytes.Buffer
	apptest.WriteSnapshot(t, l, &snapshot)
	require.NoError(t, l.Close())

	code := append([]byte("c"), crypto.Keccak256(emitterCode)...)
	account := append([]byte{0xe0}, crypto.Keccak256(emitterAddress[:])...)
	for _, tc := range []struct {
		name   string
		key    []byte
		change func(value []byte) ([]byte, []byte)
		want   string
	}{
		{"other code", code, func([]byte) ([]byte, []byte) { return code, []byte{0xfe} }, "has another hash"},
		{"no code", code, func([]byte) ([]byte, []byte) { return nil, nil }, "is missing"},
		{"long key", account, func(v []byte) ([]byte, []byte) { return append(slices.Clone(account), 0), v }, "wrong length"},
		{"senders", code, func(v []byte) ([]byte, []byte) { return []byte{0xf6}, v }, "has senders"},
		{"short key", account, func(v []byte) ([]byte, []byte) { return account[:9], v }, "wrong length"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := open(t, filepath.Join(t.TempDir(), "ledger"), ledger.Options{})
			defer func() { require.NoError(t, l.Close()) }()
			err := l.Restore(t.Context(), bytes.NewReader(forge(t, snapshot.Bytes(), tc.key, tc.change)))
			require.ErrorIs(t, err, ledger.ErrBadSnapshot)
			require.ErrorContains(t, err, tc.want)
		})
	}
}
