package virtual

import (
	"context"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// Peers is how a Log calls the other nodes of the network. Package peer implements it. The
// Log verifies the answers, except where the segment's fault model rules out lies.
type Peers interface {
	// SegmentEnds asks the members of seg and all other known nodes how seg has ended. It returns
	// at most one Seal and one recovery, that with the highest count, both verified
	// (SegmentEnd.Verify). The result is empty if no node that answered knows an end. It is an
	// error if no node answered. Only if a quorum of seg's members has another version is the error
	// an ErrVersion; this node then stops.
	SegmentEnds(ctx context.Context, seg consensus.Segment) ([]consensus.SegmentEnd, error)
	// StartAttestation calls Log.StartAttestation on a member of seg: its attestation that the
	// segment has begun.
	StartAttestation(ctx context.Context, m consensus.Member, seg consensus.Segment) (consensus.StartAttestation, error)
	// Prepare calls Log.Prepare on a member of the next segment, or asks one of its log servers for
	// its attestation. ErrUnknownNode if this node has no right to call that node.
	Prepare(ctx context.Context, m consensus.Member, p consensus.Prepare) (consensus.Ready, error)
	// Admit calls Log.Admit on a member of the first segment, or asks one of its log servers, with
	// this node's key: has that node seen this node with another disk?
	Admit(ctx context.Context, m consensus.Member, a store.Admission) error
	// Status calls Log.Status on a member.
	Status(ctx context.Context, m consensus.Member) (consensus.Status, error)
}

// An Application describes the application above the log. Nil functions stand for an application
// without state that applies every entry at once.
type Application struct {
	// Applied returns the LSN up to which the application has applied the log.
	Applied func() consensus.LSN
	// StateHash returns a hash of the application's state after an LSN. Replicas with equal
	// state hashes have the same history. ErrUnwritten if the application has not applied the LSN;
	// ErrTrimmed if the application has forgotten the state.
	StateHash func(consensus.LSN) (consensus.Digest, error)
	// LastEntry returns the LSN of the last entry that has changed the state hash. Members report it when
	// the application is idle. Nil: the last entry of any application.
	LastEntry func() consensus.LSN
	// ValidSpec returns what is wrong with a segment's applications (Spec.Apps, Spec.Rules), or nil.
	// It is called before a segment is proposed or prepared, but not after the Seal.
	ValidSpec func(consensus.Spec) error
	// Fit returns why this node cannot run the applications of the next segment, as a member or alone, or nil.
	Fit func(ctx context.Context, next consensus.Segment) error
	// CanRun returns why this program cannot run the stored segments, or nil. Open calls it before
	// any engine starts, and returns its error.
	CanRun func([]consensus.Segment) error
}

func (a Application) validSpec(s consensus.Spec) error {
	if a.ValidSpec == nil {
		return nil
	}
	return a.ValidSpec(s)
}

func (a Application) stateHash(lsn consensus.LSN) (consensus.Digest, error) {
	if a.StateHash == nil {
		return consensus.Digest{}, nil
	}
	return a.StateHash(lsn)
}
