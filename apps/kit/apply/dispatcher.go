package apply

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
	"ledgerd/consensus/usage"
	"ledgerd/consensus/wait"
)

// Options configure a dispatcher. The zero value is usable.
type Options struct {
	// InboxEntries bounds how many entries of an application wait for Apply. Default 256.
	InboxEntries int
	// InboxBytes bounds the payloads of those entries. Default 32 MiB.
	InboxBytes int
	// Ordering reports whether the log orders the records of an application, as far as this node
	// knows. While it does not, no time passes for the application. nil: always.
	Ordering func(app string) bool
	// HangAfter is how long a call of an application may take until Applier.Problem reports it.
	// Default 10 s.
	HangAfter time.Duration
	// Votes has this node's votes on atomic entries. nil: the dispatcher keeps them in memory.
	Votes *votes.Local
	// Kept returns the last epoch of the newest state of an application that this node runs or could run,
	// or 0 without such a state. A member that keeps a replaced state may have acted on its votes, and so
	// does not say that they are gone. nil: the node keeps all states.
	Kept func(app string) consensus.Epoch
	// Last reports whether an application of the program is an apps.LastAgent, even if it does not run on this node.
	// nil: none is.
	Last func(app string) bool
	// Verify is the whole log, for a dispatcher that replays applications to check them. Their other
	// participants' votes then come from this log and from Votes. So do their own, and another vote
	// stops the application.
	Verify SharedLog
	// Usage gets the metered work of each entry. nil: nobody asks.
	Usage *usage.Accounts
	// Ineffective gets each entry of an essential application that needs no payload (apps.Cost). An error
	// stops the application. It may be nil.
	Ineffective func(consensus.Entry) error

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

func (o *Options) ensureDefaults() {
	o.InboxEntries = cmp.Or(o.InboxEntries, 256)
	o.InboxBytes = cmp.Or(o.InboxBytes, 32<<20)
	if o.Ordering == nil {
		o.Ordering = func(string) bool { return true }
	}
	if o.Last == nil {
		o.Last = func(string) bool { return false }
	}
	o.HangAfter = cmp.Or(o.HangAfter, 10*time.Second)
	o.Usage = cmp.Or(o.Usage, usage.New(usage.Options{}))
	o.Votes = cmp.Or(o.Votes, new(votes.Local))
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
}

// A Dispatcher applies the log for the applications of one node. Applications may be added and removed
// while it runs.
type Dispatcher struct {
	log     SharedLog
	opts    Options
	session uint64        // names this dispatcher in its ticks
	ticker  atomic.Uint64 // session of the last tick that was applied; 0: none
	barrier barrier
	quorum  quorum

	capturing sync.Mutex // held by Capture

	atomicOff  atomic.Pointer[error] // the result of Atomic, since an applier has read the last Seal
	committers sync.Map              // by Record.App

	running context.Context // ends when Run does
	stop    context.CancelFunc
	wait    sync.WaitGroup // for the goroutines of the appliers and the barrier

	mu struct {
		sync.Mutex
		started  bool
		ended    bool
		appliers []*Applier         // by name; includes stopped appliers
		next     consensus.LSN      // first LSN that the reader has not delivered
		attached int                // appliers that the reader serves
		changed  chan struct{}      // has a token when an applier was attached
		reread   context.CancelFunc // makes the reader resume at next
	}
}

// NewDispatcher returns a dispatcher on a log. Nothing happens until Run.
func NewDispatcher(log SharedLog, opts Options) (*Dispatcher, error) {
	opts.ensureDefaults()
	h := &Dispatcher{log: log, opts: opts, session: consensus.NewSession()}
	if opts.Registerer != nil {
		if err := opts.Registerer.Register(collector{h}); err != nil {
			return nil, fmt.Errorf("host: register metrics: %w", err)
		}
	}
	h.running, h.stop = context.WithCancel(context.Background())
	h.barrier.log, h.barrier.running, h.barrier.spawn = log, h.running, h.spawn
	h.quorum.log = log
	h.mu.changed = make(chan struct{}, 1)
	h.mu.reread = func() {}
	return h, nil
}

func (h *Dispatcher) verifies() bool { return h.opts.Verify != nil }

// Add makes the dispatcher run an application, from App.Applied()+1 on. It replaces a stopped
// application of the same name. If that application is still running, Add returns ErrInvalid.
func (h *Dispatcher) Add(name string, app apps.App, opts AppOptions) (*Applier, error) {
	p := newApplier(h, name, app, opts, consensus.NewSession()) // a session for each applier, since sequences start at 1
	h.mu.Lock()
	defer h.mu.Unlock()
	at, known := h.find(name)
	switch {
	case h.mu.ended:
		return nil, fmt.Errorf("add %s: %w", name, apps.ErrStopped)
	case known && h.mu.appliers[at].Err() == nil:
		return nil, fmt.Errorf("add %s: %w: the application is already running", name, consensus.ErrInvalid)
	case known:
		h.mu.appliers[at] = p
	default:
		h.mu.appliers = slices.Insert(h.mu.appliers, at, p)
	}
	if h.mu.started {
		h.wait.Go(p.run)
	}
	return p, nil
}

// Remove stops an application and forgets it. The caller may then close the application, as
// after Applier.Stop.
func (h *Dispatcher) Remove(name string) {
	h.mu.Lock()
	at, known := h.find(name)
	if !known {
		h.mu.Unlock()
		return
	}
	p := h.mu.appliers[at]
	h.mu.appliers = slices.Delete(h.mu.appliers, at, at+1)
	h.mu.Unlock()
	p.Stop(nil)
}

// find returns the index of an application in appliers, and whether it is there. The caller holds
// mu.
func (h *Dispatcher) find(name string) (int, bool) {
	return slices.BinarySearchFunc(h.mu.appliers, name, func(p *Applier, name string) int { return cmp.Compare(p.name, name) })
}

// Appliers returns the appliers of all applications, stopped ones included, in the order of their
// names.
func (h *Dispatcher) Appliers() []*Applier {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.mu.appliers)
}

