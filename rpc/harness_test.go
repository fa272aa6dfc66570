package rpc

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/big"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus"
	"github.com/ethereum/go-ethereum/consensus/beacon"
	"github.com/ethereum/go-ethereum/consensus/ethash"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/event"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/ethereum/go-ethereum/triedb"
	"github.com/holiman/uint256"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	logconsensus "ledgerd/consensus"
	"ledgerd/consensus/virtual"
	"ledgerd/contracts"
	"ledgerd/ledger"
	ledgerpool "ledgerd/ledger/txpool"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
	"ledgerd/vm"
)

const (
	testChainID  = 1337
	testGasLimit = 150_000_000
	testBaseFee  = 7
	genesisTime  = 1_700_000_000
	patience     = 10 * time.Second // for expected events
)

// account is a key, the same in every run.
type account struct {
	key     *ecdsa.PrivateKey
	address common.Address
}

func newAccount(name string) account {
	key, err := crypto.ToECDSA(crypto.Keccak256([]byte(name)))
	if err != nil {
		panic(err)
	}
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

// hosted replaces the host of the applications.
type hosted interface {
	Applications() []logapi.AppStatus
	Describe(app string, payload []byte, most int) (lines []string, commands int)
	Progress() logapi.Progress
}

// The interfaces that cmd implements.
var (
	_ Backend   = (*ledger.Ledger)(nil)
	_ Pool      = (*ledgerpool.Pool)(nil)
	_ SharedLog = struct {
		*virtual.Log
		logapi.Reconfigurer
		hosted
	}{}
)

// fakeChain is a Backend, a Pool and a SharedLog in memory. The real executor makes its blocks;
// mine orders the transactions.
type fakeChain struct {
	tb       testing.TB
	config   *params.ChainConfig
	executor *vm.Executor
	db       ethdb.Database
	sdb      state.Database
	heads    event.FeedOf[ledger.HeadEvent]
	pendings event.FeedOf[[]*types.Transaction]

	mu                   sync.Mutex
	blocks               []*types.Block
	numbers              map[common.Hash]uint64 // of blocks
	receipts             map[common.Hash]types.Receipts
	touched              [][][]common.Address   // by block and transaction
	included             map[common.Hash]uint64 // block numbers of transactions
	pool                 map[common.Address]map[uint64]*types.Transaction
	refuse               error            // error of Add
	nextFee              int64            // base fee of the next block
	nextTime             uint64           // its time, in seconds; 0: now
	behind               logconsensus.LSN // entries ordered but not applied
	noQuorum             chan struct{}    // signals calls that wait for a quorum; nil: it is there
	indexing             bool             // the account index is being built
	badBlock, verifyUpTo uint64           // for Verify
	oldest               uint64           // block whose state is kept
	attempt              *logapi.Reconfiguration
	searched             func(ctx context.Context, block uint64) // after each searched block
}

func newFakeChain(tb testing.TB) *fakeChain {
	genesis := &core.Genesis{
		Config: vm.OsakaConfig(testChainID), GasLimit: testGasLimit, Timestamp: genesisTime,
		Difficulty: new(big.Int), BaseFee: big.NewInt(testBaseFee), Alloc: contracts.Predeploys(),
	}
	genesis.Alloc[emitter] = types.Account{Code: emitterCode, Balance: new(big.Int)}
	for _, a := range []account{alice, bob} {
		genesis.Alloc[a.address] = types.Account{Balance: big.NewInt(params.Ether)}
	}
	db := rawdb.NewMemoryDatabase()
	tdb := triedb.NewDatabase(db, triedb.HashDefaults)
	tb.Cleanup(func() { tdb.Close() })
	block, err := genesis.Commit(db, tdb, nil)
	require.NoError(tb, err)
	c := &fakeChain{
		tb:       tb,
		config:   genesis.Config,
		db:       db,
		sdb:      state.NewDatabase(tdb, nil),
		blocks:   []*types.Block{block},
		touched:  [][][]common.Address{nil},
		numbers:  map[common.Hash]uint64{block.Hash(): 0},
		receipts: map[common.Hash]types.Receipts{block.Hash(): {}},
		included: make(map[common.Hash]uint64),
		pool:     make(map[common.Address]map[uint64]*types.Transaction),
		nextFee:  testBaseFee,
	}
	c.executor = vm.NewExecutor(c.config, c)
	return c
}

// mine makes a block of txs, all of which must be valid, and announces it.
func (c *fakeChain) mine(txs ...*types.Transaction) *types.Block {
	c.tb.Helper()
	parent := c.CurrentHeader()
	number := parent.Number.Uint64() + 1
	millis := (genesisTime+number)*1000 + 123
	extra := []byte{1}
	for _, v := range []uint64{1, 2 * number, millis} { // epoch, LSN, time
		extra = binary.BigEndian.AppendUint64(extra, v)
	}
	st, err := state.New(parent.Root, c.sdb)
	require.NoError(c.tb, err)
	result, err := c.executor.Execute(st, parent, vm.Env{
		Number: number, Time: millis / 1000, ParentHash: parent.Hash(), GasLimit: testGasLimit,
		BaseFee: uint256.MustFromBig(c.BaseFee()), Coinbase: coinbase, Extra: extra,
	}, txs)
	require.NoError(c.tb, err)
	require.Empty(c.tb, result.Skipped)
	_, err = st.Commit(c.config.Rules(result.Block.Number(), true, result.Block.Time()), number)
	require.NoError(c.tb, err)

	c.mu.Lock()
	hash := result.Block.Hash()
	c.blocks = append(c.blocks, result.Block)
	c.touched = append(c.touched, result.Touched)
	c.numbers[hash], c.receipts[hash] = number, result.Receipts
	signer := c.executor.Signer()
	for _, tx := range txs {
		c.included[tx.Hash()] = number
		from, _ := types.Sender(signer, tx)
		delete(c.pool[from], tx.Nonce())
	}
	c.mu.Unlock()
	position, ok := ledger.PositionOf(result.Block.Header())
	require.True(c.tb, ok)
	c.heads.Send(ledger.HeadEvent{Block: result.Block, Receipts: result.Receipts, Logs: result.Logs, Position: position})
	return result.Block
}

func (c *fakeChain) ChainConfig() *params.ChainConfig { return c.config }
func (c *fakeChain) Executor() *vm.Executor           { return c.executor }

func (c *fakeChain) BaseFee() *big.Int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return big.NewInt(c.nextFee)
}

