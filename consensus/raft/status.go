package raft

import (
	"slices"

	"ledgerd/consensus/leader"

	"context"
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

var roles = map[raft.StateType]string{
	raft.StateFollower: "follower", raft.StatePreCandidate: "pre-candidate", raft.StateCandidate: "candidate", raft.StateLeader: leader.RoleLeader,
}

// Status implements leader.Driver.
func (d *driver) Status() *leader.Status {
	s := d.node.Status(d.reportedLag(), d.hangs())
	s.Role, s.Term, s.Committed, s.Elections = roles[d.role], d.term, d.commit, d.elections
	if i := d.install; i != nil {
		s.Installing, s.Awaits, s.Missing = true, i.next, i.unserved
	}
	if d.role == raft.StateLeader {
		d.rn.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			i := slices.IndexFunc(s.Nodes, func(n leader.NodeStatus) bool { return n.ID == id })
			s.Nodes[i].Behind = d.log.last - min(d.log.last, p.Match)
		})
	}
	return s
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
