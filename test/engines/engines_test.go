package engines

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/event"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/comet"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/local"
	"ledgerd/consensus/observer"
	"ledgerd/consensus/paxos"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/ledger"
	"ledgerd/ledger/txpool"
	"ledgerd/test/testenv"
)

// engineNames has the compared engines. The first one is compared with all others.
var engineNames = []string{local.Name, raft.Name, paxos.Name, comet.Name}

// A site has the disk and the clock of a member that orders alone.
type site struct {
	t       testing.TB
	engine  string
	now     func() time.Time
	network consensus.NetworkID
	spec    consensus.Spec
	disk    vfs.FS
	dir     string // of CometBFT's write-ahead log
}

func key(words ...any) ed25519.PrivateKey {
	seed := sha256.Sum256(fmt.Append(nil, words...))
	return ed25519.NewKeyFromSeed(seed[:])
}

func public(k ed25519.PrivateKey) ed25519.PublicKey { return k.Public().(ed25519.PublicKey) }

var (
	nodeKey      = key("node")
	consensusKey = key("votes")
	observerKey  = key("observer")
)

// newSite makes a site whose disk may vote, as `init` does.
func newSite(t testing.TB, engine string, now func() time.Time) *site {
	t.Helper()
	s := &site{t: t, engine: engine, now: now, network: networkID(t), disk: vfs.NewMem(), dir: t.TempDir(), spec: consensus.Spec{
		Engine:  engine,
		Members: []consensus.Member{{ID: 1, NodeKey: public(nodeKey)}},
	}}
	if engine == paxos.Name {
		s.spec.Quorums.Copies = 1
	}
	if engine == comet.Name {
		s.spec.Faults = consensus.ByzantineFaults
		s.spec.Members[0].ConsensusKey = public(consensusKey)
		s.spec.Members[0].EngineData = map[string]string{comet.Name: comet.Kind().EncodeAddresses([]string{testenv.FreeAddress(t), testenv.FreeAddress(t)})}
	}
	store, err := store.Open(t.Context(), store.Options{FS: s.disk, Dir: "log", NetworkID: s.network, Genesis: s.spec})
	require.NoError(t, err)
	require.NoError(t, store.AllowVoting(1))
	require.NoError(t, store.Close())
	return s
}

// open opens the log, or opens it again.
func (s *site) open() (log *virtual.Log, closeLog func()) {
	s.t.Helper()
	opts := s.options(nodeKey, s.disk)
	ended := func() error { return nil }
	switch s.engine {
	case local.Name:
		opts.Engines[s.engine] = local.Engine(local.Options{Now: s.now})
	case raft.Name, paxos.Name:
		e := leader.Engine{NewDriver: raft.NewDriver, Options: leader.Options{Self: 1, Now: s.now, Tick: 5 * time.Millisecond}}
		if s.engine == paxos.Name {
			e.NewDriver = paxos.NewDriver
		}
		opts.Engines[s.engine] = e
	case comet.Name:
		e, err := comet.New(comet.Options{NodeKey: nodeKey, ConsensusKey: consensusKey, Dir: s.dir, Now: s.now})
		require.NoError(s.t, err)
		opts.Engines[s.engine], ended = e, e.Close
	}
	return s.start(opts, ended)
}

// observe opens the log of a node that follows the site's member and orders nothing.
func (s *site) observe(member *virtual.Log) (log *virtual.Log, closeLog func()) {
	s.t.Helper()
	source := orderer{s.spec.Members[0], member}
	from := observer.Options{Peers: source}
	if s.engine == comet.Name {
		from.Prove = source.prove
	}
	opts := s.options(observerKey, vfs.NewMem())
	opts.Peers, opts.Observe = source, observer.Engine(from)
	return s.start(opts, func() error { return nil })
}

func (s *site) options(self ed25519.PrivateKey, disk vfs.FS) virtual.Options {
	return virtual.Options{
		FS: disk, Dir: "log", NetworkID: s.network, Genesis: s.spec, Self: self, Engines: map[string]engine.Engine{},
		OnFatal: func(err error) { s.t.Errorf("%s: %v", s.engine, err) },
		OnHalt:  func(err error) { s.t.Errorf("%s: %v", s.engine, err) },
	}
}

