package apply

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus/wait"
)

// A largeLane lets the large commands of an application (apps.Kind.Large) pass one at a time. After a command of
// any node has exceeded apps.Budget, the lane rests, so that ordinary commands have most of the time. These never
// wait here, because the author's leases and sessions depend on them.
type largeLane struct {
	batcher batcher                   // a large command has its own record, which the log may hold back
	turn    chan struct{}             // full while a command is in the lane
	rested  atomic.Pointer[time.Time] // the end of the rest; nil: there was none
}

// enterLarge waits until the client in ctx may propose a large command. Named clients take turns. Unless
// it returns the error of ctx, the caller calls leave after the command's answer.
func (q *proposer) enterLarge(ctx context.Context) (leave func(), err error) {
	turns := []chan struct{}{q.large.turn}
	if s := q.senderOf(access.ClientOf(ctx)); s != nil {
		turns = []chan struct{}{s.large, q.large.turn}
	}
	held := 0
	leave = func() {
		for _, turn := range slices.Backward(turns[:held]) {
			<-turn
		}
	}
	for held < len(turns) && err == nil {
		select {
		case turns[held] <- struct{}{}:
			held++
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if rested := q.large.rested.Load(); rested != nil && err == nil {
		err = wait.Sleep(ctx, time.Until(*rested))
	}
	if err != nil {
		leave()
	}
	return leave, err
}

// applied notes the commands of a batch whose Apply has just ended.
func (l *largeLane) applied(commands []apps.Command, began time.Time) {
	if slices.ContainsFunc(commands, func(c apps.Command) bool { return c.Meter.Used() > apps.Budget }) {
		l.rested.Store(new(time.Now().Add(min(restFactor*time.Since(began), maxRest))))
	}
}

// HasLarge reports whether the payload of an application's record has a large command. Any node may have written it.
func HasLarge(k apps.Kind, payload []byte) bool {
	if k.Large == nil {
		return false
	}
	commands, _, _ := decodeRecord(payload) // none after an error
	return slices.ContainsFunc(commands, k.Large)
}
