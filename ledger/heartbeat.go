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
// head's time.
//
// A node requests a heartbeat by appending a batch without transactions. The batch makes a block
// only if it is due by the log's clock; otherwise every replica ignores it. So each interval has
// one such block, even if several nodes ask at once or a node's clock is wrong.

// heartbeatWait is the time between attempts, of one node or of different nodes.
const heartbeatWait = time.Second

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
	for pause, turn := time.Duration(0), false; wait.Sleep(ctx, pause) == nil; {
		if pause, turn = l.untilHeartbeat(time.Now()); !turn || pause > 0 {
			continue
		}
		if err := l.reachTail(ctx, log); err != nil {
			pause = heartbeatWait // the dispatcher reports a failure of the log or the ledger
			continue
		}
		if pause, turn = l.untilHeartbeat(time.Now()); !turn || pause > 0 {
			continue
		}
		pause = heartbeatWait
		if err := l.propose(ctx, batch.Encode(nil)); err != nil && ctx.Err() == nil {
			l.opts.Logger.Warn("heartbeat was not appended", "err", err)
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

// untilHeartbeat returns the time until the next look, and whether this node then appends a
// heartbeat.
func (l *Ledger) untilHeartbeat(now time.Time) (pause time.Duration, turn bool) {
	interval := time.Duration(l.NextParameters().Heartbeat) * time.Second
	if interval == 0 {
		return heartbeatWait, false
	}
	head, others := l.CurrentHeader(), 0
	if l.opts.Turn != nil {
		if others, turn = l.opts.Turn(head.Number.Uint64()); !turn {
			return heartbeatWait, false
		}
	}
	due := time.UnixMilli(int64(milliOf(head))).Add(interval + time.Duration(others)*heartbeatWait)
	return due.Sub(now), true
}
