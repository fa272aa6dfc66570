package supervisor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"
	"unique"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/node/snapshot"
	"ledgerd/rpc/logapi"
)

// A dry run shows what new rules would have done with the newest entries, beside the running
// applications. It replays each application twice from the same state, one replay after the other:
//
//	under the rules of the log, which must give this node's state hash
//	under the new rules, which must not fail; other outcomes are only reported
const (
	dryRunEntries    = 100_000     // of all applications
	dryRunTime       = time.Minute // of one replay; the report names the entries that it has covered
	shownDifferences = 10
)

func (d *DryRuns) dir() string { return filepath.Join(filepath.Dir(d.sup.opts.Dir), "rehearsal") }

// tryRules tries the new rules of some applications. The error says why this node cannot follow them.
func (d *DryRuns) tryRules(ctx context.Context, rules map[string]uint32) (reports []logapi.RehearsedApp, _ error) {
	for _, name := range slices.Sorted(maps.Keys(rules)) {
		report := logapi.RehearsedApp{Name: name, Differences: []logapi.Difference{}}
		if err := d.tryApp(ctx, &report, rules[name]); err != nil {
			d.sup.opts.Logger.Warn("the dry run of new rules has failed", "app", name, "rules", rules[name], "err", err)
			return reports, fmt.Errorf("dry run of rules %d of %s: %w", rules[name], name, err)
		}
		d.sup.opts.Logger.Info("dry run of new rules", "app", name, "rules", rules[name], "commands", report.Commands, "differing", report.Differing)
		reports = append(reports, report)
	}
	return reports, nil
}

// A stage is the part of the log that a dry run replays, with the application's state before it.
type stage struct {
	Instance
	file *snapshot.File // nil: the empty state
	last consensus.LSN
}

// An applied batch has what the second replay compares with the first.
type applied struct {
	stateHash consensus.Digest
	outcomes  []unique.Handle[string]
}

func (d *DryRuns) tryApp(ctx context.Context, report *logapi.RehearsedApp, rules uint32) error {
	r, runs := d.sup.Running()[report.Name]
	if !runs || !r.Applier.Checked() || r.Applier.Problem() != nil {
		report.Note = "the application does not run on this node"
		return nil
	}
	s := stage{Instance: r, last: r.Applier.Applied()}
	stateHash, err := r.Applier.StateHashAt(s.last)
	if err != nil {
		return err
	}
	if report.Note, err = d.setStage(ctx, &s); err != nil || report.Note != "" {
		return err
	}
	if report.From = logapi.Quantity(s.From); s.file != nil {
		defer s.file.Close()
		report.From = logapi.Quantity(s.file.LSN + 1)
	}

	history := make(map[consensus.LSN]applied)
	reached, replayed, err := d.replayAside(ctx, s, 0, func(b apps.Batch, a applied) { history[b.LSN()] = a })
	if err == nil && reached == s.last && replayed != stateHash {
		err = fmt.Errorf("the state hash after lsn %d is %v, and the node has %v", reached, replayed, stateHash)
	}
	if err != nil {
		return fmt.Errorf("replay under the present rules: %w", err)
	}
	end := s.last
	s.last = reached
	reached, _, err = d.replayAside(ctx, s, rules, func(b apps.Batch, a applied) { compareBatch(report, b, history[b.LSN()], a) })
	report.To = logapi.Quantity(reached)
	switch stop, stopped := errors.AsType[*apply.StopError](err); {
	case stopped && errors.Is(err, apply.ErrOtherVote):
		report.Differing++
		report.Differences = append(report.Differences, logapi.Difference{LSN: logapi.Quantity(stop.LSN), Was: "its vote on an atomic commit", Would: "the opposite vote"})
		report.Note = "the replay ends at this commit, which would have changed other applications too"
	case err != nil:
		return err
	case reached < end:
		report.Note = fmt.Sprintf("the replay has stopped after %v; the log goes on to lsn %d", dryRunTime, end)
	}
	return nil
}

// compareBatch adds the differences of one batch to a report.
func compareBatch(report *logapi.RehearsedApp, b apps.Batch, was, would applied) {
	if was.stateHash != would.stateHash && report.StateDiffers == nil {
		report.StateDiffers = new(logapi.Quantity(b.LSN()))
	}
	report.Commands += len(b.Commands)
	first := 0 // of the entry's commands
	for i, c := range b.Commands[:min(len(b.Commands), len(was.outcomes))] {
		if c.Entry != b.Commands[first].Entry {
			first = i
		}
		if was.outcomes[i] == would.outcomes[i] {
			continue
		}
		if report.Differing++; report.Differing <= shownDifferences {
			report.Differences = append(report.Differences, logapi.Difference{
				LSN: logapi.Quantity(c.Entry.LSN), Command: i - first, Was: was.outcomes[i].Value(), Would: would.outcomes[i].Value(),
			})
		}
	}
}

