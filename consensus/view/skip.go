package view

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ledgerd/consensus"
)

// SkipParam is a parameter that every application has, unless it is Unbatched: the LSN of a record that
// the application passes over on all replicas, because it cannot apply it. Administrators sign it
// with the spec of the next segment, so a replica knows it before it plays the record.
const SkipParam = "skip"

// ForceSuffix follows the LSN in a value of SkipParam, if the members are to skip the record although
// they have applied later ones. The replay may then refuse commands that were acknowledged.
const ForceSuffix = ",force"

// ParseSkip reads a value of SkipParam.
func ParseSkip(value string) (consensus.LSN, error) {
	lsn, err := strconv.ParseUint(strings.TrimSuffix(value, ForceSuffix), 10, 64)
	if err != nil || lsn == 0 {
		return 0, fmt.Errorf("%w: %s: %q is not an lsn", consensus.ErrInvalid, SkipParam, value)
	}
	return consensus.LSN(lsn), nil
}

// Skipped returns the LSNs that an application passes over, in the order of the segments that say
// so.
func Skipped(chain []consensus.Segment, app string) (all []consensus.LSN) {
	for _, s := range skipsOf(chain, app) {
		all = append(all, s.lsn)
	}
	return all
}

type skip struct {
	lsn, base consensus.LSN // base is that of the segment with the parameter
	forced    bool
}

type skips []skip

func skipsOf(chain []consensus.Segment, app string) (all skips) {
	for _, seg := range chain {
		raw, plays := seg.Spec.Apps[app]
		if !plays {
			all = nil // a later segment adds it anew
		}
		params, err := DecodeParams(raw)
		if err != nil {
			continue
		}
		if lsn, err := ParseSkip(params[SkipParam]); err == nil {
			all = append(all, skip{lsn, seg.Base, strings.HasSuffix(params[SkipParam], ForceSuffix)})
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

func (p *Player) warnSkipped(lsn consensus.LSN) {
	p.host.opts.Logger.Warn("record skipped, as the administrators decided", "app", p.name, "lsn", uint64(lsn))
}

// Replaces reports whether segment i of chain ends the state that an application had before: by a removal
// or by a skip.
func Replaces(chain []consensus.Segment, i int, app string) bool {
	return i > 0 && chain[i-1].Spec.Plays(app) && (!chain[i].Spec.Plays(app) || skipsOf(chain[i:i+1], app) != nil)
}

// ReplacedAt returns the epoch that has removed an application after an entry, or has skipped that entry or
// an earlier one; 0 if there is none. Only an earlier state could vote on the entry.
func ReplacedAt(chain []consensus.Segment, app string, lsn consensus.LSN) consensus.Epoch {
	for i, seg := range chain {
		if seg.Base > lsn && Replaces(chain, i, app) && (!seg.Spec.Plays(app) || skipsOf(chain[i:i+1], app)[0].lsn <= lsn) {
			return seg.Epoch
		}
	}
	return 0
}

// Continues reports whether a state of an application at lsn can continue in the last segment of
// chain. It cannot if the application was added later, or if the state has a record that the
// administrators have skipped later.
func Continues(chain []consensus.Segment, app string, lsn consensus.LSN) bool {
	first := consensus.FirstOf(chain, app)
	if first == 0 || lsn+1 < first {
		return false
	}
	passed := len(Skipped(consensus.ChainAt(chain, lsn), app))
	return !slices.ContainsFunc(Skipped(chain, app)[passed:], func(skipped consensus.LSN) bool { return skipped <= lsn })
}

// StateName names the state of an application in the last segment of chain. An application gets
// another name when it is added again, and with each skip. Only states of one name can be compared.
func StateName(chain []consensus.Segment, app string) string {
	name := fmt.Sprintf("%s-%d", app, consensus.FirstOf(chain, app))
	if skipped := len(Skipped(chain, app)); skipped > 0 {
		name += fmt.Sprintf("-%d", skipped)
	}
	return name
}
