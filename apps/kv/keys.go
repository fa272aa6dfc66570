package kv

import (
	"bytes"
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

// An Observer gets each new revision with its changes, once reads show it. A deletion has no CreateRevision. After
// an import or a recovery, it gets only the newest revision, without changes. It runs within Apply, so it must be quick.
type Observer func(revision int64, changes []*mvccpb.KeyValue)

// Observe replaces the store's Observer.
func (s *Store) Observe(o Observer) { s.observer.Store(&o) }

func (s *Store) notify(revision int64, changes []*mvccpb.KeyValue) {
	if o := s.observer.Load(); o != nil {
		(*o)(revision, changes)
	}
}

// observedKeys report all writes to the Observer.
type observedKeys struct {
	mvcc.KV
	store *Store
}

func (k observedKeys) Write(trace *traceutil.Trace) mvcc.TxnWrite {
	return observedWrite{k.KV.Write(trace), k.store}
}

type observedWrite struct {
	mvcc.TxnWrite
	store *Store
}

func (w observedWrite) End() {
	if w.TxnWrite.End(); len(w.Changes()) > 0 {
		w.store.notify(w.Rev()+1, w.Changes())
	}
}

// commandKeys are the keys as etcd's applier sees them. etcd would walk over every deleted key in a range, until a
// compaction. So a command takes the keys of a range from the store's own index, and asks etcd for them one by one.
type commandKeys struct {
	mvcc.KV
	store *Store
}

// The traces stay unused, because they would grow with each key.

func (k commandKeys) Read(mode mvcc.ReadTxMode, _ *traceutil.Trace) mvcc.TxnRead {
	return &commandTxn{TxnWrite: noWrites{k.KV.Read(mode, traceutil.TODO())}, store: k.store}
}

func (k commandKeys) Write(*traceutil.Trace) mvcc.TxnWrite {
	if k.store.trying {
		return noWrites{k.Read(mvcc.SharedBufReadTxMode, nil)}
	}
	return &commandTxn{TxnWrite: k.KV.Write(traceutil.TODO()), store: k.store}
}

type commandTxn struct {
	mvcc.TxnWrite
	store   *Store
	created [][]byte // by this transaction, so the index lacks them
	seen    int      // how many of the changes created covers
}

// candidates returns the keys in a range of package mvcc that may have a value at a revision, in ascending order.
// The revision 0 stands for the newest one.
func (t *commandTxn) candidates(key, end []byte, revision int64) [][]byte {
	if len(end) == 0 {
		end = []byte{0}
	}
	for _, kv := range t.Changes()[t.seen:] {
		if t.seen++; kv.Version == 1 {
			t.created = append(t.created, kv.Key)
		}
	}
	all := t.store.sizes.deletedAfter(revision, key, end)
	for _, created := range t.created {
		if bytes.Compare(created, key) >= 0 && inRange(created, key, end) {
			all = append(all, created)
		}
	}
	for one := range t.store.sizes.each(key, end) {
		if t.store.began == 0 || one.revision <= t.store.began {
			all = append(all, one.key)
		}
	}
	return sortedSet(all)
}

func sortedSet(all [][]byte) [][]byte {
	slices.SortFunc(all, bytes.Compare)
	return slices.CompactFunc(all, bytes.Equal)
}

func (t *commandTxn) Range(ctx context.Context, key, end []byte, o mvcc.RangeOptions) (*mvcc.RangeResult, error) {
	all, err := t.TxnWrite.Range(ctx, key, nil, o)
	if end == nil || err != nil {
		return all, err
	}
	all.KVs, all.Count = nil, 0
	for _, candidate := range t.candidates(key, end, o.Rev) {
		o.CountOnly = o.CountOnly || o.Limit > 0 && int64(len(all.KVs)) == o.Limit
		one, err := t.TxnWrite.Range(ctx, candidate, nil, o)
		if err != nil {
			return nil, err
		}
		all.KVs, all.Count = append(all.KVs, one.KVs...), all.Count+one.Count
	}
	return all, nil
}

func (t *commandTxn) DeleteRange(key, end []byte) (deleted, revision int64) {
	if end == nil {
		return t.TxnWrite.DeleteRange(key, nil)
	}
	all, tx := t.candidates(key, end, 0), &t.store.db.tx
	tx.changes = slices.Grow(tx.changes, len(all))
	for _, candidate := range all {
		n, _ := t.TxnWrite.DeleteRange(candidate, nil)
		deleted += n
	}
	return deleted, t.Rev() + int64(min(len(t.Changes()), 1))
}