func (c *fakeChain) CurrentHeader() *types.Header {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.blocks[len(c.blocks)-1].Header()
}

func (c *fakeChain) BlockByNumber(number uint64) *types.Block {
	c.mu.Lock()
	defer c.mu.Unlock()
	if number >= uint64(len(c.blocks)) {
		return nil
	}
	return c.blocks[number]
}

func (c *fakeChain) BlockByHash(hash common.Hash) *types.Block {
	c.mu.Lock()
	defer c.mu.Unlock()
	number, ok := c.numbers[hash]
	if !ok {
		return nil
	}
	return c.blocks[number]
}

func (c *fakeChain) HeaderByNumber(number uint64) *types.Header {
	return headerOf(c.BlockByNumber(number))
}

func (c *fakeChain) HeaderByHash(hash common.Hash) *types.Header {
	return headerOf(c.BlockByHash(hash))
}

func headerOf(b *types.Block) *types.Header {
	if b == nil {
		return nil
	}
	return b.Header()
}

func (c *fakeChain) ReceiptsByHash(hash common.Hash) types.Receipts {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.receipts[hash]
}

func (c *fakeChain) Transaction(hash common.Hash) (*types.Transaction, common.Hash, uint64, uint64, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	number, ok := c.included[hash]
	if !ok {
		return nil, common.Hash{}, 0, 0, false
	}
	b := c.blocks[number]
	index := slices.IndexFunc(b.Transactions(), func(tx *types.Transaction) bool { return tx.Hash() == hash })
	return b.Transactions()[index], b.Hash(), number, uint64(index), true
}

func (c *fakeChain) SearchLogs(ctx context.Context, q ledger.LogQuery) (found []*types.Log, next uint64, err error) {
	for next = q.From; next <= min(q.To, c.CurrentHeader().Number.Uint64()); next++ {
		if err := ctx.Err(); err != nil {
			return found, next, err
		}
		var logs []*types.Log
		for _, r := range c.ReceiptsByHash(c.BlockByNumber(next).Hash()) {
			for _, l := range r.Logs {
				if logMatches(l, q.Addresses, q.Topics) {
					logs = append(logs, l)
				}
			}
		}
		if len(found) > 0 && (q.Limit > 0 && len(found)+len(logs) > q.Limit || q.MaxBytes > 0 && ledger.SizeOfLogs(found)+ledger.SizeOfLogs(logs) > q.MaxBytes) {
			return found, next, nil
		}
		found = append(found, logs...)
		if c.searched != nil {
			c.searched(ctx, next)
		}
	}
	return found, next, nil
}

