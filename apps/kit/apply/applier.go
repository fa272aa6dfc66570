package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/statehash"
	"ledgerd/consensus"
)

var (
	// ErrDivergence means that an application got another state when it replayed entries.
	ErrDivergence = errors.New("divergence")
	// ErrLogBehind means that the log ends below the application's applied LSN, and no recovery explains
	// that. Either the log lost its end, or the application comes from another log.
	ErrLogBehind = errors.New("the log ends before the last applied entry")
)

// StopError names the entry that an application could not apply. errors.Is(err, ErrStopped) holds.
type StopError struct {
	App string
	LSN consensus.LSN
	Err error
}

func (e *StopError) Error() string {
	return fmt.Sprintf("application %s stopped at lsn %d: %v", e.App, e.LSN, e.Err)
}

// Unwrap returns the cause.
func (e *StopError) Unwrap() error { return e.Err }

// Is reports that every StopError is an ErrStopped.
func (e *StopError) Is(target error) bool { return target == apps.ErrStopped }

// AppOptions say how a dispatcher runs an application. They never change for an application.
type AppOptions struct {
	// Unbatched makes each proposal a record of its own, unchanged. Otherwise waiting proposals share a
	// record. Unbatched is for applications that batch by themselves. An Unbatched application cannot be
	// Timed. It has no writers, so its commands must carry signatures if members may lie.
	Unbatched bool
	// Essential, Urgency, Large, Resources, WriteResources and Parts are as in Kind.
	Essential      bool
	Urgency        func(command []byte) consensus.Urgency
	Large          func(command []byte) bool
	Resources      []string
	WriteResources []string
	Parts          *apps.PartKind
	// Segments has the segments whose skips the state follows; nil: all that the log has now. A state may go
	// on after its removal or after a skip, to cast the votes that the log lacks.
	Segments []consensus.Segment
	// Describe is Kind.Describe, for the watchdog. It may be nil.
	Describe func(command []byte) string
	// Applying is called with the LSN of a batch before Apply, and with 0 afterwards. It may be nil, and may wait for seconds.
	Applying func(consensus.LSN)
	// Recoveries remembers across restarts that the state agrees with the log's recoveries. If it is nil,
	// a start after a recovery may read the log from the application's last entry on.
	Recoveries RecoveryNote
	// Rules is Kind.Range. The application stops at an entry under other rules.
	Rules Rules
	// Observe gets each batch with all its results, as if each command were Awaited. An error is one of
	// Apply. It may be nil.
	Observe func(b apps.Batch, results []any) error
	// Trail gets the applied commands. It may be nil.
	Trail Trail
}

// An Applier applies the log for one application.
type Applier struct {
	dispatcher *Dispatcher
	name       string
	app        apps.App
	opts       AppOptions

	inbox    *inbox
	waiters  waiters
	history  *statehash.History // nil if the application is a HashHistory
	proposer proposer
	timer    timer
	first    consensus.LSN // consensus.FirstOf the state
	skips    skips
	limits   limits                 // in the epoch of the last batch
	newest   atomic.Pointer[limits] // in the last segment
	schedule atomic.Pointer[schedule]
	size     atomic.Int64 // Sized.Size after the last batch, so that metrics never wait for Apply
	pools    atomic.Pointer[[]apps.Pool]
	refusals sync.Map // of *refusals, by setting
	commands atomic.Uint64
	applied  atomic.Uint64
	durable  atomic.Uint64  // the last result of App.Durable
	checked  atomic.Bool    // begin has succeeded
	working  sync.WaitGroup // Worker.Work, and the agent

	readers readers      // of its tables
	making  sync.RWMutex // read-locked during PartKind.Make

	recoveries recoveries

	voteReader *voteReader
	agent      *agent // nil unless the application is an apps.LastAgent
	waiting    atomic.Pointer[Wait]
	applying   consensus.LSN // the last argument of AppOptions.Applying

	attached bool // the dispatcher's reader delivers; guarded by Dispatcher.mu

	course   course
	watchdog watchdog
	warnVoid rate.Sometimes

	running context.Context
	cancel  context.CancelFunc
	failed  chan error    // the reason to end replay, from another goroutine
	done    chan struct{} // closed when the application has stopped
	err     error         // the reason; set before done is closed
}

