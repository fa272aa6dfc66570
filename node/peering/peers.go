package peering

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/node/config"
	"ledgerd/node/specs"
	"ledgerd/rpc/listen"
)

// AnyLoopback is the address of a node without a configured address. Other nodes cannot reach the
// node, but it can connect to them.
const AnyLoopback = "127.0.0.1:0"

// Options of Open. All fields but the addresses are required.
type Options struct {
	Key     ed25519.PrivateKey // of this node
	Network consensus.NetworkID
	// Segments names the nodes that may connect until the first call of Follow.
	Segments []consensus.Segment
	// Address is the listener's address. "": the address that the segments have for this node.
	Address string
	// Fallback is the listener's address if no segment has one. "": AnyLoopback.
	Fallback string

	Catalog    specs.Catalog
	Config     *config.Config
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Peers is a node's connection to the other nodes. Its methods may be called concurrently.
type Peers struct {
	Key    ed25519.PrivateKey // of this node
	Node   *peer.Node         // the listener
	All    *peer.Peers        // asks the Known nodes
	Client *peer.LogClient    // fetches entries and snapshots from the Known nodes

	catalog   specs.Catalog
	settings  *config.Config
	logger    *slog.Logger
	directory *peer.Directory
	segments  atomic.Pointer[[]consensus.Segment]
	awaited   atomic.Pointer[consensus.Recovery] // see Await
	handlers  sync.Map                           // a Handler by the name of its tunnel

	later atomic.Pointer[lookahead] // see Newest

	// roster serialises the changes of directory and listener.
	roster struct {
		sync.Mutex
		prepared []consensus.Segment
		fixed    bool   // the listener's address does not come from the log
		fallback string // for a node that no segment names
		address  string // of the listener
		moved    error  // of the last change of the address
	}
}

// Open opens the listener. The caller closes Peers.Node. Errors: listen.ErrListen.
func Open(opts Options) (_ *Peers, err error) {
	p := &Peers{Key: opts.Key, catalog: opts.Catalog, directory: peer.NewDirectory(), settings: opts.Config, logger: opts.Logger}
	p.segments.Store(&opts.Segments)
	p.admit()
	p.roster.fixed, p.roster.fallback = opts.Address != "", cmp.Or(opts.Fallback, AnyLoopback)
	address := cmp.Or(opts.Address, AnyLoopback)
	p.Node, err = peer.Listen(peer.Options{
		Key: opts.Key, Network: opts.Network, Roster: p.directory, Address: address, VerifyEnd: opts.Catalog.VerifyEnd, FromObserver: p.fromObserver,
		ShareBytes: opts.Config.PeerShare(), Resolve: p.resolve, Logger: opts.Logger.With("part", "peer"), Registerer: opts.Registerer,
	})
	if err != nil {
		return nil, fmt.Errorf("%w on %s (peer.listen): %w", listen.ErrListen, address, err)
	}
	p.All, p.Client = p.Node.Peers(p.Known), p.Node.LogClient(p.Known)
	p.settings.OnReload(func() {
		p.roster.Lock()
		defer p.roster.Unlock()
		p.admit()
	})
	if p.roster.fixed {
		p.logAddress()
	}
	return p, nil
}

// PublicKey returns this node's key.
func (p *Peers) PublicKey() ed25519.PublicKey { return p.Key.Public().(ed25519.PublicKey) }

// Follow updates the nodes that may connect, and this node's address, from the log's segments and
// the prepared ones.
func (p *Peers) Follow(segments, prepared []consensus.Segment) {
	r := &p.roster
	r.Lock()
	defer r.Unlock()
	p.segments.Store(&segments)
	r.prepared = prepared
	p.admit()
	p.listen()
}

// Await makes the node use the addresses of a recovery while it fetches the entries before that recovery. The
// addresses in its log may all be gone.
func (p *Peers) Await(r consensus.Recovery) {
	p.roster.Lock()
	defer p.roster.Unlock()
	p.awaited.Store(&r)
	p.listen()
}

// resolve implements peer.Options.Resolve.
func (p *Peers) resolve(m consensus.Member) string {
	if r := p.awaited.Load(); r != nil && int(r.Epoch) > len(*p.segments.Load()) {
		moved, _ := r.Spec.Find(m.NodeKey)
		return cmp.Or(moved.PeerAddress, m.PeerAddress)
	}
	return m.PeerAddress
}

// listen moves the listener to this node's newest address. The caller holds the roster.
func (p *Peers) listen() {
	r := &p.roster
	address := r.fallback
	for _, seg := range *p.segments.Load() {
		self, _ := seg.Spec.Find(p.PublicKey())
		address = cmp.Or(self.PeerAddress, address)
	}
	address = p.resolve(consensus.Member{NodeKey: p.PublicKey(), PeerAddress: address})
	if r.moved = nil; r.fixed || address == r.address {
		return
	}
	if err := p.Node.Move(address); err != nil {
		r.moved = fmt.Errorf("%w on %s (peer.listen): %w", listen.ErrListen, address, err)
		p.logger.Error("the other nodes cannot dial this node", "err", r.moved)
		return
	}
	r.address = address
	p.logAddress()
}

// Unreachable returns an error if the node could not listen on its address in the log.
func (p *Peers) Unreachable() error {
	p.roster.Lock()
	defer p.roster.Unlock()
	return p.roster.moved
}

// A Handler serves a tunnel from another node, until conn is closed.
type Handler func(from ed25519.PublicKey, conn net.Conn)

// Handle gives the tunnels with a name to a service. No application may have this name.
func (p *Peers) Handle(tunnel string, h Handler) { p.handlers.Store(tunnel, h) }

// Handler returns what Handle has set, or nil.
func (p *Peers) Handler(tunnel string) Handler {
	found, _ := p.handlers.Load(tunnel)
	h, _ := found.(Handler)
	return h
}

// Known returns the nodes that this node may ask.
func (p *Peers) Known() []consensus.Member {
	return peer.View{Segments: *p.segments.Load(), Bootstrap: p.outsiders()}.Known()
}

// Bootstrap returns the nodes of the setting peer.bootstrap.
func (p *Peers) Bootstrap() []consensus.Member { return p.settings.Now().Peer.BootstrapNodes() }

// outsiders returns the nodes that this node may ask although its log does not name them.
func (p *Peers) outsiders() []consensus.Member {
	if later := p.later.Load(); later != nil && int(later.Epoch) > len(*p.segments.Load()) {
		return slices.Concat(p.Bootstrap(), later.Spec.Members)
	}
	return p.Bootstrap()
}

// A lookahead is the last segment that the other nodes have proved, at a time.
type lookahead struct {
	consensus.Segment
	at time.Time // zero while there may be later ones
}

// Newest returns the last segment that any node can prove, which may be far ahead of this node's log. Its members
// become Known. The result may be ten seconds old, because a silent node delays each search.
func (p *Peers) Newest(ctx context.Context) consensus.Segment {
	segments := *p.segments.Load()
	last := segments[len(segments)-1]
	if later := p.later.Load(); later != nil && later.Epoch >= last.Epoch {
		if last = later.Segment; time.Since(later.at) < 10*time.Second {
			return last
		}
	}
	for next := After(ctx, p.All, last); next != nil; next = After(ctx, p.All, last) {
		last = *next
		p.later.Store(&lookahead{Segment: last})
		p.roster.Lock()
		p.admit()
		p.roster.Unlock()
	}
	if ctx.Err() == nil {
		p.later.Store(&lookahead{last, time.Now()})
	}
	return last
}

// After returns the segment after seg, or nil if no node that answers can prove one.
func After(ctx context.Context, among *peer.Peers, seg consensus.Segment) *consensus.Segment {
	ends, _ := among.SegmentEnds(ctx, seg)
	if len(ends) == 0 {
		return nil
	}
	return ends[len(ends)-1].Next(seg) // a recovery overrides a Seal
}

// MayAppend reports whether the node with a key may append to the log.
func (p *Peers) MayAppend(key ed25519.PublicKey) bool { return p.directory.Rights(key).MayAppend() }

// admit sets the rights of the other nodes. The caller holds the roster.
func (p *Peers) admit() {
	p.directory.Set(peer.View{Segments: *p.segments.Load(), Prepared: p.roster.prepared, Observers: p.settings.Now().Peer.ObserverKeys(), Bootstrap: p.outsiders()})
}

// fromObserver implements peer.Options.FromObserver. If this member is not a writer, the observer
// turns to the next one.
func (p *Peers) fromObserver(segments []consensus.Segment, names string, observer ed25519.PublicKey) error {
	for _, app := range consensus.AppsOf(names) {
		kind, err := p.catalog.App(app)
		if err == nil && !kind.Unbatched {
			writers := apps.WritersOf(segments, app)
			origin, originErr := writers.Node(observer)
			self, selfErr := writers.Node(p.PublicKey())
			err = cmp.Or(originErr, selfErr, writers.Forwards(self, origin))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *Peers) logAddress() {
	p.logger.Info("peers", "listen", p.Node.Addr().String(), "nodeKey", fmt.Sprintf("%x", []byte(p.PublicKey())))
}
