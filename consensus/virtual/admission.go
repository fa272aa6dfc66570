package virtual

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// This file admits new disks to the first segment of the log. "New disks" in doc.go has the
// protocol and its proof.

// Admit answers another member of the first segment that has a new disk. The caller has
// authenticated the member's key. nil: this node has not seen the member with another disk.
// ErrOtherDisk: this node has. ErrNotMember: this node cannot know. ErrSealed: the first segment
// has ended.
func (v *Log) Admit(_ context.Context, member ed25519.PublicKey, a store.Admission) error {
	if err := v.live(); err != nil {
		return err
	}
	segments := v.store.Segments()
	m, ok := segments[0].Spec.Member(member)
	switch {
	case !ok:
		return fmt.Errorf("admit %x: %w: the first segment does not name it", []byte(member), consensus.ErrInvalid)
	case len(segments) > 1:
		return fmt.Errorf("admit %v: the first segment: %w", m, consensus.ErrSealed)
	}
	if err := v.store.Admit(m.ID, a.Disk, a.Bind); err != nil {
		return fmt.Errorf("admit %v: %w", m, err)
	}
	v.applicant.hurry()
	return nil
}

// An applicant is the state of this node's application while other members do not know its disk.
type applicant struct {
	visited chan struct{}          // holds a token if another member has asked, and so is up
	waits   atomic.Pointer[string] // why this node still waits; nil: not yet known
}

func (a *applicant) hurry() { wait.Notify(a.visited) }

