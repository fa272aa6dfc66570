package store

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// mixed returns items of two applications that take turns. Every second item of each is stored
// apart from its payload.
func mixed(from, to uint64) []Item {
	list := items(from, to)
	for i := range list {
		if i%2 == 1 {
			list[i].Record.App = "ledger"
		}
		if i%4 >= 2 {
			list[i].Record.Payload = payload(uint64(i), 2*apartBytes)
		}
	}
	return list
}

// TestCopyWithoutPayloads: a store that copies entries without payloads has the same log, and its
// digests, record keys and groups.
func TestCopyWithoutPayloads(t *testing.T) {
	s := openStore(t, vfs.NewMem())
	defer s.Close()
	apply(t, replicaOf(t, s), mixed(1, 14))
	require.NoError(t, s.DropPayloads(t.Context(), "ledger", 9))
	entries, err := s.Read(t.Context(), 1, 15)
	require.NoError(t, err)
	fs := vfs.NewMem()
	other := openStore(t, fs)
	var copied []Item
	for _, e := range entries {
		wire, err := consensus.DecodeEntry(consensus.AppendEntry(nil, e))
		require.NoError(t, err)
		require.Equal(t, e, wire)
		require.Equal(t, e.Record.App == "ledger" && e.LSN <= 9, e.Record.Dropped != nil)
		copied = append(copied, ItemOf(wire))
	}
	apply(t, replicaOf(t, other), copied)
	other = reopened(t, other, fs)
	again, err := other.Read(t.Context(), 1, 15)
	require.NoError(t, err)
	require.Equal(t, entries, again)
	for _, v := range apply(t, replicaOf(t, other), mixed(1, 14)) { // whole copies of the same records
		require.Equal(t, Duplicate, v.Kind)
	}
}

// TestFollowApp: a reader of one application gets only that application's payloads. It can still
// verify the log.
func TestFollowApp(t *testing.T) {
	fs := vfs.NewMem()
	s := openStore(t, fs)
	list := mixed(1, 12)
	apply(t, replicaOf(t, s), list)
	s = reopened(t, s, fs) // the cache of the last entries is empty
	for _, app := range []string{"", "app", "ledger"} {
		entries, err := s.FollowApp(t.Context(), app, 1, 0, nil)
		require.NoError(t, err)
		require.Len(t, entries, len(list))
		for i, e := range entries {
			if e.Record.Dropped != nil {
				require.NotContains(t, []string{"", e.Record.App}, app)
				require.GreaterOrEqual(t, len(list[i].Record.Payload), apartBytes)
				continue
			}
			require.Equal(t, list[i].Record.Payload, e.Record.Payload)
		}
		missing := slices.ContainsFunc(entries, func(e consensus.Entry) bool { return e.Record.Dropped != nil })
		require.Equal(t, app != "", missing)
	}
	require.NoError(t, s.db.Delete(key(keyPayload, consensus.LSN(3)), pebble.Sync))
	_, err := s.Read(t.Context(), 1, 13)
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	require.ErrorContains(t, err, "lsn 3")
	_, err = s.FollowApp(t.Context(), "ledger", 1, 0, nil)
	require.NoError(t, err)

	require.NoError(t, s.DropPayloads(t.Context(), "ledger", 8))
	require.NoError(t, s.Trim(2))
	left := 0
	require.NoError(t, s.scan(keyPayload, 0, func(uint64, []byte) error { left++; return nil }))
	require.Equal(t, 3, left, "lsn 7, 11 and 12: 3 was deleted, 4 and 8 were dropped")
}

// TestDropDamaged: the hash of a damaged payload is never stored.
func TestDropDamaged(t *testing.T) {
	s := storeWith(t, vfs.NewMem(), 10)
	defer s.Close()
	v, err := s.get(key(keyEntry, consensus.LSN(5)))
	require.NoError(t, err)
	v[len(v)-1] ^= 1
	require.NoError(t, s.db.Set(key(keyEntry, consensus.LSN(5)), v, pebble.Sync))
	err = s.DropPayloads(t.Context(), "app", 9)
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	require.ErrorContains(t, err, "lsn 5")
	require.NoError(t, s.db.Delete(key(keyEntry, consensus.LSN(5)), pebble.Sync))
	require.ErrorIs(t, s.DropPayloads(t.Context(), "app", 9), consensus.ErrCorrupt)
}

// TestRecordWithoutPayload: no log accepts such a record, and the log's own records are always
// whole.
func TestRecordWithoutPayload(t *testing.T) {
	r := testRecord(1)
	hash := *r.Bare().Dropped
	key := r.Key()
	r.Payload, r.Dropped = nil, &hash
	require.Equal(t, key, r.Key())
	require.ErrorIs(t, r.Validate(), consensus.ErrInvalid)
	require.NoError(t, r.ValidateStored())
	r.App = consensus.AppLog
	require.ErrorIs(t, r.ValidateStored(), consensus.ErrInvalid)
}

