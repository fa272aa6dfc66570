package peer

import (
	"bufio"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"ledgerd/consensus"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/peer/floodguard"
	"ledgerd/consensus/peer/peerpb/peerpbconnect"
	"ledgerd/consensus/wait"
)

// Options of Listen. Zero means the default, if there is one.
type Options struct {
	Key     ed25519.PrivateKey  // node key; required
	Network consensus.NetworkID // required: nodes of another network are unknown nodes
	Roster  Roster              // required
	Address string              // host:port to listen on; port 0 lets the system choose

	// Resolve returns the host:port at which to dial a member. Default: its PeerAddress.
	Resolve func(consensus.Member) string
	// VerifyEnd returns what is wrong with a segment's end that another node reports. Default:
	// SegmentEnd.Verify, which does not check the engine's proof.
	VerifyEnd func(consensus.Segment, consensus.SegmentEnd) error
	// FromObserver returns why this node refuses an application's records from nodes that are no
	// members of the last segment. Default: it refuses none.
	FromObserver func(segments []consensus.Segment, app string, observer ed25519.PublicKey) error

	// ShareBytes is the memory for the requests and answers of one other node (package budget).
	// Default and minimum: 32 MiB.
	ShareBytes int64

	MaxFrameBytes int // size of an engine frame; the same on all nodes. Default 8 MiB
	// MaxQueueBytes bounds the frames that wait for one peer. More frames are dropped. Default 64
	// MiB, at least MaxFrameBytes.
	MaxQueueBytes int
	// MaxQueueAge is the time after which a waiting frame is dropped, because the engine has sent a
	// newer one by then. Default 2 s.
	MaxQueueAge time.Duration

	// A node pings a connection on which it has received nothing for PingInterval, and closes it if
	// there is no answer within PingTimeout. Links, which carry frames, have shorter times. After a
	// partition an engine then gets a new connection, instead of waiting for TCP's retransmissions,
	// whose pauses double. A link is pinged always, and tries a relay after three intervals
	// without an answer.
	PingInterval     time.Duration // default 10 s
	PingTimeout      time.Duration // default 5 s
	LinkPingInterval time.Duration // default 250 ms
	LinkPingTimeout  time.Duration // default 2.75 s

	DialTimeout time.Duration // of a TCP connect, and of a TLS handshake; default 3 s
	CallTimeout time.Duration // of a LogClient's call to a member, except Follow; default 10 s

	Logger     *slog.Logger          // nil: discards
	Registerer prometheus.Registerer // nil: no metrics; nodes may share one

	version uint32 // default protocolVersion; only tests set it
}

// ensureDefaults fills in what is zero.
func (o *Options) ensureDefaults() {
	if o.Resolve == nil {
		o.Resolve = func(m consensus.Member) string { return m.PeerAddress }
	}
	if o.VerifyEnd == nil {
		o.VerifyEnd = func(seg consensus.Segment, end consensus.SegmentEnd) error { return end.Verify(seg) }
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.version = cmp.Or(o.version, protocolVersion)
	o.MaxFrameBytes = cmp.Or(o.MaxFrameBytes, 8<<20)
	o.MaxQueueBytes = cmp.Or(o.MaxQueueBytes, 64<<20)
	o.MaxQueueAge = cmp.Or(o.MaxQueueAge, 2*time.Second)
	o.PingInterval = cmp.Or(o.PingInterval, 10*time.Second)
	o.PingTimeout = cmp.Or(o.PingTimeout, 5*time.Second)
	o.LinkPingInterval = cmp.Or(o.LinkPingInterval, 250*time.Millisecond)
	o.LinkPingTimeout = cmp.Or(o.LinkPingTimeout, 2750*time.Millisecond)
	o.DialTimeout = cmp.Or(o.DialTimeout, 3*time.Second)
	o.CallTimeout = cmp.Or(o.CallTimeout, 10*time.Second)
}

// validate returns all problems, joined.
func (o *Options) validate() error {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%w: "+format, append([]any{consensus.ErrInvalid}, args...)...))
	}
	if len(o.Key) != ed25519.PrivateKeySize {
		bad("Key of %d bytes, want %d", len(o.Key), ed25519.PrivateKeySize)
	}
	if o.Network == (consensus.NetworkID{}) {
		bad("Network is zero")
	}
	if o.Roster == nil {
		bad("Roster is missing")
	}
	if o.Address == "" {
		bad("Address is missing")
	}
	if o.MaxFrameBytes < 1 || o.MaxFrameBytes > 1<<30 {
		bad("MaxFrameBytes is %d, want 1 to 1 GiB", o.MaxFrameBytes)
	}
	if o.MaxQueueBytes < o.MaxFrameBytes {
		bad("MaxQueueBytes is %d, less than one frame of %d", o.MaxQueueBytes, o.MaxFrameBytes)
	}
	if min(o.MaxQueueAge, o.PingInterval, o.PingTimeout, o.LinkPingInterval, o.LinkPingTimeout, o.DialTimeout, o.CallTimeout) < 0 {
		bad("a duration is negative")
	}
	return errors.Join(errs...)
}