// next waits until the members should be asked again. It returns false if ctx has ended.
func (a *applicant) next(ctx context.Context, pause *time.Duration, limit time.Duration) bool {
	t := time.NewTimer(*pause)
	defer t.Stop()
	select {
	case <-a.visited:
		*pause = minBackoff
	case <-t.C:
		*pause = min(2**pause, limit)
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Longest pauses between two rounds of questions, before and after this node is admitted.
const (
	maxApplyPause = 250 * time.Millisecond
	maxTellPause  = 5 * time.Second
)

// apply applies for the admission of a new disk to the first segment, and then tells the remaining
// members about the disk. It returns when all members know the disk, or the segment has ended.
func (v *Log) apply(ctx context.Context) {
	seg := v.store.Segments()[0]
	if v.opts.Self == nil || v.opts.Peers == nil || seg.Spec.AdmissionQuorum() == 0 {
		return
	}
	disk, is, err := v.store.Disk()
	if err == nil && is == store.DiskNew {
		is, err = v.applyFor(ctx, seg, disk)
	}
	if err == nil && is == store.DiskAdmitted {
		err = v.tellOthers(ctx, seg, disk)
	}
	if err != nil && ctx.Err() == nil {
		v.logger.Error("admission of this node's disk", "disk", disk, "err", err)
	}
}

// applyFor asks the other members until enough have stored the disk's name or refused it.
func (v *Log) applyFor(ctx context.Context, seg consensus.Segment, disk store.Disk) (store.DiskState, error) {
	others, want := v.others(seg), seg.Spec.AdmissionQuorum()
	told, quorum := false, "members"
	if len(seg.Spec.Servers) > 0 {
		quorum = "members and log servers"
	}
	for pause := minBackoff; ; {
		// Ask without Bind until enough members are up. So a disk that is abandoned before the
		// network begins leaves no trace.
		got := v.askAdmission(ctx, others, want, store.Admission{Disk: disk})
		if got.granted >= want {
			got = v.askAdmission(ctx, others, want, store.Admission{Disk: disk, Bind: true})
		}
		switch _, is, err := v.store.Disk(); {
		case err != nil || is != store.DiskNew: // the segment has ended, and this node follows the log
			return is, err
		case got.granted >= want:
			return store.DiskAdmitted, v.decideDisk(seg, store.DiskAdmitted)
		case got.refused > seg.Spec.MaxByzantine():
			v.logger.Error("the other members know this node with another disk; this one must not vote", "disk", disk, "err", errors.Join(got.errs...))
			return store.DiskRefused, v.decideDisk(seg, store.DiskRefused)
		}
		waits := fmt.Sprintf("the disk is new: before it votes, %d of the other %s must confirm that they have not seen this node with another one; %d have confirmed it (%s)",
			want, quorum, got.granted, strings.ReplaceAll(errors.Join(got.errs...).Error(), "\n", "; "))
		v.applicant.waits.Store(&waits)
		if !told && pause >= maxApplyPause {
			told = true
			v.logger.Warn("waiting to be admitted", "segment", seg.Epoch, "err", waits)
		}
		if !v.applicant.next(ctx, &pause, maxApplyPause) {
			return store.DiskNew, ctx.Err()
		}
	}
}

// decideDisk stores the result of an application, and reopens the segment's loglet: the engine, if
// the disk was admitted.
func (v *Log) decideDisk(seg consensus.Segment, is store.DiskState) error {
	if err := v.store.SetDiskState(is); err != nil {
		return err
	}
	v.tell(func(in *SwitchInputs) {
		if _, waits := v.switching.engines[seg.Epoch].(lobby); waits {
			in.Reopen = seg.Epoch
		}
	})
	return nil
}

// tellOthers asks the other members to store the disk's name, until all have. Each member that has
// stored it helps to keep out another disk of this node.
func (v *Log) tellOthers(ctx context.Context, seg consensus.Segment, disk store.Disk) error {
	others := v.others(seg)
	for pause := minBackoff; ; {
		got := v.askAdmission(ctx, others, len(others), store.Admission{Disk: disk, Bind: true})
		others = slices.DeleteFunc(others, func(m consensus.Member) bool { return slices.Contains(got.by, m.ID) })
		if len(others) == 0 {
			return v.store.SetDiskState(store.DiskKnown)
		}
		if len(v.store.Segments()) > 1 || !v.applicant.next(ctx, &pause, maxTellPause) {
			return nil
		}
	}
}

// others returns the nodes that admit this node's disk: the other members, and the log servers.
func (v *Log) others(seg consensus.Segment) []consensus.Member {
	return slices.DeleteFunc(seg.Spec.Nodes(), v.isSelf)
}

// admissionAnswers are the answers of one round.
type admissionAnswers struct {
	granted, refused int
	by               []uint64 // ids of the members that granted
	errs             []error  // of the other members
}

// askAdmission asks members at the same time. It returns when enough members have granted, all have
// answered, or askTimeout has passed.
func (v *Log) askAdmission(ctx context.Context, members []consensus.Member, enough int, a store.Admission) (got admissionAnswers) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	type answer struct {
		member consensus.Member
		err    error
	}
	answers := make(chan answer, len(members))
	for _, m := range members {
		v.wait.Go(func() { answers <- answer{m, v.opts.Peers.Admit(ctx, m, a)} })
	}
	for range members {
		switch from := <-answers; {
		case from.err == nil:
			got.by = append(got.by, from.member.ID)
			if got.granted++; got.granted == enough {
				return got
			}
		default:
			if errors.Is(from.err, consensus.ErrOtherDisk) {
				got.refused++
			}
			got.errs = append(got.errs, fmt.Errorf("%v: %w", from.member, from.err))
		}
	}
	return got
}

// A lobby serves the first segment while this node's disk waits to be admitted. Appends wait too,
// until the engine replaces the lobby.
type lobby struct {
	*store.Replica
	applicant *applicant
}

// openLobby returns a lobby if this node's disk must be admitted before it may order in the
// segment, otherwise nil. ErrNotMember if the disk was refused.
func (v *Log) openLobby(seg consensus.Segment) (engine.Loglet, error) {
	if seg.Epoch != 1 || v.opts.Self == nil || v.opts.Peers == nil || seg.Spec.AdmissionQuorum() == 0 {
		return nil, nil
	}
	switch _, is, err := v.store.Disk(); {
	case err != nil:
		return nil, err
	case is == store.DiskRefused:
		return nil, fmt.Errorf("%w: the other members have seen this node with another disk; this disk must not vote, because it lacks the node's earlier votes", consensus.ErrNotMember)
	case is != store.DiskNew:
		return nil, nil
	}
	r, err := v.store.Replica(seg.Epoch)
	if err != nil {
		return nil, err
	}
	return lobby{r, &v.applicant}, nil
}

func (l lobby) wait(ctx context.Context) error {
	select {
	case <-l.Done():
		return consensus.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l lobby) Append(ctx context.Context, r consensus.Record) (consensus.Offset, error) {
	if err := r.Validate(); err != nil {
		return 0, err
	}
	return 0, l.wait(ctx)
}

func (l lobby) Tail(ctx context.Context, c consensus.Consistency) (consensus.Tail, error) {
	if c == consensus.Consistent {
		return consensus.Tail{}, l.wait(ctx)
	}
	return l.Replica.Tail()
}

func (l lobby) Status() consensus.LogletStatus {
	s := l.Replica.Status(l.Segment().Spec.Engine, nil)
	if s.State == consensus.StateOrdering {
		s.State = consensus.StateJoining
	}
	if waits := l.applicant.waits.Load(); waits != nil {
		s.Problem = *waits
	}
	return s
}

func (l lobby) Close() error {
	l.Replica.Close()
	return nil
}
