package ledger

import (
	"cmp"
	"context"
	"fmt"
	"sort"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/statestore"
)

// A span says how far a block that has been open (openblock.go) had come at each entry of the log. Snapshots,
// switches and recoveries happen at any entry, so the ledger must know its state between two blocks too.
// A span that was shared never changes. The store has spans in RLP:
//
//	f7 block number   ─► the span of a finished block, without its transactions
//	f0 "open-block"   ─► the span of the block that is open at the stored applied LSN
type span struct {
	First        anchor // the entry that gives the block its environment
	Last         anchor // the entry that has ended the block, or else the newest known one that has added to it
	Steps        []step // without the step that has ended the block
	Transactions []*types.Transaction
}

// A step has added transactions to an open block.
type step struct {
	Offset consensus.LSN // of its last entry, from span.First
	Count  uint64        // of the block's transactions afterwards
}

// An anchor identifies an entry, and by its digest the whole log before it.
type anchor struct {
	LSN       consensus.LSN
	Epoch     consensus.Epoch
	UnixMilli uint64
	Digest    consensus.Digest
}

func anchorOf(e consensus.Entry) anchor { return anchor{e.LSN, e.Epoch, e.UnixMilli, e.Digest} }

// position returns the position of a block that ends at a.
func (a anchor) position(first consensus.LSN) Position {
	return Position{LSN: a.LSN, Epoch: a.Epoch, UnixMilli: a.UnixMilli, Span: a.LSN - first}
}

const spanPrefix = 0xf7

var keyOpen = []byte("\xf0open-block")

func spanKey(number uint64) []byte { return append([]byte{spanPrefix}, chaindb.Number(number)...) }

// upTo returns the span as it was after the entry at lsn, or nil if the block had not begun. s may be nil.
func (s *span) upTo(lsn consensus.LSN) *span {
	if s == nil || lsn < s.First.LSN {
		return nil
	}
	n := sort.Search(len(s.Steps), func(i int) bool { return s.First.LSN+s.Steps[i].Offset > lsn })
	part := &span{First: s.First, Last: s.Last, Steps: s.Steps[:n], Transactions: s.Transactions[:s.Steps[n-1].Count]}
	if s.Last.LSN > lsn {
		part.Last = s.First
	}
	return part
}

// stateHash returns the ledger's state hash while s is open on a parent. s may be nil.
func (s *span) stateHash(parent *types.Header) consensus.Digest {
	if s == nil {
		return consensus.Digest(parent.Hash())
	}
	hashes := make([]common.Hash, len(s.Transactions))
	for i, tx := range s.Transactions {
		hashes[i] = tx.Hash()
	}
	encoded, _ := rlp.EncodeToBytes([]any{parent.Hash(), s.First, s.Steps, hashes}) // numbers and bytes cannot fail
	return consensus.Digest(crypto.Keccak256Hash(encoded))
}

// check returns a consensus.ErrCorrupt unless the steps fit the transactions. A span may come from the snapshot
// of a lying member.
func (s *span) check() error {
	fits := len(s.Steps) > 0 && s.Steps[0].Offset == 0
	for i, st := range s.Steps {
		fits = fits && st.Count <= uint64(len(s.Transactions)) && (i == 0 || st.Offset > s.Steps[i-1].Offset && st.Count > s.Steps[i-1].Count)
	}
	if !fits {
		return corrupt("the steps of the block from lsn %d do not fit its %d transactions", s.First.LSN, len(s.Transactions))
	}
	return nil
}

// putSpan stores a span, or removes the key if s is nil.
func putSpan(w ethdb.KeyValueWriter, key []byte, s *span) error {
	if s == nil {
		return w.Delete(key)
	}
	encoded, err := rlp.EncodeToBytes(s)
	if err != nil {
		return err
	}
	return w.Put(key, encoded)
}

// readSpan returns the span under a key, or nil if there is none.
func (s *store) readSpan(key []byte) (*span, error) {
	if has, err := s.db.Has(key); err != nil || !has {
		return nil, err
	}
	encoded, err := s.db.Get(key)
	if err != nil {
		return nil, err
	}
	read := new(span)
	if err := rlp.DecodeBytes(encoded, read); err != nil {
		return nil, corrupt("the span under %x: %w", key, err)
	}
	return read, nil
}

// spanAt returns the stored span of a block whose header has a position.
func (s *store) spanAt(number uint64, p Position) (*span, error) {
	read, err := s.readSpan(spanKey(number))
	if err == nil && (read == nil || read.Last.position(read.First.LSN) != p) {
		return nil, corrupt("the span of block %d is missing or from another block", number)
	}
	return read, err
}

// spanUpTo returns the span of a block after the entry at lsn, with its transactions, or nil if the block was not
// open there.
func (l *Ledger) spanUpTo(ctx context.Context, number uint64, lsn consensus.LSN) (*span, error) {
	if s, ok := l.spans.Load(number); ok {
		return s.(*span).upTo(lsn), nil
	}
	h := l.HeaderByNumber(number) // a span leaves spans after its block is published
	if h == nil {
		return nil, nil
	}
	p, _ := l.positionOf(h)
	if p.Span == 0 || lsn < p.LSN-p.Span {
		return nil, nil
	}
	s, err := l.store.spanAt(number, p)
	if err != nil {
		return nil, err
	}
	b, err := l.BlockByNumber(ctx, number)
	if b != nil {
		s.Transactions = b.Transactions()
	}
	if err = cmp.Or(err, s.check()); err != nil {
		return nil, err
	}
	return s.upTo(lsn), nil
}

