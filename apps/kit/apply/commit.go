package apply

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
)

// A Transaction has one command for each of at least two applications. All are applied, or none.
type Transaction map[string][]byte

// Committed is the outcome of a Transaction that all applications have accepted.
type Committed struct {
	LSN consensus.LSN
	// Results has the result of Apply for each part, a value for encoding/json. A result with a method
	// Warning() string may have a warning for the client. An application that has stopped or fallen
	// behind on this node has no result.
	Results map[string]any
}

// A PartError is the refusal of a part. No part of the transaction is applied, except that a reverted
// transaction of the EVM is in a block.
type PartError struct {
	App string
	LSN consensus.LSN // of the refused transaction; 0: it is not in the log
	Err error
}

func (e *PartError) Error() string { return fmt.Sprintf("%.64s: %v", e.App, e.Err) }

// Unwrap returns the reason.
func (e *PartError) Unwrap() error { return e.Err }

// Dispatcher returns the dispatcher of the applier.
func (p *Applier) Dispatcher() *Dispatcher { return p.dispatcher }

// applier returns the applier of an application, or nil.
func (h *Dispatcher) applier(name string) *Applier {
	h.mu.Lock()
	defer h.mu.Unlock()
	if at, known := h.find(name); known {
		return h.mu.appliers[at]
	}
	return nil
}

// participants returns the appliers of a transaction, or why one of them cannot take part now. An
// application that waits is refused, because its new other participants would have to wait too.
func (h *Dispatcher) participants(names []string) (appliers []*Applier, _ error) {
	if err := h.Atomic(); err != nil {
		return nil, err
	}
	for _, name := range names {
		var err error
		switch p := h.applier(name); {
		case p == nil && consensus.FirstOf(h.log.Segments(), name) == 0:
			err = apps.Classify(consensus.ErrInvalid, errors.New("the network does not have this application"))
		case p == nil || p.Problem() != nil: // the reason may name a key
			err = apps.Classify(apps.ErrStopped, errors.New("the application does not advance on this node; `log status` says why"))
		default:
			appliers, err = append(appliers, p), p.newest.Load().refusesParts
			if w, waits := p.Waits(); waits {
				err = apps.Classify(apps.ErrStopped, fmt.Errorf("the application waits for %s; `log status` says what ends that", strings.Join(w.For, ", ")))
			}
		}
		if err != nil {
			return nil, &PartError{App: name, Err: err}
		}
	}
	return appliers, nil
}

// MakeParts returns the commands for a client's requests, by application (PartKind.Make). The client in
// ctx needs the right to write to each application. Errors: Dispatcher.Atomic's, or a *PartError.
func (h *Dispatcher) MakeParts(ctx context.Context, requests map[string]json.RawMessage) (Transaction, error) {
	appliers, err := h.participants(slices.Sorted(maps.Keys(requests)))
	if err != nil {
		return nil, err
	}
	for _, p := range appliers { // before any part has an effect, such as a new topic
		if p.opts.Parts.Make == nil {
			err = apps.Classify(consensus.ErrInvalid, errors.New("only the application itself makes its parts"))
		}
		if err = cmp.Or(err, p.Admit(ctx, access.Write)); err != nil {
			return nil, &PartError{App: p.name, Err: err}
		}
	}
	tx := make(Transaction)
	for _, p := range appliers {
		if size := len(requests[p.name]); size > maxRequestBytes {
			err = fmt.Errorf("%w: a request of %d bytes", consensus.ErrTooLarge, size)
		} else {
			err = p.whileOpen(ctx, func(ctx context.Context) (err error) {
				tx[p.name], err = p.opts.Parts.Make(ctx, p.app, p, requests[p.name])
				return err
			})
		}
		if err != nil {
			return nil, &PartError{App: p.name, Err: err}
		}
	}
	return tx, nil
}

