package supervisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/node/snapshot"
)

// This file starts and ends applications.

// quorumWait is how long the supervisor waits for a quorum to return the tail of the log.
const quorumWait = 5 * time.Second

// followSegments starts and ends applications when the last segment of the log changes, until ctx
// ends. It ends the node if this program cannot run the network's newest segment.
func (s *Supervisor) followSegments(ctx context.Context) {
	for range wait.Ticks(ctx, 100*time.Millisecond) {
		segments := s.Reconcile()
		if err := s.supports(segments); err != nil && s.mayPass(segments) && s.isNewest(ctx, segments) {
			s.opts.Fail(err)
		}
	}
}

// isNewest reports whether the network had no further segment when it was called. It waits until this
// node has caught up, or has a later segment. Without a quorum it returns false.
func (s *Supervisor) isNewest(ctx context.Context, segments []consensus.Segment) bool {
	asking, cancel := context.WithTimeout(ctx, quorumWait)
	defer cancel()
	tail, err := s.log.Tail(asking, consensus.Consistent)
	for ; err == nil; err = wait.Sleep(ctx, 10*time.Millisecond) {
		caughtUp := s.log.Status().Tail >= tail
		if newest := len(s.log.Segments()) == len(segments); caughtUp || !newest {
			return newest
		}
	}
	return false
}

// Reconcile starts and ends applications to match the last segment's list, and returns the segments.
// The failure of one application does not affect the others. If this program cannot run the segment,
// Reconcile only ends the node, unless the node may pass the segment (see CanRun).
func (s *Supervisor) Reconcile() []consensus.Segment {
	s.changing.Lock()
	defer s.changing.Unlock()
	segments := s.log.Segments()
	last := segments[len(segments)-1].Spec
	if s.changing.ending {
		return segments
	} else if err := s.supports(segments); err != nil && !s.mayPass(segments) {
		s.opts.Fail(err)
		return segments
	}
	defer s.setPace()
	s.resume(segments)
	open := s.Running()
	for name, r := range open {
		if r.dir != s.states.dir(segments, name) && !s.lingers(segments, r) || r.Applier.Err() != nil && !r.Kind.Essential {
			s.retire(r)
		} else if len(r.earlier) > 0 && r.Applier.Checked() && r.Applier.Applied() >= r.caughtUp {
			s.states.remove(name, r.earlier...)
			r.earlier = nil
			s.set(name, &r, nil)
		}
	}
	open, failed := s.now()
	for name, f := range failed {
		if consensus.FirstOf(segments, name) != f.from {
			if f.untried() && s.owesVotes(segments, name, f.epochs) {
				continue
			}
			s.dispatcher.Remove(name)
			s.states.remove(name, append(s.states.earlierDirs(segments[:f.epochs], name), f.dir)...)
			s.opts.Logger.Info("application removed", "app", name)
		}
		if _, unsupported := s.opts.Catalog.Runs(last, name); f.dir != s.states.dir(segments, name) || f.foreign && unsupported == nil { // also after a skip or an upgrade
			s.set(name, nil, nil)
			delete(failed, name)
		}
	}
	for name := range last.Apps {
		_, runs := open[name]
		if _, fails := failed[name]; !runs && !fails {
			s.start(segments, name)
		}
	}
	return segments
}

// auxiliary reports whether an application only serves the others. It has little to do, so it would hide
// a node that lags.
func auxiliary(name string) bool { return name == access.App || name == consensus.AppAtomic }

// setPace updates s.pace. The caller holds s.changing.
func (s *Supervisor) setPace() {
	open := s.Running()
	maps.DeleteFunc(open, func(name string, _ Instance) bool { return auxiliary(name) })
	all := slices.Collect(maps.Values(open))
	if slices.ContainsFunc(all, func(r Instance) bool { return r.Kind.Essential }) {
		all = slices.DeleteFunc(all, func(r Instance) bool { return !r.Kind.Essential })
	}
	s.pace.Store(&all)
}

