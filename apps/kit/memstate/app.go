package memstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// An app is a Machine as an apps.App.
type app[M Machine] struct {
	env    apps.Env
	create func(apps.Env) M

	epoch  consensus.Epoch // of params; only Apply uses both
	params []byte

	writing sync.Mutex // held while a checkpoint is made; locked before mu
	mu      struct {
		sync.Mutex
		*state[M]
		at      position
		durable consensus.LSN
		saved   int   // bytes of the last checkpoint
		applied int   // bytes of the commands since the last checkpoint
		err     error // why the machine must not be used: consensus.ErrFailed or ErrClosed
	}
}

// A position is saved with the machine. Its fields have a fixed size, as encoding/binary requires.
type position struct {
	Applied   consensus.LSN    // the log has been applied up to here
	LastEntry consensus.LSN    // the last entry that was for this application
	LogDigest consensus.Digest // the log's digest at LastEntry
}

// errInterrupted means that the machine holds a part without an outcome. The last checkpoint stays.
var errInterrupted = fmt.Errorf("%w during an atomic commit", consensus.ErrClosed)

// use calls f under the lock, unless the machine must not be used.
func (a *app[M]) use(f func() error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.err != nil {
		return a.mu.err
	}
	return f()
}

// Apply implements apps.App.
func (a *app[M]) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	results := make([]any, len(b.Commands))
	if epoch := b.Entries[0].Epoch; epoch != a.epoch && a.env.Params != nil {
		a.epoch, a.params = epoch, consensus.EncodeParams(a.env.Params(epoch))
	}
	err := a.use(func() error {
		a.mu.err = consensus.ErrFailed // stays so if the machine cannot be saved or loaded
		for i, c := range b.Commands {
			r, refusal, err := a.mu.applyCommand(c, a.params)
			if errors.Is(err, context.Canceled) { // during a vote
				a.mu.err = errInterrupted
			}
			if err != nil {
				return err
			}
			if results[i] = r; refusal != nil {
				results[i] = refusal
			}
			a.mu.applied += len(c.Payload)
		}
		last := b.Entries[len(b.Entries)-1]
		a.mu.at.Applied, a.mu.at.LastEntry, a.mu.at.LogDigest, a.mu.err = last.LSN, last.LSN, last.Digest, nil
		return nil
	})
	if err != nil {
		return nil, err
	}
	return results, a.Advance(ctx, b.LSN())
}

// The constants of invariant 4.
const (
	checkpointEvery = 256 // LSNs, at least
	entryBytes      = 256
)

// Advance implements apps.App.
func (a *app[M]) Advance(_ context.Context, lsn consensus.LSN) error {
	a.mu.Lock()
	a.mu.at.Applied = lsn
	entries := int(lsn - a.mu.durable)
	due := entries >= checkpointEvery && entries*entryBytes+a.mu.applied >= a.mu.saved
	a.mu.Unlock()
	if !due {
		return nil
	}
	return a.checkpoint()
}

func (a *app[M]) now() (at position, durable consensus.LSN) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.at, a.mu.durable
}

// Applied implements apps.App.
func (a *app[M]) Applied() consensus.LSN {
	at, _ := a.now()
	return at.Applied
}

// Durable implements apps.App.
func (a *app[M]) Durable() consensus.LSN {
	_, durable := a.now()
	return durable
}

// LastEntry implements apps.App.
func (a *app[M]) LastEntry() (consensus.LSN, consensus.Digest) {
	at, _ := a.now()
	return at.LastEntry, at.LogDigest
}

// StateHash implements apps.App.
func (a *app[M]) StateHash() (consensus.Digest, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.digest, nil
}

// Size implements apps.Sized. It returns the bytes of the last image.
func (a *app[M]) Size() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return int64(len(a.mu.image))
}

// DefaultQuota implements apps.Sized. Apply saves the whole state from time to time, which takes
// some ten milliseconds at this size.
func (*app[M]) DefaultQuota() int64 { return 2 << 20 }

// Close implements apps.App. It writes a checkpoint, unless the last one is current.
func (a *app[M]) Close() (err error) {
	if at, durable := a.now(); at.Applied != durable {
		err = a.checkpoint()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	err, a.mu.err = cmp.Or(err, a.mu.err), consensus.ErrClosed
	if errors.Is(err, errInterrupted) {
		return nil
	}
	return err
}
