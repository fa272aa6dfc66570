package rpc

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/port"
	logconsensus "ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/index"
	"ledgerd/rpc/explorer"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/logapi"
	"ledgerd/rpc/registry"
	"ledgerd/rpc/trace"
	"ledgerd/test/testenv"
	"ledgerd/vm"
)

const (
	testChainID  = 1337
	testGasLimit = 150_000_000
	testBaseFee  = 7
	genesisTime  = 1_700_000_000
)

// account is a key, the same in every run.
type account struct {
	key     *ecdsa.PrivateKey
	address common.Address
}

func newAccount(name string) account {
	key := crypto.ToECDSAUnsafe(crypto.Keccak256([]byte(name)))
	return account{key, crypto.PubkeyToAddress(key.PublicKey)}
}

var (
	alice     = newAccount("alice")
	bob       = newAccount("bob")
	pauper    = newAccount("pauper")    // has no funds
	delegator = newAccount("delegator") // signs an EIP-7702 authorization
	coinbase  = common.HexToAddress("0xc01bba5e00000000000000000000000000000001")
)

func (a account) sign(inner types.TxData) *types.Transaction {
	return types.MustSignNewTx(a.key, types.LatestSigner(vm.OsakaConfig(testChainID)), inner)
}

func (a account) transfer(nonce uint64) *types.Transaction {
	return a.sign(&types.DynamicFeeTx{
		ChainID: big.NewInt(testChainID), Nonce: nonce, To: &bob.address, Gas: 21_000, Value: big.NewInt(1),
		GasFeeCap: big.NewInt(params.GWei), GasTipCap: big.NewInt(2),
	})
}

// emit returns a transaction that makes the emitter log a topic.
func (a account) emit(nonce uint64, topic common.Hash) *types.Transaction {
	return a.sign(&types.DynamicFeeTx{
		ChainID: big.NewInt(testChainID), Nonce: nonce, To: &emitter, Gas: 100_000, Data: topic[:],
		GasFeeCap: big.NewInt(params.GWei), GasTipCap: new(big.Int),
	})
}

// rawOf returns the wire form of a transaction.
func rawOf(tx *types.Transaction) hexutil.Bytes {
	raw, err := tx.MarshalBinary()
	if err != nil {
		panic(err)
	}
	return raw
}

// The emitter. Called with a word, it stores the word in slot 0, logs it as topic and data, and
// returns it. Without calldata it reverts with the reason "no topic". With one byte it loops until
// the gas is used up.
var emitter = common.HexToAddress("0xe317700000000000000000000000000000000001")

var emitterCode = append([]byte{
	0x36, 0x80, 0x15, 0x60, 0x1d, 0x57, // CALLDATASIZE DUP1 ISZERO PUSH 1d JUMPI
	0x60, 0x01, 0x14, 0x60, 0x28, 0x57, // PUSH 1 EQ PUSH 28 JUMPI
	0x5f, 0x35, 0x80, 0x5f, 0x55, // word = CALLDATALOAD(0); SSTORE(0, word)
	0x80, 0x5f, 0x52, // MSTORE(0, word)
	0x60, 0x20, 0x5f, 0xa1, // LOG1(0, 32, word)
	0x60, 0x20, 0x5f, 0xf3, // RETURN(0, 32)
	0x00,
	0x5b, 0x60, 0x64, 0x60, 0x2c, 0x5f, 0x39, // 1d: CODECOPY(0, 2c, 100)
	0x60, 0x64, 0x5f, 0xfd, // REVERT(0, 100)
	0x5b, 0x60, 0x28, 0x56, // 28: loop
}, revertData...)

// revertData is Error("no topic") in Solidity's ABI.
var revertData = slices.Concat(common.FromHex("0x08c379a0"), common.LeftPadBytes([]byte{32}, 32),
	common.LeftPadBytes([]byte{8}, 32), common.RightPadBytes([]byte("no topic"), 32))

// testChain is the real ledger, whose blocks the test orders. Its fields inject faults.
type testChain struct {
	*ledger.Ledger
	tb  testing.TB
	log *epochLog

	oldest     uint64      // the oldest block that has a state
	stallAfter uint64      // searches and verifications reach their time limit after this block; 0: never
	badBlock   uint64      // fails its verification; 0: none
	broken     atomic.Bool // block 1 is missing, and reading block 2 panics
	nextTime   int64       // of the next block, in seconds; 0: now

	absent    atomic.Pointer[error] // see failRead
	goodReads atomic.Int64

	mu       sync.Mutex
	behind   logconsensus.LSN // entries ordered but not applied
	noQuorum chan struct{}    // signals calls that wait for a quorum; nil: it is there
	attempt  *logapi.Reconfiguration
}