// setStage chooses the oldest state among the last dryRunEntries. If there is none, it makes a snapshot
// for the next dry run, and returns a note.
func (d *DryRuns) setStage(ctx context.Context, s *stage) (note string, err error) {
	name := s.Kind.Name
	least, err := d.sup.replayableFrom(name)
	if err == nil {
		err = d.checkRoom(s.Instance)
	}
	if err != nil {
		return "", err
	}
	if least = max(least, s.last-min(s.last, dryRunEntries)); least < s.From && d.beginsEmpty(s.Instance) {
		return "", nil
	} else if d.sup.snapshots == nil {
		return "this node keeps no snapshots, so it has no state to begin with", nil
	}
	for _, own := range slices.Backward(d.sup.snapshots.Of(name)) {
		if least <= own.LSN && own.LSN < s.last {
			s.file, err = d.sup.snapshots.Open(ctx, own)
			return "", err
		}
	}
	made, err := d.sup.snapshots.Make(ctx, name)
	return fmt.Sprintf("the node had no recent snapshot to begin with; the next dry run covers the entries after lsn %d", made.LSN), err
}

// beginsEmpty reports whether the log alone rebuilds an application. An imported chain needs its files too.
func (d *DryRuns) beginsEmpty(r Instance) bool {
	if _, isChain := r.App.(apply.Blockchain); !isChain {
		return true
	}
	defer d.sup.states.remove(r.Kind.Name, d.dir())
	empty, err := d.openReplica(r.Kind, d.sup.log.Segments, func(error) {})
	if err != nil {
		return false
	}
	defer empty.Close()
	first, err := r.Applier.StateHashAt(r.From - 1)
	digest, failed := empty.StateHash()
	return err == nil && failed == nil && digest == first
}

// checkRoom returns an error unless the disk has room for a copy of an application's state. A full
// disk would end the node.
func (d *DryRuns) checkRoom(r Instance) error {
	need := 2*r.FileBytes() + 2*uint64(max(0, d.sup.opts.Config.Log.Reserve)) // a copy, and perhaps a snapshot
	usage, err := d.sup.opts.FS.GetDiskUsage(r.dir)
	if err == nil && usage.AvailBytes < need {
		err = fmt.Errorf("the disk has %d MiB free, and a copy of the state needs %d MiB with the reserves", usage.AvailBytes>>20, need>>20)
	}
	return err
}

// openReplica opens an empty state beside the running one. It sees a stopped node with these segments.
func (d *DryRuns) openReplica(kind apps.Kind, segments func() []consensus.Segment, damaged func(error)) (_ apps.App, err error) {
	defer contain(kind, &err)
	if err := d.sup.states.prepareDir(kind, d.dir()); err != nil {
		return nil, err
	}
	env := d.sup.states.env(kind, d.dir(), prometheus.NewRegistry(), damaged)
	env.Offline, env.NodeKey, env.Segments, env.Service = true, nil, segments, func(string) any { return nil }
	env.Logger = env.Logger.With("rehearsal", true)
	if err := overlay(&env); err != nil {
		return nil, err
	}
	return kind.Open(env)
}

// replayAside replays a stage into a new state: under the rules of the log, or else under rules. It
// calls observe after each batch. It returns the LSN that it has reached in dryRunTime, and the state
// hash there.
func (d *DryRuns) replayAside(ctx context.Context, s stage, rules uint32, observe func(apps.Batch, applied)) (reached consensus.LSN, stateHash consensus.Digest, err error) {
	defer d.sup.states.remove(s.Kind.Name, d.dir())
	defer contain(s.Kind, &err)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	log := prefix{SharedLog: d.sup.log, last: s.last, app: s.Kind.Name, rules: rules}
	replica, err := d.openReplica(s.Kind, log.Segments, fail)
	if err != nil {
		return 0, stateHash, err
	}
	defer func() {
		if !errors.Is(err, apply.ErrHangs) { // else its Apply may still run
			err = errors.Join(err, replica.Close())
		}
	}()
	if s.file != nil {
		err = s.file.RestoreApp(ctx, s.Kind, replica, func(uint64, uint64) {})
	} else {
		err = replica.Advance(ctx, s.From-1)
	}
	if err != nil {
		return 0, stateHash, err
	}
	opts := apply.OptionsOf(s.Kind)
	opts.Observe = func(b apps.Batch, results []any) (err error) {
		var a applied
		for _, result := range results {
			a.outcomes = append(a.outcomes, unique.Make(s.Kind.OutcomeOf(result)))
		}
		a.stateHash, err = replica.StateHash()
		observe(b, a)
		return err
	}
	applying, cancel := context.WithTimeout(ctx, dryRunTime)
	defer cancel()
	if err = d.sup.replay(applying, s.Kind.Name, replica, opts, log, func(uint64, uint64) {}); errors.Is(err, apply.ErrHangs) {
		return 0, stateHash, err
	} else if applying.Err() != nil {
		err = context.Cause(ctx) // nil if only the time is over
	}
	if err == nil {
		stateHash, err = replica.StateHash()
	}
	return replica.Applied(), stateHash, err
}
