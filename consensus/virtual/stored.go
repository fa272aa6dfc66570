package virtual

import (
	"context"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// A stored loglet answers for a sealed segment from this node's copy, while the next segment's
// engine opens.
type stored struct{ *store.Replica }

func (l stored) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	return l.AnswerSealed(r)
}

func (l stored) Tail(ctx context.Context, _ consensus.Consistency) (consensus.Tail, error) {
	if err := ctx.Err(); err != nil {
		return consensus.Tail{}, err
	}
	return l.Replica.Tail()
}

func (l stored) Status() consensus.LogletStatus {
	return l.Replica.Status(l.Segment().Spec.Engine, nil)
}

func (l stored) Close() error {
	l.Replica.Close()
	return nil
}