// epochLog is a log whose segments change the ledger's parameters.
type epochLog struct {
	*apptest.Log
	segments []logconsensus.Segment
}

func (l *epochLog) Segments() []logconsensus.Segment { return l.segments }

// newChain opens a ledger that keeps the tries of all states, or only of the newest ones.
func newChain(tb testing.TB, archive bool) *testChain {
	g := genesis.Dev(testChainID, nil)
	g.GasLimit, g.Timestamp, g.BaseFee, g.Coinbase = testGasLimit, genesisTime, big.NewInt(testBaseFee), coinbase
	g.Alloc[emitter] = types.Account{Code: emitterCode, Balance: new(big.Int)}
	for _, a := range []account{alice, bob} {
		g.Alloc[a.address] = types.Account{Balance: big.NewInt(params.Ether)}
	}
	file, err := g.File()
	require.NoError(tb, err)
	app, err := ledger.Kind().Open(apps.Env{
		Dir: tb.TempDir(), Genesis: file.Text, Settings: &ledger.Options{CacheBytes: 16 << 20, ArchiveProofs: archive, Catalog: true},
	})
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, app.Close()) })
	log := &epochLog{apptest.NewLog(logconsensus.NetworkID{}), []logconsensus.Segment{{Epoch: 1, Base: 1}}}
	require.NoError(tb, app.(apps.Worker).Attach(tb.Context(), log))
	return &testChain{Ledger: ledger.Of(app), tb: tb, log: log}
}

// apply appends an entry of another application and a batch, and applies the batch. So block n has
// LSN 2n. apply does not wait until the block can be read.
func (c *testChain) apply(txs ...*types.Transaction) {
	var raws [][]byte
	for _, tx := range txs {
		raws = append(raws, rawOf(tx))
	}
	last := uint64(c.Applied())
	c.log.Now = func() uint64 { return (genesisTime+last/2+1)*1000 + 123 }
	c.log.Put(logconsensus.Record{App: "other", ID: logconsensus.RecordID{Session: 9, Seq: last + 1}, Payload: make([]byte, 1000)})
	lsn := c.log.Put(logconsensus.Record{App: ledger.App, ID: logconsensus.RecordID{Session: 9, Seq: last + 2}, Payload: batch.Encode(raws)})
	entries, err := c.log.Follow(context.Background(), lsn, 1)
	require.NoError(c.tb, err)
	entries[0].Epoch = logconsensus.Epoch(len(c.log.segments))
	_, err = c.Apply(context.Background(), apptest.Unbatched(entries[0]))
	require.NoError(c.tb, err)
}

// mine makes a block of txs, all of which must be valid.
func (c *testChain) mine(txs ...*types.Transaction) *types.Block {
	c.tb.Helper()
	number := c.CurrentHeader().Number.Uint64() + 1
	c.apply(txs...)
	require.NoError(c.tb, c.Drain(context.Background()))
	block := must(c.BlockByNumber(context.Background(), number))
	require.NotNil(c.tb, block)
	require.Len(c.tb, block.Transactions(), len(txs))
	return block
}

// setBaseFee begins a segment with another base fee, and makes no block.
func (c *testChain) setBaseFee(wei int64) {
	c.log.segments = append(c.log.segments, logconsensus.Segment{
		Epoch: logconsensus.Epoch(len(c.log.segments) + 1), Base: c.Applied() + 1,
		Spec: logconsensus.Spec{Apps: map[string][]byte{ledger.App: fmt.Appendf(nil, `{"baseFee":"%#x"}`, wei)}},
	})
	require.NoError(c.tb, c.Advance(context.Background(), c.Applied()))
	require.NoError(c.tb, c.Drain(context.Background()))
}

func (c *testChain) BlockByNumber(ctx context.Context, number uint64) (*types.Block, error) {
	switch {
	case c.broken.Load() && number == 1:
		return nil, nil
	case c.broken.Load() && number == 2:
		panic("a bug")
	}
	b, err := c.Ledger.BlockByNumber(ctx, number)
	return orAbsent(ctx, c, b, err)
}