// Bounds of the size of answers and messages. A receiver always accepts what a sender may send.
const (
	// maxMessageFrames and maxMessageBytes bound a message of frames. A larger frame is sent alone.
	maxMessageFrames = 1024
	maxMessageBytes  = 256 << 10
	// frameOverhead covers a frame's fields and their lengths.
	frameOverhead = 96
	// maxEntriesBytes covers one answer of entries: the result of Follow, encoded.
	maxEntriesBytes = consensus.MaxFollowBytes + consensus.MaxRecordBytes + consensus.DefaultFollowLimit*256
	// maxRequestBytes covers every request to the log service: the largest is a record.
	maxRequestBytes = consensus.MaxRecordBytes + 1024
)

func (o *Options) maxCarryBytes() int {
	return max(o.MaxFrameBytes, maxMessageBytes) + maxMessageFrames*frameOverhead
}

// A Node is this node's listener and its connections to other nodes. Its methods may be called
// concurrently.
type Node struct {
	opts    Options
	key     publicKey
	name    string // in TLS
	cert    tls.Certificate
	metrics *metrics
	conns   conns
	gate    *floodguard.Guard // for accepted connections, until they have proved their key
	budget  *budget.Budget
	server  *http.Server

	closing chan struct{}
	cancel  context.CancelFunc
	wait    sync.WaitGroup // every goroutine, call and dial of the node
	once    sync.Once
	err     error // of Close

	log       slot[Log]            // served by the log service
	snapshots slot[SnapshotSource] // served by the log service
	attester  slot[Attester]       // served by the log service
	tunnels   slot[TunnelServer]
	routes    signal // of changes to the meshes, to a link's paths, or to a peer's routes

	warnings     rate.Sometimes // about unknown nodes
	failures     rate.Sometimes // of served calls
	otherVersion sync.Map       // has the keys of the peers whose other version was logged

	mu struct {
		sync.RWMutex
		closed   bool
		listener net.Listener
		joined   map[consensus.Digest]*channel // by epoch identity
		links    map[place]*link               // to members of joined and meshed epochs
		carriers map[publicKey]int             // streams of frames by caller; no zeros
		meshes   []*mesh                       // of epochs that are not joined; oldest first
		logs     map[publicKey]*logPeer        // nodes that a LogClient has called
		sessions map[*session]struct{}         // calls that are being served
	}
}