func newApplier(h *Dispatcher, name string, app apps.App, opts AppOptions, session uint64) *Applier {
	p := &Applier{dispatcher: h, name: name, app: app, opts: opts, failed: make(chan error, 1), done: make(chan struct{})}
	p.running, p.cancel = context.WithCancel(h.running)
	p.warnVoid.First, p.warnVoid.Interval = 10, 10*time.Second
	var applied consensus.LSN // a Worker's position is known after Attach
	if _, ok := app.(apps.Worker); !ok {
		applied = app.Applied()
	}
	p.applied.Store(uint64(applied))
	p.durable.Store(uint64(app.Durable()))
	segments := opts.Segments
	if segments == nil {
		segments = h.log.Segments()
	}
	p.first, p.skips, p.voteReader = consensus.FirstOf(segments, name), skipsOf(segments, name), h.newVoteReader()
	p.inbox = newInbox(h.opts.InboxEntries, h.opts.InboxBytes, applied)
	p.proposer.init(p, session)
	p.renewSchedule()
	p.renewLimits()
	p.noteSize()
	if timed, ok := app.(apps.Timed); ok && !opts.Unbatched {
		p.timer.app = timed
	}
	if stored, ok := app.(interface{ Clock() apps.Clock }); ok {
		p.timer.set(stored.Clock())
	}
	if opts.Parts != nil && opts.Parts.Last {
		p.agent = newAgent(p)
	}
	if _, ok := app.(apps.HashHistory); !ok {
		p.history = new(statehash.History)
	}
	return p
}

// Name returns the name of the application, as in its records.
func (p *Applier) Name() string { return p.name }

// Admit implements apps.Log.
func (p *Applier) Admit(ctx context.Context, level access.Level) error {
	if len(p.opts.Resources) > 0 {
		return access.ClientOf(ctx).CheckSome(p.name, level)
	} else if len(p.opts.WriteResources) > 0 {
		return access.ClientOf(ctx).CheckPart(p.name, level)
	}
	return access.ClientOf(ctx).Check(p.name, level)
}

// Applied returns the LSN up to which the log has been applied. It follows the entries of other
// applications after some milliseconds, or at once for WaitApplied and CatchUp.
func (p *Applier) Applied() consensus.LSN { return consensus.LSN(p.applied.Load()) }

// Commands returns the number of commands that this applier has applied. Ticks do not count.
func (p *Applier) Commands() uint64 { return p.commands.Load() }

// Checked reports whether the dispatcher has compared the state with the log. Before that, the state may
// hold entries that are not in the log.
func (p *Applier) Checked() bool { return p.checked.Load() }

// Err implements apps.Log.
func (p *Applier) Err() error {
	select {
	case <-p.done:
		return p.err
	default:
		return nil
	}
}

// Done implements apps.Log.
func (p *Applier) Done() <-chan struct{} { return p.done }

// StateHashAt implements HashHistory.StateHashAt for any application.
func (p *Applier) StateHashAt(lsn consensus.LSN) (consensus.Digest, error) {
	if h, ok := p.app.(apps.HashHistory); ok {
		return h.StateHashAt(lsn)
	}
	return p.history.StateHashAt(lsn)
}

// Fail stops the application with a cause, and does not wait for that.
func (p *Applier) Fail(cause error) {
	p.fail(&StopError{App: p.name, LSN: p.Applied(), Err: cause})
	p.cancel()
}

// Stop stops the application. Err then reports err; nil means that nothing is wrong. The caller may
// close the application afterwards, unless Err is an ErrHangs: its Apply may then still run.
func (p *Applier) Stop(err error) {
	if err != nil {
		p.fail(err)
	}
	p.dispatcher.mu.Lock()
	started := p.dispatcher.mu.started
	p.dispatcher.mu.Unlock()
	p.cancel()
	if started {
		<-p.done
	}
}

