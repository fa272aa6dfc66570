package kv

import (
	"bytes"
	"sort"

	"github.com/google/btree"
)

// An index has the sizes of the keys and of their history, for the meter and the quota. etcd's own
// index has no sizes. Its content and the size of the file also depend on the progress of a
// compaction, whereas the answers of this index depend only on the commands.
type index struct {
	keys      *btree.BTreeG[indexed]
	compacted int64 // revision

	written  int64     // bytes of all versions
	obsolete int64     // of those that have a successor, or are tombstones
	dropped  int64     // of those that are compacted
	history  []retired // by revision, after compacted
	graves   []indexed // the tombstones in keys, by revision; some are no longer the newest version
}

// indexed is the newest version of a key.
type indexed struct {
	key     []byte
	size    int   // in the file
	deleted int64 // the revision of a tombstone; 0 for a value
}

// retired has the value of index.obsolete after a revision.
type retired struct{ revision, obsolete int64 }

// What the quota counts beside the bytes of keys and values.
const (
	versionOverhead = 128
	leaseOverhead   = 512
)

func newIndex() *index {
	return &index{keys: btree.NewG(16, func(a, b indexed) bool { return bytes.Compare(a.key, b.key) < 0 })}
}

// size returns the bytes of all versions that are not compacted.
func (x *index) size() int64 { return x.written - x.dropped }

// add notes a new version of a key.
func (x *index) add(w change) {
	now, before := indexed{key: w.key, size: len(w.value) + versionOverhead}, x.obsolete
	if w.value == nil {
		now.size, now.deleted = now.size+len(w.key), w.revision
		x.obsolete, x.graves = x.obsolete+int64(now.size), append(x.graves, now)
	}
	x.written += int64(now.size)
	if old, found := x.keys.ReplaceOrInsert(now); found && old.deleted == 0 {
		x.obsolete += int64(old.size)
	}
	if x.obsolete > before {
		x.history = append(x.history, retired{w.revision, x.obsolete})
	}
}

// upTo returns the length of the history up to a revision, and its obsolete bytes.
func (x *index) upTo(revision int64) (n int, obsolete int64) {
	if n = sort.Search(len(x.history), func(i int) bool { return x.history[i].revision > revision }); n == 0 {
		return 0, x.dropped
	}
	return n, x.history[n-1].obsolete
}

// replacedSince returns the bytes of the versions that a revision had and the newest one has not, or
// more.
func (x *index) replacedSince(revision int64) int {
	_, obsolete := x.upTo(revision)
	return int(x.obsolete - obsolete)
}

// tombstonesUpTo returns the number of tombstones that a compaction at a revision removes.
func (x *index) tombstonesUpTo(revision int64) int {
	upTo := func(revision int64) int {
		return sort.Search(len(x.graves), func(i int) bool { return x.graves[i].deleted > revision })
	}
	return max(upTo(revision)-upTo(x.compacted), 0)
}

// compact forgets the history up to a revision.
func (x *index) compact(revision int64) {
	n, obsolete := x.upTo(revision)
	x.compacted, x.dropped, x.history = revision, obsolete, x.history[n:]
}

// sweep frees the memory of some compacted tombstones. It changes no answer of the index.
func (x *index) sweep(most int) {
	for ; most > 0 && len(x.graves) > 0 && x.graves[0].deleted <= x.compacted; most-- {
		if now, _ := x.keys.Get(x.graves[0]); now.deleted == x.graves[0].deleted {
			x.keys.Delete(now)
		}
		x.graves[0], x.graves = indexed{}, x.graves[1:]
	}
}

// each calls visit for the keys in a range of a request, until it returns false. It includes the
// tombstones that are not compacted, because etcd visits them too.
func (x *index) each(key, end []byte, visit func(indexed) bool) {
	x.keys.AscendGreaterOrEqual(indexed{key: key}, func(one indexed) bool {
		return inRange(one.key, key, end) && (one.deleted != 0 && one.deleted <= x.compacted || visit(one))
	})
}

// inRange reports whether a key that is not below first is in a range of a request.
func inRange(key, first, end []byte) bool {
	if len(end) == 0 {
		return bytes.Equal(key, first)
	}
	return len(end) == 1 && end[0] == 0 || bytes.Compare(key, end) < 0
}
