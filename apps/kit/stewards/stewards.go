package stewards

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"ledgerd/consensus"
)

// maxStewards is the largest number of stewards of all organisations together.
const maxStewards = 256

// A Steward is an account that administers for an organisation.
type Steward struct {
	Account      [20]byte
	Organisation string
}

// Of returns the valid stewards in the order of the spec. The error is a consensus.ErrInvalid for the
// first account that is malformed, zero, repeated or beyond maxStewards.
func Of(s consensus.Spec) (all []Steward, err error) {
	for _, o := range s.Organisations {
		for _, text := range o.Accounts {
			digits, prefixed := strings.CutPrefix(text, "0x")
			var problem string
			switch raw, malformed := hex.DecodeString(digits); {
			case !prefixed || malformed != nil || len(raw) != 20:
				problem = "is not 0x with 40 hexadecimal digits"
			case [20]byte(raw) == [20]byte{}:
				problem = "is the zero address"
			case Has(all, [20]byte(raw)):
				problem = "is listed twice"
			case len(all) == maxStewards:
				problem = fmt.Sprintf("is one too many; all organisations together list at most %d", maxStewards)
			default:
				all = append(all, Steward{[20]byte(raw), o.Name})
				continue
			}
			err = cmp.Or(err, fmt.Errorf("%w: the account %.64q of %s %s", consensus.ErrInvalid, text, o.Name, problem))
		}
	}
	return all, err
}

// Has reports whether an account is among the stewards.
func Has(all []Steward, account [20]byte) bool {
	return slices.ContainsFunc(all, func(s Steward) bool { return s.Account == account })
}

// A Step is what happens on the chain at the base of a segment, in the order of the fields.
type Step struct {
	DismissAll bool      // all administrators of the whole chain lose that right
	Dismissed  []Steward // lose every right to administer
	// Founder was the only organisation so far, and gets all accounts that belong to none. It may be "".
	Founder string
	// Leavers are organisations whose accounts lose all rights, and go to consensus.Spec.HeirOf.
	Leavers []string
	// Appointed may send, deploy and administer: the whole chain if Sole, or else their organisation's accounts.
	Appointed []Steward
	Sole      bool
}

// Between returns the step from one spec to the next.
func Between(last, next consensus.Spec) Step {
	step, wasSole := Step{Sole: len(next.Organisations) == 1}, len(last.Organisations) == 1
	if step.Sole && len(last.Organisations) == 0 {
		return step // the upgrade of a network with one owner
	}
	was, _ := Of(last) // invariant 2
	will, _ := Of(next)
	for _, o := range last.Organisations {
		if _, stays := next.Organisation(o.Name); !stays {
			step.Leavers = append(step.Leavers, o.Name)
		}
	}
	for _, s := range was {
		if !Has(will, s.Account) {
			step.Dismissed = append(step.Dismissed, s)
		}
	}
	for _, s := range will {
		if wasSole != step.Sole || !slices.Contains(was, s) {
			step.Appointed = append(step.Appointed, s)
		}
	}
	if wasSole && (!step.Sole || step.Leavers != nil) && len(was)+len(will) > 0 {
		step.Founder = last.Organisations[0].Name
	}
	step.DismissAll = ofSeveral(will) && !ofSeveral(was) ||
		step.Founder != "" && len(was) > 0 ||
		step.Leavers != nil && len(will) > 0 // nobody knows which administrators' keys a leaver holds
	return step
}

// ofSeveral reports whether a result of Of has stewards of several organisations.
func ofSeveral(all []Steward) bool {
	return len(all) > 0 && all[0].Organisation != all[len(all)-1].Organisation
}