func (c *fakeChain) WithState(ctx context.Context, h *types.Header, f func(*state.StateDB) error) error {
	if h.Number.Uint64() < c.oldest {
		return fmt.Errorf("state of block %d: pruned", h.Number)
	}
	st, err := state.New(h.Root, c.sdb)
	if err != nil {
		return err
	}
	return f(st)
}

func (c *fakeChain) OldestState() uint64                     { return c.oldest }
func (c *fakeChain) OldestProof() uint64                     { return 0 }
func (c *fakeChain) StateRetention() (states, proofs uint64) { return 0, 0 }

func (c *fakeChain) SubscribeHeads(ch chan<- ledger.HeadEvent) event.Subscription {
	return c.heads.Subscribe(ch)
}

func (c *fakeChain) BaseFeeAfter(parent *types.Header) *big.Int {
	if parent.Hash() == c.CurrentHeader().Hash() {
		return c.BaseFee()
	}
	return parent.BaseFee
}

func (c *fakeChain) NextHeader(head *types.Header, now time.Time) *types.Header {
	seconds := c.nextTime
	if seconds == 0 {
		seconds = max(head.Time, uint64(now.Unix()))
	}
	return vm.HeaderOf(vm.Env{
		Number: head.Number.Uint64() + 1, Time: seconds, ParentHash: head.Hash(), GasLimit: testGasLimit,
		BaseFee: uint256.MustFromBig(c.BaseFee()), Coinbase: coinbase,
	})
}

func (c *fakeChain) NextParameters() ledger.Parameters {
	return ledger.Parameters{GasLimit: testGasLimit, BaseFee: uint256.MustFromBig(c.BaseFee()), Coinbase: coinbase}
}

func (c *fakeChain) Applied() logconsensus.LSN {
	return logconsensus.LSN(2 * c.CurrentHeader().Number.Uint64())
}

func (c *fakeChain) Drain(context.Context) error { return nil }

func (c *fakeChain) TransactionStatus(hash common.Hash) ledger.TransactionStatus {
	if _, blockHash, _, _, ok := c.Transaction(hash); ok {
		return ledger.TransactionStatus{State: ledger.TransactionIncluded, BlockHash: blockHash}
	}
	if c.Get(hash) != nil {
		return ledger.TransactionStatus{State: ledger.TransactionPending}
	}
	return ledger.TransactionStatus{}
}

func (c *fakeChain) Fingerprint(lsn logconsensus.LSN) (logconsensus.Digest, error) {
	return logconsensus.Digest(c.BlockByNumber(uint64(lsn / 2)).Hash()), nil
}

// Verify reports that block badBlock is bad, or reaches its time limit after block verifyUpTo. 0:
// neither.
func (c *fakeChain) Verify(ctx context.Context, q ledger.VerifyQuery) (v ledger.Verified, err error) {
	for n := q.From; n <= q.To; n++ {
		hash := c.BlockByNumber(n).Hash()
		if c.verifyUpTo != 0 && n > c.verifyUpTo {
			<-ctx.Done()
			return v, ctx.Err()
		}
		if c.badBlock != 0 && n == c.badBlock {
			return v, &ledger.BadBlockError{Number: n, Hash: hash, Err: logconsensus.ErrCorrupt}
		}
		v.Blocks++
		v.Hash = hash
		if q.Execute {
			v.Executed++
		}
	}
	return v, nil
}

// core.ChainContext, for the executor.

func (c *fakeChain) Config() *params.ChainConfig { return c.config }
func (c *fakeChain) Engine() consensus.Engine    { return beacon.New(ethash.NewFaker()) }
func (c *fakeChain) GetHeader(hash common.Hash, _ uint64) *types.Header {
	return c.HeaderByHash(hash)
}
func (c *fakeChain) GetHeaderByNumber(number uint64) *types.Header  { return c.HeaderByNumber(number) }
func (c *fakeChain) GetHeaderByHash(hash common.Hash) *types.Header { return c.HeaderByHash(hash) }

// fakePool is the chain as a Pool. It keeps transactions until they are mined. Only the first gap
// in the nonces makes a transaction queued.
type fakePool struct{ *fakeChain }

func (c *fakeChain) Get(hash common.Hash) *types.Transaction {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, txs := range c.pool {
		for _, tx := range txs {
			if tx.Hash() == hash {
				return tx
			}
		}
	}
	return nil
}

