package diskstate

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// A checkpoint stores the pairs of a state with files. Pebble may write any batch to disk at any
// time, so the DB holds all changes back until a checkpoint. Later updates run concurrently:
//
//	sync the written files ──► store the held changes ──► delete the files that no pair names, and move the closed ones
const (
	maxHeldBytes    = 8 << 20     // of changes, before a checkpoint is due
	maxWrittenBytes = 32 << 20    // to the files
	maxHeldTime     = time.Second // of a closed or deleted file
)

// held has the changes since the last checkpoint began.
type held struct {
	sync.Mutex // locked before DB.mu

	unsynced map[int64]bool
	written  int // bytes
	closed   []Extent
	garbage  []*File     // named by the last checkpoint, but not by the state
	timer    *time.Timer // runs while there are closed files or garbage

	batch   *pebble.Batch // nil: none
	from    consensus.LSN // of the last checkpoint
	running chan struct{} // closed when that checkpoint has ended; nil before the first
	err     error         // of any checkpoint; set before running is closed
}

// await returns when no checkpoint runs.
func (h *held) await() error {
	if h.running != nil {
		<-h.running
	}
	return h.err
}

// hold is commit for a state with files. Only force makes hold wait for the new checkpoint.
func (d *DB) hold(batch *pebble.Batch, files fileChanges, next *state, force bool) error {
	h := &d.held
	h.Lock()
	defer h.Unlock()
	if h.batch == nil {
		h.batch, h.unsynced = d.db.NewBatch(), make(map[int64]bool)
	}
	if err := h.batch.Apply(batch, nil); err != nil {
		return err
	}
	for _, id := range files.written {
		h.unsynced[id] = true
	}
	h.written, h.closed, h.garbage = h.written+files.bytes, append(h.closed, files.closed...), append(h.garbage, files.deleted...)
	d.mu.Lock()
	d.mu.state = *next
	d.mu.Unlock()
	switch {
	case force:
		return cmp.Or(d.beginCheckpoint(), h.await())
	case next.applied >= h.from+syncEvery || h.batch.Len() >= maxHeldBytes || h.written >= maxWrittenBytes:
		return d.beginCheckpoint()
	case h.timer == nil && len(h.closed)+len(h.garbage) > 0:
		h.timer = time.AfterFunc(maxHeldTime, func() {
			h.Lock()
			defer h.Unlock()
			if h.timer != nil {
				_ = d.beginCheckpoint() // Options.Fatal has got the error
			}
		})
	}
	return nil
}

// beginCheckpoint waits for the last checkpoint, and begins the next. The caller has locked d.held.
func (d *DB) beginCheckpoint() error {
	h := &d.held
	if h.timer != nil {
		h.timer.Stop()
		h.timer = nil
	}
	if err := h.await(); err != nil {
		return err
	}
	changes, at, done := h.batch, d.now().position, make(chan struct{})
	h.batch, h.from, h.running = nil, at.applied, done
	unsynced, closed, garbage := h.unsynced, h.closed, h.garbage
	h.unsynced, h.closed, h.garbage, h.written = nil, nil, nil, 0
	go func() {
		defer close(done)
		deleted := make(map[*File]bool)
		for _, file := range garbage {
			deleted[file] = true
			delete(unsynced, file.ID)
		}
		if err := d.checkpoint(changes, at, unsynced); err != nil {
			h.err = d.fail(err)
			return
		}
		d.beginMove(slices.DeleteFunc(closed, func(e Extent) bool { return deleted[e.File] }))
		for _, file := range garbage {
			d.Unpin(file)
		}
	}()
	return nil
}

// fail reports a failed write in the background.
func (d *DB) fail(cause error) error {
	err := fmt.Errorf("write %s: %w: %w", d.dir, consensus.ErrFailed, cause)
	if d.opts.Fatal == nil {
		panic(err)
	}
	d.opts.Fatal(err)
	return err
}

func (d *DB) checkpoint(changes *pebble.Batch, at position, unsynced map[int64]bool) (err error) {
	defer func() {
		if cause := recover(); cause != nil { // Commit panics if the disk fails
			err = fmt.Errorf("%v", cause)
		}
	}()
	if err := d.files.sync(unsynced); err != nil {
		return err
	}
	if err := changes.Set([]byte(positionKey), at.encode(), nil); err != nil {
		return err
	}
	if err := changes.Commit(pebble.Sync); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.durable = at.applied
	return changes.Close()
}