// start opens an application and adds it to the dispatcher. If that fails, start records the error.
// It ends the node for an essential application, or for a state of another version. The caller holds
// s.changing.
func (s *Supervisor) start(segments []consensus.Segment, name string) {
	r := Instance{epochs: len(segments), From: consensus.FirstOf(segments, name), dir: s.states.dir(segments, name), caughtUp: s.log.Status().Tail - 1}
	var unsupported error
	r.Kind, unsupported = s.opts.Catalog.Runs(segments[len(segments)-1].Spec, name) // followSegments decides whether that ends the node
	err := unsupported
	if slices.Contains(s.opts.Without, name) {
		err = ErrWithout
	} else if err == nil {
		err = s.open(segments, &r)
	}
	if err == nil {
		s.set(name, &r, nil)
		s.opts.Logger.Info("application", "app", name, "lsn", uint64(r.From))
		return
	}
	f := failure{err: fmt.Errorf("application %s cannot be opened: %w", name, err), dir: r.dir, from: r.From, epochs: r.epochs, seen: r.caughtUp + 1, foreign: unsupported != nil}
	if errors.Is(err, ErrWithout) || errors.Is(err, errRebuild) || errors.Is(err, apps.ErrStopped) {
		f.err = fmt.Errorf("application %s does not run: %w", name, err)
	}
	if s.set(name, nil, &f); unsupported == nil && (r.Kind.Essential || errors.Is(err, consensus.ErrVersion)) {
		s.opts.Fail(s.states.unopenable(name, r.dir, f.err))
	} else {
		s.opts.Logger.Error("application does not run", "app", name, "err", err)
	}
}

// ErrWithout is the failure of an application that Options.Without names.
var ErrWithout = errors.New("the node was started without it")

// open completes r, which has the kind and the place of an application.
func (s *Supervisor) open(segments []consensus.Segment, r *Instance) (err error) {
	kind := r.Kind
	r.earlier = s.states.earlierDirs(segments, kind.Name)
	if err := s.states.adopt(segments, kind.Name); err != nil {
		return err
	}
	if err := s.states.prepareDir(kind, r.dir); err != nil {
		return err
	}
	local, err := s.states.localDir(kind)
	if err != nil {
		return err
	}
	opts := apply.OptionsOf(kind)
	opts.Segments, opts.Trail = segments, s.trail.Of(kind.Name)
	if note := recoveryNote(filepath.Join(r.dir, recoveryFile)); !kind.Essential && s.opts.Stopped {
		opts.Recoveries = keptNote{note}
	} else if !kind.Essential && s.opts.Home != "" {
		if r.marker, err = openMarker(r.dir, kind.Name, s.opts.Version, s.turn); err != nil {
			return err
		}
		opts.Applying, opts.Recoveries = r.marker.set, note
	}
	damaged, report := context.WithCancelCause(context.Background())
	r.metrics = s.metricsOf(kind.Name)
	defer func() {
		if err != nil {
			r.metrics.unregisterAll()
		}
	}()
	r.App, err = s.states.open(kind, r.dir, local, r.metrics, report)
	r.marker.opened()
	if err != nil {
		return errors.Join(err, r.marker.close())
	}
	server, serves := r.App.(apps.Server)
	if _, listens := r.App.(apps.Listener); serves != (kind.Path != "") || listens != (kind.Port != nil) {
		err = errors.New("set Kind.Path exactly for an apps.Server, and Kind.Port exactly for an apps.Listener")
	} else if r.App.Applied() < r.From-1 {
		err = r.App.Advance(context.Background(), r.From-1)
	}
	if err == nil && kind.Essential {
		err = s.checkPayloads(r)
	}
	if err == nil {
		r.Applier, err = s.dispatcher.Add(kind.Name, r.App, opts)
	}
	if err != nil {
		return errors.Join(err, r.App.Close(), r.marker.close())
	}
	applier := r.Applier
	context.AfterFunc(damaged, func() { applier.Fail(context.Cause(damaged)) })
	r.Handler = sync.OnceValue(func() http.Handler { return server.Handler(applier) })
	return nil
}

