package comet

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cometbft/cometbft/config"
	cs "github.com/cometbft/cometbft/consensus"
	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/evidence"
	"github.com/cometbft/cometbft/libs/pubsub/query"
	"github.com/cometbft/cometbft/p2p"
	sm "github.com/cometbft/cometbft/state"
	cmtstore "github.com/cometbft/cometbft/store"
	"github.com/cometbft/cometbft/types"
	"github.com/cometbft/cometbft/version"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/peer/budget"
	"ledgerd/consensus/store"
	"ledgerd/consensus/wait"
)

// A node is CometBFT for one epoch, assembled from its parts. CometBFT's own node.Node adds block
// sync, state sync, peer exchange, RPC and indexes, which are useless or harmful here.
type node struct {
	chainID string
	wal     string // directory of its write-ahead log
	self    consensus.Member
	members []consensus.Member // the others

	area      *store.EngineArea
	stopped   *atomic.Bool // the databases must no longer be used
	blocks    *cmtstore.BlockStore
	states    sm.Store
	evidence  *evidencePool
	app       *app
	pool      *pool
	gossip    *gossip
	consensus *cs.State
	reactor   *cs.Reactor
	bus       *types.EventBus
	network   network
	lobby     *lobby
	guard     *guard
	peers     *p2p.Switch
	logger    *slog.Logger

	dials   sync.Map                     // by member id: the error of the last dial
	ready   atomic.Bool                  // the replica is set
	failed  atomic.Bool                  // the consensus could not be started
	round   atomic.Pointer[currentRound] // as of the last event
	failure atomic.Pointer[string]       // what CometBFT said when its consensus panicked
	leaving chan struct{}                // closed when the teardown begins
	ended   chan struct{}                // closed when the consensus has ended, or will not begin
	stop    func()                       // takes everything down
}

// Keys in the engine's area.
const (
	keyLock     = 'k'
	keySigned   = 'v'
	keyHeight   = 'n'
	keyBlocks   = 'b'
	keyStates   = 's'
	keyEvidence = 'e'
	keyOffences = 'o'
	keyAnchor   = 'a'
	keySwept    = 'w'
)

// storageVersion is the version of all values in the area, and of the files in Options.Dir.
const storageVersion = 1

// clean removes the data of an abandoned preparation, which has signed nothing.
func (e *Engine) clean(s *store.Store, next consensus.Segment) error {
	area := s.EngineArea(next.Epoch)
	if member, err := area.Entered(next.Identity, storageVersion); err != nil || member != 0 {
		return errors.Join(err, fmt.Errorf("%w: epoch %d has begun on this disk", consensus.ErrInvalid, next.Epoch))
	}
	err := area.Write(false, func(b *store.EngineBatch) error { return b.DeleteRange([]byte{0}, []byte{0xff}) })
	return errors.Join(err, wipeWAL(e.walDir(next)))
}

// memberOf returns this node's member.
func (e *Engine) memberOf(seg consensus.Segment) (consensus.Member, error) {
	self, ok := seg.Spec.Member(e.opts.NodeKey.Public().(ed25519.PublicKey))
	switch {
	case !ok:
		return self, fmt.Errorf("%w: the spec of epoch %d does not name this node", consensus.ErrNotMember, seg.Epoch)
	case !e.opts.ConsensusKey.Public().(ed25519.PublicKey).Equal(self.ConsensusKey):
		return self, fmt.Errorf("%w: the spec of epoch %d gives %v another consensus key than this node's", consensus.ErrNotMember, seg.Epoch, self)
	}
	return self, nil
}

