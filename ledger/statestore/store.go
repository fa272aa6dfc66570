package statestore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/VictoriaMetrics/fastcache"
	"github.com/cockroachdb/pebble/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/lru"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
)

var (
	// ErrPruned means that the state of a block is not kept any more.
	ErrPruned = errors.New("the state of this block is not kept")
	// ErrNoTries means that the values of a state are kept, but not its tries.
	ErrNoTries = errors.New("the tries of this state are not kept")
)

const (
	// Recent is the number of newest blocks whose states, tries and keys can be read, whatever the
	// options say.
	Recent = 128
	// undo is the number of newest blocks that can be rolled back, if their states are kept.
	undo = 1 << 14
)

// Options configure a store. The zero value is usable.
type Options struct {
	// CacheMiB is memory for values and trie nodes. Default 64.
	CacheMiB int
	// History is the number of recent blocks whose states are kept, at least Recent. 0: all.
	History uint64
	// Proofs keeps the tries of every block whose state is kept.
	Proofs bool
	// ProofWindow is how long the tries of a block stay readable after the next block, if its state is
	// kept and the store stays open. It needs Snapshot, which is of the store's database.
	ProofWindow time.Duration
	Snapshot    func() *chaindb.Snapshot
	// Now is the clock for ProofWindow. Default time.Now.
	Now func() time.Time
	// RootPerTx is for imported blocks from before Byzantium, which have a state root after each
	// transaction. Such a block may delete a contract between two roots. The option costs a checkpoint
	// for each block. Without it, only a block that deletes an account with storage has that cost.
	RootPerTx bool
	// Rewinds keeps what is needed to return to every state that can be read, not only to recent
	// ones.
	Rewinds bool
	// CheckpointInterval is the time between checkpoints. Default 1 s.
	CheckpointInterval time.Duration
}

// Store is the state of a chain. One goroutine at a time executes: it uses the store as a
// state.Database, whose Commit takes the next block. Another one may write the committed blocks, in
// order: Write, the batch, Written. All other methods but RollBack can be called at any time.
type Store struct {
	kv    ethdb.KeyValueStore
	codes *state.CodeDB
	opts  Options

	// The newest block whose batch may have reached the disk, and the newest whose batch has.
	writing, written atomic.Uint64
	rolledBack       atomic.Uint64            // rises before and after each batch of RollBack: odd during one
	checkpointing    atomic.Uint64            // the block of the newest checkpoint whose batch may have
	checkpoint       atomic.Pointer[position] // the one on disk
	oldest           atomic.Uint64            // the oldest block whose state can be read
	proofs           atomic.Uint64            // the oldest block whose nodes are kept; with Options.Proofs

	base     atomic.Pointer[Base] // nil: none
	accounts *cache[common.Hash, account]
	slots    *cache[place, slot]
	nodes    *fastcache.Cache // node key -> hash and RLP of the node
	recent   *lru.Cache[uint64, *tries]
	proving  atomic.Int32 // readers with open tries, who postpone checkpoints
	holding  atomic.Int32 // readers whose tries have disappeared before, who postpone checkpoints for longer

	pins      pins
	unwritten unwritten
	live      live
}

// unwritten is what committed blocks changed whose batches are not written yet. Only execution
// reads it.
type unwritten struct {
	sync.RWMutex
	blocks   map[uint64]*changes
	accounts map[common.Hash]account
	slots    map[place]slot
	nodes    map[string]node
}

// changes is what a block changes.
type changes struct {
	position
	before       common.Hash // state root before the block
	accounts     []changed[common.Hash, account]
	slots        []changed[place, slot]
	nodes        []changedNode
	checkpointed bool // the nodes belong to a checkpoint
}

type changed[K comparable, V any] struct {
	key       K
	old, next V
}

// node is a trie node; a deleted one has no RLP.
type node struct {
	block uint64
	hash  common.Hash
	rlp   []byte
}

type changedNode struct {
	key []byte
	old []byte // for Options.Proofs
	node
}

// Open opens the state in kv, which must be a pebble database. A state without tries, such as a
// restored one, gets them. If kv holds no state, the first Commit takes the genesis. Errors:
// consensus.ErrCorrupt.
func Open(kv ethdb.KeyValueStore, opts Options) (*Store, error) {
	opts.CacheMiB = cmp.Or(opts.CacheMiB, 64)
	opts.CheckpointInterval = cmp.Or(opts.CheckpointInterval, time.Second)
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if opts.History > 0 {
		opts.History = max(opts.History, Recent)
	}
	// An account takes about 250 bytes in a map, a slot about 170.
	size := opts.CacheMiB << 20
	s := &Store{
		kv:       kv,
		codes:    state.NewCodeDB(kv),
		opts:     opts,
		accounts: newCache[common.Hash, account](size/4/250, func(k common.Hash) byte { return k[0] }),
		slots:    newCache[place, slot](size/4/170, func(k place) byte { return k.slot[0] ^ k.owner[0] }),
		nodes:    fastcache.New(size / 2),
		recent:   lru.NewCache[uint64, *tries](4),
	}
	s.unwritten.blocks = make(map[uint64]*changes)
	s.unwritten.accounts = make(map[common.Hash]account)
	s.unwritten.slots = make(map[place]slot)
	s.unwritten.nodes = make(map[string]node)
	return s, s.open()
}

