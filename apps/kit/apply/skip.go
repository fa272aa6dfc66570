package apply

import (
	"fmt"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// Skipped returns the LSNs that an application passes over, in the order of the segments that say
// so.
func Skipped(segments []consensus.Segment, app string) (all []consensus.LSN) {
	for _, s := range skipsOf(segments, app) {
		all = append(all, s.lsn)
	}
	return all
}

type skip struct {
	lsn, base consensus.LSN // base belongs to the segment with the parameter
	forced    bool
}

// covers reports whether the state from before the skip may have voted on an entry.
func (s skip) covers(lsn consensus.LSN) bool { return s.lsn <= lsn && lsn < s.base }

type skips []skip

func skipsOf(segments []consensus.Segment, app string) (all skips) {
	for _, seg := range segments {
		raw, runs := seg.Spec.Apps[app]
		if !runs {
			all = nil // a later segment adds it anew
		}
		params, err := consensus.DecodeParams(raw)
		if err != nil {
			continue
		}
		if lsn, err := apps.ParseSkip(params[apps.SkipParam]); err == nil {
			all = append(all, skip{lsn, seg.Base, strings.HasSuffix(params[apps.SkipParam], apps.ForceSuffix)})
		}
	}
	return all
}

func (all skips) has(lsn consensus.LSN) (skipped, forced bool) {
	for _, s := range all {
		if s.lsn == lsn {
			skipped, forced = true, forced || s.forced
		}
	}
	return skipped, forced
}

func (p *Applier) warnSkipped(lsn consensus.LSN) {
	p.dispatcher.opts.Logger.Warn("record skipped, as the administrators decided", "app", p.name, "lsn", uint64(lsn))
}

// replaced returns an apps.ErrStopped once the applier has read a removal or a skip that replaces its state. Such a state
// may run on, to cast its votes. But it must not answer clients, because the next state may give other answers.
func (p *Applier) replaced() error { return p.replacedIn(p.newest.Load()) }

// replacedIn is replaced for the epoch of some limits.
func (p *Applier) replacedIn(l *limits) error {
	if l.first != p.first || l.skips > len(p.skips) {
		return fmt.Errorf("%w: a removal or a skip has replaced this state", apps.ErrStopped)
	}
	return nil
}

// Replaces reports whether segments[i] ends the state that an application had before: by a removal
// or by a skip.
func Replaces(segments []consensus.Segment, i int, app string) bool {
	return i > 0 && segments[i-1].Spec.Runs(app) && (!segments[i].Spec.Runs(app) || skipsOf(segments[i:i+1], app) != nil)
}

// ReplacedAt returns the epoch that has removed an application after an entry, or has skipped that entry or
// an earlier one; 0 if there is none. Only an earlier state could vote on the entry.
func ReplacedAt(segments []consensus.Segment, app string, lsn consensus.LSN) consensus.Epoch {
	for i, seg := range segments {
		if seg.Base > lsn && Replaces(segments, i, app) && (!seg.Spec.Runs(app) || skipsOf(segments[i:i+1], app)[0].lsn <= lsn) {
			return seg.Epoch
		}
	}
	return 0
}

// Continues reports whether a state of an application at lsn can continue in the last of the
// segments. It cannot if the application was added later, or if the state has a record that the
// administrators have skipped later.
func Continues(segments []consensus.Segment, app string, lsn consensus.LSN) bool {
	first := consensus.FirstOf(segments, app)
	if first == 0 || lsn+1 < first {
		return false
	}
	passed := len(Skipped(consensus.SegmentsAt(segments, lsn), app))
	return !slices.ContainsFunc(Skipped(segments, app)[passed:], func(skipped consensus.LSN) bool { return skipped <= lsn })
}

// StateName names the state of an application in the last segment. An application gets
// another name when it is added again, and with each skip. Only states of one name can be compared.
func StateName(segments []consensus.Segment, app string) string {
	name := fmt.Sprintf("%s-%d", app, consensus.FirstOf(segments, app))
	if skipped := len(Skipped(segments, app)); skipped > 0 {
		name += fmt.Sprintf("-%d", skipped)
	}
	return name
}
