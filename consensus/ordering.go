package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Ordering returns the reason why the node cannot append records, or nil. An election is a reason
// too. spec belongs to the last segment, and describe returns its engine's words.
func (s Status) Ordering(spec Spec, describe func(Spec) Terms) error {
	switch l := s.Loglet; {
	case s.Problem != "":
		return fmt.Errorf("the log does not order: %s", s.Problem)
	case l.State == StateOrdering, l.State == StateSealed: // sealed: the next segment is opening
		return nil
	case l.State == StateElecting:
		return electing(l, spec, describe(spec))
	case l.State == StateJoining:
		return fmt.Errorf("this node does not order yet: %s", cmp.Or(l.Problem, "the disk is new, and the other members have not confirmed it yet"))
	case l.State == StateTrimmed:
		return errors.New("the other nodes have trimmed the next entries; this node waits for a newer snapshot that enough members confirm")
	case l.State != StateFollowing:
		return fmt.Errorf("the log does not order: its engine is %s", l.State)
	case l.Problem != "":
		return fmt.Errorf("the log cannot be followed: %s", l.Problem)
	case l.Leader == 0:
		return errors.New("the log does not order: this observer reaches no member with a quorum")
	}
	return nil
}

// electing returns the error of a log without a leader. It names the missing nodes.
func electing(s LogletStatus, spec Spec, terms Terms) error {
	if spec.Quorums.Hosted {
		return errors.New("the log does not order on this node: " + s.Problem)
	}
	var missing []string
	for _, m := range s.Members {
		if m.State == MemberMissing {
			missing = append(missing, spec.NameOf(m.ID))
		}
	}
	slices.Sort(missing)
	why := "no leader is known; it needs " + terms.Needs
	if len(missing) > 0 {
		why = fmt.Sprintf("it needs %s; missing: %s", terms.Needs, strings.Join(missing, ", "))
	}
	if s.Problem != "" {
		why += "; " + s.Problem
	}
	return errors.New("the log does not order on this node: " + why)
}
