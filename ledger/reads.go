package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/consensus"
	"github.com/ethereum/go-ethereum/consensus/misc/eip4844"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/ledger/history"
	"ledgerd/ledger/index"
	"ledgerd/ledger/statestore"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// ErrStateUnavailable means that the state of a known block cannot be read: it was pruned or
// taken back, it is still missing after a snapshot (history.ErrMissing), or the disk has failed.
var ErrStateUnavailable = errors.New("historical state is not available")

// CurrentHeader returns the published head, whose receipts and state can be read. The caller must
// not change the header.
func (l *Ledger) CurrentHeader() *types.Header { return l.head.Load() }

// NextParameters returns the parameters of the next block: the head's, unless a new segment of the
// log has changed them since. The log's segments are known only once Run has started.
func (l *Ledger) NextParameters() Parameters { return *l.next.Load() }

// BaseFee returns the base fee of the next block, in wei.
func (l *Ledger) BaseFee() *big.Int { return l.NextParameters().BaseFee.ToBig() }

// BaseFeeAfter returns the base fee of the block after parent, in wei. After the head, that is the
// current parameter; after an older block of the log, the parent's fee. In the prefix it is the
// stored block's, or 0 before London.
func (l *Ledger) BaseFeeAfter(parent *types.Header) *big.Int {
	if parent.Hash() == l.CurrentHeader().Hash() {
		return l.BaseFee()
	}
	if number := parent.Number.Uint64(); l.genesis.Ledger.Prefix != nil && number <= l.lastImported() {
		parent = cmp.Or(l.HeaderByNumber(number+1), parent)
	}
	return cmp.Or(parent.BaseFee, new(big.Int))
}

// SubscribeHeads sends every new head to ch, in order. A slow receiver delays the ledger, so the
// receiver must always read ch at once.
func (l *Ledger) SubscribeHeads(ch chan<- HeadEvent) event.Subscription { return l.heads.Subscribe(ch) }

// canonicalHash returns the hash of block number, zero if there is none yet.
func (l *Ledger) canonicalHash(number uint64) common.Hash {
	head := l.head.Load()
	switch {
	case head == nil: // still recovering
	case number == head.Number.Uint64():
		return head.Hash()
	case number > head.Number.Uint64():
		return common.Hash{} // perhaps written, but not published
	}
	switch a := l.ancestry(); {
	case a.Fork != nil && number < a.Fork.Number:
		return common.Hash{}
	case a.Fork != nil && number == a.Fork.Number:
		return a.Fork.Hash
	case a.Origin != nil && number == 0:
		return *a.Origin
	}
	return rawdb.ReadCanonicalHash(l.store.db, number)
}

// HeaderByNumber returns the header of block number, nil if there is none yet.
func (l *Ledger) HeaderByNumber(number uint64) *types.Header {
	hash := l.canonicalHash(number)
	if hash == (common.Hash{}) {
		return nil
	}
	return l.readHeader(hash, number)
}

// HeaderByHash returns a header, nil if it is unknown.
func (l *Ledger) HeaderByHash(hash common.Hash) *types.Header {
	h := l.readHead(hash)
	if h == nil {
		return nil
	}
	if idle, _ := l.idleRun(h.Number.Uint64()); idle != nil { // an alias also finds an idle block
		hash = h.Hash()
	}
	if l.canonicalHash(h.Number.Uint64()) != hash {
		return nil
	}
	return h
}

func (l *Ledger) readHeader(hash common.Hash, number uint64) *types.Header {
	if h, ok := l.recent.headers.Get(hash); ok {
		return h
	}
	h := rawdb.ReadHeader(l.store.db, hash, number)
	if h != nil {
		l.recent.headers.Add(hash, h)
	}
	return h
}

func (l *Ledger) storedHead() *types.Header {
	return l.readHead(rawdb.ReadHeadBlockHash(l.store.db))
}