// build assembles and starts everything but the consensus. replica is nil if the epoch is only
// prepared.
func (e *Engine) build(ctx context.Context, s *store.Store, seg consensus.Segment, replica *store.Replica) (_ *loglet, err error) {
	if err := validate(seg.Spec); err != nil {
		return nil, err
	}
	self, err := e.memberOf(seg)
	if err != nil {
		return nil, err
	}
	l := &loglet{opts: e.opts, seg: seg, store: s, replica: replica, closing: make(chan struct{}), drained: make(chan struct{})}
	l.room = engine.NewByteLimiter(e.opts.MaxQueueBytes, l.closing)
	l.mu.waiting, l.mu.barriers = map[consensus.RecordKey][]*appending{}, map[nonce]chan struct{}{}
	n := &l.node
	n.chainID, n.self, n.area, n.stopped = chainID(seg), self, s.EngineArea(seg.Epoch), new(atomic.Bool)
	n.leaving, n.ended = make(chan struct{}), make(chan struct{})
	for _, m := range seg.Spec.Members {
		if m.ID != self.ID {
			n.members = append(n.members, m)
		}
	}
	n.wal = e.walDir(seg)
	n.logger = s.Options().Logger.With("segment", uint64(seg.Epoch))
	var down teardown
	n.stop = sync.OnceFunc(down.run)
	defer func() {
		if err != nil {
			n.stop()
		}
	}()
	down.add(func() { n.stopped.Store(true) }) // runs last
	if err := l.assemble(ctx, &down); err != nil {
		return nil, err
	}
	return l, l.connect(e.opts.Listen[parity(seg.Epoch)], &down)
}

// A teardown runs its steps in reverse order.
type teardown struct{ steps []func() }

func (t *teardown) add(step func()) { t.steps = append(t.steps, step) }

func (t *teardown) run() {
	for len(t.steps) > 0 {
		last := len(t.steps) - 1
		step := t.steps[last]
		t.steps = t.steps[:last]
		step()
	}
}