// run runs the application until the dispatcher ends, the application is removed, or it fails.
func (p *Applier) run() {
	applied := make(chan error, 1)
	go func() {
		err := p.replay()
		p.cancel()
		p.working.Wait()
		p.readers.stop()
		p.making.Lock()
		defer p.making.Unlock()
		select {
		case err = <-p.failed: // the cause, if replay only noticed that it has to end
		default:
		}
		applied <- err
	}()
	err := p.await(applied)
	p.dispatcher.mu.Lock()
	p.dispatcher.detach(p)
	p.dispatcher.mu.Unlock()
	switch {
	case errors.Is(err, apps.ErrStopped):
		p.dispatcher.opts.Logger.Error("application stopped", "app", p.name, "err", err)
	case errors.Is(err, context.Canceled) && p.running.Err() != nil:
		err = apps.ErrStopped
	default:
		err = fmt.Errorf("%w: %w", apps.ErrStopped, err)
	}
	p.err = err
	close(p.done)
}

func (p *Applier) replay() error {
	if err := p.begin(); err != nil {
		return err
	}
	if w, ok := p.app.(apps.Worker); ok {
		p.working.Go(func() {
			if err := p.guard(p.Applied(), func() error { return w.Work(p.running, p) }); err != nil {
				p.fail(err)
			}
		})
	}
	if p.agent != nil && !p.dispatcher.verifies() {
		p.working.Go(p.agent.run)
	}
	defer p.dispatcher.opts.Usage.Follow(p.name)()
	p.dispatcher.spawn(p.feed)
	for {
		select {
		case <-p.inbox.filled:
		case err := <-p.failed:
			return err
		case <-p.running.Done():
			return p.running.Err()
		}
		groups, seen := p.inbox.take()
		for _, g := range groups {
			if err := p.advanceThrough(g.first - 1); err != nil {
				return err
			}
			p.approach(g.last) // no snapshot point lies within a group
			if err := p.applyGroup(g); err != nil {
				return err
			}
			p.inbox.give(g)
		}
		if err := p.advanceThrough(seen); err != nil {
			return err
		}
		p.approach(p.Applied())
	}
}

// begin checks that the application's state comes from this log.
func (p *Applier) begin() error {
	if w, ok := p.app.(apps.Worker); ok {
		if err := p.guard(p.app.Applied(), func() error { return w.Attach(p.running, p.dispatcher.log) }); err != nil {
			return err
		}
		p.inbox.put(group{last: p.app.Applied()})
		p.reached(p.app.Applied())
	}
	at := p.Applied()
	err := p.checkLog(p.running, at)
	if err == nil {
		err = p.checkPassed(p.running, at)
	}
	if err == nil && p.history != nil {
		err = p.remember(at)
	}
	if err == nil {
		err = p.resumeTrail()
	}
	if err == nil && !p.dispatcher.verifies() {
		err = p.dispatcher.opts.Votes.Begin(p.name, p.first, at)
	}
	if err != nil && p.running.Err() == nil {
		return &StopError{App: p.name, LSN: at, Err: err}
	}
	if lastEntry, _ := p.app.LastEntry(); lastEntry > 0 {
		p.recoveries.count.Store(apps.RecoveryAt(p.dispatcher.log.Segments(), p.name, lastEntry))
	}
	p.checked.Store(err == nil)
	return err
}

func (p *Applier) checkLog(ctx context.Context, applied consensus.LSN) error {
	log := p.dispatcher.log
	lastEntry, want := p.app.LastEntry()
	last := max(applied, lastEntry) // the state may hold a part of the next batch
	tail, err := log.Tail(ctx, consensus.Fast)
	if err == nil && tail <= last {
		// The application may be ahead of the local log: after a power failure, the engine repeats
		// the entries that the log had not synced. So ask the quorum.
		tail, err = log.Tail(ctx, consensus.Consistent)
	}
	if err != nil {
		return err
	}
	if tail <= last {
		cause := ErrLogBehind
		if !p.agreesWith(lastRecovered(log)) {
			cause = consensus.ErrDiverged
		}
		return fmt.Errorf("%w: applied up to lsn %d, the log ends before lsn %d", cause, last, tail)
	}
	trimmed := log.Trimmed()
	if trimmed > applied {
		return fmt.Errorf("%w: applied up to lsn %d, the log begins after lsn %d", consensus.ErrTrimmed, applied, trimmed)
	}
	if lastEntry <= trimmed {
		return nil // nothing left to compare with
	}
	have, err := log.DigestAt(ctx, lastEntry)
	if err != nil {
		return err
	}
	if have != want {
		return fmt.Errorf("%w: the state comes from a log with digest %v at lsn %d, but this log has %v", consensus.ErrDiverged, want, lastEntry, have)
	}
	return nil
}

