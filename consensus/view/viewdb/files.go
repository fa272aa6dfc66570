package viewdb

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
)

// Files are the files of an application whose pairs describe them, such as segments with their
// lengths. Pebble may write any batch to the disk at any time. So the DB holds all changes back until
// a checkpoint, which syncs the files first (invariant 6).
//
// Such an application reads only its Image: Tx.Get, DB.Get and DB.Read miss the changes since the
// last checkpoint. The DB calls the methods between two updates.
type Files interface {
	// Due reports whether the files need a checkpoint before the DB's own is due.
	Due() bool
	// Checkpoint begins a checkpoint, which runs beside the next updates. sync makes all earlier
	// writes to the files durable. stored is called when the pairs are durable too, and may delete the
	// files that they no longer name.
	Checkpoint() (sync func() error, stored func())
}

// maxHeldBytes is the size of the held changes at which a checkpoint is due.
const maxHeldBytes = 8 << 20

// held has the changes since the last checkpoint began. Only the goroutine of Update uses it.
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

// hold is commit with Options.Files. Only with force does it wait for its own checkpoint.
func (d *DB) hold(batch *pebble.Batch, next *state, force bool) error {
	h := &d.held
	if h.batch == nil {
		h.batch = d.db.NewBatch()
	}
	if err := h.batch.Apply(batch, nil); err != nil {
		return err
	}
	d.mu.Lock()
	d.mu.state = *next
	d.mu.Unlock()
	if !force && next.applied < h.from+syncEvery && h.batch.Len() < maxHeldBytes && !d.opts.Files.Due() {
		return nil
	}
	if err := h.await(); err != nil {
		return err
	}
	changes, at, done := h.batch, next.position, make(chan struct{})
	h.batch, h.from, h.running = nil, at.applied, done
	sync, stored := d.opts.Files.Checkpoint()
	go func() {
		defer close(done)
		if err := d.checkpoint(changes, at, sync); err != nil {
			h.err = fmt.Errorf("write %s: %w: %w", d.dir, consensus.ErrFailed, err)
			if d.opts.Fatal == nil {
				panic(h.err)
			}
			d.opts.Fatal(h.err)
			return
		}
		stored()
	}()
	if force {
		return h.await()
	}
	return nil
}

func (d *DB) checkpoint(changes *pebble.Batch, at position, sync func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil { // Commit panics if the disk fails
			err = fmt.Errorf("%v", cause)
		}
	}()
	if err := sync(); err != nil {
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
