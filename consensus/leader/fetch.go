package leader

import (
	"context"
	"fmt"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// A Fetch asks for the entries up to a position, to be verified and applied. Perform it, then give it
// back in Inputs.Fetched; or set Err without.
type Fetch struct {
	Hint     uint64
	Next     consensus.LSN // the first LSN not wanted
	Digest   consensus.Digest
	Index    uint64 // the engine's position of the last entry
	Position store.Position
	Err      error
}

// Perform brings the entries and applies them. It may run beside Driver.Step. What became of it is
// in Position and Err; what was applied before an error stays applied.
func (f *Fetch) Perform(ctx context.Context, r *store.Replica, from engine.Fetcher) {
	f.Position, f.Err = install(ctx, r, from, f)
}

// install applies fetched entries up to a Fetch's end. They keep the engine's position
// that was applied before; only the last one gets the new one. Each entry is verified against its
// predecessor's digest, and all entries of a chunk before any of them is applied.
func install(ctx context.Context, r *store.Replica, fetcher engine.Fetcher, f *Fetch) (store.Position, error) {
	for {
		at := r.Position()
		var entries []consensus.Entry
		if at.Next < f.Next {
			var err error
			if entries, err = fetcher.Fetch(ctx, f.Hint, at.Next, f.Next); err != nil {
				return at, err
			}
			if entries = consensus.WholeGroups(entries); len(entries) == 0 {
				return at, fmt.Errorf("%w: no whole group from lsn %d", consensus.ErrInvalid, at.Next)
			}
		}
		next, digest := at.Next, at.Digest
		b := store.Batch{Applied: at.Applied, Started: true}
		for _, e := range entries {
			if e.LSN != next || e.Epoch != r.Segment().Epoch || e.LSN >= f.Next {
				return at, fmt.Errorf("%w: got lsn %d of epoch %d instead of lsn %d", consensus.ErrInvalid, e.LSN, e.Epoch, next)
			}
			if err := e.Verify(digest); err != nil {
				return at, err
			}
			next, digest = next+1, e.Digest
			b.Items = append(b.Items, store.ItemOf(e))
		}
		if next == f.Next {
			if digest != f.Digest {
				return at, &consensus.CorruptError{LSN: next - 1, Cause: fmt.Errorf("digest is %v, the leader says %v", digest, f.Digest)}
			}
			b.Applied = max(at.Applied, f.Index)
		}
		if _, err := r.Apply(b); err != nil {
			return at, err
		}
		if got := r.Position(); got.Next != next || got.Digest != digest {
			panic(fmt.Sprintf("leader: entries verified up to lsn %d and digest %v became lsn %d and digest %v", next-1, digest, got.Next-1, got.Digest))
		}
		if next == f.Next {
			return r.Position(), nil
		}
	}
}