// Run applies the log until ctx ends (then it returns nil) or the log fails. It goes on when an
// application stops. Run is called once. It returns after all applications have stopped.
func (h *Dispatcher) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, h.stop)()
	h.mu.Lock()
	h.mu.started = true
	h.wait.Go(h.keepTime)
	h.wait.Go(func() { h.quorum.watch(h.running) })
	for _, p := range h.mu.appliers {
		h.wait.Go(p.run)
	}
	h.mu.Unlock()

	err := h.read(h.running)
	if ctx.Err() != nil {
		err = nil
	} else {
		err = fmt.Errorf("read the log: %w", err)
		for _, p := range h.Appliers() {
			p.fail(err) // or they would stop without a reason
		}
	}
	h.stop()
	h.mu.Lock()
	h.mu.ended = true
	h.mu.Unlock()
	h.wait.Wait()
	return err
}

// spawn starts a goroutine that Run waits for. It returns false if Run has returned.
func (h *Dispatcher) spawn(f func()) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.ended {
		return false
	}
	h.wait.Go(f)
	return true
}

// read reads the log for all attached appliers.
func (h *Dispatcher) read(ctx context.Context) error {
	for ctx.Err() == nil {
		following, from, ok := h.follow(ctx)
		if !ok {
			select {
			case <-h.mu.changed:
			case <-ctx.Done():
			}
			continue
		}
		groups, err := h.readGroups(following, "", from)
		if following.Err() != nil {
			continue
		}
		if err != nil {
			return err
		}
		for _, group := range groups {
			if !h.deliver(group) {
				break
			}
		}
	}
	return ctx.Err()
}

// follow returns the next LSN to read, and a context that ends when this LSN changes. It returns
// false if no applier is attached.
func (h *Dispatcher) follow(ctx context.Context) (context.Context, consensus.LSN, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.reread()
	following, cancel := context.WithCancel(ctx)
	h.mu.reread = cancel
	return following, h.mu.next, h.mu.attached > 0
}

// readGroups waits for entries from an LSN on, and returns at least one whole group. The log may
// return a part of a group at a time. Unless app is "", only that application can apply the entries.
func (h *Dispatcher) readGroups(ctx context.Context, app string, from consensus.LSN) (groups [][]consensus.Entry, err error) {
	var entries []consensus.Entry
	for len(consensus.WholeGroups(entries)) == 0 {
		at, limit := from+consensus.LSN(len(entries)), max(h.opts.InboxEntries, consensus.MaxGroupEntries)
		more, err := h.log.FollowApp(ctx, app, at, limit)
		if err != nil {
			return nil, err
		}
		if len(entries) == 0 {
			entries = more
		} else {
			entries = append(slices.Clip(entries), more...) // the log may hold what follows in the slice
		}
	}
	first := 0
	for i, e := range entries {
		if !e.More {
			groups, first = append(groups, entries[first:i+1:i+1]), i+1
		}
	}
	return groups, nil
}

// deliver hands a group to the attached appliers. An applier without room is detached: it reads the
// log by itself until it has caught up. deliver returns false if the reader has to resume at
// another LSN.
func (h *Dispatcher) deliver(group []consensus.Entry) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if group[0].LSN != h.mu.next || h.mu.attached == 0 {
		return false
	}
	now := time.Now()
	for _, p := range h.mu.appliers {
		p.proposer.shaper.observe(p.name, group, now)
		if !p.attached || p.receive(group) {
			continue
		}
		h.detach(p)
		h.wait.Go(p.feed)
	}
	h.mu.next = group[len(group)-1].LSN + 1
	return true
}

// attach lets the reader serve p, whose next entry is at from. It returns false if the reader is
// already past from; then p continues to read by itself. A reader without other appliers moves to
// from.
func (h *Dispatcher) attach(p *Applier, from consensus.LSN) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.attached == 0 {
		h.mu.next = from
		h.mu.reread()
	}
	if from < h.mu.next {
		return false
	}
	p.attached = true
	h.mu.attached++
	wait.Notify(h.mu.changed)
	return true
}

// detach undoes attach. The caller holds mu.
func (h *Dispatcher) detach(p *Applier) {
	if p.attached {
		p.attached = false
		h.mu.attached--
	}
}

// SharedLog is what a Dispatcher needs of the shared log. *virtual.Log is one.
type SharedLog interface {
	apps.LogReader
	Stamp(r consensus.Record) consensus.Record
	Sign(r consensus.Record) consensus.Record
	Append(ctx context.Context, r consensus.Record) (consensus.LSN, error)
	// Ordering returns the reason why this node cannot append records now, or nil. It does not block.
	Ordering() error
}
