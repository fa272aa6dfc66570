package consensus

import (
	"fmt"
	"maps"
	"slices"
)

// An upgrade is a request that raises the rules of an application (Spec.Rules), or gives a network its
// first organisations. An older program ends at the Seal. So the Seal of an upgrade needs the attestations
// of all next members, and not only of a quorum (docs/adr/029-upgrades.md).

// Upgrades reports whether s is an upgrade of last.
func (s Spec) Upgrades(last Spec) bool {
	return s.Raised(last) != nil || len(last.Organisations) == 0 && len(s.Organisations) > 0
}

// Raised returns the new rules of the applications that have lower ones in last; nil if there are none.
func (s Spec) Raised(last Spec) (rules map[string]uint32) {
	for name, version := range s.Rules {
		if last.Runs(name) && version > last.Rules[name] {
			if rules == nil {
				rules = make(map[string]uint32)
			}
			rules[name] = version
		}
	}
	return rules
}

// keepsRules returns an ErrInvalid if an application has higher rules in last. Its state may have a
// layout that the lower rules do not know.
func (s Spec) keepsRules(last Spec) error {
	if lowered := last.Raised(s); lowered != nil {
		name := slices.Min(slices.Collect(maps.Keys(lowered)))
		return fmt.Errorf("%w: application %s has rules %d, and cannot return to %d", ErrInvalid, name, last.Rules[name], s.Rules[name])
	}
	return nil
}

// MayFollow reports whether a Seal may end a segment of the spec last, and begin one of s, with the
// attestations of a set. It is MayBegin, except for an upgrade.
func (s Spec) MayFollow(last Spec, set MemberSet) bool {
	return s.MayBegin(set) && (s.keyless() || !s.Upgrades(last) || len(s.membersIn(set)) == len(s.Members))
}

// NeedsToFollow says in words which sets MayFollow.
func (s Spec) NeedsToFollow(last Spec) string {
	switch {
	case !s.Upgrades(last):
		return s.NeedsToBegin()
	case len(s.Servers) > 0:
		return "all members, because it has new rules, and " + s.NeedsToBegin()
	}
	return "all members, because it has new rules"
}