func (s *Store) open() error {
	head, err := s.readPosition(keyHead)
	if err != nil {
		return err
	}
	if head == nil {
		s.live.head.root = types.EmptyRootHash
		s.live.empty = true
		s.setCheckpoint(position{root: types.EmptyRootHash})
		return nil
	}
	s.setHead(*head)
	s.pins.oldest.Store(head.number)
	checkpoint, err := s.readPosition(keyCheckpoint)
	if err != nil {
		return err
	}
	if checkpoint == nil {
		return s.buildTries(*head)
	}
	s.setCheckpoint(*checkpoint)
	oldest, err := s.get(keyOldest)
	if err != nil || len(oldest) != 8 {
		return fmt.Errorf("%w: the oldest state is not known: %w", consensus.ErrCorrupt, err)
	}
	s.oldest.Store(binary.BigEndian.Uint64(oldest))
	if err := errors.Join(s.catchUp(), s.endArchive()); err != nil {
		return err
	}
	return s.openProofs()
}

// endArchive deletes all earlier values if Options.History is new for an archive. An archive has
// only the newest journals, without which no values can be deleted by their block.
func (s *Store) endArchive() error {
	written := s.written.Load()
	if s.opts.History == 0 || s.oldest.Load() == written {
		return nil
	}
	if known, err := s.kv.Has(journalKey(s.oldest.Load() + 1)); err != nil || known {
		return err
	}
	batch := s.kv.NewBatch()
	err := errors.Join(
		batch.DeleteRange([]byte{tableAccount + earlier}, []byte{tableNode + earlier + 1}),
		batch.DeleteRange(journals, journalKey(written+1)),
		batch.Put(keyOldest, binary.BigEndian.AppendUint64(nil, written)),
		batch.Delete(keyProofs),
		batch.Write(),
	)
	s.oldest.Store(written)
	return err
}

// setHead sets the newest block, which is on disk.
func (s *Store) setHead(head position) {
	s.live.head = head
	s.writing.Store(head.number)
	s.written.Store(head.number)
}

// setCheckpoint sets the checkpoint on disk, and drops the tries that were made from the last one.
func (s *Store) setCheckpoint(checkpoint position) {
	s.checkpointing.Store(checkpoint.number)
	s.checkpoint.Store(&checkpoint)
	s.forgetTries(nil)
}

// openProofs begins or ends the keeping of trie nodes, if the option has changed.
func (s *Store) openProofs() error {
	from, err := s.get(keyProofs)
	switch {
	case err != nil:
		return err
	case len(from) == 8 && s.opts.Proofs:
		s.proofs.Store(binary.BigEndian.Uint64(from))
		return nil
	case s.opts.Proofs:
		s.proofs.Store(s.written.Load())
		return s.kv.Put(keyProofs, binary.BigEndian.AppendUint64(nil, s.written.Load()))
	case from == nil:
		return nil
	}
	return errors.Join(s.kv.DeleteRange([]byte{tableNode + earlier}, []byte{tableNode + earlier + 1}), s.kv.Delete(keyProofs))
}

// Close frees memory that is not the garbage collector's, and the pins. The store must not be used
// any more.
func (s *Store) Close() {
	s.unpin(func(*pin) bool { return true })
	s.nodes.Reset()
}

// Empty reports whether there is no state yet, not even a genesis state.
func (s *Store) Empty() bool { return s.live.empty }

// Head returns the newest committed block and its state root. Only execution may ask.
func (s *Store) Head() (number uint64, root common.Hash) {
	return s.live.head.number, s.live.head.root
}

// get returns nil if there is no such key.
func (s *Store) get(key []byte) ([]byte, error) {
	value, err := s.kv.Get(key)
	switch {
	case err == nil:
		return value, nil
	case errors.Is(err, pebble.ErrNotFound):
		return nil, nil
	}
	return nil, fmt.Errorf("read state: %w", err)
}

func (s *Store) readPosition(key []byte) (*position, error) {
	raw, err := s.get(key)
	if raw == nil || err != nil {
		return nil, err
	}
	p, err := decodePosition(raw)
	return &p, err
}

