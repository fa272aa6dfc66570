package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/disk/disktest"
	"ledgerd/consensus/store"
)

// This file has the disk faults that change synced data.

// damage crashes one node or all, and damages one place on each of them. No node may lose anything.
func (w *world) damage() {
	victims := []*node{pick(w, w.all)}
	if w.chance(0.2) {
		victims = w.all
	}
	for _, n := range victims {
		if !n.up {
			continue
		}
		// Only synced data stay, because the loss of other data would depend on the place. Pebble's
		// goroutines decide which files exist, so the place has dice of its own.
		n.crash(most)
		dice := rand.New(rand.NewPCG(w.rng.Uint64(), 0))
		fault, kind := disktest.Fault(w.rng.IntN(int(disktest.Faults))), pick(w, []string{".log", ".log", ".sst", "MANIFEST", ""})
		n.say("has a %v in a file %q", fault, kind)
		// The place in the mirror of a write-ahead log would decide whether a later reset knows its bound.
		if paths := slices.DeleteFunc(n.files(kind), func(path string) bool { return strings.Contains(path, ".log.") }); len(paths) > 0 {
			path := paths[dice.IntN(len(paths))]
			b := content(n.disk.mem, path)
			fault.Inflict(b, dice)
			rewrite(n.disk.mem, n.disk.dir, path, b)
		}
		w.stats.Damaged++
		n.scrub()
		w.restart(n)
	}
}

// files returns the paths of the store's files whose names contain a text.
func (n *node) files(text string) (paths []string) {
	names, err := n.disk.mem.List(n.disk.dir)
	n.w.must(err, "%v lists its files", n)
	for _, name := range slices.Sorted(slices.Values(names)) {
		if strings.Contains(name, text) {
			paths = append(paths, n.disk.mem.PathJoin(n.disk.dir, name))
		}
	}
	return paths
}

// scrub reads the whole store of a node that is down, so that damage does not pile up.
func (n *node) scrub() {
	n.openStore()
	checks, err := n.store.Checks()
	for _, c := range checks {
		err = errors.Join(err, c.Run(func(int) error { return nil }))
	}
	n.w.must(errors.Join(err, n.store.Close()), "%v scrubs its store", n)
}

// ruin damages a node's store beyond repair. Half the time another node has been down before, and then
// only these two are up: they must not elect a leader that lacks what the first has acknowledged.
func (w *world) ruin() {
	n, lagging, trap := pick(w, w.all), pick(w, w.all), w.chance(0.5)
	lag := w.about(500 * time.Millisecond)
	if trap && lagging.up && lagging != n {
		lagging.crash(none)
		w.bootLater(lagging, lag)
	}
	w.after(lag, func() {
		if w.calm || !n.up || n.missed || n.strayed != 0 || w.operator.recovering || !w.operator.mayWipe(n) {
			return
		}
		for _, other := range w.all {
			if trap && other.up && other != n && other != lagging {
				other.crash(most)
				w.bootLater(other, w.about(4*time.Second))
			}
		}
		n.crash(most)
		n.resetStore()
		w.bootLater(n, w.mix.minDown)
	})
}

// resetStore removes the manifests of a node that is down, with their mirrors, and resets its store.
func (n *node) resetStore() {
	w, opts := n.w, n.storeOptions()
	for _, path := range n.files("MANIFEST-") {
		if !strings.Contains(path, "marker") {
			w.must(n.disk.mem.Remove(path), "%v loses a file", n)
		}
	}
	opts.Damage = new(store.Damage)
	if _, err := store.Open(context.Background(), opts); !opts.Damage.NeedsReset() {
		w.fail("%v opens a store without a manifest: %v", n, err)
	}
	err := store.Reset(context.Background(), opts, func(fresh *store.Store, bounded bool) error {
		if n.server && !bounded {
			return consensus.ErrNotMember
		} else if w.opts.Plant == VoteDespiteDamage {
			return fresh.EngineArea(noEpoch).Write(true, (*store.EngineBatch).LiftFence)
		}
		return nil
	})
	if n.say("resets its store: %v", err); errors.Is(err, consensus.ErrNotMember) {
		n.loseDisk()
		return
	}
	w.must(errors.Join(err, n.disk.mem.RemoveAll(opts.Dir+store.DamagedSuffix)), "%v resets its store", n)
	w.stats.Resets++
	n.reset, n.durable, n.duties = consensus.Epoch(len(w.check.segs)), 0, nil
	n.slotUnknown, n.synced, n.owed, n.snapshot = false, 0, w.check.tail(), nil
}

// watchFence notes when a node counts again in the segment in which it has lost its store.
func (n *node) watchFence() {
	if n.reset == 0 || int(n.reset) > len(n.w.check.segs) {
		return
	}
	seg := n.w.check.segs[n.reset-1]
	if e := n.engineOf(seg); e != nil && !n.store.Fenced(seg) && (n.server || n.store.Next() >= n.owed) {
		n.say("has its promises of epoch %d again", seg.Epoch)
		n.w.stats.Lifted++
		n.reset = 0
	}
}