func (c *testChain) OldestState() uint64 { return c.oldest }

func (c *testChain) WithState(ctx context.Context, h *types.Header, f func(*state.StateDB) error) error {
	if h.Number.Uint64() < c.oldest {
		return fmt.Errorf("state of block %d: pruned", h.Number)
	}
	return c.Ledger.WithState(ctx, h, f)
}

func (c *testChain) NextHeader(head *types.Header, now time.Time) *types.Header {
	if c.nextTime != 0 {
		now = time.Unix(c.nextTime, 0)
	}
	return c.Ledger.NextHeader(head, now)
}

func (c *testChain) SearchLogs(ctx context.Context, q index.LogQuery) ([]*types.Log, uint64, error) {
	if c.stallAfter == 0 {
		logs, next, err := c.Ledger.SearchLogs(ctx, q)
		logs, err = orAbsent(ctx, c, logs, err)
		return logs, next, err
	}
	<-ctx.Done()
	return nil, c.stallAfter + 1, ctx.Err()
}

// Verify reaches its time limit only by stallAfter, because the machine may be slow.
func (c *testChain) Verify(ctx context.Context, q ledger.VerifyQuery) (ledger.Verified, error) {
	switch {
	case c.badBlock != 0:
		return ledger.Verified{}, &ledger.BadBlockError{Number: c.badBlock, Hash: c.HeaderByNumber(c.badBlock).Hash(), Err: logconsensus.ErrCorrupt}
	case c.stallAfter == 0:
		return c.Ledger.Verify(context.WithoutCancel(ctx), q)
	}
	<-ctx.Done()
	return ledger.Verified{Blocks: c.stallAfter + 1 - q.From, Hash: c.HeaderByNumber(c.stallAfter).Hash()}, ctx.Err()
}

// The catalog lists the emitter as a contract of alice and as a token, and has fixed latencies, so
// that the recorded answers have all fields.

func (c *testChain) Contracts([]byte, int) (found []index.ContractPlace, next []byte, err error) {
	return []index.ContractPlace{{Creation: vm.Creation{Contract: emitter, Creator: alice.address}, Block: 1}}, make([]byte, 12), nil
}

func (c *testChain) Tokens([]byte, int) (found []index.TokenPlace, next []byte, err error) {
	token, _, _ := c.Token(emitter)
	return []index.TokenPlace{token}, nil, nil
}

func (c *testChain) Token(a common.Address) (t index.TokenPlace, ok bool, err error) {
	return index.TokenPlace{Address: emitter, Kind: index.ERC20, Block: 1}, a == emitter, nil
}

func (c *testChain) Transfers(_ context.Context, _ common.Address, times []uint64) (counts []uint64, _ error) {
	for i := range times {
		counts = append(counts, uint64(i*i))
	}
	return counts, nil
}

func (c *testChain) Holders(common.Address, int) ([]common.Address, error) {
	return []common.Address{alice.address, bob.address}, nil
}

func (c *testChain) ContractsWith(p index.Prefix, most int) (found []common.Address, err error) {
	if p.Matches(emitter[:]) {
		found = append(found, emitter)
	}
	return found, nil
}

func (c *testChain) Series(context.Context, uint64, uint64, uint64) ([]index.Sample, error) {
	return []index.Sample{
		{Time: genesisTime, Blocks: 1, Transactions: 2, Gas: 42_000},
		{Time: genesisTime + 60, Blocks: 1, Transactions: 1, Gas: 21_000, Latencies: [3]time.Duration{time.Millisecond, 2 * time.Millisecond, 2500 * time.Microsecond}},
	}, nil
}

// fakeLog is the chain's log as a member of a network would report it.
type fakeLog struct{ *testChain }