// Write adds the next committed block to the batch that stores the block itself. The caller then
// writes the batch and calls Written, or uses the store no more.
func (s *Store) Write(w ethdb.Batch, number uint64) error {
	s.unwritten.RLock()
	b := s.unwritten.blocks[number]
	s.unwritten.RUnlock()
	if b == nil {
		return fmt.Errorf("state of block %d was not committed", number)
	}
	s.writing.Store(number)
	out := writer{w: w, number: number, journal: append([]byte{}, b.before[:]...)}
	for _, c := range b.accounts {
		out.put(accountKey(c.key), c.old.record(), c.next.record())
	}
	for _, c := range b.slots {
		out.put(slotKey(c.key), c.old.record(), c.next.record())
	}
	// Pebble inserts ascending keys faster.
	slices.SortFunc(b.nodes, func(x, y changedNode) int { return bytes.Compare(x.key, y.key) })
	for _, c := range b.nodes {
		if s.opts.Proofs {
			out.put(c.key, c.old, c.rlp)
		} else {
			out.set(c.key, c.rlp)
		}
	}
	out.set(keyHead, b.encode())
	if b.checkpointed {
		s.checkpointing.Store(number)
		s.pins.onDisk = number
		out.set(keyCheckpoint, b.encode())
	}
	if number == 0 {
		out.set(keyOldest, make([]byte, 8))
		if s.opts.Proofs {
			out.set(keyProofs, make([]byte, 8))
		}
		return out.err
	}
	out.set(journalKey(number), out.journal)
	return errors.Join(out.err, s.prune(w, number))
}

// writer adds the changes of a block to a batch.
type writer struct {
	w       ethdb.Batch
	number  uint64
	journal []byte
	err     error
}

// set sets a key, or deletes it if the value is nil.
func (w *writer) set(key, value []byte) {
	if value == nil {
		w.err = errors.Join(w.err, w.w.Delete(key))
		return
	}
	w.err = errors.Join(w.err, w.w.Put(key, value))
}

// put sets a key and keeps its old value.
func (w *writer) put(key, old, value []byte) {
	w.set(key, value)
	if w.number > 0 {
		w.err = errors.Join(w.err, w.w.Put(earlierKey(key, w.number), old))
		w.journal = append(append(w.journal, byte(len(key))), key...)
	}
}

// Written says that the batch of a block was written.
func (s *Store) Written(number uint64) {
	s.unwritten.RLock()
	b := s.unwritten.blocks[number]
	s.unwritten.RUnlock()
	for _, c := range b.accounts {
		s.accounts.set(c.key, c.next)
	}
	for _, c := range b.slots {
		s.slots.set(c.key, c.next)
	}
	for _, c := range b.nodes {
		s.keepNode(c.key, c.node)
	}
	s.written.Store(number)
	if b.checkpointed {
		s.setCheckpoint(b.position)
	}
	s.updatePins(b)
	s.unwritten.drop(b)
}

func (u *unwritten) drop(b *changes) {
	u.Lock()
	defer u.Unlock()
	delete(u.blocks, b.number)
	for _, c := range b.accounts {
		if u.accounts[c.key].since == b.number {
			delete(u.accounts, c.key)
		}
	}
	for _, c := range b.slots {
		if u.slots[c.key].since == b.number {
			delete(u.slots, c.key)
		}
	}
	for _, c := range b.nodes {
		if u.nodes[string(c.key)].block == b.number {
			delete(u.nodes, string(c.key))
		}
	}
}

// pruneStep bounds the blocks that one block prunes, after Options.History was lowered.
const pruneStep = 8

// prune deletes the earlier values that only older states need than are kept, and old journals.
func (s *Store) prune(w ethdb.Batch, number uint64) error {
	if s.opts.History == 0 && s.opts.Rewinds {
		return nil
	}
	if s.opts.History == 0 {
		const every = undo / 16
		if number%every != 0 || number <= undo {
			return nil
		}
		return w.DeleteRange(journals, journalKey(min(number-undo, s.oldestPinned())))
	}
	oldest, checkpointed := s.oldest.Load(), s.checkpoint.Load().number // the tries are made from the checkpoint's
	for range pruneStep {
		if oldest+s.opts.History >= number || oldest >= checkpointed {
			break
		}
		oldest++
		keys, _, err := s.journal(oldest)
		if err != nil {
			return err
		}
		for _, key := range keys {
			if err := w.Delete(earlierKey(key, oldest)); err != nil {
				return err
			}
		}
		if err := w.Delete(journalKey(oldest)); err != nil {
			return err
		}
	}
	if oldest == s.oldest.Load() {
		return nil
	}
	s.oldest.Store(oldest) // before the batch is written, so that no reader misses a deleted value
	return w.Put(keyOldest, binary.BigEndian.AppendUint64(nil, oldest))
}

// journal returns the keys that a block changed and the state root before it. keys is nil if there
// is no such journal.
func (s *Store) journal(block uint64) (keys [][]byte, before common.Hash, err error) {
	raw, err := s.get(journalKey(block))
	if raw == nil || err != nil {
		return nil, before, err
	}
	if len(raw) < common.HashLength {
		return nil, before, fmt.Errorf("%w: journal of block %d", consensus.ErrCorrupt, block)
	}
	before, raw = common.Hash(raw[:common.HashLength]), raw[common.HashLength:]
	keys = [][]byte{}
	for len(raw) > 0 {
		n := int(raw[0])
		if n == 0 || n >= len(raw) {
			return nil, before, fmt.Errorf("%w: journal of block %d", consensus.ErrCorrupt, block)
		}
		keys, raw = append(keys, raw[1:1+n]), raw[1+n:]
	}
	return keys, before, nil
}