// feed reads the log for this application alone, until the dispatcher's reader serves it.
func (p *Applier) feed() {
	from := p.inbox.end() + 1
	for {
		if p.inbox.waitRoom(p.running) != nil || p.dispatcher.attach(p, from) {
			return
		}
		groups, err := p.dispatcher.readGroups(p.running, p.name, from)
		if err != nil {
			p.fail(fmt.Errorf("follow lsn %d: %w", from, err))
			return
		}
		for _, entries := range groups {
			own := p.own(entries)
			if p.inbox.putWait(p.running, own) != nil {
				return
			}
			from = own.last + 1
		}
	}
}

// fail makes replay return err.
func (p *Applier) fail(err error) {
	select {
	case p.failed <- err:
	default:
	}
}

// receive takes a group from the dispatcher's reader. It returns false if there is no room.
func (p *Applier) receive(entries []consensus.Entry) bool {
	if entries[len(entries)-1].LSN <= p.inbox.end() {
		return true // this applier was ahead of the reader when it was attached
	}
	return p.inbox.put(p.own(entries))
}

// own returns this application's part of a group, after Prefetch.
func (p *Applier) own(entries []consensus.Entry) group {
	seen := p.inbox.end() // in the group, if the application was opened there
	last := entries[len(entries)-1]
	own := group{first: max(entries[0].LSN, seen+1), last: last.LSN, seals: consensus.IsSeal(last.Record)}
	if own.seals {
		p.renewSchedule()
		p.renewLimits()
	}
	prefetcher, _ := p.app.(Prefetcher)
	var ahead []consensus.Entry
	for _, e := range entries {
		if e.LSN <= seen || !p.concerns(&e.Record) {
			continue
		}
		own.entries = append(own.entries, e)
		if prefetcher != nil && e.Record.Dropped == nil && consensus.Names(e.Record.App, p.name) {
			ahead = append(ahead, e)
		}
	}
	if len(ahead) > 0 {
		if err := p.guard(ahead[0].LSN, func() error { prefetcher.Prefetch(ahead); return nil }); err != nil {
			p.fail(err)
		}
	}
	return own
}

// concerns reports whether a record is for this application: its own, an atomic one, or a tick.
func (p *Applier) concerns(r *consensus.Record) bool {
	switch {
	case r.App == p.name:
		return true
	case consensus.IsAtomic(r.App):
		return p.name == consensus.AppAtomic || consensus.Names(r.App, p.name)
	case r.App != consensus.AppClock || p.timer.app == nil:
		return false
	}
	_, named := readingFor(r.Payload, p.name)
	return named
}

// applyGroup applies a group to its end (invariant 6).
func (p *Applier) applyGroup(g group) error {
	size := 1
	if p.opts.Unbatched {
		size = len(g.entries)
	}
	for entries := range slices.Chunk(g.entries, size) {
		if err := p.running.Err(); err != nil {
			return err
		}
		if err := p.apply(entries); err != nil {
			return err
		}
	}
	if g.seals { // the limits of the pools may have changed
		p.noteSize()
	}
	return p.advance(g.last)
}

