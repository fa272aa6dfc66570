package raft

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"ledgerd/consensus"
)

// DriverStatus is a member's view of itself and the others.
type DriverStatus struct {
	Leader    uint64 // 0: unknown
	Role      string // "follower", "pre-candidate", "candidate", "leader"
	Term      uint64
	Committed uint64 // raft index
	Applied   uint64 // raft index
	Queued    int    // unanswered own appends
	Proposed  int    // records that this node has proposed as a leader, and not applied
	Last      uint64 // raft index of the last entry here
	Refused   uint64 // refused frames

	Elections     uint64 // in which this node has stood, since it was opened
	LeaderChanges uint64 // to another leader than before, since then

	Installing bool
	Awaits     consensus.LSN  // if Installing: the LSN before which entries are missing
	Missing    error          // if Installing: why the entries cannot be fetched now, or nil
	Drained    bool           // sealed, and every member has applied the Seal
	Members    []MemberStatus // in the order of their ids
}

// MemberStatus is what is known of one member.
type MemberStatus struct {
	id          uint64
	recent      bool          // heard of within two election timeouts
	applied     uint64        // raft index
	match       uint64        // raft index up to which it holds the log; only the leader knows
	lag         uint64        // entries by which its application lags
	hangs       bool          // a write to its disk takes longer than an election timeout
	clockOffset time.Duration // lead of its wall clock over this node's
}

const roleLeader = "leader"

var roles = map[raft.StateType]string{
	raft.StateFollower: "follower", raft.StatePreCandidate: "pre-candidate", raft.StateCandidate: "candidate", raft.StateLeader: roleLeader,
}

// Status returns the driver's state, as of the last step.
func (d *Driver) Status() *DriverStatus {
	s := &DriverStatus{
		Leader: d.leader, Role: roles[d.role], Term: d.term, Committed: d.commit, Applied: d.log.position.Applied,
		Queued: len(d.own), Refused: d.wrong, Installing: d.install != nil, Drained: d.sealed != 0,
		Proposed: len(d.proposed), Last: d.log.last, Elections: d.elections, LeaderChanges: d.leaderChanges,
	}
	match := map[uint64]uint64{}
	if d.role == raft.StateLeader {
		d.rn.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) { match[id] = p.Match })
	}
	if i := d.install; i != nil {
		s.Awaits, s.Missing = i.next, i.unserved
	}
	for _, id := range d.voters {
		m := MemberStatus{id: id, recent: true, applied: s.Applied, match: match[id], lag: d.lag(), hangs: d.hangs()}
		if p := d.peers[id]; p != nil {
			m.recent, m.applied, m.lag, m.hangs = d.recent(p), p.applied, p.lag, p.hangs
			if p.read != 0 {
				m.clockOffset = p.clock.off(reading{d.clock.own, d.clock.own})
			}
		}
		s.Drained = s.Drained && m.applied >= d.sealed
		s.Members = append(s.Members, m)
	}
	return s
}

// detail returns what people may want to know besides the members' states.
func (s *DriverStatus) detail() map[string]string {
	return map[string]string{
		"role": s.Role, "term": strconv.FormatUint(s.Term, 10),
		"committed": strconv.FormatUint(s.Committed, 10), "applied": strconv.FormatUint(s.Applied, 10),
		"queued": strconv.Itoa(s.Queued), "refused": strconv.FormatUint(s.Refused, 10),
	}
}

// members returns the states of the members. A follower hears only from its leader.
func (s *DriverStatus) members() []consensus.MemberStatus {
	all := make([]consensus.MemberStatus, len(s.Members))
	for i, m := range s.Members {
		all[i] = consensus.MemberStatus{ID: m.id, State: consensus.MemberPresent, Applied: m.applied}
		switch {
		case !m.recent && s.Leader != 0 && s.Role != roleLeader:
			all[i].State = consensus.MemberUnknown
		case !m.recent:
			all[i].State = consensus.MemberMissing
		case m.hangs:
			all[i].State = consensus.MemberHangs
		}
		if m.recent {
			all[i].Detail = fmt.Sprintf("%d to execute, clock %v", m.lag, m.clockOffset.Round(time.Millisecond))
		}
	}
	return all
}

// end answers everything that waits, once the driver is no longer stepped.
func (d *Driver) end(late Inputs, err error) {
	for _, a := range append(d.own, late.Appends...) {
		switch {
		case a.done:
		case a.state.CompareAndSwap(waiting, taken): // never handed over
			a.Done(0, err)
		default:
			a.Done(0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err))
		}
		a.done = true
	}
	reads := append(d.reads, late.Reads...)
	for _, r := range append(d.confirmed, d.round) {
		if r != nil {
			reads = append(reads, r.reads...)
		}
	}
	for _, r := range reads {
		r.Done(err)
	}
	d.own, d.reads, d.confirmed, d.round = nil, nil, nil, nil
}

// raftPanic is the message of the raft library when it finds that something contradicts its earlier
// state.
type raftPanic string

// raftLogger forwards the raft library's messages.
type raftLogger struct{ l *slog.Logger }

func (r raftLogger) Debug(v ...any)                 { r.l.Debug("raft", "detail", fmt.Sprint(v...)) }
func (r raftLogger) Debugf(format string, v ...any) { r.at(slog.LevelDebug, format, v) }
func (r raftLogger) Info(v ...any)                  { r.l.Debug("raft", "detail", fmt.Sprint(v...)) }
func (r raftLogger) Infof(format string, v ...any)  { r.at(slog.LevelDebug, format, v) }
func (r raftLogger) Warning(v ...any)               { r.l.Warn("raft", "detail", fmt.Sprint(v...)) }
func (r raftLogger) Warningf(f string, v ...any)    { r.at(slog.LevelWarn, f, v) }
func (r raftLogger) Error(v ...any)                 { r.l.Error("raft", "detail", fmt.Sprint(v...)) }
func (r raftLogger) Errorf(format string, v ...any) { r.at(slog.LevelError, format, v) }
func (r raftLogger) Fatal(v ...any)                 { panic(raftPanic(fmt.Sprint(v...))) }
func (r raftLogger) Fatalf(format string, v ...any) { panic(raftPanic(fmt.Sprintf(format, v...))) }
func (r raftLogger) Panic(v ...any)                 { panic(raftPanic(fmt.Sprint(v...))) }
func (r raftLogger) Panicf(format string, v ...any) { panic(raftPanic(fmt.Sprintf(format, v...))) }

func (r raftLogger) at(level slog.Level, format string, v []any) {
	if r.l.Enabled(context.Background(), level) {
		r.l.Log(context.Background(), level, "raft", "detail", fmt.Sprintf(format, v...))
	}
}

var _ raft.Logger = raftLogger{}
