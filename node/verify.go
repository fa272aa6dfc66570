package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/node/home"
)

// Verification is the result of replaying the log for one application.
type Verification struct {
	App      string        `json:"app"`
	LSN      consensus.LSN `json:"lsn"`    // up to which the node has applied the log
	Stored   string        `json:"stored"` // fingerprint of the state there, with 0x: for a chain, the hash of its head
	Replayed string        `json:"replayed"`
	Equal    bool          `json:"equal"`
	// Dropped: the log no longer has the payloads of the application, so they were not replayed.
	Dropped bool `json:"dropped,omitempty"`

	Block *uint64 `json:"block,omitempty"` // number of the head; nil if the application is no chain
	// The first different block, and its position in the log.
	FirstDifferent    uint64        `json:"firstDifferent,omitempty"`
	FirstDifferentLSN consensus.LSN `json:"firstDifferentLsn,omitempty"`
}

// Verify replays the log of a home into new applications in a temporary directory, and compares each
// with the stored one. The results are in the order of the applications' names. The home must not
// be in use. Verify calls progress with an application, its current LSN and its last one. Errors:
// consensus.ErrDiverged if a vote on an atomic entry differs from the recorded one; those of
// Open; consensus.ErrTrimmed if neither the log nor the backup has the beginning; apply.ErrLogBehind if the
// end of the log is missing.
func Verify(ctx context.Context, opts Options, progress func(app string, done, total uint64)) (all []Verification, err error) {
	n, err := openStopped(ctx, opts)
	defer func() { err = errors.Join(err, n.Close()) }()
	if err != nil {
		return nil, err
	}
	n.verifying = true
	if err := n.wholeLog(ctx); err != nil {
		return nil, fmt.Errorf("verify: %w", err)
	}
	dir, err := os.MkdirTemp("", "ledgerd-verify-")
	if err != nil {
		return nil, fmt.Errorf("%w a temporary directory: %w", home.ErrCannotCreate, err)
	}
	n.onClose(func() error { return os.RemoveAll(dir) })
	for name, r := range n.apps.running {
		if err := n.votes.Begin(name, r.from, r.app.Applied()); err != nil {
			return nil, err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(n.apps.running)) {
		if name == consensus.AppAtomic { // it has no state
			continue
		}
		stored := n.apps.running[name]
		v, err := n.verifyApp(ctx, stored, filepath.Join(dir, name), func(done, total uint64) { progress(name, done, total) })
		if v.Dropped = !stored.kind.Essential && errors.Is(err, consensus.ErrTrimmed); err != nil && !v.Dropped {
			return nil, fmt.Errorf("verify application %s: %w", name, err)
		}
		all = append(all, v)
	}
	return all, nil
}

// wholeLog returns an error unless all applications are open, and the log has all entries that they
// have applied.
func (n *Node) wholeLog(ctx context.Context) error {
	for _, f := range n.apps.failed {
		return f.err
	}
	if err := n.connectBackup(ctx); err != nil {
		return err
	}
	if trimmed := n.log.Trimmed(); trimmed > 0 {
		if _, err := n.archive().Read(ctx, 1, 2); err != nil {
			return fmt.Errorf("the log begins after lsn %d: %w", trimmed, err)
		}
	}
	tail, err := n.log.Tail(ctx, consensus.Fast)
	if err != nil {
		return err
	}
	for name, r := range n.apps.running {
		if applied := r.app.Applied(); applied >= tail {
			return fmt.Errorf("application %s: %w: applied up to lsn %d, the log ends before lsn %d (after a crash, start the node once)", name, apply.ErrLogBehind, applied, tail)
		}
	}
	return nil
}

// verifyApp replays an application in the directory dir.
func (n *Node) verifyApp(ctx context.Context, stored running, dir string, progress func(done, total uint64)) (v Verification, err error) {
	v = Verification{App: stored.kind.Name, LSN: stored.app.Applied()} // the log may have further entries
	var replica apps.App
	chain, isChain := stored.app.(apply.Blockchain)
	if isChain {
		replica, err = chain.Replica(ctx, dir)
	} else {
		replica, err = n.openAside(v.App, dir)
	}
	if err != nil {
		return v, err
	}
	defer func() { err = errors.Join(err, replica.Close()) }()
	if err := replica.Advance(ctx, stored.from-1); err != nil {
		return v, err
	}
	if err := n.replay(ctx, v.App, replica, apply.OptionsOf(stored.kind), prefix{SharedLog: fromGenesis{n.archive()}, last: v.LSN}, progress); err != nil {
		return v, err
	}
	was, err := stored.app.StateHash()
	is, failed := replica.StateHash()
	v.Stored, v.Replayed, v.Equal = "0x"+was.String(), "0x"+is.String(), was == is
	if isChain {
		v.Block, err = new(chain.Head().Block), errors.Join(err, replica.(apply.Blockchain).Drain(ctx))
	}
	if isChain && !v.Equal {
		first := chain.FirstDifference(replica)
		v.FirstDifferent, v.FirstDifferentLSN = first.Block, first.LSN
	}
	return v, errors.Join(err, failed)
}

// A prefix is a log whose readers get no entries after an LSN. It accepts no appends.
type prefix struct {
	apply.SharedLog
	last consensus.LSN

	app   string
	rules uint32 // unless it is 0, the rules of app in all segments
}

// Append implements apply.SharedLog.
func (prefix) Append(context.Context, consensus.Record) (consensus.LSN, error) {
	return 0, consensus.ErrClosed
}

// Segments implements apply.SharedLog.
func (p prefix) Segments() []consensus.Segment {
	segments := slices.Clone(p.SharedLog.Segments())
	for i := range segments {
		if spec := &segments[i].Spec; p.rules != 0 && spec.Runs(p.app) {
			spec.Rules = maps.Clone(spec.Rules)
			spec.Rules[p.app] = p.rules
		}
	}
	return segments
}

// FollowApp implements apply.SharedLog.
func (p prefix) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	if from > p.last {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	entries, err := p.SharedLog.FollowApp(ctx, app, from, limit)
	if count := int(p.last - from + 1); len(entries) >= count {
		entries = slices.Clone(entries[:count])
		entries[count-1].More = false
	}
	return entries, err
}

// replay plays a whole prefix into an application.
func (n *Node) replay(ctx context.Context, name string, app apps.App, opts apply.AppOptions, log prefix, progress func(done, total uint64)) error {
	dispatcher, err := apply.NewDispatcher(log, apply.Options{Votes: n.votes, Verify: fromGenesis{n.archive()}, Ordering: func(string) bool { return false }})
	if err != nil {
		return err
	}
	applier, err := dispatcher.Add(name, app, opts)
	if err != nil {
		return err
	}
	playing, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	g.Go(func() error { return dispatcher.Run(playing) })
	for tick := time.Tick(10 * time.Millisecond); applier.Applied() < log.last && applier.Err() == nil; <-tick {
		progress(uint64(applier.Applied()), uint64(log.last))
	}
	progress(uint64(applier.Applied()), uint64(log.last))
	err = applier.Err()
	stop()
	if ended := g.Wait(); errors.Is(applier.Err(), apply.ErrHangs) {
		return applier.Err()
	} else if ended != nil {
		return ended
	}
	return cmp.Or(ctx.Err(), err)
}
