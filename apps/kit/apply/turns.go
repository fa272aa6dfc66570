package apply

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
)

// The named clients of a node take turns at an application's rate and at its work. A client that is alone
// has all of both.
//
// Rate: a client's commands queue among themselves, and only the first of each size waits at the throttle
// and the shaper. Work: a client's commands leave the common records when they are too many, or when an
// entry has postponed one. They then get records of their own, and the other clients wait behind at most
// maxInFlight of these.
const (
	maxCommonLoad = 2 << 20 // of one client in the common batcher, in bytes
	commandLoad   = 1 << 10 // of a command, beside its bytes
)

// A sender has the commands of one client to one application.
type sender struct {
	throttle throttle
	turns    [3]chan struct{} // by size, as the lanes of the shaper; full while a command has the turn
	large    chan struct{}    // the same for the largeLane
	batcher  batcher
	common   atomic.Int64 // load in the proposer's batcher
	apart    atomic.Int64 // commands in its own batcher
}

// senderOf returns the sender of a client. It is nil for the node itself, and for the anonymous client
// unless that has a rate. The table of clients bounds the number of senders.
func (q *proposer) senderOf(c *access.Client) *sender {
	if c.Anonymous() && c.Limit(q.applier.name, apps.RateParam) == "" {
		return nil
	}
	known, found := q.senders.Load(c.Name())
	if !found {
		s := &sender{large: make(chan struct{}, 1)}
		s.throttle.begin, s.batcher = q.throttle.begin, q.newBatcher(q.sendRecord)
		for i := range s.turns {
			s.turns[i] = make(chan struct{}, 1)
		}
		known, _ = q.senders.LoadOrStore(c.Name(), s)
	}
	return known.(*sender)
}

func (q *proposer) newBatcher(send func(context.Context, []*proposal) ([]*proposal, error)) batcher {
	return batcher{dispatcher: q.applier.dispatcher, running: q.applier.running, most: maxCommands, sendRecord: send}
}

// awaitTurn waits until the client in ctx may bring a command with a size in bytes to the application's
// throttle. The caller ends the turn by a receive, unless turn is nil. Errors: apps.ErrBusy, and ctx's.
func (q *proposer) awaitTurn(ctx context.Context, size int, rate int64) (turn chan struct{}, err error) {
	c := access.ClientOf(ctx)
	s := q.senderOf(c)
	if s == nil {
		return nil, nil
	}
	if err := s.throttle.admit(ctx, size, min(rate, cmp.Or(share.Bytes(c, q.applier.name, apps.RateParam), rate))); err != nil {
		return nil, err
	}
	switch {
	case size >= largeBytes:
		turn = s.turns[2]
	case size >= freeBytes:
		turn = s.turns[1]
	case q.throttle.delaysSmall():
		turn = s.turns[0]
	default:
		return nil, nil
	}
	select {
	case turn <- struct{}{}:
		return turn, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// delaysSmall reports whether a small command would wait now.
func (t *throttle) delaysSmall() bool {
	return time.Duration(t.small.Load()) > time.Since(t.begin)+burst
}

// errApart returns a command that was not applied to submit, for a record of its client alone.
var errApart = errors.New("the command needs another record")

// submit is batcher.submit, with the batcher that the client in ctx has to use.
func (q *proposer) submit(ctx context.Context, payload []byte) (out apps.Outcome, err error) {
	c := access.ClientOf(ctx)
	if c.Anonymous() {
		return q.batcher.submit(ctx, payload)
	}
	s, load := q.senderOf(c), int64(commandLoad+len(payload))
	err = errApart
	if s.common.Add(load) <= maxCommonLoad && s.apart.Load() == 0 {
		out, err = q.batcher.submit(ctx, payload)
	}
	if s.common.Add(-load); !errors.Is(err, errApart) {
		return out, err
	}
	s.apart.Add(1)
	defer s.apart.Add(-1)
	return s.batcher.submit(ctx, payload)
}

// sendCommon is sendRecord for the batcher of all clients. It keeps no named client's command for another record.
func (q *proposer) sendCommon(ctx context.Context, group []*proposal) (again []*proposal, err error) {
	again, err = q.sendRecord(ctx, group)
	return slices.DeleteFunc(again, func(one *proposal) bool {
		named := one.claim.Client != "" && one.claim.Client != access.Anonymous
		if named {
			fail([]*proposal{one}, errApart)
		}
		return named
	}), err
}