// apply applies one batch. An application cannot apply an entry without its payload, and must not see
// it, unless the entry is skipped anyway or has changed nothing.
func (p *Applier) apply(entries []consensus.Entry) error {
	rules := p.rulesIn(entries[0].Epoch)
	if err := p.mayApply(entries[len(entries)-1].LSN); err != nil {
		return err
	}
	for _, e := range entries {
		if skipped, _ := p.skips.has(e.LSN); e.Record.Dropped != nil && !skipped && consensus.Names(e.Record.App, p.name) && !p.doesWithout(&e) {
			return &StopError{App: p.name, LSN: e.LSN, Err: fmt.Errorf("%w: the payload was dropped", consensus.ErrTrimmed)}
		}
	}
	var b apps.Batch
	var poll *round
	switch {
	case !consensus.IsAtomic(entries[0].Record.App):
		b = p.batch(entries)
	case p.name == consensus.AppAtomic:
		b.Entries = entries
	case entries[0].Record.Dropped != nil && p.doesWithout(&entries[0]):
		if err := p.abstain(entries[0].LSN); err != nil {
			return err
		}
		b.Entries = entries
	default:
		if err := p.guard(entries[0].LSN, func() (err error) { b, poll, err = p.openRound(entries); return err }); err != nil {
			return err
		}
	}
	if p.opts.Unbatched {
		b.Costs = make([]apps.Cost, len(entries))
	}
	b.Rules, b.Recovery = rules, p.recoveryOf(&entries[0])
	for i := range b.Commands {
		c := &b.Commands[i]
		c.Rules, c.Awaited = rules, c.Awaited || p.opts.Observe != nil
	}
	var results []any
	if p.opts.Applying != nil {
		p.applying = b.LSN()
		p.opts.Applying(p.applying)
		defer func() { p.applying = 0; p.opts.Applying(0) }()
	}
	began := time.Now()
	err := p.step(b.LSN(), b.Commands, func() (err error) {
		results, err = p.app.Apply(p.running, b)
		if err == nil && len(results) != len(b.Commands) {
			err = fmt.Errorf("%d results for %d commands", len(results), len(b.Commands))
		}
		if err == nil && poll != nil {
			err = poll.check(b.Commands)
		}
		if err == nil && p.opts.Observe != nil {
			err = p.opts.Observe(b, results)
		}
		if err == nil {
			p.timer.set(b.Clock)
		}
		return err
	})
	if err != nil {
		return err
	}
	if p.history != nil {
		if err := p.guard(b.LSN(), func() error { return p.remember(b.LSN()) }); err != nil {
			return err
		}
	}
	p.proposer.large.applied(b.Commands, began)
	if err := p.account(&b, results); err != nil {
		return err
	}
	p.commands.Add(uint64(len(b.Commands)))
	p.reached(b.LSN())
	if poll != nil {
		poll.close(b, results)
		return nil
	}
	markPostponed(b.Commands, results)
	for i, of := 0, 0; i < len(entries); i++ { // the commands of an entry are adjacent
		first := of
		for of < len(b.Commands) && b.Commands[of].Entry == &entries[i] {
			of++
		}
		p.proposer.resolve(entries[i], results[first:of:of])
	}
	return nil
}

// remember notes the state hash of the state at lsn.
func (p *Applier) remember(lsn consensus.LSN) error {
	digest, err := p.app.StateHash()
	if err == nil {
		p.history.Add(lsn, digest)
	}
	return err
}

// batch decodes the records of entries.
func (p *Applier) batch(entries []consensus.Entry) apps.Batch {
	b := apps.Batch{Entries: entries, Clock: p.timer.get()}
	for i := range entries {
		e := &entries[i]
		awaited := p.proposer.recognize(e)
		if p.opts.Unbatched {
			b.Commands = append(b.Commands, apps.Command{Entry: e, Payload: e.Record.Payload, Awaited: awaited})
			continue
		}
		if p.limits.epoch != e.Epoch {
			p.limits = p.limitsIn(e.Epoch)
		}
		commands, author, origin, reading := p.decode(e)
		b.Clock = b.Clock.After(e, reading)
		for _, c := range commands {
			b.Commands = append(b.Commands, p.limits.command(p.name, e, c, author, origin, awaited))
		}
		nameClients(b.Commands[len(b.Commands)-len(commands):], e.Record.Payload)
	}
	if !p.opts.Unbatched {
		b.SetMeters(p.limits.quota)
	}
	return b
}

