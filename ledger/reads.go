package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/big"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	gethconsensus "github.com/ethereum/go-ethereum/consensus"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/event"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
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
//
// All reads of transactions and receipts may wait for a closed file, and have the same errors:
// filestore.ErrUnavailable, an *index.PrunedError, consensus.ErrCorrupt, and ctx's.
func (l *Ledger) BlockByNumber(ctx context.Context, number uint64) (*types.Block, error) {
	hash := l.canonicalHash(number)
	if hash == (common.Hash{}) {
		return nil, nil
	}
	return l.readBlock(ctx, hash, l.readHeader(hash, number))
}

// BlockByHash returns a block, nil if it is unknown.
func (l *Ledger) BlockByHash(ctx context.Context, hash common.Hash) (*types.Block, error) {
	return l.readBlock(ctx, hash, l.HeaderByHash(hash))
}

func (l *Ledger) readBlock(ctx context.Context, hash common.Hash, h *types.Header) (*types.Block, error) {
	if h == nil {
		return nil, nil
	}
	b, err := l.recent.blocks.Load(hash, func() (*types.Block, error) {
		b, err := l.decodeBlock(ctx, hash, h)
		if err == nil {
			l.cacheSenders(h, l.readSenders(hash, b.NumberU64(), len(b.Transactions())), 0, b.Transactions()...)
		}
		return b, err
	})
	return b, l.readError(hash, err)
}

// ReceiptsByHash returns the receipts of a block with all derived fields, nil if the block is
// unknown.
func (l *Ledger) ReceiptsByHash(ctx context.Context, hash common.Hash) (types.Receipts, error) {
	h := l.HeaderByHash(hash)
	if r, ok := l.recent.receipts.Get(hash); ok && h != nil {
		return r, nil
	}
	b, err := l.readBlock(ctx, hash, h)
	if b == nil {
		return nil, err
	}
	r, err := l.decodeReceipts(ctx, hash, b)
	if err != nil {
		return nil, l.readError(hash, err)
	}
	if l.dev != nil {
		l.setCreated(r, b)
	}
	l.recent.receipts.Add(hash, r)
	return r, nil
}

// Transaction returns an included transaction and its place, nil if no published block holds it. While the
// indexes lack blocks, a hash that the pool and the open block do not know either has the error of checkIndexed.
func (l *Ledger) Transaction(ctx context.Context, hash common.Hash) (*index.Included, error) {
	unindexed := l.checkIndexed(0, math.MaxUint64) // first, because the indexes may become complete meanwhile
	if unindexed != nil && (l.pool.Get(hash) != nil || l.OpenTransaction(hash) != nil) {
		unindexed = nil
	}
	at, err := l.lookUp(ctx, hash)
	if at == nil {
		return nil, cmp.Or(err, unindexed)
	}
	if at.Tx, err = l.readTransaction(ctx, at.BlockHash, at.Header, at.Index); at.Tx == nil {
		return nil, err
	}
	return at, nil
}

// IncludedIn returns the published block that holds a transaction, if that block is indexed and on this node's
// disk; otherwise nil. It never waits for a closed file, so the paths of new transactions may call it.
func (l *Ledger) IncludedIn(hash common.Hash) *types.Header {
	ended, end := context.WithCancel(context.Background())
	end()
	if at, _ := l.lookUp(ended, hash); at != nil {
		return at.Header
	}
	return nil
}

// lookUp returns the place of a transaction without the transaction, or nil. It fails only if the transaction may
// be in a block that cannot be read.
func (l *Ledger) lookUp(ctx context.Context, tx common.Hash) (_ *index.Included, failed error) {
	for _, number := range slices.Backward(index.Lookup(l.store.db, tx)) {
		block := l.canonicalHash(number)
		if h := l.readHeader(block, number); h != nil {
			i, err := l.indexOf(ctx, block, h, tx)
			if i >= 0 {
				return &index.Included{Header: h, BlockHash: block, Index: uint64(i)}, nil
			}
			failed = cmp.Or(failed, err)
		}
	}
	return nil, failed
}

// TransactionAt returns the transaction with an index in a block, nil if there is none. It decodes no
// other transaction.
func (l *Ledger) TransactionAt(ctx context.Context, block common.Hash, i uint64) (*types.Transaction, error) {
	h := l.HeaderByHash(block)
	if h == nil {
		return nil, nil
	}
	return l.readTransaction(ctx, block, h, i)
}