// closeTimeout is how long the node waits until a failed application is closed. It may hold its
// locks for ever.
const closeTimeout = 5 * time.Second

// retire stops and closes an application, and records why. The caller holds s.changing.
func (s *Supervisor) retire(r Instance) {
	name := r.Kind.Name
	r.Applier.Stop(nil)
	f := failure{r.Applier.Err(), r.dir, r.From, r.Applier.Applied(), r.Applier.Durable(), r.epochs, s.log.Status().Tail, true, false}
	if f.err == nil { // the dispatcher has not begun to apply
		s.dispatcher.Remove(name)
		f.err = apps.ErrStopped
	}
	s.set(name, nil, &f)
	r.metrics.unregisterAll()
	closed := make(chan error, 1)
	go func() { closed <- r.close() }()
	select {
	case err := <-closed:
		if err != nil {
			s.opts.Logger.Warn("cannot close an application", "app", name, "err", err)
		}
	case <-time.After(closeTimeout):
		s.opts.Logger.Warn("an application does not close", "app", name)
	}
}

// close closes an application that has left the dispatcher, unless its Apply may still run.
func (r Instance) close() (err error) {
	if errors.Is(r.Applier.Err(), apply.ErrHangs) {
		return nil
	}
	defer contain(r.Kind, &err)
	return errors.Join(r.marker.close(), r.App.Close())
}

// closeApps closes the applications after the dispatcher has ended.
func (s *Supervisor) closeApps() error {
	s.changing.Lock()
	defer s.changing.Unlock()
	open := s.Running()
	var errs []error
	for name, r := range open {
		s.set(name, nil, nil)
		r.metrics.unregisterAll()
		errs = append(errs, r.close())
	}
	return errors.Join(errs...)
}

// contain is deferred. It turns a panic of an application into a consensus.ErrCorrupt, because stores
// panic on damaged files. The panic of an essential application goes on, to disk.Guard.
func contain(kind apps.Kind, err *error) {
	if kind.Essential {
		return
	}
	if p := recover(); p != nil {
		*err = fmt.Errorf("%w: panic: %v", consensus.ErrCorrupt, p)
	}
}

// watchEssential returns the error with which an essential application stops, or nil when ctx ends.
// After an apply.Rollback, it prepares the application's return, and the caller opens the node again.
func (s *Supervisor) watchEssential(ctx context.Context, r Instance) error {
	select {
	case <-r.Applier.Done():
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil
	}
	back, ok := errors.AsType[*apply.Rollback](r.Applier.Err())
	if _, inLog := errors.AsType[*consensus.CorruptError](r.Applier.Err()); !ok && !inLog && errors.Is(r.Applier.Err(), consensus.ErrCorrupt) {
		return s.states.markDamaged(r.dir, r.Applier.Err())
	} else if !ok {
		return r.Applier.Err()
	}
	s.opts.Logger.Warn("the application returns to the end of the recovered log", "app", r.Kind.Name, "lsn", uint64(back.LSN))
	if s.opts.Home != "" {
		names, err := snapshot.After(s.opts.Home.SnapshotsDir(), back.LSN+1)
		if err = errors.Join(err, snapshot.SetAside(s.opts.Home.SnapshotsDir(), names)); err != nil {
			return err
		}
	}
	return cmp.Or(back.Store(), error(back))
}

// recoveryFile lies in an application's directory in networks that were recovered.
const recoveryFile = "RECOVERY"

// A recoveryNote is an apply.RecoveryNote in a file, in hexadecimal. Its errors only make the next start
// compare the state with the log again.
type recoveryNote string

func (path recoveryNote) Load() (identity consensus.Digest) {
	if text, err := os.ReadFile(string(path)); err != nil || identity.UnmarshalText(text) != nil {
		return consensus.Digest{}
	}
	return identity
}

func (path recoveryNote) Store(identity consensus.Digest) {
	_ = os.WriteFile(string(path), []byte(identity.String()), 0o600)
}

// A keptNote is the note of a stopped node. Only a start changes it.
type keptNote struct{ recoveryNote }

func (keptNote) Store(consensus.Digest) {}
