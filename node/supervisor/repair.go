package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
	"ledgerd/node/specs"
)

// This file replaces the state of a failed application while the others run. It tries these
// sources in turn, and the application then replays the log from there:
//
//	the node's own snapshots, newest first
//	an empty state, if the log has all payloads
//	a snapshot of another node, which members have signed
//
// A damaged or diverged state can continue from any source. An application that has failed at an
// entry needs a snapshot from after it. If it has failed on every node there is none, and the
// administrators skip the entry (apps.SkipParam). The old state stays on the disk until the new one
// has caught up.

// A Prover decides which snapshots a repair may trust. *statesync.Syncer implements it.
type Prover interface {
	// VerifyOwn returns an error unless a snapshot of this node belongs to its log. If the application
	// has diverged, members must also have signed its state in the snapshot.
	VerifyOwn(ctx context.Context, file *snapshot.File, app string, diverged bool) error
	// FetchApp fetches a snapshot of another node that suits, proves the application's state in it, and
	// calls install with it. segments are the log's. It returns peer.ErrNoSnapshot if none suits.
	FetchApp(ctx context.Context, app string, segments []consensus.Segment, suits func(snapshot.Info) bool, install func(*snapshot.File) error) error
}

const (
	repairPoll     = 100 * time.Millisecond
	maxRepairPause = 10 * time.Second
	// reuseAfter is how long a source is not used again, because it may be the cause of the failure.
	reuseAfter = time.Hour
)

// A repairer repairs one application, in its own goroutine.
type repairer struct {
	sup  *Supervisor
	kind apps.Kind
	used map[repairSource]time.Time
	// asked is true after an apply.ErrRebuild, until the application is ready.
	asked bool
}

// A repairSource is a snapshot, or with a zero hash the empty state, as the start of a directory.
type repairSource struct {
	dir  string
	hash consensus.Digest
}

func (r *repairer) run(ctx context.Context) {
	var last failure
	var told string
	var due time.Time
	s, pause := r.sup, repairPoll
	for range wait.Ticks(ctx, repairPoll) {
		s.mu.Lock()
		f, failed := s.mu.failed[r.kind.Name]
		running, runs := s.mu.running[r.kind.Name]
		s.mu.Unlock()
		if runs {
			r.stopForRebuild(running)
		}
		if f.dir != last.dir || f.seen != last.seen {
			last, due, pause = f, time.Time{}, repairPoll
		}
		if !failed || time.Now().Before(due) {
			continue
		}
		if errors.Is(f.err, apply.ErrLogBehind) {
			s.opts.Fail(s.markAhead(f))
			return
		}
		if least, helps := repairFrom(f); helps {
			if err := r.repair(ctx, f, least); err != nil && ctx.Err() == nil && err.Error() != told {
				told = err.Error()
				s.opts.Logger.Warn("cannot repair an application yet", "app", r.kind.Name, "err", err)
			}
		}
		pause = min(2*pause, maxRepairPause)
		due = time.Now().Add(pause)
	}
}

// stopForRebuild stops an application that asks for a new state, if this node has a source for one. A source
// that has led to a ready application may serve again at once.
func (r *repairer) stopForRebuild(in Instance) {
	server, serves := in.App.(apply.ExternalServer)
	if !serves || in.Applier.Err() != nil {
		return
	}
	trouble := server.Trouble()
	if standby, ok := in.App.(apply.Standby); r.asked && trouble == nil && ok && standby.Unready() == nil && in.Applier.Applied() >= in.caughtUp {
		r.asked = false
		clear(r.used)
	}
	if !errors.Is(trouble, apply.ErrRebuild) {
		return
	}
	least, err := r.sup.replayableFrom(r.kind.Name)
	if err == nil && (len(r.ownSnapshots(in.dir, least)) > 0 || least < in.From && r.unused(in.dir, consensus.Digest{})) {
		r.asked = true
		in.Applier.Fail(trouble)
	}
}

func (r *repairer) unused(dir string, hash consensus.Digest) bool {
	return time.Since(r.used[repairSource{dir, hash}]) > reuseAfter
}

// ownSnapshots returns this node's unused snapshots from an LSN on, newest first.
func (r *repairer) ownSnapshots(dir string, least consensus.LSN) []snapshot.Info {
	if r.sup.snapshots == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.sup.snapshots.Of(r.kind.Name)), func(own snapshot.Info) bool { return own.LSN < least || !r.unused(dir, own.SHA256) })
}

// repairFrom returns the least LSN of a state that would help after a failure. helps is false if the
// cause is not in the state.
func repairFrom(f failure) (least consensus.LSN, helps bool) {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(f.err, target) })
	}
	stop, stopped := errors.AsType[*apply.StopError](f.err)
	inLog, logDamaged := errors.AsType[*consensus.CorruptError](f.err)
	switch {
	case logDamaged:
		return inLog.LSN, true
	case is(errRebuild, apply.ErrRebuild, consensus.ErrCorrupt, consensus.ErrDiverged, apply.ErrDivergence):
		return 0, true
	case is(apply.ErrHangs): // the call may still use the state's files
		return 0, false
	case is(ErrWithout, consensus.ErrVersion, specs.ErrUnknown, fs.ErrPermission, syscall.ENOSPC, syscall.EMFILE):
		return 0, false
	case stopped:
		return max(stop.LSN, f.applied+1), true
	case is(apps.ErrStopped):
		return f.applied + 1, true
	}
	return 0, true // the state cannot be opened, and not all damage is reported as such
}

