package view

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"ledgerd/consensus"
)

// ErrBusy means that too many commands wait for the log, or for the application's rate. The command
// of this call is surely not in the log.
var ErrBusy = errors.New("too many commands wait for the log")

const (
	maxInFlight     = 4                     // records of one application; CometBFT needs several for full blocks
	gather          = 10 * time.Millisecond // see proposer.send
	maxWaiting      = 1 << 16               // commands
	maxWaitingBytes = 64 << 20
)

// A proposer appends the commands of one application to the log, and returns the results to the
// callers. While maxInFlight records are in flight, new commands wait and share the next record.
type proposer struct {
	player   *Player
	session  uint64 // part of the ids of its records
	pacer    *pacer
	throttle throttle

	mu struct {
		sync.Mutex
		waiting  []*proposal // in order of arrival
		bytes    int         // payload bytes of waiting
		inFlight int
		last     time.Time   // when the newest record was sent
		later    *time.Timer // calls send at the end of gather; nil: it does not run
		seq      uint64
		sent     map[consensus.RecordID]*sent
	}
}

// A proposal is a command in flight. The sender sets the outcome and closes done.
type proposal struct {
	payload []byte
	gone    func() error // returns an error once the caller has given up
	dropped bool         // it was gone before it was sent; guarded by proposer.mu
	done    chan struct{}
	out     Outcome
	err     error
}

// sent is a record that was handed to the log.
type sent struct {
	key     consensus.RecordKey
	done    chan struct{} // closed when the record was applied here, after lsn and results are set
	lsn     consensus.LSN
	results []any // one per command
}

func (q *proposer) init(p *Player, session uint64) {
	q.player, q.session, q.pacer = p, session, newPacer()
	q.throttle.begin = time.Now()
	q.mu.sent = make(map[consensus.RecordID]*sent)
}

// Propose appends a command to the log and returns its outcome after it was applied here. The
// caller must not change payload afterwards.
//
// Unless the error is a consensus.ErrUnknownFate, the command is surely not in the log, and never
// will be. Other errors are ErrStopped, ErrBusy, ErrNotWriter, the context's error, and those of
// virtual.Log.Append.
func (p *Player) Propose(ctx context.Context, payload []byte) (Outcome, error) {
	out, err := p.proposer.propose(ctx, payload)
	if err != nil {
		return Outcome{}, fmt.Errorf("propose to %s: %w", p.name, err)
	}
	return out, nil
}

func (q *proposer) propose(ctx context.Context, payload []byte) (Outcome, error) {
	if err := errors.Join(q.player.Err(), ctx.Err()); err != nil {
		return Outcome{}, err
	}
	if q.player.opts.Unbatched {
		s, err := q.append(ctx, payload, nil)
		if err != nil {
			return Outcome{}, err
		}
		return Outcome{LSN: s.lsn, Result: s.results[0]}, nil
	}
	if len(payload) > MaxCommandBytes {
		return Outcome{}, fmt.Errorf("%w: a command of %d bytes, the limit is %d", consensus.ErrTooLarge, len(payload), MaxCommandBytes)
	}
	if err := q.throttle.admit(ctx, len(payload), q.player.newest.Load().rate); err != nil {
		return Outcome{}, err
	}
	answered, err := q.pacer.admit(ctx, len(payload))
	if err != nil {
		return Outcome{}, err
	}
	defer answered()
	one := &proposal{payload: payload, gone: ctx.Err, done: make(chan struct{})}
	alone, err := q.enqueue(one)
	switch {
	case err != nil:
		return Outcome{}, err
	case alone:
		return q.sendAlone(ctx, one)
	}
	select {
	case <-one.done:
		return one.out, one.err
	case <-ctx.Done():
		if q.withdraw(one) {
			return Outcome{}, ctx.Err()
		}
		return Outcome{}, errors.Join(consensus.ErrUnknownFate, ctx.Err())
	}
}

// sendAlone sends a command on the caller's goroutine. As in a shared record, its fate counts as
// unknown if the caller gives up.
func (q *proposer) sendAlone(ctx context.Context, one *proposal) (Outcome, error) {
	sending, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(q.player.running, cancel)()
	q.sendGroup(sending, []*proposal{one})
	if one.err != nil && ctx.Err() != nil {
		return Outcome{}, errors.Join(consensus.ErrUnknownFate, ctx.Err())
	}
	return one.out, one.err
}

// enqueue adds a command to the next record. If no record is in flight, the command is alone, and
// the caller sends it: a switch to another goroutine and back costs as much as a small command.
func (q *proposer) enqueue(one *proposal) (alone bool, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.inFlight == 0 {
		q.mu.inFlight, q.mu.last = 1, time.Now()
		return true, nil
	}
	if len(q.mu.waiting) >= maxWaiting || q.mu.bytes+len(one.payload) > maxWaitingBytes {
		return false, ErrBusy
	}
	q.mu.waiting = append(q.mu.waiting, one)
	q.mu.bytes += len(one.payload)
	q.send()
	return false, nil
}