// Listen listens on the address, and accepts frames for joined epochs. The log service answers
// ErrNotServing until Serve is called.
func Listen(opts Options) (*Node, error) {
	opts.ensureDefaults()
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("listen for peers: %w", err)
	}
	m, err := newMetrics(opts.Registerer)
	if err != nil {
		return nil, fmt.Errorf("listen for peers: %w", err)
	}
	accounts, err := budget.New(opts.ShareBytes, opts.Logger, opts.Registerer)
	if err != nil {
		return nil, fmt.Errorf("listen for peers: %w", err)
	}
	cert, err := newCertificate(opts.Network, opts.Key, opts.version)
	if err != nil {
		return nil, fmt.Errorf("listen for peers: %w", err)
	}
	listener, err := net.Listen("tcp", opts.Address)
	if err != nil {
		return nil, fmt.Errorf("listen for peers: %w", err)
	}
	key := publicKey(opts.Key.Public().(ed25519.PublicKey))
	n := &Node{
		opts: opts, key: key, name: serverName(opts.Network, key), cert: cert, metrics: m,
		closing: make(chan struct{}), gate: floodguard.New(), budget: accounts,
		warnings: rate.Sometimes{Interval: time.Second}, failures: rate.Sometimes{Interval: time.Second},
	}
	n.mu.joined = make(map[consensus.Digest]*channel)
	n.mu.links, n.mu.carriers = make(map[place]*link), make(map[publicKey]int)
	n.mu.logs = make(map[publicKey]*logPeer)
	n.mu.sessions = make(map[*session]struct{})
	n.server = n.newServer()
	running, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	n.wait.Go(func() { n.watchRoster(running) })
	n.accept(listener)
	return n, nil
}

// accept serves a listener in place of the previous one, which it returns.
func (n *Node) accept(listener net.Listener) (previous net.Listener) {
	n.wait.Go(func() {
		err := n.server.ServeTLS(trackedListener{listener, n}, "", "")
		if !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			n.opts.Logger.Error("peer listener ended", "err", err)
		}
	})
	n.mu.Lock()
	defer n.mu.Unlock()
	previous, n.mu.listener = n.mu.listener, listener
	return previous
}

// Move makes the node listen on another host:port. Open connections stay. If the address cannot be
// used, the node keeps the previous one.
func (n *Node) Move(address string) error {
	if !n.begin() {
		return consensus.ErrClosed
	}
	defer n.wait.Done()
	listener, err := net.Listen("tcp", address)
	if err == nil {
		_ = n.accept(listener).Close()
	}
	return err
}

// Addr returns the address on which the node listens.
func (n *Node) Addr() net.Addr {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.mu.listener.Addr()
}

// Close closes all connections, channels and clients, and returns after the last served call has
// ended. Later calls return the same error.
func (n *Node) Close() error {
	n.once.Do(func() {
		n.mu.Lock()
		n.mu.closed = true
		channels := slices.Collect(maps.Values(n.mu.joined))
		logs := n.mu.logs
		n.mu.logs = nil
		meshes := n.mu.meshes
		n.mu.meshes = nil
		n.mu.Unlock()
		close(n.closing)
		n.cancel()
		n.log.close()
		n.snapshots.close()
		n.attester.close()
		n.tunnels.close()
		if err := n.server.Close(); !errors.Is(err, net.ErrClosed) { // Move has just closed a listener
			n.err = err
		}
		n.conns.closeAll()
		for _, m := range channels {
			n.err = errors.Join(n.err, m.Close())
		}
		n.letGo(meshes...)
		for _, p := range logs {
			p.transport.CloseIdleConnections()
		}
		n.wait.Wait()
	})
	return n.err
}

// newServer makes the node's server, which speaks HTTP/2 and carries frames.
func (n *Node) newServer() *http.Server {
	mux := http.NewServeMux()
	mux.Handle(peerpbconnect.NewLogHandler(logService{n},
		connect.WithReadMaxBytes(maxRequestBytes), // before anything is decoded
		// Do not accept compression: payloads are mostly random, and it would allow bombs.
		connect.WithCompression("gzip", nil, nil),
		connect.WithInterceptors(connect.UnaryInterceptorFunc(meterAnswers)),
	))
	only2 := new(http.Protocols)
	only2.SetHTTP2(true)
	return &http.Server{
		Handler:           n.guard(mux),
		TLSConfig:         n.serverTLS(),
		Protocols:         only2,
		TLSNextProto:      map[string]func(*http.Server, *tls.Conn, http.Handler){streamProtocol: n.serveStream, tunnelProtocol: n.serveTunnel, relayProtocol: n.serveRelay},
		ReadHeaderTimeout: n.opts.DialTimeout, // of the handshake too
		MaxHeaderBytes:    maxHeaderBytes,
		ConnState:         n.connState,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, c.(*tls.Conn).NetConn())
		},
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          128,
			MaxReadFrameSize:              256 << 10,
			MaxReceiveBufferPerConnection: 3 << 20,
			MaxReceiveBufferPerStream:     2 << 20,
			SendPingTimeout:               n.opts.PingInterval,
			PingTimeout:                   n.opts.PingTimeout,
		},
		ErrorLog: slog.NewLogLogger(n.opts.Logger.Handler(), slog.LevelDebug),
	}
}