// replayableFrom returns the least LSN of a state of an application that this node's log can continue.
func (s *Supervisor) replayableFrom(app string) (consensus.LSN, error) {
	dropped, err := s.log.Dropped(app)
	kind, _ := s.opts.Catalog.App(app)
	segments := s.log.Segments()
	return max(dropped, s.log.Trimmed(), consensus.FirstOf(segments, app)-1, apply.RulesOf(kind).ReplayableFrom(segments, app)), err
}

// repair starts the application with a state at LSN least or later.
func (r *repairer) repair(ctx context.Context, f failure, least consensus.LSN) error {
	s, name := r.sup, r.kind.Name
	s.changing.Lock()
	held := s.held(f.dir)
	s.changing.Unlock()
	replayable, err := s.replayableFrom(name)
	if err = cmp.Or(held, err); err != nil {
		return err
	}
	least = max(least, replayable)
	for _, own := range r.ownSnapshots(f.dir, least) {
		if err = r.fromOwn(ctx, f, own); err == nil {
			return nil
		}
		s.opts.Logger.Warn("cannot repair an application from a snapshot", "app", name, "lsn", uint64(own.LSN), "err", err)
	}
	if least < f.from && r.unused(f.dir, consensus.Digest{}) {
		return r.replace(ctx, f, nil)
	}
	if s.opts.Peers == nil || s.snapshots == nil {
		return fmt.Errorf("it needs a snapshot from lsn %d on", least)
	}
	segments, tail := s.log.Segments(), s.log.Status().Tail
	suits := func(i snapshot.Info) bool {
		return i.Has(name) && i.LSN >= least && i.LSN < tail && apply.Continues(segments, name, i.LSN) && r.unused(f.dir, i.SHA256)
	}
	err = s.prover.FetchApp(ctx, name, segments, suits, func(file *snapshot.File) error { return r.replace(ctx, f, file) })
	if errors.Is(err, peer.ErrNoSnapshot) {
		return fmt.Errorf("no other node has a snapshot of it between lsn %d and this node's tail; log_snapshot makes one there", least)
	}
	return err
}

func (r *repairer) fromOwn(ctx context.Context, f failure, own snapshot.Info) error {
	file, err := r.sup.snapshots.Open(ctx, own)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := r.sup.prover.VerifyOwn(ctx, file, r.kind.Name, errors.Is(f.err, consensus.ErrDiverged)); err != nil {
		return err
	}
	return r.replace(ctx, f, file)
}

// restoringSuffix marks an application's directory until its state is complete.
const restoringSuffix = ".restoring"

// replace starts the application with the state in a file, or with an empty state if file is nil. If
// the process ends in between, the application has no state, and is repaired again.
func (r *repairer) replace(ctx context.Context, f failure, file *snapshot.File) error {
	s, name, fresh := r.sup, r.kind.Name, f.dir+restoringSuffix
	defer s.states.remove(name, fresh)
	if err := r.restore(ctx, file, fresh); err != nil {
		return err
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	segments := s.log.Segments()
	if s.states.dir(segments, name) != f.dir {
		return errors.New("a new segment has changed the application")
	}
	err := s.held(f.dir)
	if err != nil {
		return err
	}
	if file != nil {
		if err := s.votes.Restored(name, file.LSN); err != nil {
			return err
		}
	}
	if old := f.dir + damagedSuffix; s.states.exists(old) { // an earlier repair has not helped, so the first state stays
		err = s.opts.FS.RemoveAll(f.dir)
	} else if s.states.exists(f.dir) {
		err = s.opts.FS.Rename(f.dir, old)
	}
	if err == nil {
		err = errors.Join(s.opts.FS.Rename(fresh, f.dir), disk.SyncDir(s.opts.FS, s.opts.Dir))
	}
	if err != nil {
		return err
	}
	source, lsn := repairSource{dir: f.dir}, f.from-1
	if file != nil {
		source.hash, lsn = file.SHA256, file.LSN
	}
	r.used[source] = time.Now()
	if errors.Is(f.err, consensus.ErrCorrupt) {
		s.opts.Repaired()
	}
	s.opts.Logger.Warn("application restored; it replays the log", "app", name, "lsn", uint64(lsn), "snapshot", file != nil, "cause", f.err)
	if !r.kind.Essential { // Reconcile follows RepairEssential
		s.start(segments, name)
		s.setPace()
	}
	return nil
}

// restore makes a state in the directory dir.
func (r *repairer) restore(ctx context.Context, file *snapshot.File, dir string) (err error) {
	defer contain(r.kind, &err)
	if err := r.sup.opts.FS.RemoveAll(dir); err != nil {
		return err
	}
	app, err := r.sup.states.OpenAside(r.kind.Name, dir)
	if err != nil {
		return err
	}
	if file != nil {
		err = file.RestoreApp(ctx, r.kind, app, func(uint64, uint64) {})
	}
	return errors.Join(err, app.Close())
}

// A patientLog lets the applications wait at a damaged entry until the node has repaired it.
type patientLog struct {
	*virtual.Log
	repairable func() bool
}

// FollowApp implements apply.SharedLog.
func (l patientLog) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	for {
		entries, err := l.Log.FollowApp(ctx, app, from, limit)
		if _, damaged := errors.AsType[*consensus.CorruptError](err); !damaged || !l.repairable() {
			return entries, err
		}
		if err := wait.Sleep(ctx, time.Second); err != nil {
			return nil, err
		}
	}
}