// assemble makes the parts, and replays the blocks that the replica has missed.
func (l *loglet) assemble(ctx context.Context, down *teardown) error {
	n := &l.node
	log := newLogger(n.logger, func(reason string) { n.failure.CompareAndSwap(nil, &reason) })
	if err := os.MkdirAll(n.wal, 0o700); err != nil {
		return err
	}
	conf, err := settingsOf(l.seg, filepath.Join(n.wal, walFile))
	if err != nil {
		return err
	}
	doc, err := genesisDoc(l.seg)
	if err != nil {
		return err
	}
	n.states = newStates(n.area, n.stopped)
	n.blocks = cmtstore.NewBlockStore(database{n.area, keyBlocks, false, n.stopped})
	l.pruner = pruner{area: n.area, blocks: n.blocks, states: n.states, maxHeld: l.opts.MaxHeldBytes}
	state, err := n.states.LoadFromDBOrGenesisDoc(doc)
	if err != nil {
		return fmt.Errorf("%w: CometBFT's state: %v", consensus.ErrCorrupt, err)
	}
	n.bus = types.NewEventBus()
	n.bus.SetLogger(log)
	if err := n.bus.Start(); err != nil {
		return err
	}
	down.add(func() { _ = n.bus.Stop() })
	n.pool = newPool(l.opts.MaxForeignBytes, foreignTTL)
	n.gossip = newGossip(n.pool, l.acceptable)
	n.gossip.reported = l.checkDrained
	n.app = &app{
		seg: l.seg, replica: l.replica, wal: &walCutter{path: filepath.Join(n.wal, walFile)}, area: n.area, pool: n.pool, blocks: n.blocks, now: l.opts.Now,
		committed: l.blockCommitted, maxClockAhead: cmp.Or(conf.maxClockAhead, l.opts.defaultClockAhead(l.seg.Spec)),
	}
	n.app.usage, n.app.overBudget, n.pool.admission = l.store.Options().Usage, make(map[string]int), n.app.admission
	n.app.refused = l.blameProposer
	if n.app.offences, err = openOffences(n.area, l.nameAt, n.logger); err != nil {
		return err
	}
	signer, err := openSigner(l.store, l.seg, l.opts.ConsensusKey)
	if err != nil {
		return err
	}
	n.app.signer = signer
	apps := newConns(n.app)
	handshake := cs.NewHandshaker(n.states, state, n.blocks, doc)
	handshake.SetLogger(log)
	handshake.SetEventBus(n.bus)
	if err := handshake.HandshakeWithContext(ctx, apps); err != nil {
		if n.app.failed != nil {
			return n.app.failed
		}
		return fmt.Errorf("%w: CometBFT's blocks do not fit the log: %v", consensus.ErrCorrupt, err)
	}
	if state, err = n.states.Load(); err != nil {
		return err
	}
	n.evidence, err = openEvidencePool(database{n.area, keyEvidence, false, n.stopped}, n.states, n.blocks)
	if err != nil {
		return err
	}
	n.evidence.SetLogger(log)
	// With a BlockTimeTolerance, a member whose clock is slow would panic at the blocks of the others.
	exec := sm.NewBlockExecutor(n.states, log, apps.Consensus(), n.pool, n.evidence, n.blocks)
	n.consensus = cs.NewState(conf.Consensus, state.Copy(), exec, n.blocks, n.pool, n.evidence)
	n.consensus.SetTimeoutTicker(adjustTimeouts(cs.NewTimeoutTicker(), conf.longest, l.extend, n.consensus.GetRoundState))
	n.consensus.SetLogger(blockWatcher{log, l.screenBlock})
	// If CometBFT's log is lost or damaged, the member may have signed a vote that is not in the
	// log. It can sign no other vote for that round. If many members are in this state, the round
	// ends only if they send the lost votes. The queue for these messages is long, so the goroutine
	// ends at once.
	signer.repeat = func(last *types.Vote) {
		last.ValidatorIndex, _ = state.Validators.GetByAddress(last.ValidatorAddress)
		go n.consensus.AddVote(last, "") //nolint:errcheck // it returns none
	}
	signer.state = &n.consensus.RoundState
	if err := signer.mu.lock.prepareReplay(signer.state); err != nil {
		return fmt.Errorf("%w: the lock: %v", consensus.ErrCorrupt, err)
	}
	n.consensus.SetPrivValidator(signer)
	if l.opts.byzantineHooks != nil {
		n.app.byzantineHooks = l.opts.byzantineHooks(l, signer)
		n.consensus.SetPrivValidator(n.app.byzantineHooks)
	}
	n.reactor = cs.NewReactor(n.consensus, true)
	n.reactor.SetLogger(log)
	n.reactor.SetEventBus(n.bus)
	return l.makeSwitch(conf.P2P, log)
}

// newStates returns the store of CometBFT's state. The state of a block need not be synced, because
// the next block is synced later in the same write-ahead log.
func newStates(area *store.EngineArea, stopped *atomic.Bool) sm.Store {
	return sm.NewStore(database{area, keyStates, true, stopped}, sm.StoreOptions{DiscardABCIResponses: true})
}