// protocols returns the protocols that a listener offers (ALPN).
func protocols() []string { return []string{"h2", streamProtocol, tunnelProtocol, relayProtocol} }

// serverTLS refuses unknown nodes in the handshake. It checks first whether the dialler wanted this
// node, before it looks at any key. A dialler of another version gets as far as the certificates,
// so that both sides learn the reason.
func (n *Node) serverTLS() *tls.Config {
	base := &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{n.cert},
		ClientAuth:             tls.RequireAnyClientCert, // VerifyConnection decides
		NextProtos:             protocols(),
		SessionTicketsDisabled: true, // each connection proves its key again

		DynamicRecordSizingDisabled: true, // a message in one record
	}
	config := base.Clone()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c, ok := hello.Conn.(*conn)
		if !ok {
			panic(fmt.Sprintf("peer: handshake on a %T", hello.Conn))
		}
		otherVersion := n.readGreeting(c, hello)
		var misdirected error
		if hello.ServerName != n.name {
			misdirected = fmt.Errorf("asks for another node or network: %.80q", hello.ServerName)
			if !otherVersion {
				return nil, n.refuse(c, misdirected)
			}
		}
		own := base.Clone()
		own.VerifyConnection = func(state tls.ConnectionState) error {
			key, err := n.peerKey(state)
			if errors.As(err, new(versionError)) && !n.opts.Roster.Rights(key[:]).unknownNode() {
				return n.refuseVersion(key, c, err)
			}
			if err = cmp.Or(err, misdirected); err == nil {
				err = n.admit(c, key)
			}
			if err != nil {
				return n.refuse(c, err)
			}
			return nil
		}
		return own, nil
	}
	return config
}

// greetingPrefix begins the name of a protocol that a dialler offers besides the one that it wants.
// The rest of the name is its protocol version, a colon, and its greeting (package floodguard). The first
// message of TLS has no other place for a client's own data.
const greetingPrefix = "ledgerd-greeting/"

// readGreeting tells the gate which known node greets in the first message of TLS, and reports
// whether the greeting has another version. A connection without a greeting is served too, but
// until its handshake has ended it makes way for others.
func (n *Node) readGreeting(c *conn, hello *tls.ClientHelloInfo) (otherVersion bool) {
	for _, protocol := range hello.SupportedProtos {
		if rest, ok := strings.CutPrefix(protocol, greetingPrefix); ok {
			version, greeting, _ := strings.Cut(rest, ":")
			known := func(key ed25519.PublicKey) bool { return !n.opts.Roster.Rights(key).unknownNode() }
			if key, ok := floodguard.Greeter([]byte(greeting), n.opts.Network, n.key[:], known); ok {
				c.visit.Greeted(key)
			}
			return version != fmt.Sprint(n.opts.version)
		}
	}
	return false
}

// clientTLS accepts only the node with the key want.
func (n *Node) clientTLS(want publicKey, protocol string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		ServerName: serverName(n.opts.Network, want),
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &n.cert, nil
		},
		NextProtos:         []string{protocol, fmt.Sprintf("%s%d:%s", greetingPrefix, n.opts.version, floodguard.Greet(n.opts.Key, n.opts.Network, want[:]))},
		InsecureSkipVerify: true, // VerifyConnection pins the key instead

		DynamicRecordSizingDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			key, err := n.peerKey(state)
			if err != nil && !errors.As(err, new(versionError)) { // see dialTLS
				return fmt.Errorf("peer %w", err)
			}
			if key != want {
				return errors.New("peer has another key: the address leads to another node")
			}
			if n.opts.Roster.Rights(key[:]).unknownNode() {
				return errors.New("peer has lost its rights")
			}
			return nil
		},
	}
}