func (p fakePool) stateNonce(account common.Address) (nonce uint64) {
	err := p.WithState(context.Background(), p.CurrentHeader(), func(st *state.StateDB) error {
		nonce = st.GetNonce(account)
		return nil
	})
	if err != nil {
		panic(err)
	}
	return nonce
}

func (p fakePool) Add(tx *types.Transaction) error {
	from, err := types.Sender(p.executor.Signer(), tx)
	if err != nil {
		return txpool.ErrInvalidSender
	}
	nonce := p.stateNonce(from)
	p.mu.Lock()
	if p.refuse != nil {
		defer p.mu.Unlock()
		return p.refuse
	}
	if old := p.pool[from][tx.Nonce()]; old != nil && old.Hash() == tx.Hash() {
		defer p.mu.Unlock()
		return txpool.ErrAlreadyKnown
	}
	if tx.Nonce() < nonce {
		defer p.mu.Unlock()
		return core.ErrNonceTooLow
	}
	if p.pool[from] == nil {
		p.pool[from] = make(map[uint64]*types.Transaction)
	}
	p.pool[from][tx.Nonce()] = tx
	p.mu.Unlock()
	p.pendings.Send([]*types.Transaction{tx})
	return nil
}

func (p fakePool) Nonce(account common.Address) uint64 {
	nonce := p.stateNonce(account)
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.pool[account][nonce] != nil {
		nonce++
	}
	return nonce
}

func (p fakePool) Drop(common.Hash) bool { return false }

func (p fakePool) ContentFrom(account common.Address) (pending, queued []*types.Transaction) {
	end := p.Nonce(account)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, nonce := range slices.Sorted(maps.Keys(p.pool[account])) {
		if nonce < end {
			pending = append(pending, p.pool[account][nonce])
		} else {
			queued = append(queued, p.pool[account][nonce])
		}
	}
	return pending, queued
}

func (p fakePool) Content() (pending, queued map[common.Address][]*types.Transaction) {
	pending, queued = make(map[common.Address][]*types.Transaction), make(map[common.Address][]*types.Transaction)
	for _, a := range []account{alice, bob} {
		executable, waiting := p.ContentFrom(a.address)
		if executable != nil {
			pending[a.address] = executable
		}
		if waiting != nil {
			queued[a.address] = waiting
		}
	}
	return pending, queued
}

func (p fakePool) Inspect() (pending, queued map[common.Address]map[uint64]string) {
	lines := func(content map[common.Address][]*types.Transaction) map[common.Address]map[uint64]string {
		out := make(map[common.Address]map[uint64]string)
		for account, txs := range content {
			out[account] = make(map[uint64]string)
			for _, tx := range txs {
				out[account][tx.Nonce()] = "nonce " + strconv.FormatUint(tx.Nonce(), 10)
			}
		}
		return out
	}
	p1, q1 := p.Content()
	return lines(p1), lines(q1)
}

func (p fakePool) Stats() (pending, queued int) {
	p1, q1 := p.Content()
	for _, txs := range p1 {
		pending += len(txs)
	}
	for _, txs := range q1 {
		queued += len(txs)
	}
	return pending, queued
}

func (p fakePool) SubscribeTransactions(ch chan<- []*types.Transaction) event.Subscription {
	return p.pendings.Subscribe(ch)
}

// fakeLog is the chain as a SharedLog. LSN 2n is block n, and odd LSNs belong to another
// application.
type fakeLog struct{ *fakeChain }

