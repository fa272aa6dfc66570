package etcd

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sort"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/pkg/v3/adt"

	"ledgerd/consensus/wait"
)

// etcd's store copies each event for each watch, inside Apply. With 10,000 watches of a prefix, a deletion of 100,000
// keys would take minutes and 80 GB. So the watches do not use that part of etcd:
//
//	Apply ──► feed.recent ──► feed.run wakes the streams that watch a changed key
//	               │
//	               ▼
//	each stream reads the shared events at its own pace, and from the file once it has fallen behind

// recentBytes is the size of the newest revisions that stay in memory while there are watches.
const recentBytes = 16 << 20

// maxLooks bounds the ranges that one search for the streams of new revisions looks at. After that, all streams
// search for themselves, so that a client with thousands of overlapping ranges delays only its own events.
const maxLooks = 1 << 15

// A feed tells the streams of watches about new revisions.
type feed struct {
	added chan struct{}

	recent struct {
		sync.RWMutex
		revisions []*revision // without gaps, up to last
		bytes     int
		last      int64
	}
	mu struct { // locked before recent
		sync.Mutex
		streams ranges[*watchStream]
		all     counts[*watchStream]
		watches int
		matched int64 // the streams know of all revisions up to here
	}
}

// add implements kv.Observer.
func (f *feed) add(number int64, changes []*mvccpb.KeyValue) {
	defer wait.Notify(f.added)
	r := &f.recent
	r.Lock()
	defer r.Unlock()
	if number <= r.last {
		return
	} else if number > r.last+1 || changes == nil {
		r.revisions, r.bytes = nil, 0
	}
	if r.last = number; changes != nil {
		added := &revision{number: number, changes: changes, bytes: 2*pairBytes + pairBytes*len(changes) + sizeOfPairs(changes)}
		r.revisions, r.bytes = append(r.revisions, added), r.bytes+added.bytes
		for r.bytes-r.revisions[0].bytes > recentBytes {
			r.bytes -= r.revisions[0].bytes
			r.revisions[0], r.revisions = nil, r.revisions[1:]
		}
	}
}

// get returns a revision, or nil if it is not in memory.
func (f *feed) get(number int64) *revision {
	r := &f.recent
	r.RLock()
	defer r.RUnlock()
	if back := r.last - number; back >= 0 && back < int64(len(r.revisions)) {
		return r.revisions[len(r.revisions)-1-int(back)]
	}
	return nil
}