// readHead reads a header by its hash, published or not.
func (l *Ledger) readHead(hash common.Hash) *types.Header {
	if h, ok := l.recent.headers.Get(hash); ok {
		return h
	}
	number, ok := rawdb.ReadHeaderNumber(l.store.db, hash)
	if !ok {
		return nil
	}
	return l.readHeader(hash, number)
}

// BlockByNumber returns block number, nil if there is none yet.
func (l *Ledger) BlockByNumber(number uint64) *types.Block {
	hash := l.canonicalHash(number)
	if hash == (common.Hash{}) {
		return nil
	}
	return l.readBlock(hash, number)
}

// BlockByHash returns a block, nil if it is unknown.
func (l *Ledger) BlockByHash(hash common.Hash) *types.Block {
	header := l.HeaderByHash(hash)
	if header == nil {
		return nil
	}
	return l.readBlock(hash, header.Number.Uint64())
}

func (l *Ledger) readBlock(hash common.Hash, number uint64) *types.Block {
	if b, ok := l.recent.blocks.Get(hash); ok {
		return b
	}
	b := rawdb.ReadBlock(l.store.db, hash, number)
	if b != nil {
		l.cacheSenders(b.Header(), l.readSenders(hash, number, len(b.Transactions())), 0, b.Transactions()...)
		l.recent.blocks.Add(hash, b)
	}
	return b
}

// ReceiptsByHash returns the receipts of a block with all derived fields, nil if the block is
// unknown.
func (l *Ledger) ReceiptsByHash(hash common.Hash) types.Receipts {
	header := l.HeaderByHash(hash)
	if header == nil {
		return nil
	}
	if r, ok := l.recent.receipts.Get(hash); ok {
		return r
	}
	r := rawdb.ReadReceipts(l.store.db, hash, header.Number.Uint64(), header.Time, l.config)
	if l.dev != nil && r != nil {
		l.setCreated(r, l.BlockByHash(hash))
	}
	if r != nil {
		l.recent.receipts.Add(hash, r)
	}
	return r
}

// Transaction returns an included transaction and its place. ok is false if no published block
// holds it.
func (l *Ledger) Transaction(hash common.Hash) (tx *types.Transaction, blockHash common.Hash, number, index uint64, ok bool) {
	at := rawdb.ReadTxLookupEntry(l.store.db, hash)
	if at == nil {
		return nil, common.Hash{}, 0, 0, false
	}
	blockHash = l.canonicalHash(*at)
	if h := l.readHeader(blockHash, *at); h != nil {
		if i := l.indexOf(blockHash, h, hash); i >= 0 {
			tx = l.readTransaction(blockHash, h, uint64(i))
			return tx, blockHash, *at, uint64(i), tx != nil
		}
	}
	return nil, common.Hash{}, 0, 0, false
}

// TransactionAt returns the transaction with an index in a block, nil if there is none. It decodes no
// other transaction.
func (l *Ledger) TransactionAt(block common.Hash, i uint64) *types.Transaction {
	h := l.HeaderByHash(block)
	if h == nil {
		return nil
	}
	return l.readTransaction(block, h, i)
}

// ReceiptAt returns the receipt with an index in a block, with all derived fields, nil if there is none. It
// decodes no other receipt.
func (l *Ledger) ReceiptAt(block common.Hash, i uint64) *types.Receipt {
	h := l.HeaderByHash(block)
	if h == nil {
		return nil
	}
	if all, _ := l.recent.receipts.Get(block); i < uint64(len(all)) {
		return all[i]
	}
	at := types.DeriveReceiptContext{
		BlockHash: block, BlockNumber: h.Number.Uint64(), BlockTime: h.Time, BaseFee: h.BaseFee, Tx: l.readTransaction(block, h, i), TxIndex: uint(i),
	}
	if at.Tx == nil {
		return nil
	}
	if h.ExcessBlobGas != nil {
		at.BlobGasPrice = eip4844.CalcBlobFee(l.config, h)
	}
	stored, err := l.recent.storedReceipts.Load(block, func() (*index.StoredReceipts, error) {
		return index.SplitReceipts(rawdb.ReadReceiptsRLP(l.store.db, block, at.BlockNumber))
	})
	if l.unreadable(block, err) {
		return nil
	}
	r, err := stored.Receipt(l.executor.SignerOf(h.Number, h.Time), at)
	if l.unreadable(block, err) {
		return nil
	}
	return r
}