// makeSwitch makes the p2p switch. Only the other members get a connection.
func (l *loglet) makeSwitch(conf *config.P2PConfig, log logger) error {
	n := &l.node
	key := p2p.NodeKey{PrivKey: cmted25519.PrivKey(l.opts.NodeKey)}
	if err := l.makeGuard(); err != nil {
		return err
	}
	info := p2p.DefaultNodeInfo{
		ProtocolVersion: p2p.NewProtocolVersion(version.P2PProtocol, version.BlockProtocol, appVersion),
		DefaultNodeID:   key.ID(), ListenAddr: "tcp://" + l.listenAddress(""), Network: n.chainID, Version: version.TMCoreSemVer,
		Channels: []byte{cs.StateChannel, cs.DataChannel, cs.VoteChannel, cs.VoteSetBitsChannel, gossipChannel, evidence.EvidenceChannel},
		Moniker:  "member-" + strconv.FormatUint(n.self.ID, 10),
		Other:    p2p.DefaultNodeInfoOther{TxIndex: "off"},
	}
	mconn := p2p.MConnConfig(conf)
	mconn.PingInterval, mconn.PongTimeout = pingInterval, pongTimeout
	n.lobby = newLobby(l.seg.Identity, l.opts.NodeKey, n.members)
	n.lobby.tooOften = func(id p2p.ID) { n.guard.accounts[id].blame(budget.Rate, errTooOften) }
	// The lobby sees a connection only some time after it was accepted, so a flood needs a bound of
	// its own. The bound leaves room above the lobby's, because the lobby evicts for newcomers.
	maxAccepted := n.lobby.gate.Capacity(len(n.members)) + 2*len(n.members) + 8
	open := func() network { return l.opts.network(info, key, mconn, n.lobby.filter, maxAccepted) }
	n.network = newTransport(open, n.leaving, l.noConnections, n.lobby)
	n.peers = p2p.NewSwitch(conf, n.network, p2p.SwitchPeerFilters(func(_ p2p.IPeerSet, p p2p.Peer) error {
		if n.lobby.members[p.ID()] == nil {
			return fmt.Errorf("node %s is not a member of epoch %d", p.ID(), l.seg.Epoch)
		}
		// CometBFT would try to send on a missing channel in a loop without a pause.
		if theirs := p.NodeInfo().(p2p.DefaultNodeInfo); slices.ContainsFunc(info.Channels, func(c byte) bool { return !theirs.HasChannel(c) }) {
			err := fmt.Errorf("it has only the channels %v", theirs.Channels)
			n.guard.accounts[p.ID()].blame(budget.Invalid, err)
			return err
		}
		return nil
	}))
	n.peers.SetLogger(log)
	reactor := newEvidenceReactor(n.evidence)
	reactor.SetLogger(log)
	n.gossip.SetLogger(log)
	n.peers.AddReactor("CONSENSUS", guardedReactor{consensusReactor{n.reactor, &n.failed}, n.guard})
	n.peers.AddReactor("GOSSIP", guardedReactor{n.gossip, n.guard})
	n.peers.AddReactor("EVIDENCE", guardedReactor{reactor, n.guard})
	n.peers.AddReactor("SWEEPER", newSweeper())
	n.peers.SetNodeInfo(info)
	n.peers.SetNodeKey(&key)
	return info.Validate()
}

func (l *loglet) makeGuard() (err error) {
	n, accounts := &l.node, l.opts.budget
	if accounts == nil {
		if accounts, err = budget.New(0, n.logger, nil); err != nil {
			return err
		}
	}
	n.round.Store(new(currentRound)) // members connect before the consensus begins
	n.guard = &guard{
		chainID: n.chainID, validators: validatorSet(l.seg), accounts: map[p2p.ID]*account{}, round: &n.round,
		wake:   func() { n.pool.addOwn(nonce{}.encode(), time.Now()) },
		hangUp: func(p p2p.Peer, reason any) { n.peers.StopPeerForError(p, reason) },
	}
	for _, m := range l.seg.Spec.Members {
		n.guard.accounts[peerID(m)] = &account{Account: accounts.Account([ed25519.PublicKeySize]byte(m.NodeKey), true), member: m}
	}
	return nil
}

// Timeouts for a silent peer.
const (
	pingInterval = 10 * time.Second
	pongTimeout  = 5 * time.Second
)

// listenAddress returns the address on which this node listens for the other members.
func (l *loglet) listenAddress(override string) string {
	if override != "" {
		return override
	}
	return address(l.node.self, parity(l.seg.Epoch))
}