func (l fakeLog) Tail(ctx context.Context, c logconsensus.Consistency) (logconsensus.LSN, error) {
	if c == logconsensus.Consistent {
		if err := l.quorum(ctx); err != nil {
			return 0, err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return logconsensus.LSN(2*(len(l.blocks)-1)) + 1 + l.behind, nil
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
func (c *fakeChain) loseQuorum() <-chan struct{} {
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
	var entries []logconsensus.Entry
	for lsn := lo; lsn < hi; lsn++ {
		record := logconsensus.Record{App: "evm", ID: logconsensus.RecordID{Session: 9, Seq: uint64(lsn)}, Payload: make([]byte, 1000)}
		entries = append(entries, logconsensus.Entry{LSN: lsn, Epoch: 1, UnixMilli: genesisTime * 1000, Record: record, Digest: [32]byte{byte(lsn)}})
	}
	return entries, nil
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
		{Member: logconsensus.Member{ID: 1, Name: "bank-a"}, Self: true, Reachable: true, Leads: true, Tail: 9, Applied: 8},
		{Member: logconsensus.Member{ID: 2, Name: "bank-b"}, Tail: 7, Applied: 4, Problem: "does not answer"},
		{Member: logconsensus.Member{ID: 3, Name: "bank-c"}, Problem: "does not answer"},
	}}
}

func (c *fakeChain) Outcome(e logconsensus.Entry) ledger.Outcome {
	return ledger.Outcome{Block: c.HeaderByNumber(uint64(e.LSN / 2)), Transactions: 1, Skipped: []ledger.SkippedTransaction{{Hash: common.Hash{1}, Reason: "nonce too low"}}}
}

// NewestLogs reads the whole chain.
func (c *fakeChain) NewestLogs(ctx context.Context, queries []ledger.LogQuery, before ledger.LogPlace, limit int) (found []*types.Log, next *ledger.LogPlace, err error) {
	for number := range slices.Values([]uint64{3, 2, 1}) {
		b := c.BlockByNumber(number)
		if b == nil || number > before.Block {
			continue
		}
		for _, r := range slices.Backward(c.ReceiptsByHash(b.Hash())) {
			for _, l := range slices.Backward(r.Logs) {
				if number == before.Block && l.Index >= before.Index || !slices.ContainsFunc(queries, func(q ledger.LogQuery) bool { return q.Matches(l) }) {
					continue
				}
				if len(found) == limit {
					return found, &ledger.LogPlace{Block: found[limit-1].BlockNumber, Index: found[limit-1].Index}, nil
				}
				found = append(found, l)
			}
		}
	}
	return found, nil, nil
}

func (c *fakeChain) LastWithTransactions(_ context.Context, number uint64) (uint64, error) {
	for number > 0 && len(c.BlockByNumber(number).Transactions()) == 0 {
		number--
	}
	return number, nil
}

func (c *fakeChain) Hashes(p ledger.Prefix, most int) (blocks, txs []common.Hash, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range c.blocks {
		if p.Matches(b.Hash().Bytes()) {
			blocks = append(blocks, b.Hash())
		}
		for _, tx := range b.Transactions() {
			if p.Matches(tx.Hash().Bytes()) {
				txs = append(txs, tx.Hash())
			}
		}
	}
	return blocks, txs, nil
}

// The catalog has the emitter, as a contract of alice and as a token.

func (c *fakeChain) Contracts([]byte, int) (found []ledger.ContractPlace, next []byte, err error) {
	return []ledger.ContractPlace{{Creation: vm.Creation{Contract: emitter, Creator: alice.address}, Block: 1}}, make([]byte, 12), nil
}

func (c *fakeChain) Tokens([]byte, int) (found []ledger.TokenPlace, next []byte, err error) {
	token, _, _ := c.Token(emitter)
	return []ledger.TokenPlace{token}, nil, nil
}

func (c *fakeChain) Token(a common.Address) (t ledger.TokenPlace, ok bool, err error) {
	return ledger.TokenPlace{Address: emitter, Kind: ledger.ERC20, Block: 1}, a == emitter, nil
}

func (c *fakeChain) Transfers(_ context.Context, _ common.Address, times []uint64) (counts []uint64, _ error) {
	for i := range times {
		counts = append(counts, uint64(i*i))
	}
	return counts, nil
}

func (c *fakeChain) Holders(common.Address, int) ([]common.Address, error) {
	return []common.Address{alice.address, bob.address}, nil
}

func (c *fakeChain) ContractsWith(p ledger.Prefix, most int) (found []common.Address, err error) {
	if p.Matches(emitter[:]) {
		found = append(found, emitter)
	}
	return found, nil
}

func (c *fakeChain) Series(context.Context, uint64, uint64, uint64) ([]ledger.Sample, error) {
	return []ledger.Sample{
		{Time: genesisTime, Blocks: 1, Transactions: 2, Gas: 42_000},
		{Time: genesisTime + 60, Blocks: 1, Transactions: 1, Gas: 21_000, Latencies: [3]time.Duration{time.Millisecond, 2 * time.Millisecond, 2500 * time.Microsecond}},
	}, nil
}

func (l fakeLog) Status() logconsensus.Status {
	tail, _ := l.Tail(context.Background(), logconsensus.Fast)
	return logconsensus.Status{
		Epoch: 2, Base: 5, Engine: "raft", Role: "orders", Tail: tail, Trimmed: fakeTrimmed,
		Prepared: []logconsensus.Digest{{1, 2}}, Dissent: map[uint64]logconsensus.LSN{9: 17, 3: 16},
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
	chain *fakeChain
	list  []logapi.Snapshot
}

func (s *fakeSnapshots) Make(context.Context) (logapi.Snapshot, error) {
	lsn := s.chain.Applied()
	s.list = []logapi.Snapshot{{LSN: lsn, File: fmt.Sprintf("%020d-00.snapshot", lsn), Size: 4711, SHA256: logconsensus.Digest{7}}}
	return s.list[0], nil
}

func (s *fakeSnapshots) List() []logapi.Snapshot { return s.list }

// fakeKeys is a KeyStore.
type fakeKeys []account

func (k fakeKeys) Accounts() []common.Address {
	addresses := make([]common.Address, len(k))
	for i, a := range k {
		addresses[i] = a.address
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

func (n fakeNetwork) Peers() []PeerInfo {
	peers := make([]PeerInfo, n)
	for i := range peers {
		peers[i] = PeerInfo{Key: append(make([]byte, 31), byte(i+1)), Address: fmt.Sprintf("127.0.0.1:%d", 7002+i), Member: uint64(i + 2)}
	}
	return peers
}

// testNode is a running server over a fake chain.
type testNode struct {
	*fakeChain
	server  *Service
	metrics *prometheus.Registry // of the jsonrpc.Server
	address string               // host:port
	stop    func()               // waits until the server has stopped
}

// newService returns a service on a new server that does not serve yet.
func newService(tb testing.TB, backend Backend, pool Pool, log SharedLog, opts Options, serverOpts jsonrpc.Options) *Service {
	tb.Helper()
	server, err := jsonrpc.New(serverOpts)
	require.NoError(tb, err)
	service, err := New(server, backend, pool, log, opts)
	require.NoError(tb, err)
	return service
}

// startNode starts a node. more may have a jsonrpc.Options, a logapi.Options and a net.Listener.
func startNode(t *testing.T, opts Options, more ...any) *testNode {
	t.Helper()
	testenv.NoLeaks(t)
	n := &testNode{fakeChain: newFakeChain(t), metrics: prometheus.NewRegistry()}
	var serverOpts jsonrpc.Options
	logOpts := logapi.Options{Snapshots: &fakeSnapshots{chain: n.fakeChain}}
	var l net.Listener
	for _, option := range more {
		switch option := option.(type) {
		case jsonrpc.Options:
			serverOpts = option
		case logapi.Options:
			logOpts = option
		default:
			l = option.(net.Listener)
		}
	}
	opts.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	serverOpts.Logger, serverOpts.Registerer = opts.Logger, n.metrics
	n.server = newService(t, n.fakeChain, fakePool{n.fakeChain}, fakeLog{n.fakeChain}, opts, serverOpts)
	logapi.Register(n.server.rpc, fakeLog{n.fakeChain}, logOpts).SetChain(n.server.Chain())
	if l == nil {
		l = loopback(t)
	}
	port, err := listen.New(nil, nil).Adopt("rpc", l, listen.Options{}, listen.DefaultHTTPOptions())
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 2)
	go func() { ended <- n.server.Run(ctx) }()
	go func() { ended <- n.server.rpc.Serve(ctx, port) }()
	n.address, n.stop = l.Addr().String(), sync.OnceFunc(func() {
		cancel()
		require.NoError(t, errors.Join(receive(t, ended), receive(t, ended), port.Close()))
	})
	t.Cleanup(n.stop)
	return n
}

func loopback(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return l
}

// hasWebsockets reports whether this number of websockets is open.
func (n *testNode) hasWebsockets(want float64) bool {
	families, _ := n.metrics.Gather()
	return slices.ContainsFunc(families, func(f *dto.MetricFamily) bool {
		return f.GetName() == "ledgerd_rpc_websockets" && f.Metric[0].GetGauge().GetValue() == want
	})
}

// contextOf returns the context of a request from an address.
func contextOf(remote string) context.Context {
	return jsonrpc.WithCaller(context.Background(), jsonrpc.Caller{Addr: remote})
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

// valueOf returns the value of a counter or a gauge.
func valueOf(m prometheus.Metric) float64 {
	var out dto.Metric
	if err := m.Write(&out); err != nil {
		panic(err)
	}
	return out.GetCounter().GetValue() + out.GetGauge().GetValue()
}

// receive returns the next value from ch.
func receive[T any](t *testing.T, ch <-chan T) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(patience):
		t.Fatal("nothing comes")
		panic("unreachable")
	}
}

// eventually polls until ok returns true.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	require.Eventually(t, ok, patience, time.Millisecond, what)
}