// admit stores the key of a connection's owner, and returns an error if the owner has no rights. It
// stores the key first, so that a concurrent change of the roster finds the connection.
func (n *Node) admit(c *conn, key publicKey) error {
	if key == n.key {
		return errors.New("has this node's own key: is a copy of it running elsewhere?")
	}
	c.key.Store(&key)
	if n.opts.Roster.Rights(key[:]).unknownNode() {
		return fmt.Errorf("is an unknown node: %x", key)
	}
	return nil
}

// refuse counts an unknown node, and logs a warning at most once a second.
func (n *Node) refuse(c *conn, err error) error {
	n.metrics.refused.Inc()
	n.warnings.Do(func() { n.opts.Logger.Warn("peer refused", "remote", c.RemoteAddr().String(), "err", err) })
	return err
}

// refuseVersion counts a known peer of another version. It logs the peer once, and again only after
// a dial to the peer has succeeded.
func (n *Node) refuseVersion(key publicKey, c net.Conn, err error) error {
	n.metrics.refused.Inc()
	if _, logged := n.otherVersion.LoadOrStore(key, nil); !logged {
		n.opts.Logger.Error("peer refused: run the same version on all nodes", "peer", fmt.Sprintf("%x", key), "remote", c.RemoteAddr().String(), "err", err)
	}
	return err
}

// newTransport returns the HTTP transport for connections to one node.
func (n *Node) newTransport(key publicKey, address func() string, ping, dead time.Duration) *http.Transport {
	only2 := new(http.Protocols)
	only2.SetHTTP2(true)
	t := &http.Transport{
		DisableCompression:     true,
		Protocols:              only2,
		MaxResponseHeaderBytes: maxHeaderBytes,
		IdleConnTimeout:        90 * time.Second,
		HTTP2: &http.HTTP2Config{
			MaxReadFrameSize:              256 << 10,
			MaxReceiveBufferPerConnection: 3 << 20,
			MaxReceiveBufferPerStream:     2 << 20,
			SendPingTimeout:               ping,
			PingTimeout:                   dead,
		},
	}
	t.DialTLSContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		c, err := n.dialTLS(ctx, n.target(place{key, address()}), "h2")
		if err != nil {
			return nil, err
		}
		return c, nil
	}
	return t
}

// dialTLS connects to a node. It believes that the node has another version only after
// the handshake, which proves the key.
func (n *Node) dialTLS(ctx context.Context, to target, protocol string) (_ *tls.Conn, err error) {
	var raw net.Conn
	if to.relay == nil {
		raw, err = n.dial(ctx, to.place, protocol)
	} else {
		raw, err = n.dialCircuit(ctx, to)
	}
	if err != nil {
		return nil, err
	}
	key := to.key
	c := tls.Client(raw, n.clientTLS(key, protocol))
	_ = c.SetDeadline(time.Now().Add(n.opts.DialTimeout))
	if err = c.HandshakeContext(ctx); err == nil {
		if _, err = n.peerKey(c.ConnectionState()); errors.As(err, new(versionError)) {
			err = n.refuseVersion(key, c, err)
		}
	}
	if err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("%w: %w", ErrNotServing, err)
	}
	n.otherVersion.Delete(key)
	return c, c.SetDeadline(time.Time{})
}

func (n *Node) dial(ctx context.Context, to place, protocol string) (net.Conn, error) {
	if !n.begin() {
		return nil, fmt.Errorf("dial peer: %w", consensus.ErrClosed)
	}
	defer n.wait.Done()
	ctx, cancel := context.WithTimeout(ctx, n.opts.DialTimeout)
	defer cancel()
	ctx, stop := wait.Until(ctx, n.closing)
	defer stop()
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", to.address)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotServing, err)
	}
	c := &conn{Conn: raw, set: &n.conns, dialled: to, protocol: protocol}
	c.key.Store(&to.key)
	if !n.conns.add(c) {
		return nil, fmt.Errorf("dial peer: %w", consensus.ErrClosed)
	}
	return c, nil
}

