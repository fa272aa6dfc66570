package supervisor

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// This file keeps the votes on atomic entries (ADR 025) from getting lost, and says who waits for whom.

// openVotes opens this node's votes. They lie beside the applications' states, and are deleted with them.
// Without its votes, the node follows the decisions in the log.
func (s *Supervisor) openVotes() (err error) {
	dir := filepath.Join(s.opts.Dir, "votes")
	open := func() (*pebble.DB, error) { return disk.OpenPebble(dir, disk.PebbleOptions(s.opts.FS, s.failVotes)) }
	s.votes, err = votes.Open(open, s.states.exists(dir), s.opts.Fatal)
	if errors.Is(err, consensus.ErrCorrupt) {
		s.opts.Logger.Warn("the votes on atomic entries are damaged; the node follows the decisions in the log", "err", err)
		if err = errors.Join(s.opts.FS.RemoveAll(dir), disk.SyncDir(s.opts.FS, s.opts.Dir)); err == nil {
			s.votes, err = votes.Open(open, false, s.opts.Fatal)
		}
	}
	return err
}

// failVotes gets the errors of pebble. Only the next start reads the store, and finds any damage.
func (s *Supervisor) failVotes(err error) {
	if !errors.Is(err, consensus.ErrCorrupt) {
		s.opts.Fatal(err)
	}
}

// A yes is never written, so after a crash only a replay shows that this node has committed. Therefore a
// state that a removal or a skip has replaced runs on while the log lacks its votes, also after a restart.
// The node gives it up only if it fails, or if the operator deletes its directory.

// owesVotes reports whether the log may lack votes of a replaced state. The state was opened with the
// first epochs of the segments.
func (s *Supervisor) owesVotes(segments []consensus.Segment, name string, epochs int) bool {
	for i := epochs; i < len(segments); i++ {
		if apply.Replaces(segments, i, name) {
			return s.dispatcher.Undecided(name, segments[i].Base)
		}
	}
	return false
}

// lingers reports whether a replaced state has to go on, because it owes votes and can cast them.
func (s *Supervisor) lingers(segments []consensus.Segment, r Instance) bool {
	return s.owesVotes(segments, r.Kind.Name, r.epochs) && !errors.Is(r.Applier.Problem(), apply.ErrHangs)
}

// untried reports whether a state has not got to its entries, because it is left out or cannot be opened.
func (f failure) untried() bool { return !f.closed && !errors.Is(f.err, apps.ErrStopped) }

// votesLast implements apply.Options.Last.
func (s *Supervisor) votesLast(name string) bool {
	return slices.ContainsFunc(s.opts.Catalog.Apps, func(k apps.Kind) bool { return k.Name == name && k.Parts != nil && k.Parts.Last })
}

// keptState implements apply.Options.Kept.
func (s *Supervisor) keptState(name string) consensus.Epoch {
	segments := s.log.Segments()
	for i := len(segments); i > 0; i-- {
		last := i == len(segments) && segments[i-1].Spec.Runs(name) || i < len(segments) && apply.Replaces(segments, i, name)
		if last && s.states.exists(s.states.dir(segments[:i], name)) {
			return consensus.Epoch(i)
		}
	}
	return 0
}

// resume opens the application atomic, and the states that lingered when the node stopped. It does so only
// at its first call. The caller holds s.changing.
func (s *Supervisor) resume(segments []consensus.Segment) {
	first := !s.changing.resumed
	if s.changing.resumed = true; !first || !segments[len(segments)-1].Spec.Runs(consensus.AppAtomic) {
		return
	}
	s.start(segments, consensus.AppAtomic)
	for _, kind := range s.opts.Catalog.Apps {
		if kept := int(s.keptState(kind.Name)); kept > 0 && s.owesVotes(segments, kind.Name, kept) && !s.opts.Stopped {
			s.start(segments[:kept], kind.Name)
		}
	}
}

// decisionWait is how long a reconfiguration waits for decisions that are on their way.
const decisionWait = 3 * time.Second

// keepsVotes returns an error if the last segment would leave an atomic entry without an outcome.
func (s *Supervisor) keepsVotes(ctx context.Context, segments []consensus.Segment) error {
	before, next := segments[:len(segments)-1], segments[len(segments)-1].Spec
	last := before[len(before)-1]
	if !last.Spec.Runs(consensus.AppAtomic) {
		return nil
	}
	ends := !next.Runs(consensus.AppAtomic)
	if ends && s.dispatcher.Atomic() == nil {
		return fmt.Errorf("%w: a commit may be on its way; first turn commits off with --app-param atomic.enabled=false", consensus.ErrInvalid)
	}
	tail := s.log.Status().Tail
	undecided := func() bool {
		for name := range last.Spec.Apps { // after its removal, no skip could give up its open commits
			if !next.Runs(name) && s.votesLast(name) && s.dispatcher.Undecided(name, tail) {
				return true
			}
		}
		for name := range next.Apps {
			if !last.Spec.Runs(name) && s.dispatcher.Undecided(name, last.Base) {
				return true
			}
		}
		return ends && s.dispatcher.Undecided("", last.Base)
	}
	ctx, cancel := context.WithTimeout(ctx, decisionWait)
	defer cancel()
	for undecided() {
		if wait.Sleep(ctx, 10*time.Millisecond) != nil {
			return errors.New("an atomic entry still lacks the votes of an application; `log status` says who waits for whom")
		}
	}
	return nil
}