// withdraw removes a command that was not sent yet. It returns false if the command was sent.
func (q *proposer) withdraw(one *proposal) bool {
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
func (q *proposer) send() {
	for q.mu.inFlight < maxInFlight && len(q.mu.waiting) > 0 {
		if wait := gather - time.Since(q.mu.last); q.mu.inFlight > 0 && wait > 0 && !q.full() {
			if q.mu.later == nil {
				q.mu.later = time.AfterFunc(wait, q.sendLater)
			}
			return
		}
		q.mu.last = time.Now()
		n, size := 0, 0
		for n < min(len(q.mu.waiting), maxCommands) {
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
		if !q.player.host.spawn(func() { q.sendGroup(q.player.running, group) }) {
			q.mu.inFlight--
			fail(group, ErrStopped)
		}
	}
}

// full reports whether the waiting commands fill a record. The caller holds mu.
func (q *proposer) full() bool {
	return len(q.mu.waiting) >= maxCommands || q.mu.bytes >= maxCommandBytes
}

func (q *proposer) sendLater() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.later = nil
	q.send()
}

// sendGroup sends commands in one record and answers their callers. Commands that the record's entry
// has not applied follow in records of as many commands as it has applied.
func (q *proposer) sendGroup(ctx context.Context, group []*proposal) {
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
func (q *proposer) dropGone() {
	q.mu.waiting = slices.DeleteFunc(q.mu.waiting, func(one *proposal) bool {
		if one.dropped = one.gone() != nil; one.dropped {
			q.mu.bytes -= len(one.payload)
		}
		return one.dropped
	})
}

// sendRecord sends commands in one record, and answers the callers of those that were applied. It
// returns the others: the postponed ones, or all if the record was made for a segment without authors
// and is void in the segment that ordered it.
func (q *proposer) sendRecord(ctx context.Context, group []*proposal) (again []*proposal, err error) {
	payloads := make([][]byte, len(group))
	for i, one := range group {
		payloads[i] = one.payload
	}
	s, err := q.append(ctx, encodeCommands(payloads, q.player.timer.fresh()), payloads)
	if err != nil {
		return nil, err
	}
	for i, one := range group {
		if i >= len(s.results) || s.results[i] == (postponed{}) {
			again = append(again, one)
			continue
		}
		one.out = Outcome{LSN: s.lsn, Result: s.results[i]}
		close(one.done)
	}
	return again, nil
}

// postponed replaces the result of a command whose Meter has returned ErrPostponed.
type postponed struct{}

func markPostponed(commands []Command, results []any) {
	for i := range commands {
		if errors.Is(commands[i].Meter.Err(), ErrPostponed) {
			results[i] = postponed{}
		}
	}
}

func fail(group []*proposal, err error) {
	for _, one := range group {
		one.err = err
		close(one.done)
	}
}

// append appends a record and returns after it was applied here. An expired record is surely not in
// the log, so append sends its payload again in a new record. Errors as in Player.Propose.
func (q *proposer) append(ctx context.Context, payload []byte, commands [][]byte) (*sent, error) {
	for {
		s, err := q.appendOnce(ctx, payload, commands)
		if !errors.Is(err, consensus.ErrExpired) || errors.Is(err, consensus.ErrUnknownFate) {
			return s, err
		}
	}
}

func (q *proposer) appendOnce(ctx context.Context, payload []byte, commands [][]byte) (*sent, error) {
	p := q.player
	q.mu.Lock()
	q.mu.seq++
	id := consensus.RecordID{Session: q.session, Seq: q.mu.seq}
	q.mu.Unlock()
	r := consensus.Record{App: p.name, ID: id, Payload: payload}
	if p.opts.Unbatched {
		r = p.host.log.Stamp(r)
	} else {
		r = p.host.log.Sign(r)
		if err := p.mayPropose(&r, commands); err != nil {
			return nil, err
		}
	}
	s := &sent{key: r.Key(), done: make(chan struct{})}
	q.mu.Lock()
	q.mu.sent[id] = s
	q.mu.Unlock()
	defer q.forget(id)

	if _, err := p.host.log.Append(ctx, r); err != nil {
		return nil, err
	}
	var err error
	select {
	case <-s.done:
		return s, nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-p.done:
		err = p.err
	}
	select {
	case <-s.done: // applied just before the application stopped
		return s, nil
	default: // in the log, but not applied here
		return nil, errors.Join(consensus.ErrUnknownFate, err)
	}
}

func (q *proposer) forget(id consensus.RecordID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.mu.sent, id)
}

// recognize reports whether a sender here waits for the record of an entry, and notes the LSN for
// resolve. It compares the key because any node can copy the id of a record.
func (q *proposer) recognize(e *consensus.Entry) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.mu.sent[e.Record.ID]
	if s == nil || s.lsn != 0 || s.key != e.Record.Key() {
		return false
	}
	s.lsn = e.LSN
	return true
}

// resolve hands the results of a recognized entry to the sender of its record.
func (q *proposer) resolve(e consensus.Entry, results []any) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.mu.sent[e.Record.ID]
	if s == nil || s.lsn != e.LSN {
		return
	}
	delete(q.mu.sent, e.Record.ID)
	s.results = results
	close(s.done)
}