// begin registers work for which Close waits. It returns false after Close. The caller calls
// wait.Done when the work has ended.
func (n *Node) begin() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.mu.closed {
		return false
	}
	n.wait.Add(1)
	return true
}

// watchRoster applies each change of the roster to open connections.
func (n *Node) watchRoster(ctx context.Context) {
	for {
		changed := n.opts.Roster.Changed() // before recheck, so that no change is missed
		n.recheck()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// recheck ends the calls that are no longer allowed, and closes the connections to and from
// unknown nodes.
func (n *Node) recheck() {
	n.mu.RLock()
	for s := range n.mu.sessions {
		if !s.refresh(n.opts.Roster.Rights(s.key[:])) {
			s.end()
		}
	}
	for _, l := range n.mu.links {
		l.poke() // a peer that has regained its rights is dialled at once
	}
	n.mu.RUnlock()
	n.conns.closeIf(func(c *conn) bool {
		key := c.key.Load()
		return key != nil && n.opts.Roster.Rights(key[:]).unknownNode()
	})
}

// A session is a call that this node serves.
type session struct {
	key     publicKey
	allowed func(Rights) bool
	rights  atomic.Pointer[Rights]
	cancel  context.CancelFunc

	mu struct {
		sync.Mutex
		control interface{ SetReadDeadline(time.Time) error } // nil when the call is over
	}
}

// refresh stores new rights, and reports whether the call may continue.
func (s *session) refresh(r Rights) bool {
	s.rights.Store(&r)
	return s.allowed(r)
}

// end aborts a call. A handler that waits for the caller's next message gets an error.
func (s *session) end() {
	s.cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.control != nil {
		// An error means that the stream has ended.
		_ = s.mu.control.SetReadDeadline(time.Unix(1, 0))
	}
}

type sessionKey struct{}

// guard calls a handler only if the caller has the right to the call, and within its budget.
func (n *Node) guard(next http.Handler) http.Handler {
	errorWriter := connect.NewErrorWriter()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		key, err := n.peerKey(*r.TLS)
		if err != nil {
			panic(fmt.Sprintf("peer: a call on a connection that should not be: %v", err))
		}
		defer r.Body.Close() // a refused request must not stay in the connection's buffer
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		s := &session{key: key, allowed: rightTo(r.URL.Path), cancel: cancel}
		s.mu.control = http.NewResponseController(w)
		if !n.enter(s) {
			_ = errorWriter.Write(w, r, toWire(ErrNotServing))
			return
		}
		defer n.leave(s)
		if !s.refresh(n.opts.Roster.Rights(key[:])) {
			_ = errorWriter.Write(w, r, toWire(fmt.Errorf("%s: %w", r.URL.Path, consensus.ErrRefused)))
			return
		}
		if err := n.meter(next, key, w, r.WithContext(context.WithValue(ctx, sessionKey{}, s))); err != nil {
			_ = errorWriter.Write(w, r, toWire(err))
		}
	})
}

// serveConn is guard for a connection with a protocol of its own. If the caller loses its right, the
// connection is closed and ctx ends.
func (n *Node) serveConn(c *tls.Conn, allowed func(Rights) bool, serve func(ctx context.Context, caller *session)) {
	key, err := n.count(c, budget.Tunnels)
	if err != nil {
		return // the dialler sees the end
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })()
	s := &session{key: key, allowed: allowed, cancel: cancel}
	if !n.enter(s) {
		return
	}
	defer n.leave(s)
	if s.refresh(n.opts.Roster.Rights(key[:])) && n.account(key).Spend(ctx, budget.HandshakeWork) == nil {
		serve(ctx, s)
	}
}

// mayOrder reports whether rights suffice to send frames.
func mayOrder(r Rights) bool { return len(r.order) > 0 }

