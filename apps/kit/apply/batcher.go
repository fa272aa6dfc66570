package apply

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

const (
	maxInFlight     = 4                     // records of one application; CometBFT needs several for full blocks
	gather          = 10 * time.Millisecond // see batcher.send
	maxWaiting      = 1 << 16               // commands
	maxWaitingBytes = 64 << 20
)

// A batcher puts commands into records. While maxInFlight records are in flight, new commands wait and
// share the next record.
type batcher struct {
	dispatcher *Dispatcher
	running    context.Context // bounds all records
	most       int             // commands in a record
	// sendRecord appends one record, and answers the callers of its commands. It returns the commands that
	// need another record.
	sendRecord func(context.Context, []*proposal) (again []*proposal, err error)

	mu struct {
		sync.Mutex
		waiting  []*proposal // in order of arrival
		bytes    int         // payload bytes of waiting
		inFlight int
		last     time.Time   // when the newest record was sent
		later    *time.Timer // calls send at the end of gather; nil: it does not run
	}
}

// A proposal is a command in flight. The sender sets the outcome and closes done.
type proposal struct {
	payload []byte
	claim   access.Claim
	gone    func() error // returns an error once the caller has given up
	dropped bool         // it was gone before it was sent; guarded by batcher.mu
	done    chan struct{}
	out     apps.Outcome
	err     error
}

// submit returns the outcome of a command. Errors as in Applier.Propose.
func (q *batcher) submit(ctx context.Context, payload []byte) (apps.Outcome, error) {
	one := &proposal{payload: payload, claim: access.ClientOf(ctx).Claim(), gone: ctx.Err, done: make(chan struct{})}
	alone, err := q.enqueue(one)
	switch {
	case err != nil:
		return apps.Outcome{}, err
	case alone:
		return q.sendAlone(ctx, one)
	}
	select {
	case <-one.done:
		return one.out, one.err
	case <-ctx.Done():
		if q.withdraw(one) {
			return apps.Outcome{}, ctx.Err()
		}
		return apps.Outcome{}, errors.Join(consensus.ErrUnknownFate, ctx.Err())
	}
}

// sendAlone sends a command on the caller's goroutine. As in a shared record, its fate counts as
// unknown if the caller gives up.
func (q *batcher) sendAlone(ctx context.Context, one *proposal) (apps.Outcome, error) {
	sending, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(q.running, cancel)()
	q.sendGroup(sending, []*proposal{one})
	if one.err != nil && ctx.Err() != nil {
		return apps.Outcome{}, errors.Join(consensus.ErrUnknownFate, ctx.Err())
	}
	return one.out, one.err
}

// enqueue adds a command to the next record. If no record is in flight, the command is alone, and
// the caller sends it: a switch to another goroutine and back costs as much as a small command.
func (q *batcher) enqueue(one *proposal) (alone bool, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.inFlight == 0 {
		q.mu.inFlight, q.mu.last = 1, time.Now()
		return true, nil
	}
	if len(q.mu.waiting) >= maxWaiting || q.mu.bytes+len(one.payload) > maxWaitingBytes {
		return false, apps.ErrBusy
	}
	q.mu.waiting = append(q.mu.waiting, one)
	q.mu.bytes += len(one.payload)
	q.send()
	return false, nil
}

// withdraw removes a command that was not sent yet. It returns false if the command was sent.
func (q *batcher) withdraw(one *proposal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.mu.waiting, one)
	if i < 0 {
		return one.dropped
	}
	q.mu.waiting = slices.Delete(q.mu.waiting, i, i+1)
	q.mu.bytes -= len(one.payload)
	return true
}

// send starts records until maxInFlight are in flight. While one is in flight, the next one gathers
// commands until the log answers, but at most for the time gather: each record costs every node a
// signature to verify, and an engine that answers slowly should not wait. The caller holds mu.
func (q *batcher) send() {
	for q.mu.inFlight < maxInFlight && len(q.mu.waiting) > 0 {
		if wait := gather - time.Since(q.mu.last); q.mu.inFlight > 0 && wait > 0 && !q.full() {
			if q.mu.later == nil {
				q.mu.later = time.AfterFunc(wait, q.sendLater)
			}
			return
		}
		q.mu.last = time.Now()
		n, size := 0, 0
		for n < min(len(q.mu.waiting), q.most) {
			size += len(q.mu.waiting[n].payload)
			if n > 0 && size > maxCommandBytes {
				break
			}
			n++
		}
		group := slices.Clone(q.mu.waiting[:n])
		q.mu.waiting = slices.Delete(q.mu.waiting, 0, n)
		for _, one := range group {
			q.mu.bytes -= len(one.payload)
		}
		q.mu.inFlight++
		if !q.dispatcher.spawn(func() { q.sendGroup(q.running, group) }) {
			q.mu.inFlight--
			fail(group, apps.ErrStopped)
		}
	}
}

// full reports whether the waiting commands fill a record. The caller holds mu.
func (q *batcher) full() bool {
	return len(q.mu.waiting) >= q.most || q.mu.bytes >= maxCommandBytes
}

func (q *batcher) sendLater() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.later = nil
	q.send()
}

// sendGroup sends commands in one record and answers their callers. Commands that the record's entry
// has not applied follow in records of as many commands as it has applied.
func (q *batcher) sendGroup(ctx context.Context, group []*proposal) {
	for rest, most := group, len(group); len(rest) > 0; {
		part := rest[:min(most, len(rest))]
		again, err := q.sendRecord(ctx, part)
		if err != nil {
			fail(rest, err)
			break
		}
		most, rest = cmp.Or(len(part)-len(again), most), append(again, rest[len(part):]...)
	}
	if len(group) > 1 {
		runtime.Gosched() // the callers answer their clients first, and more commands share the next record
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.inFlight--
	q.dropGone()
	q.send()
}

// dropGone removes the waiting commands whose callers are about to withdraw them. These callers
// then know that their commands are not in the log. The caller of dropGone holds mu.
func (q *batcher) dropGone() {
	q.mu.waiting = slices.DeleteFunc(q.mu.waiting, func(one *proposal) bool {
		if one.dropped = one.gone() != nil; one.dropped {
			q.mu.bytes -= len(one.payload)
		}
		return one.dropped
	})
}

func fail(group []*proposal, err error) {
	for _, one := range group {
		one.err = err
		close(one.done)
	}
}
