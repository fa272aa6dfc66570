package kv

import (
	"bytes"
	"crypto/sha256"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/importer"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// exported returns a store with a compacted history, a lease and a user, and its snapshot for etcd.
func exported(t *testing.T, value string) (*Store, []byte) {
	s := open(t, t.TempDir())
	t.Cleanup(func() { s.Close() })
	deleting := func(key string) *request {
		return &request{DeleteRange: &etcdserverpb.DeleteRangeRequest{Key: []byte(key)}}
	}
	for _, r := range perform(t, s,
		putting("a", "1"), putting("a", value), putting("b", "1"), deleting("b"), &request{Compaction: &etcdserverpb.CompactionRequest{Revision: 5}},
		grant(7, 600), &request{Put: &etcdserverpb.PutRequest{Key: []byte("b"), Lease: 7}}, putting("a", value), putting("c", "1"), deleting("c"),
		&request{AuthRoleAdd: &etcdserverpb.AuthRoleAddRequest{Name: "r"}}, &request{AuthUserAdd: &etcdserverpb.AuthUserAddRequest{Name: "u"}},
	) {
		if require.NoError(t, r.Err); r.Physc != nil {
			<-r.Physc
		}
	}
	var file bytes.Buffer
	require.NoError(t, s.Export(t.Context(), func(from io.WriterTo, _ int64) error { _, err := from.WriteTo(&file); return err }))
	sum := sha256.Sum256(file.Bytes())
	return s, append(file.Bytes(), sum[:]...)
}

func readItems(t *testing.T, snapshot []byte) (items [][]byte, err error) {
	path := filepath.Join(t.TempDir(), "snapshot.db")
	require.NoError(t, os.WriteFile(path, snapshot, 0o600))
	_, err = readEtcd(t.Context(), []string{path}, func(item []byte) error { items = append(items, item); return nil })
	return items, err
}

// reopen checks that the digest follows from the file.
func (i *instance) reopen(t *testing.T) apps.App {
	before := digestOf(t, i.store)
	require.NoError(t, i.store.Close())
	i.Open(t)
	require.Equal(t, before, digestOf(t, i.store))
	return i.store
}

// TestImport: the store answers like the source at every revision, although it restarts from a
// snapshot before each command.
func TestImport(t *testing.T) {
	from, snapshot := exported(t, strings.Repeat("v", 400<<10))
	items, err := readItems(t, snapshot)
	require.NoError(t, err)
	to := &instance{dir: t.TempDir()}
	to.Open(t)
	require.NoError(t, apptest.Import(t, func() apps.App {
		require.EqualValues(t, 1, to.store.Keys().Rev())
		to.reopen(t)
		require.NoError(t, to.store.Restore(t.Context(), forged(t, to.store, func(forgery) {})))
		return to.store
	}, items...))
	for _, next := range []*request{putting("a", "new"), {LeaseRevoke: &etcdserverpb.LeaseRevokeRequest{ID: 7}}} {
		perform(t, from, next)
		perform(t, to.store, next)
		for revision := range from.Keys().Rev() + 2 {
			want, refusal := from.Keys().Range(t.Context(), []byte{0}, []byte{}, mvcc.RangeOptions{Rev: revision})
			got, err := to.store.Keys().Range(t.Context(), []byte{0}, []byte{}, mvcc.RangeOptions{Rev: revision})
			require.Equal(t, refusal, err)
			require.Equal(t, want, got)
		}
		require.Equal(t, from.Size(), to.store.Size())
		require.Equal(t, from.Users().Revision(), to.store.Users().Revision())
		to.reopen(t)
	}
	require.NoError(t, to.store.Close())
	require.ErrorIs(t, apptest.Import(t, func() apps.App { return from }, items...), importer.ErrUsed)
}

// TestCrashInInstallation: a start removes the versions that an unfinished command has committed.
func TestCrashInInstallation(t *testing.T) {
	_, snapshot := exported(t, "v")
	items, err := readItems(t, snapshot)
	require.NoError(t, err)
	all := func(visit func([]byte) error) (err error) {
		for i := 0; i < len(items) && err == nil; i++ {
			err = visit(items[i])
		}
		return err
	}
	to := &instance{dir: t.TempDir()}
	to.Open(t)
	require.ErrorIs(t, (&target{Store: to.store}).Install(all, 600), apps.ErrQuota)
	require.NoError(t, (&target{Store: to.store}).Install(all, math.MaxInt64))
	require.ErrorContains(t, to.store.Export(t.Context(), nil), "installing")
	require.NoError(t, apptest.Import(t, func() apps.App { return to.reopen(t) }, items...))
	require.EqualValues(t, 9, to.store.Keys().Rev())
	require.NoError(t, to.reopen(t).Close())
}

func TestDamagedSnapshotOfEtcd(t *testing.T) {
	_, good := exported(t, "v")
	flipped := slices.Clone(good)
	flipped[len(good)/2]++
	for _, bad := range [][]byte{nil, good[:len(good)-sha256.Size], good[:len(good)-4096], good[:1000], flipped} {
		_, err := readItems(t, bad)
		require.ErrorIs(t, err, consensus.ErrCorrupt)
	}
	_, err := readEtcd(t.Context(), []string{t.TempDir()}, nil)
	require.ErrorContains(t, err, "etcdctl snapshot save")
}

// TestImportOfByzantineMember: altered items are refused, or give a store that works and restarts.
func TestImportOfByzantineMember(t *testing.T) {
	_, snapshot := exported(t, "v")
	good, err := readItems(t, snapshot)
	require.NoError(t, err)
	for seed := range testenv.Size[uint64](5, 15, 1000) {
		random, items := rand.New(rand.NewPCG(seed, 0)), slices.Clone(good)
		if i := random.IntN(len(items)); seed%4 == 0 {
			items = slices.Delete(items, i, i+1)
		} else {
			items[i] = slices.Clone(items[i])
			items[i][random.IntN(len(items[i]))] ^= 1 << random.IntN(8)
		}
		to := &instance{dir: t.TempDir()}
		to.Open(t)
		if apptest.Import(t, func() apps.App { return to.store }, items...) != nil {
			require.NoError(t, (&target{Store: to.store}).Vacant(0), seed)
		}
		perform(t, to.store, putting("a", "x"), putting("b", "x"), &request{Compaction: &etcdserverpb.CompactionRequest{Revision: to.store.Keys().Rev()}})
		require.NoError(t, to.reopen(t).Close())
	}
}