// run wakes the streams until ctx ends.
func (f *feed) run(ctx context.Context) {
	for {
		select {
		case <-f.added:
			f.mu.Lock()
			f.match()
			f.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

// match wakes the streams that the new revisions concern. The caller holds mu.
func (f *feed) match() {
	f.recent.Lock()
	last := f.recent.last
	if f.mu.watches == 0 {
		f.recent.revisions, f.recent.bytes = nil, 0
	}
	f.recent.Unlock()
	wake := func(streams counts[*watchStream], keys *watchers[*watchStream], upTo int64) {
		for s := range streams {
			if len(s.unread) == 0 {
				wait.Notify(s.wake)
			}
			s.unread[keys] = span{cmp.Or(s.unread[keys].first, f.mu.matched+1), upTo}
		}
	}
	for looks := 0; f.mu.matched < last; f.mu.matched++ {
		r := f.get(f.mu.matched + 1)
		if r == nil || looks > maxLooks {
			wake(f.mu.all, nil, last)
			f.mu.matched = last
			return
		}
		looks += f.mu.streams.match(r, func(keys *watchers[*watchStream], _ []int) { wake(keys.counts, keys, r.number) })
	}
}

// A span is the revisions from first to last.
type span struct{ first, last int64 }

func (a span) overlaps(b span) bool { return max(a.first, b.first) <= min(a.last, b.last) }

// A backlog has the revisions between which each range of a stream has changed. The range nil stands for all.
type backlog map[*watchers[*watchStream]]span

// mayHaveChanged reports whether a backlog may have a change of a watched range in some revisions.
func (f *feed) mayHaveChanged(b backlog, keys adt.Interval, within span) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return b[nil].overlaps(within) || b[f.mu.streams.Find(keys).Val.(*watchers[*watchStream])].overlaps(within)
}

// subscribe adds n, which is 1 or -1, to a stream's watches of a range. The change holds after the returned revision.
func (f *feed) subscribe(s *watchStream, keys adt.Interval, n int) (after int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.match()
	f.mu.streams.count(keys, s, n)
	f.mu.all.add(s, n)
	f.mu.watches += n
	return f.mu.matched
}

// take returns what a stream must read to be up to date at last. With newest, last covers all acknowledged writes of
// this node.
func (f *feed) take(s *watchStream, newest bool) (unread backlog, last int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if newest {
		f.match()
	}
	unread, s.unread = s.unread, backlog{}
	return unread, f.mu.matched
}

func (f *feed) watches() float64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return float64(f.mu.watches)
}

// A revision has the changes of one write. Streams share it.
type revision struct {
	number  int64
	changes []*mvccpb.KeyValue // at least one, as for kv.Observer
	bytes   int                // of memory

	once   sync.Once // for the other fields, so that Apply does not wait for them
	events []*mvccpb.Event
	byKey  []int // indexes of the events
	sorted bool  // byKey counts up, as after the deletion of a range
}

func (r *revision) prepare() {
	for i, kv := range r.changes {
		e := &mvccpb.Event{Kv: kv}
		if kv.CreateRevision == 0 {
			e.Type, kv.ModRevision = mvccpb.Event_DELETE, r.number
		}
		r.events, r.byKey = append(r.events, e), append(r.byKey, i)
	}
	slices.SortFunc(r.byKey, func(a, b int) int { return bytes.Compare(r.changes[a].Key, r.changes[b].Key) })
	r.sorted = slices.IsSorted(r.byKey)
}

func (r *revision) key(rank int) []byte { return r.changes[r.byKey[rank]].Key }

// rank returns the number of changed keys below a bound of a range.
func (r *revision) rank(bound adt.Comparable) int {
	key := bound.(adt.BytesAffineComparable)
	return sort.Search(len(r.byKey), func(i int) bool { return len(key) > 0 && bytes.Compare(r.key(i), key) >= 0 })
}

// pick returns the events for a part of byKey, in the order of the write. The caller must not change them.
func (r *revision) pick(indexes []int) (events []*mvccpb.Event) {
	if len(indexes) == len(r.events) {
		return r.events
	} else if r.sorted {
		return r.events[indexes[0]:][:len(indexes)]
	}
	for _, i := range slices.Sorted(slices.Values(indexes)) {
		events = append(events, r.events[i])
	}
	return events
}

// ranges counts who watches which range. The value of a range is a *watchers[T].
type ranges[T comparable] struct{ adt.IntervalTree }

type watchers[T comparable] struct{ counts[T] }

// counts has no zeros.
type counts[T comparable] map[T]int

func (c counts[T]) add(who T, n int) {
	if c[who] += n; c[who] == 0 {
		delete(c, who)
	}
}

func newRanges[T comparable]() ranges[T] { return ranges[T]{adt.NewIntervalTree()} }

func (t ranges[T]) count(keys adt.Interval, who T, n int) {
	found := t.Find(keys)
	if found == nil {
		t.Insert(keys, &watchers[T]{counts: counts[T]{who: n}})
		return
	}
	all := found.Val.(*watchers[T]).counts
	if all.add(who, n); len(all) == 0 {
		t.Delete(keys)
	}
}

// match calls visit once for each range in which a revision has changed keys, with their part of byKey. It
// returns the number of ranges that it has looked at.
func (t ranges[T]) match(r *revision, visit func(who *watchers[T], indexes []int)) (looks int) {
	r.once.Do(r.prepare)
	const searches = 8 // at most, because each can find every range
	for first, step := 0, (len(r.byKey)+searches-1)/searches; first < len(r.byKey); first += step {
		end := min(first+step, len(r.byKey))
		for _, one := range t.Stab(adt.NewBytesAffineInterval(r.key(first), append(slices.Clip(r.key(end-1)), 0))) {
			looks++
			if from, to := r.rank(one.Ivl.Begin), r.rank(one.Ivl.End); first <= from && from < min(to, end) {
				visit(one.Val.(*watchers[T]), r.byKey[from:to])
			}
		}
	}
	return looks
}
