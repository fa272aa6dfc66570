package node

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/virtual"
	"ledgerd/node/card"
	"ledgerd/node/config"
	"ledgerd/node/home"
	"ledgerd/node/specs"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/logapi"
)

// peers has the other nodes of the network, and the listener for them.
type peers struct {
	catalog   specs.Catalog
	key       ed25519.PrivateKey // of this node
	settings  *config.Config
	logger    *slog.Logger
	directory *peer.Directory
	node      *peer.Node // nil if this node has no peers
	all       *peer.Peers
	client    *peer.LogClient
	chain     atomic.Pointer[[]consensus.Segment]

	// roster serialises the changes of directory and listener.
	roster struct {
		sync.Mutex
		prepared []consensus.Segment
		fixed    bool   // the listener's address does not come from the log
		fallback string // for a node that no segment names
		address  string // of the listener
		moved    error  // of the last change of the address
	}
	// rotation serialises the moves of the key files.
	rotation struct {
		sync.Mutex
		ended error // why the node must not go on with key; nil: it may
	}
}

// openPeers opens the listener for the other nodes, if the genesis has members. Until the log is
// open, the listener only serves messages of the engines.
func (n *Node) openPeers(context.Context) error { return n.openPeersAt("") }

// openPeersAt is openPeers with an address for the listener. "" means peer.listen, or else the
// address that the log names once it is open.
func (n *Node) openPeersAt(address string) error {
	first := n.opts.Genesis.Spec()
	if n.opts.Home == "" || len(first.Members) == 0 || n.isCopy {
		return nil
	}
	key, err := home.ReadKey(n.opts.Home.NodeKey())
	if err != nil {
		return err
	}
	id := n.opts.Genesis.ID
	own, err := card.Read(n.catalog, n.opts.Home.File(home.MemberCard))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	p := &peers{key: key, catalog: n.catalog, directory: peer.NewDirectory(), settings: n.opts.Config, logger: n.opts.Logger}
	// The stored chain is not known yet. Until then, the nodes of the first segment may connect.
	p.chain.Store(new(n.opts.FirstChain()))
	p.admit()
	address = cmp.Or(address, n.opts.Config.Peer.Listen)
	p.roster.fixed, p.roster.fallback = address != "", cmp.Or(own.PeerAddress, anyLoopback)
	address = cmp.Or(address, anyLoopback)
	p.node, err = peer.Listen(peer.Options{
		Key: key, Network: id, Roster: p.directory, Address: address, VerifyEnd: n.catalog.VerifyEnd, FromObserver: p.fromObserver,
		Logger: n.opts.Logger.With("part", "peer"), Registerer: n.registry,
	})
	if err != nil {
		return fmt.Errorf("%w on %s (peer.listen): %w", listen.ErrListen, address, err)
	}
	n.peers = p
	n.onClose(p.node.Close)
	p.all, p.client = p.node.Peers(p.known), p.node.LogClient(p.known)
	p.settings.OnReload(func() {
		p.roster.Lock()
		defer p.roster.Unlock()
		p.admit()
	})
	if p.roster.fixed {
		p.logAddress()
	}
	return nil
}

// FirstChain returns the chain of a log that has only its genesis.
func (o Options) FirstChain() []consensus.Segment {
	first := consensus.Request{NetworkID: o.Genesis.ID, Epoch: 1, Spec: o.Genesis.Spec()}.Segment()
	first.Base = 1
	return []consensus.Segment{first}
}

func (p *peers) logAddress() {
	p.logger.Info("peers", "listen", p.node.Addr().String(), "nodeKey", fmt.Sprintf("%x", []byte(p.publicKey())))
}

// anyLoopback is the address of a node without a configured address. Other nodes cannot reach it,
// but it can connect to them.
const anyLoopback = "127.0.0.1:0"

func (p *peers) publicKey() ed25519.PublicKey { return p.key.Public().(ed25519.PublicKey) }