// maxRequestBytes bounds the JSON of a part. It has room for a whole record in hexadecimal.
const maxRequestBytes = 2 * consensus.MaxRecordBytes

// whileOpen calls f and keeps the application open meanwhile, or returns apps.ErrStopped.
func (p *Applier) whileOpen(ctx context.Context, f func(context.Context) error) error {
	if !p.making.TryRLock() {
		return apps.ErrStopped
	}
	defer p.making.RUnlock()
	if p.running.Err() != nil {
		return apps.ErrStopped
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.running, cancel)()
	return f(ctx)
}

// Explain returns an error of Commit after PartKind.Explain, which may wait until ctx ends.
func (h *Dispatcher) Explain(ctx context.Context, tx Transaction, err error) error {
	refusal, refused := errors.AsType[*PartError](err)
	if !refused {
		return err
	}
	if p := h.applier(refusal.App); p != nil && p.opts.Parts != nil && p.opts.Parts.Explain != nil {
		_ = p.whileOpen(ctx, func(ctx context.Context) error { // otherwise the refusal stays as it is
			err = &PartError{refusal.App, refusal.LSN, p.opts.Parts.Explain(ctx, p.app, tx[p.name], refusal.Err)}
			return nil
		})
	}
	return err
}

// Commit appends a transaction, and returns after its parts can be read on this node. Waiting transactions
// of the same applications share a record. The caller must not change the commands afterwards.
//
// After a *PartError, the transaction is refused. It wraps ErrPostponed only if an application of the
// transaction Casts; otherwise Commit tries again by itself. The other errors are as in Applier.Propose.
func (h *Dispatcher) Commit(ctx context.Context, tx Transaction) (Committed, error) {
	names := slices.Sorted(maps.Keys(tx))
	appliers, err := h.participants(names)
	if err != nil {
		return Committed{}, err
	}
	if len(names) < 2 {
		return Committed{}, apps.Classify(consensus.ErrInvalid, errors.New("an atomic commit needs parts of two applications or more"))
	}
	var parts [][]byte
	for _, name := range names {
		if parts = append(parts, tx[name]); len(tx[name]) == 0 {
			return Committed{}, &PartError{App: name, Err: apps.Classify(consensus.ErrInvalid, errors.New("the part is empty"))}
		}
	}
	payload := join(parts)
	if len(payload) > apps.MaxCommandBytes {
		return Committed{}, fmt.Errorf("%w: the parts have %d bytes, the limit is %d", consensus.ErrTooLarge, len(payload), apps.MaxCommandBytes)
	}
	for i, p := range appliers {
		answered, err := p.proposer.admit(ctx, len(parts[i]))
		if err != nil {
			return Committed{}, err
		}
		defer answered()
	}
	out, err := h.committer(names).submit(ctx, payload)
	if err != nil {
		return Committed{}, err
	}
	return Committed{out.LSN, out.Result.(map[string]any)}, nil
}

// A committer appends the transactions of one set of applications. So an application waits only for
// the other participants of its own transactions.
type committer struct {
	batcher
	names   []string
	session uint64
	seq     atomic.Uint64
}

func (h *Dispatcher) committer(names []string) *batcher {
	key := strings.Join(names, "+")
	c, found := h.committers.Load(key)
	if !found {
		fresh := &committer{names: names, session: consensus.NewSession()}
		fresh.batcher = batcher{dispatcher: h, running: h.running, most: votes.MaxTransactions, sendRecord: fresh.sendTransactions}
		c, _ = h.committers.LoadOrStore(key, fresh)
	}
	return &c.(*committer).batcher
}

// resultPatience is how long a commit waits for the applications of this node. After it, the outcome comes
// from the decisions in the log. An apps.LastAgent may need longer, and only its result has the other system's reason.
const resultPatience, agentPatience = 5 * time.Second, 75 * time.Second