func (l fakeLog) Tail(ctx context.Context, c logconsensus.Consistency) (logconsensus.LSN, error) {
	if c == logconsensus.Consistent {
		if err := l.quorum(ctx); err != nil {
			return 0, err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Applied() + 1 + l.behind, nil
}

// quorum waits for a quorum.
func (l fakeLog) quorum(ctx context.Context) error {
	l.mu.Lock()
	hangs := l.noQuorum
	l.mu.Unlock()
	if hangs == nil {
		return nil
	}
	select {
	case hangs <- struct{}{}:
	case <-ctx.Done():
	}
	<-ctx.Done()
	return ctx.Err()
}

// loseQuorum makes all calls that need a quorum hang. Each sends on the channel first.
func (c *testChain) loseQuorum() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noQuorum = make(chan struct{})
	return c.noQuorum
}

const fakeTrimmed = 2

func (l fakeLog) Read(ctx context.Context, lo, hi logconsensus.LSN) ([]logconsensus.Entry, error) {
	tail, _ := l.Tail(ctx, logconsensus.Fast)
	switch {
	case lo <= fakeTrimmed:
		return nil, logconsensus.ErrTrimmed
	case hi > tail:
		return nil, logconsensus.ErrUnwritten
	}
	return l.log.Follow(ctx, lo, int(hi-lo))
}

func (l fakeLog) Segments() []logconsensus.Segment {
	member := logconsensus.Member{ID: 1, Name: "bank-a", PeerAddress: "127.0.0.1:1", NodeKey: make([]byte, 32)}
	return []logconsensus.Segment{
		{Epoch: 1, Base: 1, Spec: logconsensus.Spec{Engine: "local"}},
		{Epoch: 2, Base: 5, Spec: logconsensus.Spec{Engine: "raft", Members: []logconsensus.Member{member}, Threshold: 1, Apps: map[string][]byte{"ledger": []byte("{}")}}},
	}
}

func (l fakeLog) SegmentEnd(_ context.Context, epoch logconsensus.Epoch) (logconsensus.SegmentEnd, bool, error) {
	return logconsensus.SegmentEnd{Proof: []byte{0xab}}, epoch == 1, nil
}

func (l fakeLog) Applications() []logapi.AppStatus {
	return []logapi.AppStatus{{Name: "counter", Applied: 7, Durable: 5, Err: errors.New("disk gone")}, {Name: "ledger", Applied: 9, Durable: 8}}
}

func (l fakeLog) Describe(app string, payload []byte, most int) (lines []string, commands int) {
	return []string{app + "\xff" + strings.Repeat("x", 300)}, 1
}

func (l fakeLog) Progress() logapi.Progress {
	return logapi.Progress{Epoch: 2, Engine: "raft", Tail: 9, Members: []logapi.MemberProgress{
		{Member: logconsensus.Member{ID: 1, Name: "bank-a"}, Self: true, Reachable: true, Leads: true, Tail: 9, Applied: 8, Version: "v1", Health: logconsensus.Health{
			Apps:     []logconsensus.AppHealth{{Name: "kv", Applied: 7, Commands: 25, Bytes: 16, Quota: 32, Problem: "disk gone"}},
			DiskFree: 1, DiskSize: 2, Backup: &logconsensus.BackupHealth{LSN: 6, UnixMilli: 1000, Proven: 5, ProvenUnixMilli: 900, Damaged: 1, Checks: true},
		}},
		{Member: logconsensus.Member{ID: 2, Name: "bank-b"}, Tail: 7, Applied: 4, Problem: "does not answer"},
		{Member: logconsensus.Member{ID: 3, Name: "bank-c"}, Problem: "does not answer"},
	}}
}

func (l fakeLog) Status() logconsensus.Status {
	tail, _ := l.Tail(context.Background(), logconsensus.Fast)
	return logconsensus.Status{
		Epoch: 2, Base: 5, Engine: "raft", Role: "orders", Tail: tail, Trimmed: fakeTrimmed,
		Prepared: []logconsensus.Digest{{1, 2}}, Dissent: map[uint64]logconsensus.LSN{9: 17, 3: 16},
		Cuts: []logconsensus.CutLink{{From: 3, To: 9, Relay: 4}, {From: 9, To: 3}},
	}
}

// BeginReconfiguration accepts a request for epoch 3 with a signature, once.
func (l fakeLog) BeginReconfiguration(ctx context.Context, q logconsensus.Request, sigs []logconsensus.Signature) (logapi.Reconfiguration, error) {
	if err := l.quorum(ctx); err != nil {
		return logapi.Reconfiguration{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.attempt != nil:
		return logapi.Reconfiguration{}, logapi.ErrReconfiguring
	case q.Epoch != 3 || len(sigs) != 1 || !ed25519.Verify(sigs[0].Key, q.SigningMessage(), sigs[0].Bytes[:]):
		return logapi.Reconfiguration{}, fmt.Errorf("epoch %d: %w: not signed", q.Epoch, logconsensus.ErrInvalid)
	}
	l.attempt = &logapi.Reconfiguration{Request: q, Running: true, Progress: virtual.Progress{Ready: []uint64{1}}}
	return *l.attempt, nil
}

// CheckRequest accepts requests for epoch 3. The second member does not answer.
func (l fakeLog) CheckRequest(_ context.Context, q logconsensus.Request) (logapi.RequestCheck, error) {
	if q.Epoch != 3 {
		return logapi.RequestCheck{}, fmt.Errorf("epoch %d: %w: it has begun", q.Epoch, logconsensus.ErrInvalid)
	}
	return logapi.RequestCheck{Members: []logapi.NextMember{
		{Member: logconsensus.Member{ID: 1, Name: "bank-a"}}, {Member: logconsensus.Member{ID: 2, Name: "bank-b"}, Err: errors.New("no answer")},
	}}, nil
}

func (l fakeLog) Reconfiguration(epoch logconsensus.Epoch) (logapi.Reconfiguration, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.attempt == nil || l.attempt.Request.Epoch != epoch {
		return logapi.Reconfiguration{}, false
	}
	return *l.attempt, true
}

func (l fakeLog) Members(ctx context.Context) []logapi.MemberStatus {
	if l.quorum(ctx) != nil {
		return nil
	}
	s := l.Segments()[1].Spec.Members
	return []logapi.MemberStatus{
		{Member: s[0], Epoch: 2, InSegment: true}, {Member: logconsensus.Member{ID: 2, Name: "bank-b", NodeKey: make([]byte, 32)}, MayStop: true},
	}
}

// fakeSnapshots makes snapshots of a chain.
type fakeSnapshots struct {
	chain *testChain
	list  []logapi.Snapshot
}

func (s *fakeSnapshots) Make(context.Context) (logapi.Snapshot, error) {
	lsn := s.chain.Applied()
	s.list = []logapi.Snapshot{{LSN: lsn, File: fmt.Sprintf("%020d-00.snapshot", lsn), Size: 4711, SHA256: logconsensus.Digest{7}, Apps: []string{"ledger"}}}
	return s.list[0], nil
}

func (*fakeSnapshots) ReadAt(_ logapi.Snapshot, _ int64, p []byte) (int, error) { return len(p), nil }

func (s *fakeSnapshots) List() []logapi.Snapshot { return s.list }

// fakeKeys is a KeyStore.
type fakeKeys []account

func (k fakeKeys) Accounts() (addresses []common.Address) {
	for _, a := range k {
		addresses = append(addresses, a.address)
	}
	return addresses
}

func (k fakeKeys) Sign(address common.Address, hash []byte) ([]byte, error) {
	for _, a := range k {
		if a.address == address {
			return crypto.Sign(hash, a.key)
		}
	}
	return nil, ErrUnknownAccount
}

// fakeNetwork is a Network with this number of peers.
type fakeNetwork int

func (n fakeNetwork) Self() NodeInfo {
	return NodeInfo{Key: make([]byte, 32), ListenAddress: "127.0.0.1:7001"}
}

func (fakeNetwork) Reachable() []logconsensus.Member { return nil }

func (fakeNetwork) Dial(context.Context, logconsensus.Member) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

func (n fakeNetwork) Peers() []PeerInfo {
	peers := make([]PeerInfo, n)
	for i := range peers {
		peers[i] = PeerInfo{Key: append(make([]byte, 31), byte(i+1)), Address: fmt.Sprintf("127.0.0.1:%d", 7002+i), Member: uint64(i + 2)}
	}
	return peers
}

// testNode is a running server over a chain.
type testNode struct {
	*testChain
	server  *Service
	metrics *prometheus.Registry // of the jsonrpc.Server
	address string               // host:port
	stop    func()               // waits until the server has stopped
}

// A Constructor is a function like New.
type Constructor = func(*jsonrpc.Server, Backend, Pool, SharedLog, Options) (*Service, error)

// indexedBackend is a ledger with its indexes.
type indexedBackend interface {
	Backend
	explorer.Index
}

// newService returns a service with the packages trace and explorer, on a new server that does not
// serve yet. more may have a registry, and a Constructor to use in place of New.
func newService(tb testing.TB, backend indexedBackend, pool Pool, log SharedLog, opts Options, serverOpts jsonrpc.Options, more ...any) *Service {
	tb.Helper()
	server, err := jsonrpc.New(serverOpts)
	require.NoError(tb, err)
	contracts, err := registry.Open(vfs.NewMem(), "registry", registry.Options{})
	require.NoError(tb, err)
	construct := New
	for _, option := range more {
		switch option := option.(type) {
		case *registry.Registry:
			contracts = option
		case Constructor:
			construct = option
		}
	}
	service, err := construct(server, backend, pool, log, opts)
	require.NoError(tb, err)
	trace.Register(service.Query())
	explorer.Register(service.Query(), explorer.Sources{Index: backend, Registry: contracts, Pool: pool, Log: log})
	return service
}

// startNode starts a node. more may have a jsonrpc.Options, a logapi.Options, a net.Listener and
// the options of newService.
func startNode(t *testing.T, opts Options, more ...any) *testNode {
	t.Helper()
	testenv.NoLeaks(t)
	n := &testNode{testChain: newChain(t, true), metrics: prometheus.NewRegistry()}
	var serverOpts jsonrpc.Options
	logOpts := logapi.Options{Snapshots: &fakeSnapshots{chain: n.testChain}}
	var l net.Listener
	for _, option := range more {
		switch option := option.(type) {
		case jsonrpc.Options:
			serverOpts = option
		case logapi.Options:
			logOpts = option
		case net.Listener:
			l = option
		}
	}
	opts.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	serverOpts.Gate = cmp.Or(serverOpts.Gate, openGate())
	serverOpts.Logger, serverOpts.Registerer = opts.Logger, n.metrics
	n.server = newService(t, n.testChain, n.Pool(), fakeLog{n.testChain}, opts, serverOpts, more...)
	logapi.Register(n.server.rpc, fakeLog{n.testChain}, logOpts).SetChain(n.server.Chain())
	if l == nil {
		l = loopback(t)
	}
	port, err := listen.New(port.NewMemory(1<<30), nil, nil).Adopt("rpc", l, listen.Options{}, listen.DefaultHTTPOptions())
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 2)
	go func() { ended <- n.server.Run(context.WithValue(ctx, inBackground{}, true)) }()
	go func() { ended <- n.server.rpc.Serve(ctx, port) }()
	n.address, n.stop = l.Addr().String(), sync.OnceFunc(func() {
		cancel()
		require.NoError(t, errors.Join(testenv.Receive(t, ended), testenv.Receive(t, ended), port.Close()))
	})
	t.Cleanup(n.stop)
	return n
}

func loopback(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return l
}

func openGate() *access.Gate {
	return access.NewGuard(access.Options{Expose: []string{"*"}}).Gate(access.GateOptions{Public: true})
}

// contextOf returns the context of a request from an address.
func contextOf(remote string) context.Context {
	client, _ := openGate().Login(context.Background(), access.Proof{Remote: remote})
	return jsonrpc.WithCaller(access.WithClient(context.Background(), client), jsonrpc.Caller{Addr: remote})
}

func (n *testNode) dial(t *testing.T, scheme string) *gethrpc.Client {
	t.Helper()
	client, err := gethrpc.Dial(scheme + "://" + n.address)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

func (n *testNode) ethclient(t *testing.T) *ethclient.Client {
	return ethclient.NewClient(n.dial(t, "http"))
}

// call returns the result in its original encoding.
func call(t *testing.T, c *gethrpc.Client, method string, args ...any) json.RawMessage {
	t.Helper()
	var result json.RawMessage
	require.NoError(t, c.Call(&result, method, args...), method)
	return result
}

// callError returns code, message and data of the expected error.
func callError(t *testing.T, c *gethrpc.Client, method string, args ...any) (code int, message string, data any) {
	t.Helper()
	err := c.Call(new(json.RawMessage), method, args...)
	require.Error(t, err, method)
	var withCode gethrpc.Error
	require.True(t, errors.As(err, &withCode), "%v", err)
	var withData gethrpc.DataError
	if errors.As(err, &withData) {
		data = withData.ErrorData()
	}
	return withCode.ErrorCode(), err.Error(), data
}

// hasWebsockets reports whether this number of websockets is open.
func (n *testNode) hasWebsockets(t *testing.T, want float64) bool {
	got, ok := testenv.Metrics(t, n.metrics)["ledgerd_rpc_websockets"]
	return ok && got == want
}

func (fakeLog) Guarantees(s logconsensus.Spec) logconsensus.Guarantees { return s.Guarantees() }

// must returns the result of a read that cannot fail.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
