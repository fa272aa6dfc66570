package apply

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A largeLane lets the large commands of an application (apps.Kind.Large) pass one at a time. After a command of
// any node has exceeded apps.Budget, the lane rests, so that ordinary commands have most of the time. These never
// wait here, because the author's leases and sessions depend on them.
type largeLane struct {
	turn   chan struct{}             // full while a command is in the lane
	rested atomic.Pointer[time.Time] // the end of the rest; nil: there was none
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

// MaxWorkOf returns Kind.MaxWork of a record, or a second if the record has a large command. Any node may have
// written the record. The result 0 means that apps.Budget bounds the work.
func MaxWorkOf(k apps.Kind, r consensus.Record) time.Duration {
	if k.MaxWork != nil {
		return k.MaxWork(r)
	}
	if k.Large != nil && r.App == k.Name {
		if commands, _, _ := decodeRecord(r.Payload); slices.ContainsFunc(commands, k.Large) { // none after an error
			return time.Second
		}
	}
	return 0
}
