package kv

import (
	"bytes"
	"iter"
	"sort"
	"unique"

	"github.com/google/btree"

	"ledgerd/apps/kit/share"
)

// An index has the sizes of the keys and of their history, for the meter and the quota. etcd's own
// index has no sizes. Its content and the size of the file also depend on the progress of a
// compaction, whereas the answers of this index depend only on the commands.
type index struct {
	live      *btree.BTreeG[sized]     // the newest version of each key with a value
	deleted   *btree.BTreeG[tombstone] // the last deletion of each key; nil until eachDeleted needs it
	compacted int64                    // revision

	written  int64       // bytes of all versions
	obsolete int64       // of those that have a successor, or are tombstones
	dropped  int64       // of those that are compacted
	history  []retired   // by revision, after compacted
	graves   []tombstone // all that are not swept, by revision

	shares share.Table // of size, and of the leases
}

// sized describes a version. A tombstone counts for the holder of the version that it deletes.
type sized struct {
	key      []byte
	revision int64
	size     int
	holder   holder
}

// A holder is a share.Holder in one word. The zero value stands for none.
type holder = unique.Handle[string]

func (x *index) count(h holder, bytes int64) {
	if h != (holder{}) {
		x.shares.Add(share.Holder(h.Value()), bytes)
	}
}

type tombstone struct {
	key      []byte
	revision int64
}

// retired has the value of index.obsolete after a change, and the holder of the bytes that it has added.
type retired struct {
	revision, obsolete int64
	holder             holder
}

// What the quota counts beside the bytes of keys and values.
const (
	versionOverhead = 128
	leaseOverhead   = 512
)

func newIndex() *index {
	return &index{live: btree.NewG(16, func(a, b sized) bool { return bytes.Compare(a.key, b.key) < 0 })}
}

// size returns the bytes of all versions that are not compacted.
func (x *index) size() int64 { return x.written - x.dropped }

// add notes a new version of a key.
func (x *index) add(w change) {
	var old sized
	size, retires := len(w.value)+versionOverhead, 0
	if w.value == nil {
		size += len(w.key)
		retires = size
		old, _ = x.live.Delete(sized{key: w.key})
		x.count(old.holder, int64(size))
		if x.graves = append(x.graves, tombstone{w.key, w.revision}); x.deleted != nil {
			x.deleted.ReplaceOrInsert(tombstone{w.key, w.revision})
		}
	} else {
		var h holder
		if _, n := cutNotes(w.value); n.holder != "" {
			h = unique.Make(string(n.holder))
		}
		x.count(h, int64(size))
		old, _ = x.live.ReplaceOrInsert(sized{w.key, w.revision, size, h})
	}
	retires += old.size
	if x.written += int64(size); retires > 0 {
		x.obsolete += int64(retires)
		x.history = append(x.history, retired{w.revision, x.obsolete, old.holder})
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
	return max(len(x.gravesAfter(x.compacted))-len(x.gravesAfter(revision)), 0)
}

func (x *index) gravesAfter(revision int64) []tombstone {
	return x.graves[sort.Search(len(x.graves), func(i int) bool { return x.graves[i].revision > revision }):]
}

// deletedAfter returns the keys in a range of a request that were deleted after a revision, once for each deletion.
// The revision is not compacted, or else it is not positive and stands for the newest one.
func (x *index) deletedAfter(revision int64, key, end []byte) (all [][]byte) {
	if revision <= 0 {
		return nil
	}
	for _, one := range x.gravesAfter(revision) {
		if bytes.Compare(one.key, key) >= 0 && inRange(one.key, key, end) {
			all = append(all, one.key)
		}
	}
	return all
}

// each yields the keys with a value in a range of a request.
func (x *index) each(key, end []byte) iter.Seq[sized] {
	return func(yield func(sized) bool) {
		x.live.AscendGreaterOrEqual(sized{key: key}, func(one sized) bool { return inRange(one.key, key, end) && yield(one) })
	}
}

// compact forgets the history up to a revision.
func (x *index) compact(revision int64) {
	n, _ := x.upTo(revision)
	for i, one := range x.history[:n] {
		if i == n-1 || x.history[i+1].holder != one.holder {
			x.count(one.holder, x.dropped-one.obsolete)
			x.dropped = one.obsolete
		}
	}
	x.compacted, x.history = revision, x.history[n:]
}

// sweep frees the memory of some compacted tombstones. It changes no answer of the index.
func (x *index) sweep(most int) {
	for ; most > 0 && len(x.graves) > 0 && x.graves[0].revision <= x.compacted; most-- {
		if x.deleted != nil {
			if last, _ := x.deleted.Get(x.graves[0]); last.revision == x.graves[0].revision {
				x.deleted.Delete(last)
			}
		}
		x.graves[0], x.graves = tombstone{}, x.graves[1:]
	}
}

// eachDeleted calls visit for the keys in a range of a request that were deleted since the last
// compaction, until it returns false.
func (x *index) eachDeleted(key, end []byte, visit func(key []byte) bool) {
	if x.deleted == nil { // only OldestRules ask
		x.deleted = btree.NewG(16, func(a, b tombstone) bool { return bytes.Compare(a.key, b.key) < 0 })
		for _, one := range x.graves {
			x.deleted.ReplaceOrInsert(one)
		}
	}
	x.deleted.AscendGreaterOrEqual(tombstone{key: key}, func(one tombstone) bool {
		return inRange(one.key, key, end) && (one.revision <= x.compacted || visit(one.key))
	})
}

// inRange reports whether a key that is not below first is in a range of a request.
func inRange(key, first, end []byte) bool {
	if len(end) == 0 {
		return bytes.Equal(key, first)
	}
	return len(end) == 1 && end[0] == 0 || bytes.Compare(key, end) < 0
}
