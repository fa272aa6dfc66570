package index

import (
	"context"
	"errors"
	"fmt"
	"time"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus/wait"
)

// ErrNotIndexed means that an answer needs blocks that the node has not indexed yet, after it has begun with a
// snapshot. The text begins as go-ethereum's, which clients know.
var ErrNotIndexed = fmt.Errorf("transaction indexing is in progress: %w", filestore.ErrUnavailable)

// A PrunedError means that the node's operator has dropped the transactions and receipts of a block (EIP-4444).
type PrunedError struct {
	Oldest uint64 // the oldest block that the node still has
}

func (e *PrunedError) Error() string {
	return fmt.Sprintf("%v: this node has the transactions and receipts from block %d on", filestore.ErrPruned, e.Oldest)
}

func (e *PrunedError) Unwrap() error { return filestore.ErrPruned }

// Pruned reports whether err is a *PrunedError.
func Pruned(err error) bool { return errors.Is(err, filestore.ErrPruned) }

// Absent reports whether a read has failed only because this node lacks old blocks, for now or for good.
func Absent(err error) bool { return errors.Is(err, filestore.ErrUnavailable) || Pruned(err) }

// Await repeats a read while its error is a filestore.ErrUnavailable, or until ctx ends.
func Await(ctx context.Context, read func() error) error {
	for {
		if err := read(); !errors.Is(err, filestore.ErrUnavailable) {
			return err
		}
		if err := wait.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

// searchable returns an error if a search of the blocks in [from, to] would miss results.
func (r *Reader) searchable(from, to uint64) error {
	if from > to {
		return nil
	}
	if oldest := r.chain.PrunedBefore(); from < oldest {
		return &PrunedError{oldest}
	}
	return r.chain.CheckIndexed(from, to)
}
