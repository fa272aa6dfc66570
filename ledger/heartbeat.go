package ledger

import (
	"context"
	"time"

	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/batch"
	"ledgerd/vm/foreign"
)

// This file is the heartbeat of an idle chain: an empty block after Parameters.Heartbeat seconds
// without a block. It serves clients that wait for confirmations and contracts that are read at the
// head's time. A heartbeat also ends an open block, and makes the block for a change of the parameters.
//
// A node requests a heartbeat by appending a batch without transactions. The batch makes a block
// only if it is due by the log's clock; otherwise every replica ignores it. So each interval has
// one such block, even if several nodes ask at once or a node's clock is wrong.

const (
	// heartbeatWait is the time between the attempts of different nodes, and the longest one between the
	// attempts of one node.
	heartbeatWait = time.Second
	// periodWait replaces the first of these times at the end of a period, when clients wait for the block.
	periodWait = 100 * time.Millisecond
	// firstRetry follows a heartbeat that came too early, because this node's clock is ahead of the log's.
	firstRetry = 10 * time.Millisecond
)

// heartbeatDue reports whether a heartbeat ordered at unixMilli makes a block on parent.
func (l *Ledger) heartbeatDue(parent *types.Header, unixMilli uint64) bool {
	interval := l.exec.parameters.Heartbeat
	return interval > 0 && unixMilli >= milliOf(parent)+1000*interval
}

// milliOf returns the time of h's block in milliseconds since 1970.
func milliOf(h *types.Header) uint64 {
	if p, ok := PositionOf(h); ok {
		return p.UnixMilli
	}
	return 1000 * foreign.Seconds(h)
}

// beat appends heartbeats at this node's turn, until ctx ends. It first applies the log, because
// a lagging node does not know the age of the head.
func (l *Ledger) beat(ctx context.Context, log apps.LogReader) {
	for retry := firstRetry; ctx.Err() == nil; {
		if pause := l.untilHeartbeat(time.Now()); pause > 0 {
			retry = firstRetry
			select {
			case <-time.After(min(pause, heartbeatWait)): // the members may change
			case <-l.moved:
			case <-ctx.Done():
			}
			continue
		}
		// The dispatcher reports a failure of the log or the ledger.
		if l.reachTail(ctx, log) == nil && l.untilHeartbeat(time.Now()) <= 0 {
			if err := l.propose(ctx, batch.Encode(nil)); err != nil && ctx.Err() == nil {
				l.opts.Logger.Warn("heartbeat was not appended", "err", err)
				retry = heartbeatWait
			}
		}
		if l.untilHeartbeat(time.Now()) <= 0 {
			wait.Backoff(ctx, nil, &retry, heartbeatWait)
		}
	}
}

// reachTail waits until the entries that this node holds now are published.
func (l *Ledger) reachTail(ctx context.Context, log apps.LogReader) error {
	tail, err := log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	if err := l.WaitApplied(ctx, tail-1); err != nil {
		return err
	}
	return l.Drain(ctx)
}

// untilHeartbeat returns the time until this node appends a heartbeat, or until it should look again.
func (l *Ledger) untilHeartbeat(now time.Time) time.Duration {
	awaited := l.shown.Load() != nil || l.changed.Load()
	head, p := l.CurrentHeader(), l.NextParameters()
	others, turn := 0, awaited || p.Heartbeat > 0
	if turn && l.opts.Turn != nil {
		others, turn = l.opts.Turn(head.Number.Uint64())
	}
	if !turn {
		return heartbeatWait
	}
	due, stagger := l.dueAfter(head, p), periodWait
	if !awaited && p.Heartbeat > p.BlockPeriod {
		stagger = heartbeatWait
	}
	if !awaited {
		due = max(due, milliOf(head)+1000*p.Heartbeat)
	}
	return time.UnixMilli(int64(due)).Add(time.Duration(others) * stagger).Sub(now)
}
