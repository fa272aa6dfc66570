package sim

import (
	"context"
	"errors"
	"runtime"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// This file has the disk faults that lose no synced data: the disk hangs, an fsync fails, or the
// disk is full. disk.go has crashes and lost disks.

// watchdog is how long a write may hang before the process ends itself, like the store's watchdog.
// The store's default is 20 s, which is longer than the faults of most runs.
const watchdog = 8 * time.Second

// onDisk calls f after d, or when the disk no longer hangs.
func (n *node) onDisk(d time.Duration, f func()) {
	n.after(d, func() {
		if wait := n.hung - n.w.now; wait > 0 {
			n.onDisk(min(wait, 100*time.Millisecond), f) // the faults may end earlier
			return
		}
		f()
	})
}

// hang stops all writes of the node for a while. The process goes on until its watchdog ends it.
func (n *node) hang(d time.Duration) {
	w := n.w
	w.stats.Hangs++
	n.say("the disk hangs for %v", d)
	n.hung = w.now + d
	n.after(watchdog, func() {
		if n.hung > w.now {
			w.stats.Watchdogs++
			n.say("a write has hung for %v", watchdog)
			n.crash(none)
			w.restart(n)
		}
	})
}

// failing performs a write whose fsync fails. It then ends the process, as the store does, and
// returns true. Nothing that the process has acknowledged may depend on the write.
func (n *node) failing(write func() error) bool {
	w := n.w
	if w.calm || !w.chance(w.mix.fail) {
		return false
	}
	if w.opts.Plant == TrustFailedSync {
		n.disk.lie()
		n.after(w.about(200*time.Millisecond), func() {
			n.crash(most)
			w.restart(n)
		})
		return false
	}
	cause := error(syscall.EIO)
	if full := w.mix.full; full > 0 && w.chance(0.5) {
		cause = syscall.ENOSPC
		n.full = w.now + w.about(full)
		w.stats.FullDisks++
	}
	w.stats.FailedSyncs++
	n.say("an fsync fails: %v", cause)
	n.disk.arm(cause)
	durable := n.durable
	err := write()
	if errors.Is(err, consensus.ErrDiverged) {
		n.diverged(err)
		return true
	}
	// The write may have succeeded if it needed no fsync. The next one needs an fsync.
	probe := func(b *store.EngineBatch) error { return b.Set([]byte("crash"), []byte("1")) }
	for range 2 {
		if err := n.store.EngineArea(noEpoch).Write(true, probe); !errors.Is(err, consensus.ErrFailed) {
			w.fail("%v writes after an fsync has failed: %v", n, err)
		}
	}
	n.durable = durable
	n.unsure = true
	n.crash(pick(w, []loss{none, some, most}))
	w.restart(n)
	return true
}

// openFull starts the process on a full disk. It must end itself, and leave the log as it was.
func (n *node) openFull() {
	n.w.stats.FullStarts++
	old := n.disk
	old.fill(true)
	type outcome struct {
		err  error
		left *vfs.MemFS
	}
	ended := make(chan outcome, 2)
	opts := n.storeOptions()
	opts.OnFatal = func(err error) {
		ended <- outcome{err, whole(old.mem)}
		runtime.Goexit() // ends the process; pebble would retry for ever
	}
	go func() {
		store, err := store.Open(context.Background(), opts)
		if err == nil {
			err = store.Close()
		}
		ended <- outcome{err, whole(old.mem)}
	}()
	end := <-ended
	n.say("starts on a full disk, which ends the process: %v", end.err != nil)
	if end.err != nil && !errors.Is(end.err, syscall.ENOSPC) {
		n.w.fail("%v starts on a full disk: %v", n, end.err)
	}
	n.disk = newDisk(end.left, old.dir)
	n.w.bootLater(n, n.full-n.w.now)
}