// connect listens, and starts to dial the other members.
func (l *loglet) connect(listen string, down *teardown) error {
	n := &l.node
	if len(n.members) > 0 {
		addr, err := p2p.NewNetAddressString(p2p.IDAddressString(peerID(n.self), l.listenAddress(listen)))
		if err != nil {
			return fmt.Errorf("%w: CometBFT address: %v", consensus.ErrInvalid, err)
		}
		n.lobby.listens(int(addr.Port))
		if err := n.network.Listen(*addr); err != nil {
			return fmt.Errorf("listen for the members: %w", err)
		}
	}
	// Close the network even without a listener, because the switch waits for Accept.
	down.add(func() { _ = n.network.Close() })
	if err := n.peers.Start(); err != nil {
		return fmt.Errorf("start CometBFT: %w", err)
	}
	down.add(func() {
		_ = n.peers.Stop()
		if !l.begun {
			close(n.ended)
		}
	})
	ctx, cancel := context.WithCancel(context.Background())
	var dialling sync.WaitGroup
	for _, m := range n.members {
		dialling.Go(func() { l.dial(ctx, m) })
	}
	dialling.Go(func() { l.tend(ctx) })
	dialling.Go(func() { l.probe(ctx) })
	down.add(func() { close(n.leaving); cancel(); dialling.Wait() })
	return nil
}

// Pauses between dials.
const (
	dialPause    = 50 * time.Millisecond // after a failure; doubles with each further one
	maxDialPause = time.Second
	dialCourtesy = 300 * time.Millisecond // head start of the member with the lower id
)

// dial keeps a connection to a member. Of two members, the one with the lower id dials first. If
// both dialled at the same time, both dials could fail.
func (l *loglet) dial(ctx context.Context, m consensus.Member) {
	n := &l.node
	id, shortest, delay := peerID(m), dialPause, time.Duration(0)
	if m.ID < n.self.ID {
		shortest, delay = dialCourtesy, dialCourtesy
	}
	for pause := shortest; wait.Sleep(ctx, delay) == nil; delay = pause {
		if n.peers.Peers().Has(id) {
			pause = shortest
			continue
		}
		addr, err := p2p.NewNetAddressString(p2p.IDAddressString(id, l.opts.Address(m, parity(l.seg.Epoch))))
		if err == nil {
			err = n.peers.DialPeerWithAddress(addr)
		}
		if err != nil {
			n.dials.Store(m.ID, err)
			n.logger.Debug("dial member", "member", m.String(), "err", err)
			pause = min(2*pause, maxDialPause)
		}
	}
}

// tend wakes the chain regularly, in case it sleeps while transactions wait.
func (l *loglet) tend(ctx context.Context) {
	for wait.Sleep(ctx, resendAfter) == nil {
		l.pool.nudge(time.Now())
	}
}

// probe tests the disk regularly. CometBFT syncs its own write-ahead log. If that hangs, the node
// stops voting and writes nothing to the store, so the store's watchdog would not notice the hang.
func (l *loglet) probe(ctx context.Context) {
	for wait.Sleep(ctx, l.store.Options().MaxWrite/2) == nil {
		if l.store.Probe() != nil {
			return // the store has reported it, or is closed
		}
	}
}

// acceptable returns nil if a block could hold a record of another member.
func (l *loglet) acceptable(r consensus.Record) error {
	if !l.ready.Load() {
		return consensus.ErrUnwritten
	}
	in, _, err := l.lookup(r)
	if in && err == nil {
		err = consensus.ErrInvalid // already in the log
	}
	return err
}

// begin starts the consensus of a segment whose place in the log is known. From then on this node
// votes.
func (l *loglet) begin(seg consensus.Segment, replica *store.Replica) (err error) {
	n := &l.node
	l.replica, n.app.replica, n.app.seg = replica, replica, seg
	n.ready.Store(true)
	sealed := replica.Position().Sealed
	n.gossip.tell(l.report(sealed))
	if sealed {
		n.pool.close()
	}
	if err := checkWAL(filepath.Join(n.wal, walFile)); err != nil {
		return fmt.Errorf("%w: open CometBFT's write-ahead log: %w", consensus.ErrEngineFailed, err)
	}
	defer func() {
		if p := recover(); p != nil { // SwitchToConsensus panics if it fails
			n.failed.Store(true)
			err = fmt.Errorf("%w: start CometBFT's consensus: %.500v", consensus.ErrEngineFailed, p)
		}
	}()
	state, err := n.states.Load()
	if err != nil {
		return err
	}
	if err := markHeight(filepath.Join(n.wal, walFile), state.LastBlockHeight); err != nil {
		return fmt.Errorf("%w: CometBFT's write-ahead log: %w", consensus.ErrEngineFailed, err)
	}
	if err := l.followRounds(); err != nil {
		return err
	}
	n.reactor.SwitchToConsensus(state, false) // returns after the replay
	n.app.wal.replayed.Store(true)
	l.begun = true
	if n.app.byzantineHooks != nil {
		n.app.byzantineHooks.begin()
	}
	l.wait.Go(l.watch)
	l.opts.Metrics.begin(l)
	if n.failure.Load() != nil { // it failed while it was only prepared
		_ = n.consensus.Stop()
	}
	l.checkDrained()
	return nil
}

