package kafka

import (
	"cmp"
	"context"
	"crypto/rand"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/topics"
)

// checkGroup returns an error unless the client has a level on a group with a name.
func (r *request) checkGroup(name string, level access.Level) error {
	if err := r.Check(topics.GroupResource, name, level); err != nil || name != "" {
		return err
	}
	return kerr.InvalidGroupID
}

// awaitGroup calls look after each change of a group and each second, until look is done or fails.
func (r *request) awaitGroup(ctx context.Context, name string, look func(*topics.Group) (done bool, err error)) error {
	wake := make(chan struct{}, 1)
	defer r.WatchGroup(name, wake)()
	for r.failed == nil {
		var done bool
		if err := r.ViewGroup(ctx, name, func(g *topics.Group) (err error) { done, err = look(g); return err }); done || err != nil {
			return err
		}
		r.pause(ctx, wake, time.After(time.Second))
	}
	return r.failed
}

// origin describes the client as a member of a group.
func (r *request) origin() (clientID, host string) {
	host, _, _ = net.SplitHostPort(r.conn.RemoteAddr().String())
	return strings.ToValidUTF8(strings.ReplaceAll(r.clientID[:min(len(r.clientID), 255)], "\x00", ""), ""), "/" + host
}

func (r *request) joinGroup(ctx context.Context, in *kmsg.JoinGroupRequest, out *kmsg.JoinGroupResponse) {
	member := topics.Member{ID: in.MemberID, Instance: text(in.InstanceID), SessionMillis: in.SessionTimeoutMillis, RebalanceMillis: in.RebalanceTimeoutMillis}
	if in.RebalanceTimeoutMillis < 0 {
		member.RebalanceMillis = in.SessionTimeoutMillis
	}
	member.ClientID, member.Host = r.origin()
	for _, p := range in.Protocols {
		member.Protocols = append(member.Protocols, topics.Protocol{Name: p.Name, Metadata: p.Metadata})
	}
	op := &topics.Join{Group: in.Group, ProtocolType: in.ProtocolType, Member: member, Invites: in.Version >= 4}
	if in.MemberID == "" {
		op.NewID = cmp.Or(member.Instance, member.ClientID) + "-" + strings.ToLower(rand.Text())
	}
	joined := r.do(ctx, r.checkGroup(in.Group, access.Read), op)
	out.MemberID = cmp.Or(joined.Member, in.MemberID)
	if out.ErrorCode = r.code(joined.Err); joined.Err != nil {
		return
	}
	out.ErrorCode = r.code(r.awaitGroup(ctx, in.Group, func(g *topics.Group) (bool, error) {
		if _, err := g.Find(topics.Caller{Member: joined.Member, Instance: member.Instance}); err != nil || g.Generation < joined.Generation {
			return false, err
		}
		out.Generation, out.ProtocolType, out.Protocol, out.LeaderID = g.Generation, new(g.ProtocolType), new(g.Protocol), g.Leader
		// A returning static leader must skip the assignment (KIP-814). An older client is told the
		// former leader id, and so acts as a follower.
		if out.SkipAssignment = joined.Leader != ""; out.SkipAssignment && in.Version < 9 {
			out.LeaderID = joined.Leader
		}
		for i := 0; out.LeaderID == joined.Member && i < len(g.Members); i++ {
			if metadata, has := g.Members[i].Metadata(g.Protocol); has {
				out.Members = append(out.Members, kmsg.JoinGroupResponseMember{MemberID: g.Members[i].ID, InstanceID: nullable(g.Members[i].Instance), ProtocolMetadata: metadata})
			}
		}
		return true, nil
	}))
}

// syncGroup is a command only for the leader. The followers wait for the leader's assignment.
func (r *request) syncGroup(ctx context.Context, in *kmsg.SyncGroupRequest, out *kmsg.SyncGroupResponse) {
	who := topics.Caller{Group: in.Group, Member: in.MemberID, Instance: text(in.InstanceID), Generation: in.Generation}
	assigns, assigned := false, false
	look := func(g *topics.Group) (done bool, _ error) {
		m, err := g.Current(who)
		switch {
		case err != nil:
			return false, err
		case in.ProtocolType != nil && *in.ProtocolType != g.ProtocolType, in.Protocol != nil && *in.Protocol != g.Protocol:
			return false, kerr.InconsistentGroupProtocol
		case g.State == topics.PreparingRebalance:
			out.ErrorCode = kerr.RebalanceInProgress.Code
		case g.State == topics.Stable:
			out.ProtocolType, out.Protocol, out.MemberAssignment = new(g.ProtocolType), new(g.Protocol), m.Assignment
		}
		r.Hear(in.Group, m)
		assigns = g.State == topics.CompletingRebalance && g.Leader == m.ID && !assigned
		return assigns || g.State != topics.CompletingRebalance, nil
	}
	err := r.checkGroup(in.Group, access.Read)
	if err == nil {
		err = r.awaitGroup(ctx, in.Group, look)
	}
	if err == nil && assigns {
		op := &topics.Assign{Caller: who}
		for _, a := range in.GroupAssignment {
			op.Assignments = append(op.Assignments, topics.Assignment{Member: a.MemberID, Data: a.MemberAssignment})
		}
		if assigned, err = true, r.do(ctx, nil, op).Err; err == nil {
			err = r.awaitGroup(ctx, in.Group, look)
		}
	}
	out.ErrorCode = cmp.Or(r.code(err), out.ErrorCode)
}

