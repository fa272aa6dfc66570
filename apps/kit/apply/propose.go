package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// A proposer appends the commands of one application to the log, and returns the results to the callers.
type proposer struct {
	applier  *Applier
	session  uint64 // part of the ids of its records
	shaper   *shaper
	throttle throttle
	batcher  batcher
	large    largeLane
	senders  sync.Map // of *sender, by the client's name

	mu struct {
		sync.Mutex
		seq  uint64
		sent map[consensus.RecordID]*sent
	}
}

// sent is a record that was handed to the log.
type sent struct {
	record  consensus.Record
	done    chan struct{} // closed when the record was applied here, after lsn and results are set
	lsn     consensus.LSN
	results []any // one per command
}

func (q *proposer) init(p *Applier, session uint64) {
	q.applier, q.session, q.shaper = p, session, newShaper()
	q.batcher, q.large.batcher = q.newBatcher(q.sendCommon), q.newBatcher(q.sendRecord)
	q.throttle.begin, q.large.turn = time.Now(), make(chan struct{}, 1)
	q.mu.sent = make(map[consensus.RecordID]*sent)
}

// Propose implements apps.Log.
func (p *Applier) Propose(ctx context.Context, payload []byte) (apps.Outcome, error) {
	out, err := p.proposer.propose(ctx, payload)
	if err != nil {
		return apps.Outcome{}, fmt.Errorf("propose to %s: %w", p.name, err)
	}
	return out, nil
}

func (q *proposer) propose(ctx context.Context, payload []byte) (apps.Outcome, error) {
	if err := errors.Join(cmp.Or(q.applier.Err(), q.applier.replaced()), ctx.Err()); err != nil {
		return apps.Outcome{}, err
	}
	if q.applier.opts.Unbatched {
		s, err := q.append(ctx, payload, nil)
		if err != nil {
			return apps.Outcome{}, err
		}
		return apps.Outcome{LSN: s.lsn, Result: s.results[0]}, nil
	}
	if len(payload) > apps.MaxCommandBytes {
		return apps.Outcome{}, fmt.Errorf("%w: a command of %d bytes, the limit is %d", consensus.ErrTooLarge, len(payload), apps.MaxCommandBytes)
	}
	submit := q.submit
	if large := q.applier.opts.Large; large != nil && large(payload) {
		leave, err := q.enterLarge(ctx)
		if err != nil {
			return apps.Outcome{}, err
		}
		defer leave()
		submit = q.large.batcher.submit
	}
	answered, err := q.admit(ctx, len(payload))
	if err != nil {
		return apps.Outcome{}, err
	}
	defer answered()
	return submit(ctx, payload)
}

// admit waits until the application's rate and pace allow a command with a size in bytes. The caller calls
// answered afterwards.
func (q *proposer) admit(ctx context.Context, size int) (answered func(), err error) {
	rate := q.applier.newest.Load().rate
	turn, err := q.awaitTurn(ctx, size, rate)
	if err != nil {
		return nil, err
	} else if turn != nil {
		defer func() { <-turn }()
	}
	if err := q.throttle.admit(ctx, size, rate); err != nil {
		return nil, err
	}
	return q.shaper.admit(ctx, size)
}

// sendRecord sends commands in one record, and answers the callers of those that were applied. It
// returns the others: the postponed ones, the urgent ones on a full disk, or all if the record was made
// for a segment without authors and is void in the segment that ordered it.
func (q *proposer) sendRecord(ctx context.Context, group []*proposal) (again []*proposal, err error) {
	payloads := make([][]byte, len(group))
	for i, one := range group {
		payloads[i] = one.payload
	}
	payload := withClaims(encodeCommands(payloads, q.applier.timer.fresh()), group, &q.applier.newest.Load().writers.Spec)
	s, err := q.append(ctx, payload, payloads)
	if errors.Is(err, consensus.ErrNoSpace) && !errors.Is(err, consensus.ErrUnknownFate) {
		return q.shed(group, payloads, err), nil
	} else if err != nil {
		return nil, err
	}
	for i, one := range group {
		if i >= len(s.results) || s.results[i] == (postponed{}) {
			again = append(again, one)
			continue
		}
		one.out = apps.Outcome{LSN: s.lsn, Result: s.results[i]}
		close(one.done)
	}
	return again, nil
}

// postponed replaces the result of a command whose Meter has returned ErrPostponed.
type postponed struct{}

func markPostponed(commands []apps.Command, results []any) {
	for i := range commands {
		if errors.Is(commands[i].Meter.Err(), apps.ErrPostponed) {
			results[i] = postponed{}
		}
	}
}

// append appends a record and returns after it was applied here. An expired record is surely not in
// the log, so append sends its payload again in a new record. Errors as in Applier.Propose.
func (q *proposer) append(ctx context.Context, payload []byte, commands [][]byte) (*sent, error) {
	for {
		s, err := q.appendOnce(ctx, payload, commands)
		if !errors.Is(err, consensus.ErrExpired) || errors.Is(err, consensus.ErrUnknownFate) {
			return s, err
		}
	}
}

func (q *proposer) appendOnce(ctx context.Context, payload []byte, commands [][]byte) (*sent, error) {
	p := q.applier
	q.mu.Lock()
	q.mu.seq++
	id := consensus.RecordID{Session: q.session, Seq: q.mu.seq}
	q.mu.Unlock()
	r := consensus.Record{App: p.name, ID: id, Payload: payload}
	if p.opts.Unbatched && !p.organised() { // as in ledgerd 1.0
		r = p.dispatcher.log.Stamp(r)
	} else if r = p.dispatcher.log.Sign(r); !p.opts.Unbatched {
		if err := p.mayPropose(&r, commands); err != nil {
			return nil, err
		}
	}
	s := q.expect(r)
	defer q.forget(id)
	if _, err := p.dispatcher.append(ctx, r); err != nil {
		return nil, err
	}
	if err := cmp.Or(q.await(ctx, s), p.replaced()); err != nil { // in the log, but without a result here
		return nil, errors.Join(consensus.ErrUnknownFate, err)
	}
	return s, nil
}

// expect notes that a sender waits for a record, until forget.
func (q *proposer) expect(r consensus.Record) *sent {
	s := &sent{record: r, done: make(chan struct{})}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.sent[r.ID] = s
	return s
}

// await returns when the application has applied a record, or with the error of ctx or of the applier.
func (q *proposer) await(ctx context.Context, s *sent) (err error) {
	select {
	case <-s.done:
	case <-ctx.Done():
		err = ctx.Err()
	case <-q.applier.done:
		err = q.applier.err
	}
	select {
	case <-s.done: // also if the application has stopped just after it
		return nil
	default:
		return err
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
	if s == nil || s.lsn != 0 || !s.record.SameKey(e.Record) {
		return false
	}
	s.lsn = e.LSN
	return true
}

// awaits is recognize for another goroutine than Apply's, and notes nothing.
func (q *proposer) awaits(e *consensus.Entry) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.mu.sent[e.Record.ID]
	return s != nil && (s.lsn == 0 || s.lsn == e.LSN) && s.record.SameKey(e.Record)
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
