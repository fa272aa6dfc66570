package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/node/card"
	"ledgerd/node/home"
	"ledgerd/node/peering"
	"ledgerd/node/retention"
	"ledgerd/node/specs"
	"ledgerd/rpc/logapi"
)

// openPeers opens the listener for the other nodes, if the genesis has members. Until the log is open,
// the listener only serves messages of the engines. address is peering.Options.Address.
func (n *Node) openPeers(address string) error {
	if n.opts.Home == "" || len(n.opts.Genesis.Spec().Members) == 0 || n.isCopy {
		return nil
	}
	key, err := home.ReadKey(n.opts.Home.NodeKey())
	if err != nil {
		return err
	}
	own, err := card.Read(n.catalog, n.opts.Home.File(home.MemberCard))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	n.peers, err = peering.Open(peering.Options{
		Key: key, Network: n.opts.Genesis.ID, Address: address, Fallback: own.PeerAddress,
		Segments: n.opts.FirstSegments(), // the stored segments are not known yet
		Catalog:  n.catalog, Config: n.opts.Config, Logger: n.opts.Logger, Registerer: n.registry,
	})
	if err == nil {
		n.onClose(n.peers.Node.Close)
		n.files.Connect(func() []consensus.Member { return n.peers.All.Known(nil) }, n.peers.Node.Tunnel)
	}
	return err
}

// FirstSegments returns the segments of a log that has only its genesis.
func (o Options) FirstSegments() []consensus.Segment {
	first := consensus.Request{NetworkID: o.Genesis.ID, Epoch: 1, Spec: o.Genesis.Spec()}.Segment()
	first.Base = 1
	return []consensus.Segment{first}
}

// logPeers sets the log's options for the other nodes.
func (n *Node) logPeers(o *virtual.Options) {
	if n.peers == nil {
		return
	}
	o.Self, o.Peers, o.OnSegments = n.peers.Key, n.peers.All, n.peers.Follow
	o.Observe, o.Remedy = n.observer(), takeInAgain
	o.Attempt.AwaitNew = true
}

// takeInAgain returns the command that admits a member with a new disk again, under a new id.
func takeInAgain(seg consensus.Segment, m consensus.Member) string {
	if len(seg.Spec.Members) == 1 {
		return "no other member can admit it, so the network needs `ledgerd log recover`"
	}
	return fmt.Sprintf("`ledgerd log reconfigure --replace %v` admits it again", m)
}

// sharedLog adapts the log to logapi.SharedLog.
type sharedLog struct {
	*retention.Archive
	*reconfigurations
	catalog  specs.Catalog
	peers    *peering.Peers
	apps     func() []logapi.AppStatus
	progress *progress
}

// Applications implements logapi.SharedLog.
func (l sharedLog) Applications() []logapi.AppStatus { return l.apps() }

// Describe implements logapi.SharedLog.
func (l sharedLog) Describe(app string, payload []byte, most int) (lines []string, commands int) {
	if app == consensus.AppClock {
		return []string{apply.DescribeTick(payload)}, 0
	}
	kind, err := l.catalog.App(app)
	if err != nil {
		return []string{err.Error()}, 0
	}
	return apply.DescribeRecord(kind, payload, most)
}

// askLeader is the time for which Status waits for the leader's status.
const askLeader = 500 * time.Millisecond

// Status returns the status of this node, with the cut links. A follower hears only from its leader,
// so Status asks the leader for the state of the other members. If the leader does not answer, their
// state is MemberUnknown. An observer has no links, so it reports the cut links that the leader knows.
func (l sharedLog) Status() consensus.Status {
	s := l.Log.Status()
	if l.peers == nil {
		return s
	}
	segments := l.Segments()
	last := segments[len(segments)-1]
	s.Cuts = l.peers.Node.Cuts(last)
	observes := s.Role == consensus.Observes.String()
	unknown := func(m consensus.MemberStatus) bool { return m.State == consensus.MemberUnknown }
	leader, ok := last.Spec.MemberByID(s.Loglet.Leader)
	if !ok || s.Loglet.Leads || !observes && !slices.ContainsFunc(s.Loglet.Members, unknown) {
		return s
	}
	ctx, cancel := context.WithTimeout(context.Background(), askLeader)
	defer cancel()
	switch theirs, err := l.peers.All.Status(ctx, leader); {
	case err != nil || theirs.Epoch != s.Epoch:
	case observes:
		s.Cuts = theirs.Cuts
	case len(theirs.Loglet.Members) == len(s.Loglet.Members):
		s.Loglet.Members = theirs.Loglet.Members
	}
	return s
}