func (r *request) heartbeat(ctx context.Context, in *kmsg.HeartbeatRequest, out *kmsg.HeartbeatResponse) {
	err := r.checkGroup(in.Group, access.Read)
	if err == nil && !r.conn.writes() { // the log would not learn of the heartbeat
		err = r.elsewhere()
	}
	if err == nil {
		err = r.ViewGroup(ctx, in.Group, func(g *topics.Group) error {
			m, err := g.Current(topics.Caller{Member: in.MemberID, Instance: text(in.InstanceID), Generation: in.Generation})
			if err != nil {
				return err
			}
			if r.Hear(in.Group, m); g.State == topics.PreparingRebalance {
				out.ErrorCode = kerr.RebalanceInProgress.Code
			}
			return nil
		})
	}
	out.ErrorCode = cmp.Or(r.code(err), out.ErrorCode)
}

func (r *request) leaveGroup(ctx context.Context, in *kmsg.LeaveGroupRequest, out *kmsg.LeaveGroupResponse) {
	if out.ErrorCode = r.code(r.checkGroup(in.Group, access.Read)); out.ErrorCode != 0 {
		return
	}
	if in.Version < 3 {
		in.Members = []kmsg.LeaveGroupRequestMember{{MemberID: in.MemberID}}
	}
	var all plan
	out.Members = make([]kmsg.LeaveGroupResponseMember, len(in.Members))
	for i, m := range in.Members {
		who := topics.Caller{Group: in.Group, Member: m.MemberID, Instance: text(m.InstanceID)}
		all.add(nil, &topics.Leave{Caller: who}, func(result topics.Result) {
			out.Members[i] = kmsg.LeaveGroupResponseMember{MemberID: m.MemberID, InstanceID: m.InstanceID, ErrorCode: r.code(result.Err)}
		})
	}
	if r.run(ctx, &all); in.Version < 3 {
		out.ErrorCode = out.Members[0].ErrorCode
	}
}

func (r *request) describeGroups(ctx context.Context, in *kmsg.DescribeGroupsRequest, out *kmsg.DescribeGroupsResponse) {
	for i := 0; i < len(in.Groups) && r.sync(ctx) && r.failed == nil; i++ {
		one := kmsg.NewDescribeGroupsResponseGroup()
		one.Group = in.Groups[i]
		err := r.Check(topics.GroupResource, one.Group, access.Read)
		if err == nil {
			err = r.ViewGroup(ctx, one.Group, func(g *topics.Group) error {
				if g != nil && !g.Modern() && r.reserve(2*g.Bytes()) {
					describeGroup(g, &one)
				} else if one.State = "Dead"; in.Version >= 6 {
					return kerr.GroupIDNotFound
				}
				return nil
			})
		}
		if err == nil && in.IncludeAuthorizedOperations {
			one.AuthorizedOperations = r.operations(topics.GroupResource, one.Group)
		}
		one.ErrorCode, one.ErrorMessage = r.explain(err)
		out.Groups = append(out.Groups, one)
	}
}

// describeGroup shows protocol and assignments only of a stable group.
func describeGroup(g *topics.Group, out *kmsg.DescribeGroupsResponseGroup) {
	out.State, out.ProtocolType = g.State.String(), g.ProtocolType
	for _, m := range g.Members {
		one := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.ID, InstanceID: nullable(m.Instance), ClientID: m.ClientID, ClientHost: m.Host}
		if g.State == topics.Stable {
			out.Protocol, one.MemberAssignment = g.Protocol, m.Assignment
			one.ProtocolMetadata, _ = m.Metadata(g.Protocol)
		}
		out.Members = append(out.Members, one)
	}
}

func passes(filter []string, word string) bool {
	return len(filter) == 0 || slices.ContainsFunc(filter, func(w string) bool { return strings.EqualFold(w, word) })
}

func (r *request) listGroups(ctx context.Context, in *kmsg.ListGroupsRequest, out *kmsg.ListGroupsResponse) {
	if !r.sync(ctx) {
		return
	}
	types := map[string]bool{"classic": passes(in.TypesFilter, "classic"), "consumer": passes(in.TypesFilter, "consumer")}
	var wanted [topics.GroupStates]bool
	for state := range wanted {
		wanted[state] = passes(in.StatesFilter, topics.GroupState(state).String())
	}
	for _, name := range r.Groups() {
		if r.Check(topics.GroupResource, name, access.Read) == nil && r.reserve(itemBytes+len(name)) {
			r.code(r.ViewGroup(ctx, name, func(g *topics.Group) error {
				kind := "classic"
				if g.Modern() {
					kind = "consumer"
				}
				if g != nil && types[kind] && wanted[g.Phase()] {
					out.Groups = append(out.Groups, kmsg.ListGroupsResponseGroup{Group: name, ProtocolType: g.ProtocolType, GroupState: g.Phase().String(), GroupType: kind})
				}
				return nil
			}))
		}
	}
}

func (r *request) deleteGroups(ctx context.Context, in *kmsg.DeleteGroupsRequest, out *kmsg.DeleteGroupsResponse) {
	var all plan
	out.Groups = make([]kmsg.DeleteGroupsResponseGroup, len(in.Groups))
	for i, name := range in.Groups {
		all.add(r.checkGroup(name, access.Admin), &topics.DeleteGroup{Group: name}, func(result topics.Result) {
			out.Groups[i] = kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: r.code(result.Err)}
		})
	}
	r.run(ctx, &all)
}
