package kv

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"ledgerd/consensus"
)

// A forgery has the stored values of a snapshot, by bucket and key.
type forgery map[[2]string][]byte

// set replaces a value, or removes it for nil. A seal keeps its link.
func (f forgery) set(b backend.Bucket, key, value []byte) {
	at := [2]string{string(b.Name()), string(key)}
	if value != nil && hasSeals(b.Name()) {
		_, previous, _ := unseal(b.Name(), key, f[at])
		value = seal(b.Name(), key, value, previous)
	}
	if f[at] = value; value == nil {
		delete(f, at)
	}
}

// forged returns a changed snapshot of a store, with the right checksums.
func forged(t *testing.T, s *Store, forge func(forgery)) io.Reader {
	captured, f := s.db.Snapshot().(snapshot), make(forgery)
	defer captured.Release()
	require.NoError(t, captured.scan(func(bucket, key, stored []byte) error {
		f[[2]string{string(bucket), string(key)}] = bytes.Clone(stored)
		return nil
	}))
	forge(f)
	var all audit
	for at, stored := range f {
		require.NoError(t, all.add([]byte(at[0]), []byte(at[1]), stored))
	}
	f.set(own, sumKey, binary.BigEndian.AppendUint64(nil, all.sum))
	var b bytes.Buffer
	out := bufio.NewWriter(&b)
	for _, at := range slices.SortedFunc(maps.Keys(f), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		require.NoError(t, writeFields(out, []byte(at[0]), []byte(at[1]), f[at]))
	}
	require.NoError(t, writeFields(out, nil))
	require.NoError(t, out.Flush())
	sum := sha256.Sum256(b.Bytes())
	return bytes.NewReader(append(b.Bytes(), sum[:]...))
}

func putting(key, value string) *request {
	return &request{Put: &etcdserverpb.PutRequest{Key: []byte(key), Value: []byte(value)}}
}

// TestForgedSnapshot: a node that lies about anything that a read returns or that later commands depend
// on gives the state another digest, unless the snapshot is refused.
func TestForgedSnapshot(t *testing.T) {
	s := open(t, t.TempDir())
	perform(t, s, putting("a", "100"), putting("a", "200"), putting("b", "100"), putting("a", "300"), putting("a", "400"), putting("b", "200"), grant(7, 5))
	<-perform(t, s, &request{Compaction: &etcdserverpb.CompactionRequest{Revision: 4}})[0].Physc
	want := digestOf(t, s)
	moved := func(move func(*position)) func(forgery) {
		at := s.now()
		move(&at)
		value, err := binary.Append(nil, binary.BigEndian, at)
		require.NoError(t, err)
		return func(f forgery) { f.set(own, positionKey, value) }
	}
	changed := func(revision, created, number int64, key, text string) func(forgery) {
		value, err := proto.Marshal(&mvccpb.KeyValue{Key: []byte(key), Value: []byte(text), CreateRevision: created, ModRevision: revision, Version: number})
		require.NoError(t, err)
		return func(f forgery) { f.set(schema.Key, bytesOf(revision), value) }
	}
	for name, c := range map[string]struct {
		forge func(forgery)
		same  bool
	}{
		"nothing":                           {changed(5, 2, 3, "a", "300"), true},
		"a version that awaits its removal": {changed(2, 2, 1, "a", "999"), true},
		"its number":                        {changed(2, 2, 7, "a", "100"), false},
		"the newest version":                {changed(7, 4, 2, "b", "999"), false},
		"an old version":                    {changed(5, 2, 3, "a", "999"), false},
		"a version before the compaction":   {changed(4, 4, 1, "b", "999"), false},
		"a missing old version":             {func(f forgery) { f.set(schema.Key, bytesOf(5), nil) }, false},
		"a missing lease":                   {func(f forgery) { f.set(schema.Lease, binary.BigEndian.AppendUint64(nil, 7), nil) }, false},
		"no lease":                          {func(f forgery) { f.set(schema.Lease, []byte("12345678"), []byte("no lease")) }, false},
		"no revision":                       {func(f forgery) { f.set(schema.Key, []byte("x"), []byte("x")) }, false},
		"compaction":                        {func(f forgery) { f.set(schema.Meta, schema.FinishedCompactKeyName, bytesOf(6)) }, false},
		"clock":                             {moved(func(at *position) { at.Clock[0] = 1 }), false},
		"done":                              {moved(func(at *position) { at.Done = 1 }), false},
		"block":                             {moved(func(at *position) { at.Block = 1 }), false},
	} {
		other := open(t, t.TempDir())
		if err := other.Restore(t.Context(), forged(t, s, c.forge)); err != nil && !c.same {
			require.ErrorIs(t, err, consensus.ErrCorrupt, name)
			require.Error(t, other.Close())
			continue
		}
		require.Equal(t, c.same, digestOf(t, other) == want, name)
		require.NoError(t, other.Close())
	}
	require.NoError(t, s.Close())
}