// waits reports whether an application of s.pace waits for another participant's vote.
func (s *Supervisor) waits() bool {
	pace := s.pace.Load()
	return pace != nil && slices.ContainsFunc(*pace, func(r Instance) bool { _, waits := r.Applier.Waits(); return waits })
}

// EndWaits stops the applications that wait for a vote, until ctx ends. A stopping node calls it,
// because their ports would wait for the locks that they hold. They have not failed, so the
// supervisor leaves them as they are.
func (s *Supervisor) EndWaits(ctx context.Context) {
	for range wait.Ticks(ctx, 100*time.Millisecond) {
		open := s.Running()
		for _, r := range open {
			if _, waits := r.Applier.Waits(); waits && !r.Kind.Essential {
				s.changing.Lock()
				s.changing.ending = true
				s.changing.Unlock()
				r.Applier.Stop(nil)
			}
		}
	}
}

// waitOf returns the participants that an application waits for, with advice; nil: there is no wait.
func (s *Supervisor) waitOf(p *apply.Applier) *logapi.Wait {
	w, waits := p.Waits()
	if !waits {
		return nil
	}
	var advice []string
	for _, name := range w.For {
		if one := s.adviceOn(name, w.LSN); one != "" {
			advice = append(advice, one)
		}
	}
	if advice == nil {
		advice = []string{"the wait ends when these applications get there on some member"}
	}
	return &logapi.Wait{LSN: logapi.Quantity(w.LSN), For: w.For, Advice: strings.Join(advice, "; ")}
}

// stillRuns reports whether an application with this problem works, or only waits for the participants of a commit.
func stillRuns(problem error) bool { return problem == nil || errors.Is(problem, apply.ErrWaits) }

// adviceOn returns what ends the wait for an application at an entry, or "" if it only lags.
func (s *Supervisor) adviceOn(name string, lsn consensus.LSN) string {
	open, failed := s.now()
	problem := failed[name].err
	r, runs := open[name]
	if runs {
		problem = r.Applier.Problem()
	}
	stop, stopped := errors.AsType[*apply.StopError](problem)
	replaced := apply.ReplacedAt(s.log.Segments(), name, lsn) != 0
	notice := ""
	if notifier, ok := r.App.(apply.Notifier); ok && s.votesLast(name) && stillRuns(problem) {
		notice = notifier.Notice()
	}
	switch {
	case errors.Is(problem, ErrWithout):
		return fmt.Sprintf("this node was started with --without %s; start one member without that flag", name)
	case replaced && !runs && problem != nil && failed[name].untried() && !specs.Last(s.log).Runs(name):
		return fmt.Sprintf("%s is removed, but may have voted here; mend its state, or delete %s and risk half a commit", name, failed[name].dir)
	case replaced && notice != "" && !specs.Last(s.log).Runs(name):
		return fmt.Sprintf("%s is removed, but still asks another network for the outcome; if that never answers, stop all members, delete data/apps/%s in each home, and risk half a commit", name, filepath.Base(r.dir))
	case replaced:
		return fmt.Sprintf("each member must confirm that %s has not voted there; start all members with it, and remove a lost one with `ledgerd log reconfigure --remove`", name)
	case notice != "":
		return notice
	case stillRuns(problem) && s.votesLast(name):
		return fmt.Sprintf("%s votes by the outcome of a commit in another network; `ledgerd %[1]s status` shows the open commits", name)
	case stillRuns(problem):
		return ""
	case stopped:
		return fmt.Sprintf("if %s has stopped on all nodes, run `ledgerd log reconfigure --app-param %[1]s.%s=%d`", name, apps.SkipParam, stop.LSN)
	case errors.Is(problem, apply.ErrHangs):
		return fmt.Sprintf("if %s hangs on all nodes, run `ledgerd log reconfigure --app-param %[1]s.%s=%d`", name, apps.SkipParam, open[name].Applier.Hangs())
	}
	return fmt.Sprintf("if %s runs on no node and cannot be mended, `ledgerd log reconfigure --apps -%[1]s` removes it with its data", name)
}