// A currentRound is the current round of the current height, and the last known proposer.
type currentRound struct {
	height   int64
	round    int32
	proposer []byte // address of its validator
}

// followRounds records each round and its proposer, until the event bus is stopped. CometBFT's own
// state is locked while a block is stored, so reading it would block.
func (l *loglet) followRounds() error {
	n := &l.node
	round := n.consensus.GetRoundState()
	n.round.Store(&currentRound{round.Height, round.Round, round.Validators.GetProposer().Address})
	events, err := n.bus.SubscribeUnbuffered(context.Background(), "rounds", query.MustCompile("tm.event CONTAINS 'NewRound'"))
	if err != nil {
		return err
	}
	l.wait.Go(func() {
		for {
			select {
			case e := <-events.Out():
				switch r := e.Data().(type) {
				case types.EventDataNewRound:
					n.round.Store(&currentRound{r.Height, r.Round, r.Proposer.Address})
				case types.EventDataRoundState: // NewRoundStep; CometBFT omits NewRound if the proposal arrives first
					n.round.Store(&currentRound{r.Height, r.Round, n.round.Load().proposer})
				}
			case <-events.Canceled():
				return
			}
		}
	})
	return nil
}

// noConnections ends the consensus because the other members can no longer connect.
func (l *loglet) noConnections(err error) {
	reason := fmt.Sprintf("no connections are accepted any more: %v", err)
	l.node.failure.CompareAndSwap(nil, &reason)
	_ = l.node.consensus.Stop() // an error means that it has not begun; begin then ends it
}

// A consensusReactor is CometBFT's reactor with another Stop. CometBFT's waits for the end of the
// consensus, for ever if the consensus could not be started.
type consensusReactor struct {
	*cs.Reactor
	failed *atomic.Bool // the consensus could not be started
}

// Stop implements p2p.Reactor. After a failed start, CometBFT's two goroutines stay behind; the
// node then ends with ErrEngineFailed.
func (r consensusReactor) Stop() error {
	if r.failed.Load() {
		go func() { _ = r.Reactor.Stop() }()
		return nil
	}
	return r.Reactor.Stop()
}

// watch waits for the end of CometBFT's consensus. If the loglet was not closed, the consensus has
// panicked, and the rest of CometBFT still runs.
func (l *loglet) watch() {
	n := &l.node
	n.consensus.Wait()
	defer close(n.ended)
	select {
	case <-l.closing:
		return
	default:
	}
	err := n.app.failed
	if err == nil && n.failure.Load() == nil { // stopped, to free the port for the next epoch
		return
	}
	if !errors.Is(err, consensus.ErrDiverged) && !errors.Is(err, consensus.ErrFailed) && !errors.Is(err, consensus.ErrClosed) {
		reason := "it has ended by itself"
		if r := n.failure.Load(); r != nil {
			reason = *r
		}
		err = errors.Join(fmt.Errorf("%w: CometBFT's consensus of epoch %d: %s", consensus.ErrEngineFailed, l.seg.Epoch, reason), err)
	}
	n.logger.Error("comet loglet stopped", "err", err)
	l.stop(err)
}

// discard takes down a prepared loglet. The next preparation removes its data from the store.
func (l *loglet) discard() {
	l.leave()
	_ = wipeWAL(l.node.wal)
}