// indexOf returns the index of a transaction in a block, or -1.
func (l *Ledger) indexOf(block common.Hash, h *types.Header, hash common.Hash) int {
	if b, ok := l.recent.blocks.Get(block); ok {
		return slices.IndexFunc(b.Transactions(), func(tx *types.Transaction) bool { return tx.Hash() == hash })
	}
	if body, ok := l.readBody(block, h); ok {
		return body.Find(hash)
	}
	return -1
}

func (l *Ledger) readTransaction(block common.Hash, h *types.Header, i uint64) *types.Transaction {
	if b, ok := l.recent.blocks.Get(block); ok && i < uint64(len(b.Transactions())) {
		return b.Transactions()[i]
	}
	body, ok := l.readBody(block, h)
	if !ok || i >= uint64(body.Len()) {
		return nil
	}
	tx, err := body.Transaction(int(i))
	if l.unreadable(block, err) {
		return nil
	}
	l.cacheSenders(h, body.senders, int(i), tx)
	return tx
}

func (l *Ledger) readBody(block common.Hash, h *types.Header) (_ storedBody, ok bool) {
	body, err := l.recent.storedBodies.Load(block, func() (storedBody, error) {
		b, err := index.SplitBody(rawdb.ReadBodyRLP(l.store.db, block, h.Number.Uint64()))
		if err != nil {
			return storedBody{}, err
		}
		return storedBody{b, l.readSenders(block, h.Number.Uint64(), b.Len())}, nil
	})
	return body, !l.unreadable(block, err)
}

// unreadable reports whether a read of a block has failed. It logs the error, unless the block was removed meanwhile.
func (l *Ledger) unreadable(block common.Hash, err error) bool {
	if err != nil && l.HeaderByHash(block) != nil {
		l.opts.Logger.Error("ledger cannot read a block", "hash", block, "err", err)
	}
	return err != nil
}

// GenesisAccounts returns the accounts to which the genesis file gives permissions, in ascending order.
func (l *Ledger) GenesisAccounts() []common.Address { return l.genesis.Permitted() }

// Code returns the contract code with this hash, nil if there is none.
func (l *Ledger) Code(hash common.Hash) []byte { return rawdb.ReadCode(l.store.db, hash) }

// TransactionStatus returns the state of a transaction that this node received or that a block
// holds.
func (l *Ledger) TransactionStatus(hash common.Hash) TransactionStatus {
	s := l.pool.Status(hash) // first, because the transaction may move from the pool into a block
	if l.OpenTransaction(hash) != nil {
		return TransactionStatus{State: TransactionInFlight, Reason: "is executed, and waits for the end of its block"}
	}
	if _, blockHash, _, _, ok := l.Transaction(hash); ok {
		return TransactionStatus{State: TransactionIncluded, BlockHash: blockHash}
	}
	switch s.State {
	case txpool.StatePending, txpool.StateQueued:
		if tx := l.pool.Get(hash); tx != nil && s.State == txpool.StatePending {
			if d := l.mustWait(tx); d != nil {
				s.Reason = "waits, because " + d.cause
			}
		}
		return TransactionStatus{State: TransactionPending, Reason: s.Reason}
	case txpool.StateInFlight:
		return TransactionStatus{State: TransactionInFlight}
	case txpool.StateDropped:
		return TransactionStatus{State: TransactionDropped, Reason: s.Reason}
	}
	return TransactionStatus{}
}

