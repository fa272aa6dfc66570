package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Consistency says which appends a Tail must reflect.
type Consistency int

const (
	// Fast returns what this node holds, without asking others: a lower bound of the tail.
	Fast Consistency = iota
	// Consistent asks the engine's quorum. The tail lies after every append that was acknowledged
	// on any node before the call.
	Consistent
)

// A Tail is the first unwritten offset of a loglet. Once it is Sealed, the offset never changes
// again (invariant 6).
type Tail struct {
	Offset Offset
	Sealed bool
}

// LogletStatus is a loglet's state on this node.
type LogletStatus struct {
	Engine string
	Epoch  Epoch
	State  string // a state listed below, or the engine's own
	Tail   Offset
	Sealed bool

	Leads  bool   // this node proposes what is ordered next
	Leader uint64 // id of the member that does, as far as this node knows; 0: unknown, or this node has no members
	// Awaits is the first LSN that this node still receives from the engine, if its State is
	// StateTrimmed: a snapshot to go on from must end before it. 0: any later snapshot will do.
	Awaits LSN
	// Keep is the first entry that this node must keep, with its payload, because too few members
	// have it yet. 0: any entry may go. Other nodes are not told.
	Keep    LSN
	Members []MemberStatus // in the order of Spec.Nodes; empty if this node orders alone, or observes

	// Texts for people.
	Problem string            // why the loglet does not order, or does not follow; "": nothing is known
	Warning string            // what an operator should look into, such as evidence that a member lies
	Detail  map[string]string // whatever else the engine tells, such as its term and the lengths of its queues
}

// MemberStatus is what a node knows of a member or log server of its segment.
type MemberStatus struct {
	ID      uint64
	State   string // MemberPresent, …
	Applied uint64 // the member's position, as the engine counts it
	Detail  string // for people: whatever else the engine knows of the member
}

// States of a member.
const (
	MemberPresent = "present"
	MemberHangs   = "disk hangs" // present, and cannot write
	MemberMissing = "missing"    // not heard of
	MemberUnknown = "unknown"    // this node does not hear of the member; the leader does
)

// States of a loglet that all engines share.
const (
	StateOrdering  = "ordering"
	StateElecting  = "electing"  // no leader or quorum is known; at most 2 s after a partition
	StateFollowing = "following" // this node observes; Leader is 0 unless it reaches a member that orders
	StateJoining   = "joining"   // the new disk waits for the other members to admit it
	StateTrimmed   = "trimmed"   // the others trimmed the next entry: this node needs a snapshot
	StateOutdated  = "outdated"  // others have a later segment; how this one ended is not known yet
	StateSealed    = "sealed"
	StateFailed    = "failed"
	StateClosed    = "closed"
)

// A Role is a node's role in a segment.
type Role int

const (
	// Orders: the node runs the segment's engine.
	Orders Role = iota
	// Observes: the node follows the members' log, and sends them its appends.
	Observes
)

func (r Role) String() string { return [...]string{"orders", "observes"}[r] }

// Status is the log's state on this node.
type Status struct {
	NetworkID NetworkID
	Version   string // of the node's program, for people
	Epoch     Epoch  // of the last segment
	Base      LSN    // of that segment
	Engine    string
	Tail      LSN // first unwritten LSN on this node
	Applied   LSN // the last LSN that all applications of this node have applied
	Trimmed   LSN
	Loglet    LogletStatus
	// Started: this node knows that the members of the last segment have begun to order.
	Started bool
	// Role of this node in the last segment: "orders" or "observes".
	Role string
	// Prepared are the identities of the requested epochs that this node has prepared for.
	Prepared []Digest
	// Dissent maps the members that report another history than this node's to the LSN of their last
	// report.
	Dissent map[uint64]LSN
	// Cuts are the cut links between the nodes of the last segment, as far as this node knows.
	Cuts []CutLink
	// Notice says why this node observes a segment that names it as a member; empty otherwise.
	Notice string
	// Problem says why the last segment's engine is not running, or why its members do not begin to
	// order; empty otherwise.
	Problem string
	// Health is zero, except in the answer of another node.
	Health Health
}

// A CutLink says that one node of a segment gets no answer from another node on their direct
// connection. The fields are ids of members or log servers.
type CutLink struct {
	From, To uint64
	Relay    uint64 // carries the frames instead; 0: no node does, perhaps because To is down
}

// Ordering returns the reason why the node cannot append records, or nil. An election is a reason
// too. spec belongs to the last segment, and describe returns its engine's words.
func (s Status) Ordering(spec Spec, describe func(Spec) Guarantees) error {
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
func electing(s LogletStatus, spec Spec, guarantees Guarantees) error {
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
	why := "no leader is known; it needs " + guarantees.Needs
	if len(missing) > 0 {
		why = fmt.Sprintf("it needs %s; missing: %s", guarantees.Needs, strings.Join(missing, ", "))
	}
	if s.Problem != "" {
		why += "; " + s.Problem
	}
	return errors.New("the log does not order on this node: " + why)
}

// MaxInterval bounds Env.Interval. It is far below the default election timeout, after which
// members repeat their appends.
const MaxInterval = 200 * time.Millisecond