// rightTo returns a function that reports whether rights suffice for a call.
func rightTo(path string) func(Rights) bool {
	switch path {
	case peerpbconnect.LogAppendProcedure:
		return func(r Rights) bool { return r.append || r.read } // Append also checks the record
	case peerpbconnect.LogStatusProcedure, peerpbconnect.LogTailProcedure, peerpbconnect.LogSegmentsProcedure,
		peerpbconnect.LogSegmentEndProcedure, peerpbconnect.LogBegunProcedure:
		return func(r Rights) bool { return r.chain || r.read }
	default:
		return func(r Rights) bool { return r.read }
	}
}

func (n *Node) enter(s *session) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.closed {
		return false
	}
	n.wait.Add(1)
	n.mu.sessions[s] = struct{}{}
	return true
}

func (n *Node) leave(s *session) {
	s.mu.Lock()
	s.mu.control = nil
	s.mu.Unlock()
	n.mu.Lock()
	delete(n.mu.sessions, s)
	n.mu.Unlock()
	n.wait.Done()
}

// conns are the open connections, accepted and dialled.
type conns struct {
	mu struct {
		sync.Mutex
		closed bool
		open   map[*conn]struct{}
	}
}

// A conn is a connection with its owner's key, so that it can be closed when the owner loses its
// rights.
type conn struct {
	net.Conn
	set   *conns
	visit *floodguard.Visit         // of an accepted connection; nil if it was dialled
	key   atomic.Pointer[publicKey] // nil until the peer has shown its certificate

	account atomic.Pointer[budget.Account] // that counts an accepted connection; see Node.count

	dialled  place  // zero for an accepted connection
	protocol string // for which it was dialled

	writing struct {
		sync.Mutex
		gathering bool
		buffer    *bufio.Writer // nil before the first gather
	}
}

// gatherBytes is the size of the writes that gather makes.
const gatherBytes = 256 << 10

// gather joins the writes to c during f, to save system calls on both ends.
func (c *conn) gather(f func() error) error {
	w := &c.writing
	w.Lock()
	if w.gathering = true; w.buffer == nil {
		w.buffer = bufio.NewWriterSize(c.Conn, gatherBytes)
	}
	w.Unlock()
	err := f()
	w.Lock()
	defer w.Unlock()
	w.gathering = false
	return cmp.Or(err, w.buffer.Flush())
}

func (c *conn) Write(p []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.writing.gathering {
		return c.writing.buffer.Write(p)
	}
	return c.Conn.Write(p)
}

func (c *conn) Close() error {
	if c.visit != nil {
		c.visit.Done()
	}
	c.set.mu.Lock()
	delete(c.set.mu.open, c)
	c.set.mu.Unlock()
	return c.Conn.Close()
}

// add adds a connection, or closes it if the set is closed.
func (s *conns) add(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		_ = c.Conn.Close()
		return false
	}
	if s.mu.open == nil {
		s.mu.open = make(map[*conn]struct{})
	}
	s.mu.open[c] = struct{}{}
	return true
}

// closeIf closes the connections for which f returns true.
func (s *conns) closeIf(f func(*conn) bool) {
	s.mu.Lock()
	var picked []*conn
	for c := range s.mu.open {
		if f(c) {
			picked = append(picked, c)
		}
	}
	s.mu.Unlock()
	for _, c := range picked {
		_ = c.Close()
	}
}

func (s *conns) closeAll() {
	s.mu.Lock()
	s.mu.closed = true
	open := s.mu.open
	s.mu.open = nil
	s.mu.Unlock()
	for c := range open {
		_ = c.Conn.Close()
	}
}

// trackedListener returns accepted connections as conns.
type trackedListener struct {
	net.Listener
	node *Node
}

func (l trackedListener) Accept() (net.Conn, error) {
	for {
		raw, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &conn{Conn: raw, set: &l.node.conns, visit: l.node.gate.Enter(raw)}
		if l.node.conns.add(c) {
			return c, nil
		}
		c.visit.Done()
	}
}