// decode returns the content of an entry. A skipped or void entry has none.
func (p *Applier) decode(e *consensus.Entry) (commands [][]byte, author, origin string, reading uint64) {
	if skipped, _ := p.skips.has(e.LSN); skipped {
		p.warnSkipped(e.LSN)
		return nil, "", "", 0
	}
	var err error
	tick := e.Record.App == consensus.AppClock
	if !tick {
		commands, reading, err = decodeRecord(e.Record.Payload)
		err = cmp.Or(err, checkClaims(e.Record.Payload, &p.limits.writers.Spec))
	}
	if err == nil {
		author, origin, err = authorOf(p.limits.writers, &e.Record, p.app, commands)
	}
	if err != nil { // appended by a faulty node; void on every replica
		p.warnVoid.Do(func() {
			p.dispatcher.opts.Logger.Warn("record is void", "app", p.name, "lsn", uint64(e.LSN), "author", p.limits.writers.Spec.NameOf(e.Record.Author), "err", err)
		})
		return nil, "", "", 0
	}
	if tick {
		reading, _ = readingFor(e.Record.Payload, p.name)
		p.dispatcher.ticker.Store(e.Record.ID.Session)
	}
	return commands, author, origin, reading
}

// advanceThrough advances up to seen, the end of a group. It pauses at a snapshot point.
func (p *Applier) advanceThrough(seen consensus.LSN) (err error) {
	for err == nil && p.Applied() < seen {
		err = p.advance(p.approach(seen))
	}
	return err
}

// advance tells the application that the log was read up to seen.
func (p *Applier) advance(seen consensus.LSN) error {
	if seen <= p.Applied() {
		return nil
	}
	if err := p.mayApply(seen); err != nil {
		return err
	}
	if err := p.step(seen, nil, func() error { return p.app.Advance(p.running, seen) }); err != nil {
		return err
	}
	if p.history != nil {
		p.history.Advance(seen)
	}
	p.reached(seen)
	return nil
}

func (p *Applier) reached(lsn consensus.LSN) {
	p.applied.Store(uint64(lsn))
	p.waiters.reached(lsn)
}

// guard calls into the application. A panic there stops the application, not the process, because
// the log and the other applications are sound.
func (p *Applier) guard(lsn consensus.LSN, call func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
		if err != nil && (p.running.Err() == nil || !errors.Is(err, context.Canceled)) {
			err = &StopError{App: p.name, LSN: lsn, Err: err}
		}
	}()
	return call()
}

// Sync implements apps.Log.
func (p *Applier) Sync(ctx context.Context) (consensus.LSN, error) {
	tail, err := p.dispatcher.barrier.tail(ctx)
	if err == nil {
		err = p.WaitApplied(ctx, tail-1)
	}
	if err == nil {
		err = cmp.Or(p.Err(), p.replaced()) // a stopped application answers nothing, whatever it has applied
	}
	if err != nil {
		return 0, fmt.Errorf("sync %s: %w", p.name, err)
	}
	return p.Applied(), nil
}

// CatchUp waits until the application has applied the entries that the dispatcher has handed to it. It
// asks no other node. Unless the application lags by a whole inbox, Applied then covers everything
// that the other applications of this node had applied before the call. Errors as in WaitApplied.
func (p *Applier) CatchUp(ctx context.Context) error {
	p.dispatcher.mu.Lock() // deliver hands a group to all appliers under this lock
	handed := p.inbox.end()
	p.dispatcher.mu.Unlock()
	return p.WaitApplied(ctx, handed)
}

// WaitApplied implements apps.Log.
func (p *Applier) WaitApplied(ctx context.Context, lsn consensus.LSN) error {
	if p.Applied() >= lsn {
		return nil
	}
	w := p.waiters.add(lsn)
	defer p.waiters.drop(w)
	p.inbox.want(lsn)
	if p.Applied() >= lsn { // reached may have run before w was added
		return nil
	}
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-p.done:
		if p.Applied() >= lsn {
			return nil
		}
		return p.err
	}
}

// OptionsOf returns the options with which a Dispatcher runs an application.
func OptionsOf(k apps.Kind) AppOptions {
	return AppOptions{Unbatched: k.Unbatched, Essential: k.Essential, Urgency: k.Urgency, Large: k.Large, Resources: k.Resources, WriteResources: k.WriteResources, Describe: k.Describe, Parts: k.Parts, Rules: RulesOf(k)}
}