func (s *site) start(opts virtual.Options, ended func() error) (*virtual.Log, func()) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), testenv.Timeout)
	defer cancel()
	log, err := virtual.Open(ctx, opts)
	require.NoError(s.t, err)
	return log, func() {
		s.t.Helper()
		require.NoError(s.t, log.Close())
		require.NoError(s.t, ended())
	}
}

// An orderer is the node that the observer follows.
type orderer struct {
	member consensus.Member
	log    *virtual.Log
}

var (
	_ observer.Peers = orderer{}
	_ virtual.Peers  = orderer{}
)

func (o orderer) Known([]consensus.Member) []consensus.Member { return []consensus.Member{o.member} }

func (o orderer) Follow(ctx context.Context, _ consensus.Member, from consensus.LSN, take func([]consensus.Entry) error) error {
	for {
		entries, err := o.log.Follow(ctx, from, 7) // chunks that are not the log's blocks
		if err != nil {
			return err
		}
		if err := take(entries); err != nil {
			return err
		}
		from += consensus.LSN(len(entries))
	}
}

func (o orderer) SegmentEnds(context.Context, consensus.Segment) ([]consensus.SegmentEnd, error) {
	return nil, nil // it has none
}

func (o orderer) StartAttestation(ctx context.Context, _ consensus.Member, seg consensus.Segment) (consensus.StartAttestation, error) {
	return o.log.StartAttestation(ctx, seg.Epoch)
}

func (o orderer) Prepare(context.Context, consensus.Member, consensus.Prepare) (consensus.Ready, error) {
	return consensus.Ready{}, consensus.ErrInvalid // nobody asks for another segment
}

func (o orderer) Admit(context.Context, consensus.Member, store.Admission) error {
	return consensus.ErrInvalid // nobody asks to be a member
}

func (o orderer) Status(context.Context, consensus.Member) (consensus.Status, error) {
	return o.log.Status(), nil
}

func (o orderer) Append(ctx context.Context, _ []consensus.Member, r consensus.Record) (consensus.LSN, error) {
	return o.log.Append(ctx, r)
}

func (o orderer) Tail(ctx context.Context, _ []consensus.Member, c consensus.Consistency) (consensus.LSN, consensus.Digest, error) {
	tail, err := o.log.Tail(ctx, c)
	return tail, consensus.Digest{}, err
}

func (o orderer) prove(ctx context.Context, _ consensus.Member, seg consensus.Segment, lsn consensus.LSN, digest consensus.Digest) ([]byte, error) {
	proof, err := o.log.Attest(ctx, lsn)
	if err != nil {
		return nil, err
	}
	return proof, comet.Verify(seg, lsn, digest, proof)
}

// A player is a ledger that applies a log.
type player struct {
	t      testing.TB
	ledger *ledger.Ledger
	heads  chan ledger.HeadEvent
	sub    event.Subscription
	cancel context.CancelFunc
	ended  chan error
}

// openLedger opens the ledger in a directory. Nothing is applied yet.
func openLedger(t testing.TB, dir string, batcher txpool.BatcherOptions) *player {
	t.Helper()
	l, err := ledger.Open(dir, newGenesis(), ledger.Options{CacheBytes: 16 << 20, Batcher: batcher})
	require.NoError(t, err)
	p := &player{t: t, ledger: l, heads: make(chan ledger.HeadEvent, 64), ended: make(chan error, 1)}
	p.sub = l.SubscribeHeads(p.heads)
	return p
}

// run begins to play, and to append what the pool holds.
func (p *player) run(log ledger.Log) {
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	go func() { p.ended <- p.ledger.Run(ctx, log) }()
}

// until hands every new head to f, until f has seen enough.
func (p *player) until(f func(ledger.HeadEvent) (enough bool)) {
	p.t.Helper()
	deadline := time.After(testenv.Timeout)
	for {
		select {
		case h := <-p.heads:
			if f(h) {
				return
			}
		case err := <-p.ended:
			require.FailNow(p.t, "the ledger has ended", "%v", err)
		case <-deadline:
			require.FailNow(p.t, "it takes too long", "the head is block %d", p.ledger.CurrentHeader().Number)
		}
	}
}

func (p *player) close() {
	p.t.Helper()
	p.sub.Unsubscribe()
	p.cancel()
	require.NoError(p.t, <-p.ended)
	require.NoError(p.t, p.ledger.Close())
}