// ReceiptAt returns the receipt with an index in a block, with all derived fields, nil if there is none. It
// decodes no other receipt.
func (l *Ledger) ReceiptAt(ctx context.Context, block common.Hash, i uint64) (*types.Receipt, error) {
	h := l.HeaderByHash(block)
	if h == nil {
		return nil, nil
	}
	if all, _ := l.recent.receipts.Get(block); i < uint64(len(all)) {
		return all[i], nil
	}
	tx, err := l.readTransaction(ctx, block, h, i)
	if tx == nil {
		return nil, err
	}
	stored, err := l.recent.storedReceipts.Load(block, func() (*index.StoredReceipts, error) {
		value, err := l.readStored(ctx, chaindb.Receipts, block, h.Number.Uint64())
		if err != nil {
			return nil, err
		}
		return index.SplitReceipts(value)
	})
	if err != nil {
		return nil, l.readError(block, err)
	}
	r, err := stored.Receipt(l.executor.SignerOf(h.Number, h.Time), types.DeriveReceiptContext{
		BlockHash: block, BlockNumber: h.Number.Uint64(), BlockTime: h.Time, BaseFee: h.BaseFee, BlobGasPrice: l.blobGasPrice(h), Tx: tx, TxIndex: uint(i),
	})
	return r, l.readError(block, err)
}

// indexOf returns the index of a transaction in a block, or -1.
func (l *Ledger) indexOf(ctx context.Context, block common.Hash, h *types.Header, hash common.Hash) (int, error) {
	if b, ok := l.recent.blocks.Get(block); ok {
		return slices.IndexFunc(b.Transactions(), func(tx *types.Transaction) bool { return tx.Hash() == hash }), nil
	}
	body, err := l.readBody(ctx, block, h)
	if err != nil {
		return -1, l.readError(block, err)
	}
	return body.Find(hash), nil
}

func (l *Ledger) readTransaction(ctx context.Context, block common.Hash, h *types.Header, i uint64) (*types.Transaction, error) {
	if b, ok := l.recent.blocks.Get(block); ok && i < uint64(len(b.Transactions())) {
		return b.Transactions()[i], nil
	}
	body, err := l.readBody(ctx, block, h)
	if err != nil || i >= uint64(body.Len()) {
		return nil, l.readError(block, err)
	}
	tx, err := body.Transaction(int(i))
	if err != nil {
		return nil, l.readError(block, err)
	}
	l.cacheSenders(h, body.senders, int(i), tx)
	return tx, nil
}

func (l *Ledger) readBody(ctx context.Context, block common.Hash, h *types.Header) (storedBody, error) {
	return l.recent.storedBodies.Load(block, func() (storedBody, error) {
		value, err := l.readStored(ctx, chaindb.Bodies, block, h.Number.Uint64())
		if err != nil {
			return storedBody{}, err
		}
		b, err := index.SplitBody(value)
		if err != nil {
			return storedBody{}, err
		}
		return storedBody{b, l.readSenders(block, h.Number.Uint64(), b.Len())}, nil
	})
}

// readError returns the error of a read of a block, and logs damage. It returns nil if a development chain has
// removed the block meanwhile, or if the block precedes a dump.
func (l *Ledger) readError(block common.Hash, err error) error {
	if !errors.Is(err, consensus.ErrCorrupt) {
		return err
	}
	h := l.HeaderByHash(block)
	if h == nil || h.Number.Uint64() < l.base() {
		return nil
	}
	l.opts.Logger.Error("ledger cannot read a block", "hash", block, "err", err)
	return fmt.Errorf("block %d: %w", h.Number, err)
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
	if h := l.IncludedIn(hash); h != nil {
		return TransactionStatus{State: TransactionIncluded, BlockHash: h.Hash()}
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

// BlockRetention returns the least number of recent blocks whose transactions and receipts are kept; 0: all.
func (l *Ledger) BlockRetention() uint64 { return l.opts.BlockHistory }

// The other methods implement core.ChainContext, through which the EVM reads the hashes of earlier
// blocks.

// Config implements consensus.ChainHeaderReader.
func (l *Ledger) Config() *params.ChainConfig { return l.config }

// Engine implements core.ChainContext. The EVM asks it for a block's author, which is the coinbase.
func (l *Ledger) Engine() gethconsensus.Engine { return l.engine }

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