// follow updates the nodes that may connect, and this node's address, from the current chain.
func (p *peers) follow(segments, prepared []consensus.Segment) {
	r := &p.roster
	r.Lock()
	defer r.Unlock()
	p.chain.Store(&segments)
	r.prepared = prepared
	p.admit()
	address := r.fallback
	for _, seg := range segments {
		self, _ := seg.Spec.Find(p.publicKey())
		address = cmp.Or(self.PeerAddress, address)
	}
	if r.moved = nil; r.fixed || address == r.address {
		return
	}
	if err := p.node.Move(address); err != nil {
		r.moved = fmt.Errorf("%w on %s (peer.listen): %w", listen.ErrListen, address, err)
		p.logger.Error("the other nodes cannot dial this node", "err", r.moved)
		return
	}
	r.address = address
	p.logAddress()
}

// checkAddress returns an error if the node could not listen on its address in the log.
func (n *Node) checkAddress(context.Context) error {
	if n.peers == nil {
		return nil
	}
	n.peers.roster.Lock()
	defer n.peers.roster.Unlock()
	return n.peers.roster.moved
}

// admit sets the rights of the other nodes. The caller holds the roster.
func (p *peers) admit() {
	p.directory.Set(peer.View{Segments: *p.chain.Load(), Prepared: p.roster.prepared, Observers: p.settings.Now().Peer.ObserverKeys(), Bootstrap: p.bootstrap()})
}

func (p *peers) bootstrap() []consensus.Member { return p.settings.Now().Peer.BootstrapNodes() }

// prove asks a node for its engine's proof of the log's digest at an LSN, and verifies the proof.
func (p *peers) prove(ctx context.Context, from consensus.Member, seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest) ([]byte, error) {
	proof, err := p.all.Attest(ctx, from, lsn)
	if err != nil {
		return nil, err
	}
	return proof, p.catalog.VerifyProof(seg, lsn, digest, proof)
}

// fromObserver implements peer.Options.FromObserver. If this member is not a writer, the observer
// turns to the next one.
func (p *peers) fromObserver(segments []consensus.Segment, names string, observer ed25519.PublicKey) error {
	for _, app := range consensus.AppsOf(names) {
		kind, err := p.catalog.App(app)
		if err == nil && !kind.Unbatched {
			err = cmp.Or(apps.MayWrite(segments, app, observer), apps.MayWrite(segments, app, p.publicKey()))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// known returns the nodes that this node may ask.
func (p *peers) known() []consensus.Member {
	return peer.View{Segments: *p.chain.Load(), Bootstrap: p.bootstrap()}.Known()
}

// serveLog lets the other nodes read the log and append to it.
func (n *Node) serveLog() {
	if n.peers == nil {
		return
	}
	n.peers.node.Serve(servedLog{n.archive(), n})
	n.onClose(func() error { n.peers.node.Serve(nil); return nil })
}

// logPeers sets the log's options for the other nodes.
func (n *Node) logPeers(o *virtual.Options) {
	if n.peers == nil {
		return
	}
	o.Self, o.Peers, o.OnSegments = n.peers.key, n.peers.all, n.peers.follow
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
	archive
	*reconfigurations
	catalog  specs.Catalog
	peers    *peers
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
	s.Cuts = l.peers.node.Cuts(last)
	observes := s.Role == consensus.Observes.String()
	unknown := func(m consensus.MemberStatus) bool { return m.State == consensus.MemberUnknown }
	leader, ok := last.Spec.MemberByID(s.Loglet.Leader)
	if !ok || s.Loglet.Leads || !observes && !slices.ContainsFunc(s.Loglet.Members, unknown) {
		return s
	}
	ctx, cancel := context.WithTimeout(context.Background(), askLeader)
	defer cancel()
	switch theirs, err := l.peers.all.Status(ctx, leader); {
	case err != nil || theirs.Epoch != s.Epoch:
	case observes:
		s.Cuts = theirs.Cuts
	case len(theirs.Loglet.Members) == len(s.Loglet.Members):
		s.Loglet.Members = theirs.Loglet.Members
	}
	return s
}

// lastSpec returns the spec of the newest segment.
func lastSpec(log interface{ Segments() []consensus.Segment }) consensus.Spec {
	segments := log.Segments()
	return segments[len(segments)-1].Spec
}
