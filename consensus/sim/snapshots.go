package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/paxos"
	"ledgerd/consensus/store"
)

// This file trims logs, and lets nodes join and rejoin by snapshots, as cmd/ledgerd does. The
// transfer of a snapshot and its confirmation by a quorum are not simulated.

// A snapshot is the state of a node's log and application at one LSN. It is on the node's disk.
type snapshot struct {
	log store.LogState
	app app
}

// maintain lets nodes make snapshots and trim their logs.
func (w *world) maintain() {
	w.after(w.about(w.mix.trim), func() {
		pick(w, w.nodes).maintain()
		w.maintain()
	})
}

// maintain makes a snapshot of the application's saved state, and trims the log up to an LSN
// shortly before.
func (n *node) maintain() {
	if !n.up || n.rotten != 0 || n.missed || !n.app.attached {
		return
	}
	// A crash may have removed entries that were applied.
	w, at := n.w, min(n.app.saved, n.store.Next()-1)
	if at == 0 {
		return
	}
	state, err := n.store.Snapshot(context.Background(), at)
	if errors.Is(err, consensus.ErrTrimmed) { // the dedup window begins below the trim point
		return
	}
	w.must(err, "%v makes a snapshot at lsn %d", n, at)
	n.snapshot = &snapshot{state, app{heads: slices.Clone(n.app.heads[:at+1]), digests: slices.Clone(n.app.digests[:at+1])}}
	upTo := at - consensus.LSN(w.rng.Int64N(int64(min(at, 20))))
	if w.opts.Plant == TrimUnsaved {
		upTo = n.store.Next() - 1
	}
	trim := func() error { return n.store.Trim(upTo) }
	if upTo <= n.store.Trimmed() || n.torn(trim) {
		return
	}
	w.must(trim(), "%v trims up to lsn %d", n, upTo)
	w.stats.Trims++
	n.say("trims up to lsn %d, its snapshot is of lsn %d", upTo, at)
}

// handed is the answer to a request for entries.
type handed struct {
	entries []consensus.Entry
	trimmed bool
}

// rejoinDelay is how long a node's next entry must be unavailable, and trimmed on some nodes,
// before the node rejoins.
const rejoinDelay = time.Second

// watchBehind handles the answer to a request for entries. It rejoins after rejoinDelay.
func (n *node) watchBehind(trimmed, served bool) {
	switch {
	case served:
		n.behind = 0
	case !trimmed:
	case n.behind == 0:
		n.behind = n.w.now
	case n.w.now-n.behind > rejoinDelay:
		n.behind = 0
		n.after(0, n.rejoin)
	}
}

// offered returns another node's snapshot that this node can use, or nil.
func (n *node) offered(useful func(store.LogState) bool) *snapshot {
	w := n.w
	for _, i := range w.rng.Perm(len(w.nodes)) {
		other := w.nodes[i]
		s := other.snapshot
		if other != n && other.up && s != nil && other.rotten == 0 && other.strayed == 0 && !other.missed && useful(s.log) && !w.net.cut[[2]int{i, n.index}] && !w.net.cut[[2]int{n.index, i}] {
			return s
		}
	}
	return nil
}

// rejoin replaces a node's log by a snapshot, because the others have trimmed its next entry.
func (n *node) rejoin() {
	w := n.w
	segments := n.store.Segments()
	last, next := segments[len(segments)-1], n.store.Next()
	before, waits := consensus.LSN(0), false
	if missing := engines[last.Spec.Engine].MissingBefore; missing != nil { // a hosted engine keeps nothing
		var err error
		before, waits, err = missing(n.store, last)
		w.must(err, "%v rejoins", n)
	}
	s := n.offered(func(log store.LogState) bool {
		return log.LSN >= next && (!waits || log.LSN < before || len(log.Segments) != len(segments))
	})
	if s == nil {
		n.say("is behind, and nobody has a snapshot for it")
		return
	}
	_, recovered := n.store.Pending()
	engine := waits && len(s.log.Segments) == len(segments) && !recovered
	n.say("rejoins by a snapshot of lsn %d, goes on as a member: %v", s.log.LSN, engine)
	w.stats.Rejoins++
	n.stop()
	old, err := store.Open(context.Background(), n.storeOptions())
	w.must(err, "%v opens its old store", n)
	to := n.storeOptions()
	to.Dir += "+"
	err = store.Rejoin(context.Background(), to, s.log, old, engine)
	w.must(old.Close(), "%v closes its old store", n)
	if errors.Is(err, consensus.ErrDiverged) && (w.operator.recovery != nil || n.rotten != 0) {
		n.say("goes on without a snapshot: %v", err)
		w.must(n.disk.fs.RemoveAll(to.Dir), "%v removes its new store", n)
		n.boot()
		return
	}
	w.must(err, "%v rejoins", n)
	w.must(n.disk.fs.RemoveAll(n.disk.dir), "%v removes its old store", n)
	n.disk.dir, n.slotUnknown = to.Dir, engine && last.Spec.Engine == paxos.Name
	n.app.restore(s)
	n.boot()
}

// join makes the log of a node with an empty disk from a snapshot, if there is one.
func (n *node) join() {
	s := n.offered(func(store.LogState) bool { return true })
	if s == nil {
		return
	}
	n.w.stats.Joins++
	n.say("joins by a snapshot of lsn %d", s.log.LSN)
	n.w.must(store.Restore(context.Background(), n.storeOptions(), s.log), "%v joins", n)
	n.app.restore(s)
}

// restore sets the application's state from a snapshot.
func (a *app) restore(s *snapshot) {
	a.heads, a.digests = slices.Clone(s.app.heads), slices.Clone(s.app.digests)
	a.applied, a.saved, a.n.strayed = s.log.LSN, s.log.LSN, 0
	if a.n.w.opts.Plant == WrongSnapshot {
		a.heads[a.applied][0]++
	}
}
