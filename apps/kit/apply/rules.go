package apply

import (
	"cmp"
	"fmt"
	"math"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// Rules is a range of versions of an application's rules. The zero value has all versions.
type Rules struct{ Oldest, Newest uint32 }

// NewestRules is the Batch.Rules of a test whose log names no rules. It is above every version.
const NewestRules = math.MaxUint32

// Check returns a consensus.ErrVersion unless the range has a version. what names the thing that has
// this version.
func (r Rules) Check(what string, version uint32) error {
	switch {
	case r == Rules{} || r.Oldest <= version && version <= r.Newest:
		return nil
	case r.Oldest == r.Newest:
		return consensus.CheckVersion(what, version, r.Newest)
	}
	return fmt.Errorf("%w: %s has version %d, and this program has versions %d to %d", consensus.ErrVersion, what, version, r.Oldest, r.Newest)
}

// ReplayableFrom returns the least LSN of a state that a program with these rules can continue in the
// segments: the last LSN under older rules of the application, or 0 if there is none.
func (r Rules) ReplayableFrom(segments []consensus.Segment, app string) consensus.LSN {
	return r.scheduleOf(segments, app, consensus.FirstOf(segments, app)).after
}

// A schedule has the rules of one state in all epochs that the node knows.
type schedule struct {
	byEpoch []uint32 // from epoch 1 on
	// The program has the rules of the entries in (after, until].
	after, until consensus.LSN
	tooNew       error // why it lacks the rules of the entry after until
}

// scheduleOf returns the schedule of the state that began at the LSN first. A segment that names no
// rules, as in the logs of tests, has the newest.
func (r Rules) scheduleOf(segments []consensus.Segment, app string, first consensus.LSN) *schedule {
	s, removed := &schedule{until: math.MaxUint64}, false
	for i, seg := range segments {
		version := cmp.Or(seg.Spec.Rules[app], r.Newest, NewestRules)
		s.byEpoch = append(s.byEpoch, version)
		removed = removed || seg.Base >= first && !seg.Spec.Runs(app)
		if seg.Base < first || removed || s.tooNew != nil {
			continue
		}
		if err := r.Check(fmt.Sprint("the rule set of epoch ", seg.Epoch), version); err != nil && version < r.Oldest && i+1 < len(segments) {
			s.after = segments[i+1].Base - 1
		} else if err != nil {
			s.until, s.tooNew = seg.Base-1, err
		}
	}
	return s
}

// renewSchedule is called before the applier gets an entry after a Seal.
func (p *Applier) renewSchedule() {
	p.schedule.Store(p.opts.Rules.scheduleOf(p.dispatcher.log.Segments(), p.name, p.first))
}

// rulesIn returns the rules of an entry's epoch.
func (p *Applier) rulesIn(epoch consensus.Epoch) uint32 {
	if int(epoch) > len(p.schedule.Load().byEpoch) { // a recovery has begun it, without a Seal
		p.renewSchedule()
	}
	if all := p.schedule.Load().byEpoch; epoch > 0 && int(epoch) <= len(all) {
		return all[epoch-1]
	}
	return cmp.Or(p.opts.Rules.Newest, NewestRules)
}

// mayApply returns a StopError unless this program has the rules of the entries up to last that the
// application has yet to apply (invariant 9).
func (p *Applier) mayApply(last consensus.LSN) error {
	switch s, next := p.schedule.Load(), p.Applied()+1; {
	case next <= s.after:
		return &StopError{App: p.name, LSN: next, Err: fmt.Errorf(
			"%w: this program has no rules before version %d, so it needs a snapshot from lsn %d on", consensus.ErrTrimmed, p.opts.Rules.Oldest, s.after)}
	case last > s.until:
		return &StopError{App: p.name, LSN: s.until + 1, Err: s.tooNew}
	}
	return nil
}

// RulesOf returns the versions of the rules that an application has.
func RulesOf(k apps.Kind) Rules { return Rules{cmp.Or(k.OldestRules, k.Rules), k.Rules} }