// TestDropAfterRecovery: entries that take the place of others have their payloads dropped too.
func TestDropAfterRecovery(t *testing.T) {
	fs := vfs.NewMem()
	s := storeWith(t, fs, 20)
	require.NoError(t, s.DropPayloads(t.Context(), "app", 18))
	require.NoError(t, s.DropPayloads(t.Context(), "late", 18))
	require.NoError(t, s.DropPayloads(t.Context(), "idle", 5))
	_, err := s.Recover(recoveryOf(t, fixture.New(), s, 11, 1))
	require.NoError(t, err)
	require.EqualValues(t, 10, s.Shed())
	s = reopened(t, s, fs)
	for app, want := range map[string]consensus.LSN{"app": 10, "late": 0, "idle": 0} { // only app has entries before the cut
		dropped, err := s.Dropped(app)
		require.NoError(t, err)
		require.Equal(t, want, dropped, "a repair must know from where %s can be played", app)
	}
	apply(t, replicaOf(t, s), items(31, 40))
	require.NoError(t, s.DropPayloads(t.Context(), "app", 15))
	entries, err := s.Read(t.Context(), 1, s.Next())
	require.NoError(t, err)
	for _, e := range entries {
		require.Equal(t, e.LSN <= 15, e.Record.Dropped != nil, "lsn %d", e.LSN)
	}
}

// TestPayloadBytes: the store knows the size of each application's payloads after a restart, a drop
// and a trim.
func TestPayloadBytes(t *testing.T) {
	const size = weightBytes / 2
	fs, list := vfs.NewMem(), mixed(1, 25)
	for i := range list {
		list[i].Record.Payload = make([]byte, size)
	}
	s := openStore(t, fs)
	apply(t, replicaOf(t, s), list[:24])
	other := list[0].Record.App
	want := func(ledger, others int64) {
		t.Helper()
		for range 2 {
			require.Equal(t, []int64{ledger * size, others * size}, []int64{s.PayloadBytes("ledger", 0), s.PayloadBytes(other, 0)})
			require.NoError(t, s.Close())
			s = openStore(t, fs)
		}
	}
	want(12, 12)
	require.EqualValues(t, 4*size, s.PayloadBytes("ledger", 16))
	require.NoError(t, s.DropPayloads(t.Context(), other, 16))
	want(12, 4)
	require.EqualValues(t, 16, s.Shed())
	require.NoError(t, s.Trim(20))
	want(2, 2)
	require.NoError(t, s.Close())
}

// TestPurge: dropped payloads leave all files, whether they were in tables or in write-ahead logs.
func TestPurge(t *testing.T) {
	fs, list := vfs.NewMem(), mixed(1, 41)
	for i := range list {
		_, _ = rand.Read(list[i].Record.Payload) // pebble cannot compress it
		list[i].Record.Payload = append(list[i].Record.Payload, rand.Text()...)
	}
	s := openStore(t, fs)
	defer s.Close()
	r := replicaOf(t, s)
	apply(t, r, list[:20])
	require.NoError(t, s.db.Flush())
	apply(t, r, list[20:])
	require.NoError(t, s.Sync())
	stored := func() (apps []string) {
		names, err := fs.List(s.opts.Dir)
		require.NoError(t, err)
		for _, name := range names {
			if f, err := fs.Open(fs.PathJoin(s.opts.Dir, name)); err == nil { // pebble deletes files meanwhile
				content, err := io.ReadAll(f)
				require.NoError(t, errors.Join(err, f.Close()))
				for _, item := range list {
					if p := item.Record.Payload; bytes.Contains(content, p[len(p)-20:]) {
						apps = append(apps, item.Record.App)
					}
				}
			}
		}
		return apps
	}
	require.NoError(t, s.DropPayloads(t.Context(), "ledger", 40))
	require.Contains(t, stored(), "ledger")
	require.NoError(t, s.Purge(t.Context(), false))
	require.Eventually(t, func() bool { return !slices.Contains(stored(), "ledger") }, time.Minute, 10*time.Millisecond)
	require.Contains(t, stored(), list[0].Record.App)
}

// TestDropIneffective: only marked payloads go, and that of an atomic entry only after its other application
// has let it go. The marks survive a restart, and let a repair do without the payloads.
func TestDropIneffective(t *testing.T) {
	fs, list := vfs.NewMem(), items(1, 7)
	opts := storeOptions(fs)
	opts.Genesis.Apps, opts.Genesis.Rules = nil, nil // all, also atomic
	s, err := Open(t.Context(), opts)
	require.NoError(t, err)
	for i, size := range []int{minMarkedBytes, apartBytes, FilePayloadBytes, apartBytes, apartBytes, minMarkedBytes - 1, apartBytes} {
		list[i].Record.App, list[i].Record.Payload = "ledger", payload(uint64(i), size)
	}
	list[3].Record.App = "app+ledger"
	for _, v := range apply(t, replicaOf(t, s), list) {
		if v.LSN != 5 {
			require.NoError(t, s.MarkIneffective(v.Entry))
		}
	}
	dropped := func() (all []consensus.LSN) {
		s = reopened(t, s, fs)
		_, err := s.DropIneffective(t.Context(), "ledger", 6)
		require.NoError(t, err)
		s = reopened(t, s, fs)
		entries, err := s.Read(t.Context(), 1, 8)
		require.NoError(t, err)
		for _, e := range entries {
			if e.Record.Dropped != nil {
				all = append(all, e.LSN)
				_, err := s.storedValues(e, false)
				require.NoError(t, err)
			}
		}
		return all
	}
	require.Equal(t, []consensus.LSN{1, 2, 3}, dropped())
	require.EqualValues(t, 3, s.Shed())
	files, err := fs.List(s.payloadPath())
	require.NoError(t, err)
	require.Empty(t, files)
	require.NoError(t, s.DropPayloads(t.Context(), "app", 7))
	require.Equal(t, []consensus.LSN{1, 2, 3, 4}, dropped())
	replayable, err := s.Dropped("ledger")
	require.NoError(t, err)
	require.Zero(t, replayable)
}