// WithState calls f with the state after h's block. f must only read, and must reset its results
// first, because it may run several times: the tries of a state can move while f reads them
// (statestore.Store.Read). Errors: ErrStateUnavailable, statestore.ErrBase, or an error of f.
func (l *Ledger) WithState(ctx context.Context, h *types.Header, f func(*state.StateDB) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if loaded := l.ancestry().Loaded; h.Number.Uint64() < loaded {
		return fmt.Errorf("%w: block %d is from a state file, which has only the state of block %d", ErrStateUnavailable, h.Number, loaded)
	}
	var unreadable error
	number, root := l.stateAfter(h)
	read := l.store.state.Read
	if l.store.past.Covers(number) {
		read = l.store.past.Read
	}
	err := read(ctx, number, func(v *statestore.View) error {
		st, err := state.New(root, v)
		if err != nil {
			return err
		}
		check := l.watch()
		if err = f(st); err == nil {
			err = check()
		}
		if unreadable = st.Error(); unreadable != nil {
			return unreadable // what f made of it does not count
		}
		return err
	})
	if errors.Is(err, statestore.ErrBase) {
		return err
	}
	if unreadable != nil || errors.Is(err, statestore.ErrPruned) || errors.Is(err, history.ErrMissing) {
		return fmt.Errorf("%w: block %d: %w", ErrStateUnavailable, h.Number, err)
	}
	return err
}

// OldestState returns the number of the oldest block from which on all states can be read: 0 in an
// archive, higher if old states are pruned, or until the blocks of a snapshot are executed again.
func (l *Ledger) OldestState() uint64 {
	return l.blockOfState(l.store.past.Oldest(l.store.state, (*statestore.Store).Oldest))
}

// OldestProof returns the number of the oldest block whose state has its trie, from which Merkle
// proofs are made.
func (l *Ledger) OldestProof() uint64 {
	return l.blockOfState(l.store.past.Oldest(l.store.state, (*statestore.Store).OldestTries))
}

// StateRetention returns the number of recent blocks whose states and tries are kept; 0: all.
// Options.ProofWindow may keep more tries.
func (l *Ledger) StateRetention() (states, proofs uint64) {
	if states = l.opts.StateHistory; states > 0 {
		states = max(states, statestore.Recent)
	}
	if l.opts.ArchiveProofs {
		return states, states
	}
	return states, statestore.Recent
}

// The other methods implement core.ChainContext, through which the EVM reads the hashes of earlier
// blocks.

// Config implements consensus.ChainHeaderReader.
func (l *Ledger) Config() *params.ChainConfig { return l.config }

// Engine implements core.ChainContext. The EVM asks it for a block's author, which is the coinbase.
func (l *Ledger) Engine() consensus.Engine { return l.engine }

// GetHeader implements consensus.ChainHeaderReader. Execution reads ancestors that may not be in
// the store yet.
func (l *Ledger) GetHeader(hash common.Hash, number uint64) *types.Header {
	if h, ok := l.unwritten.Load(hash); ok {
		return h.(*types.Header)
	}
	return l.readHeader(hash, number)
}

// GetHeaderByNumber implements consensus.ChainHeaderReader.
func (l *Ledger) GetHeaderByNumber(number uint64) *types.Header { return l.HeaderByNumber(number) }

// GetHeaderByHash implements consensus.ChainHeaderReader.
func (l *Ledger) GetHeaderByHash(hash common.Hash) *types.Header { return l.HeaderByHash(hash) }

// poolChain is the pool's view of the ledger.
type poolChain struct{ l *Ledger }

// Config returns the rules of the next block, also if the head is the last one of the prefix.
func (c poolChain) Config() *params.ChainConfig { return vm.OsakaConfig(c.l.config.ChainID.Uint64()) }

func (c poolChain) CurrentHeader() *types.Header {
	return c.l.show(c.l.NextParameters(), c.l.CurrentHeader())
}

func (c poolChain) Limits() vm.Limits { return c.l.Limits() }

func (c poolChain) BlockPeriod() time.Duration {
	return time.Duration(c.l.NextParameters().BlockPeriod) * time.Second
}

func (c poolChain) ReadState(f func(txpool.StateReader) error) error {
	m := c.l.Pending()
	return m.WithState(context.Background(), func(st *state.StateDB) error {
		c.l.executor.Install(st, m.head.Number.Uint64()) // the permissions of the next block
		return f(st)
	})
}