// sendTransactions is batcher.sendRecord.
func (c *committer) sendTransactions(ctx context.Context, group []*proposal) (again []*proposal, err error) {
	appliers, err := c.dispatcher.participants(c.names)
	if err != nil {
		return nil, err
	}
	var lsn consensus.LSN
	var results [][]any
	for expired := true; expired; expired = errors.Is(err, consensus.ErrExpired) && !errors.Is(err, consensus.ErrUnknownFate) {
		lsn, results, err = c.append(ctx, appliers, group)
	}
	if err != nil {
		return nil, err
	}
	casts := slices.ContainsFunc(appliers, func(p *Applier) bool { return p.opts.Parts.Casts })
	for i, one := range group {
		one.out, one.err = c.outcome(ctx, lsn, results, i)
		if errors.Is(one.err, apps.ErrPostponed) && !casts {
			again = append(again, one)
		} else {
			close(one.done)
		}
	}
	return again, nil
}

// append appends one record, and returns the results of each application, by transaction. An application
// that has not applied the record here has none.
func (c *committer) append(ctx context.Context, appliers []*Applier, group []*proposal) (lsn consensus.LSN, results [][]any, err error) {
	commands, lists := make([][][]byte, len(appliers)), make([][]byte, len(appliers))
	for _, one := range group {
		for i, part := range split(one.payload, len(appliers)) {
			commands[i] = append(commands[i], part)
		}
	}
	for i, p := range appliers {
		lists[i] = encodeCommands(commands[i], p.timer.fresh())
	}
	lists[0] = withClaims(lists[0], group, &appliers[0].newest.Load().writers.Spec)
	id := consensus.RecordID{Session: c.session, Seq: c.seq.Add(1)}
	r := c.dispatcher.log.Sign(consensus.Record{App: strings.Join(c.names, "+"), ID: id, Payload: join(lists)})
	var awaited []*sent
	for _, p := range appliers {
		if err := p.mayPropose(&r, nil); err != nil {
			return 0, nil, &PartError{App: p.name, Err: err}
		}
		awaited = append(awaited, p.proposer.expect(r))
		defer p.proposer.forget(id)
	}
	if lsn, err = c.dispatcher.append(ctx, r); err != nil {
		return 0, nil, err
	}
	patience := resultPatience
	if slices.ContainsFunc(appliers, func(p *Applier) bool { return p.agent != nil }) {
		patience = agentPatience
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	results = make([][]any, len(appliers))
	for i, p := range appliers {
		if p.proposer.await(ctx, awaited[i]) != nil {
			continue
		}
		results[i] = awaited[i].results
		for _, result := range results[i] {
			if part, refused := result.(refusedPart); refused {
				result = part.reason
			}
			if late, ok := result.(Published); ok {
				late.AwaitPublished(ctx)
			}
		}
	}
	return lsn, results, nil
}

// outcome returns the outcome of one transaction of an entry.
func (c *committer) outcome(ctx context.Context, lsn consensus.LSN, results [][]any, index int) (apps.Outcome, error) {
	all := make(map[string]any)
	var refusal error
	for i, name := range c.names {
		if results[i] == nil {
			continue
		}
		if part, refused := results[i][index].(refusedPart); !refused {
			all[name] = results[i][index]
		} else if refusal == nil || errors.Is(refusal, apps.ErrPostponed) {
			refusal = &PartError{name, lsn, part.reason}
		}
	}
	if refusal == nil && len(all) < len(c.names) {
		v, err := c.dispatcher.awaitVerdict(ctx, lsn, index)
		if err != nil {
			return apps.Outcome{}, errors.Join(consensus.ErrUnknownFate, err)
		} else if v.Refusers != nil {
			refusal = &PartError{v.Refusers[0], lsn, errors.New("the part is refused; this node does not know why")}
		}
	}
	if refusal != nil {
		return apps.Outcome{}, refusal
	}
	return apps.Outcome{LSN: lsn, Result: all}, nil
}