// endOf returns the last entry of a stored block; zero if the block is not from the log.
func (l *Ledger) endOf(h *types.Header) (anchor, error) {
	p, ok := l.positionOf(h)
	if !ok {
		return anchor{}, nil
	}
	if p.Span == 0 {
		return anchor{p.LSN, p.Epoch, p.UnixMilli, consensus.Digest(*h.ParentBeaconRoot)}, nil
	}
	s, err := l.store.spanAt(h.Number.Uint64(), p)
	if err != nil {
		return anchor{}, err
	}
	return s.Last, nil
}

// putProgress stores the applied LSN with the block that is open there. The caller holds exec, and the writer
// is drained. Between two calls, the log alone has the open block's new transactions (invariant 5).
func (l *Ledger) putProgress() error {
	batch := l.store.db.NewBatch()
	defer batch.Close()
	err := putApplied(batch, l.Applied())
	if err == nil && l.exec.span != nil {
		err = putSpan(batch, keyOpen, l.exec.span)
	}
	if err != nil {
		return err
	}
	return batch.Write()
}

// recoverSpan reads what putProgress has stored. resume executes the open block later, because its parameters
// are in the log's segments.
func (l *Ledger) recoverSpan(head *types.Header) error {
	end, err := l.endOf(head)
	if err != nil {
		return err
	}
	l.last.Store(&end)
	s, err := l.store.readSpan(keyOpen)
	if s == nil {
		return err
	}
	l.setSpan(s)
	return s.check()
}

// setSpan notes a step of the block after the newest one. The caller holds exec.
func (l *Ledger) setSpan(s *span) {
	l.exec.span = s
	l.spans.Store(l.exec.head.Number.Uint64()+1, s)
	l.last.Store(&s.Last)
}

// A Moment is the chain after an entry of the log: a published block, and the transactions that the next block
// had by then. Their outcomes are final, but their receipts come only with their block.
type Moment struct {
	ledger  *Ledger
	head    *types.Header
	open    []*types.Transaction
	overlay *statestore.Overlay // nil: the next block had ended when the Moment was made
}

// MomentAt returns the chain after head and before the end of the next block, with the entries up to lsn that
// are published.
func (l *Ledger) MomentAt(ctx context.Context, head *types.Header, lsn consensus.LSN) (m Moment, err error) {
	m = Moment{ledger: l, head: head}
	var s *span
	if v := l.shown.Load(); v != nil && v.parent.Number.Cmp(head.Number) == 0 {
		s, m.overlay = v.span.upTo(lsn), v.overlay
	} else if head.Number.Cmp(l.CurrentHeader().Number) < 0 {
		if s, err = l.spanUpTo(ctx, head.Number.Uint64()+1, lsn); err != nil {
			return m, fmt.Errorf("ledger: %w", err)
		}
	}
	if s != nil {
		m.open = s.Transactions
	}
	return m, nil
}

// Pending returns the newest published Moment.
func (l *Ledger) Pending() Moment {
	if v := l.openView(); v != nil {
		return Moment{l, v.parent, v.span.Transactions, v.overlay}
	}
	return Moment{ledger: l, head: l.CurrentHeader()}
}

// Open returns the transactions after the published block. The caller must not change them.
func (m Moment) Open() []*types.Transaction { return m.open }

// WithState is [Ledger.WithState] for the state after the transactions of Open. If there are any, that state has
// no tries.
func (m Moment) WithState(ctx context.Context, f func(*state.StateDB) error) error {
	return m.ledger.WithState(ctx, m.head, func(st *state.StateDB) error {
		st, err := m.advance(ctx, st)
		if err != nil {
			return err
		}
		err = f(st)
		return cmp.Or(st.Error(), err)
	})
}

// advance returns the state of the moment, given the state after its head.
func (m Moment) advance(ctx context.Context, st *state.StateDB) (*state.StateDB, error) {
	if len(m.open) == 0 {
		return st, nil
	}
	if m.overlay != nil {
		_, root := m.ledger.stateAfter(m.head)
		return state.NewWithReader(root, st.Database(), m.overlay.Reader(st.Reader(), len(m.open)))
	}
	block, err := m.ledger.BlockByNumber(ctx, m.head.Number.Uint64()+1)
	if err != nil {
		return nil, err
	}
	if block == nil || len(block.Transactions()) < len(m.open) {
		return nil, fmt.Errorf("%w: the block after %d was taken back", ErrStateUnavailable, m.head.Number)
	}
	run, err := m.ledger.executor.Rerun(ctx, st, block)
	for i := 0; i < len(m.open) && err == nil; i++ {
		_, err = run.Next(ctx, nil)
	}
	return st, err
}
