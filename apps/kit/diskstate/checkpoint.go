package diskstate

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// A checkpoint stores the pairs of a state with files. Pebble may write any batch to disk at any
// time, so the DB holds all changes back until a checkpoint. Later updates run concurrently:
//
//	sync the written files ──► store the held changes ──► delete the files that no pair names
const (
	maxHeldBytes    = 8 << 20  // of changes, before a checkpoint is due
	maxWrittenBytes = 32 << 20 // to the files
)

// held has the changes since the last checkpoint began. Used only by the goroutine of Update.
type held struct {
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
func (d *DB) hold(batch *pebble.Batch, next *state, force bool) error {
	h, f := &d.held, d.files
	if h.batch == nil {
		h.batch = d.db.NewBatch()
	}
	if err := h.batch.Apply(batch, nil); err != nil {
		return err
	}
	d.mu.Lock()
	d.mu.state = *next
	d.mu.Unlock()
	// Garbage waits for further writes only while they are coming.
	due := next.applied >= h.from+syncEvery || h.batch.Len() >= maxHeldBytes || f.written >= maxWrittenBytes || len(f.garbage) > 0 && f.quiet
	if !force && !due {
		return nil
	}
	if err := h.await(); err != nil {
		return err
	}
	changes, at, done := h.batch, next.position, make(chan struct{})
	h.batch, h.from, h.running = nil, at.applied, done
	unsynced, garbage := f.unsynced, f.garbage
	f.unsynced, f.garbage, f.written = make(map[int64]bool), nil, 0
	for _, file := range garbage {
		delete(unsynced, file.ID)
	}
	go func() {
		defer close(done)
		if err := d.checkpoint(changes, at, unsynced); err != nil {
			h.err = fmt.Errorf("write %s: %w: %w", d.dir, consensus.ErrFailed, err)
			if d.opts.Fatal == nil {
				panic(h.err)
			}
			d.opts.Fatal(h.err)
			return
		}
		for _, file := range garbage {
			d.Unpin(file)
		}
	}()
	if force {
		return h.await()
	}
	return nil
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
