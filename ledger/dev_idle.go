package ledger

import (
	"cmp"
	"encoding/binary"
	"math/big"
	"slices"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/ledger/chaindb"
	"ledgerd/vm"
)

// A command makes any number of empty blocks in constant time, because most of them are idle. An
// idle block is neither executed nor stored. Its header follows from the record of its run, and
// idleStore computes it for each reader.
//
//	executed         idle, unlinked            idle, linked        executed
//	1 … 64   │   65 … (any number)   │   … at most 16,384   │   the last one
//
// A hash depends on all earlier hashes, so only the newest blocks of a run can have the hash of their
// parent. The parentHash of an older block is the parent's alias, which also finds the parent.

const (
	// busyBlocks is the number of blocks that a command executes before the others are idle.
	busyBlocks = 64
	// linkedBlocks exceeds the number of blocks whose hashes contracts can read.
	linkedBlocks = 1 << 14
)

// An idleRun is a sequence of idle blocks. The amendment of its last block has it. After a return into
// the run, that block is before End.
type idleRun struct {
	First *types.Header `json:"first"`
	End   uint64        `json:"end"`   // the last block that was made
	Step  uint64        `json:"step"`  // seconds between two blocks
	State uint64        `json:"state"` // the number of the state after each block

	once   sync.Once
	fees   []*big.Int    // of the first blocks; the others have the last one
	hashes []common.Hash // of the blocks from linked to End
}

func (r *idleRun) first() uint64 { return r.First.Number.Uint64() }

// linked returns the oldest block whose child has its hash.
func (r *idleRun) linked() uint64 { return max(r.first(), r.End-min(r.End, linkedBlocks-1)) }

// compute sets fees and hashes, which takes about 50 ms.
func (r *idleRun) compute() {
	h := types.CopyHeader(r.First)
	for len(r.fees) == 0 || h.BaseFee.Cmp(r.fees[len(r.fees)-1]) != 0 { // at most 1,400 steps
		r.fees = append(r.fees, h.BaseFee)
		h.BaseFee = baseFeeAfter(h)
	}
	for n := r.linked(); n <= r.End; n++ {
		r.hashes = append(r.hashes, r.build(n).Hash())
	}
}

// header returns the header of a block of the run. The caller must not change it.
func (r *idleRun) header(number uint64) *types.Header {
	r.once.Do(r.compute)
	return r.build(number)
}

func (r *idleRun) build(number uint64) *types.Header {
	h, i := *r.First, number-r.first()
	h.Number, h.Time, h.BaseFee = new(big.Int).SetUint64(number), h.Time+i*r.Step, r.fees[min(i, uint64(len(r.fees)-1))]
	switch {
	case number > r.linked():
		h.ParentHash = r.hashes[number-1-r.linked()]
	case i > 0:
		h.ParentHash = aliasOf(number - 1)
	}
	return &h
}

// aliasOf returns the alias of an idle block: its number, as a hash.
func aliasOf(number uint64) common.Hash { return common.BytesToHash(chaindb.Number(number)) }

// idleRunOf returns the run that has a block, and its last block; nil if the block is not idle.
func (c *cheats) idleRunOf(number uint64) (_ *idleRun, last uint64) {
	i, _ := slices.BinarySearchFunc(c.amended, number, func(a amendment, n uint64) int { return cmp.Compare(a.Block, n) })
	if i == len(c.amended) || c.amended[i].Idle == nil || number < c.amended[i].Idle.first() {
		return nil, 0
	}
	return c.amended[i].Idle, c.amended[i].Block
}

// idleRun implements index.Chain.
func (l *Ledger) idleRun(number uint64) (first *types.Header, last uint64) {
	if l.dev != nil {
		if run, last := l.dev.cheats.Load().idleRunOf(number); run != nil {
			return run.First, last
		}
	}
	return nil, 0
}

// skipIdle returns the first block from number on that is not in number's run of idle blocks.
func (l *Ledger) skipIdle(number uint64) uint64 {
	if l.dev != nil {
		if run, last := l.dev.cheats.Load().idleRunOf(number); run != nil {
			return last + 1
		}
	}
	return number
}

// firstIdleWith returns the first header of h's run of idle blocks; h if its block is not idle.
func (l *Ledger) firstIdleWith(h *types.Header) *types.Header {
	if l.dev != nil {
		if run, _ := l.dev.cheats.Load().idleRunOf(h.Number.Uint64()); run != nil {
			return run.First
		}
	}
	return h
}

// afterIdle returns the first block after all idle ones; 0 if there are none.
func (l *Ledger) afterIdle() uint64 {
	if l.dev != nil {
		for _, a := range slices.Backward(l.dev.cheats.Load().amended) {
			if a.Idle != nil {
				return a.Block + 1
			}
		}
	}
	return 0
}

// Announced returns the first block from number on that subscriptions and filters of a development
// chain announce. They leave out all but the newest 16,384 idle blocks of one command, and without idle
// all but the newest one.
func (l *Ledger) Announced(number uint64, idle bool) uint64 {
	run, last := l.dev.cheats.Load().idleRunOf(number)
	switch {
	case run == nil:
		return number
	case idle:
		return max(number, min(run.linked(), last))
	}
	return last
}

// addIdle appends idle blocks to the newest block, and adds them to c. first is the header of the
// first one, and state is the number of the newest state. The caller holds exec.
func (d *devChain) addIdle(c *cheats, first *types.Header, blocks, step, state uint64) *executed {
	run := &idleRun{First: first, End: first.Number.Uint64() + blocks - 1, Step: step, State: state}
	made := c.amend(run.End, state, first.Root, run)
	d.cheats.Store(new(*c)) // first, because a reader of the newest block finds its parents there
	d.setNewest(run.header(run.End))
	return &executed{amended: &made}
}

// idleBefore returns the idle blocks directly before the next block on parent, the oldest first, as
// far as contracts can read their hashes.
func (d *devChain) idleBefore(parent *types.Header) (idle []*types.Header) {
	last := parent.Number.Uint64()
	run, _ := d.cheats.Load().idleRunOf(last)
	if run == nil {
		return nil
	}
	for n := max(run.first(), last-min(last, vm.RingLength-1)); n <= last; n++ {
		idle = append(idle, run.header(n))
	}
	return idle
}

// catchUp lets the next block do what idle blocks before it have left out.
func (d *devChain) catchUp(st *state.StateDB, idle []*types.Header) {
	if len(idle) > 0 {
		vm.CatchUp(st, idle)
		last := idle[len(idle)-1]
		st.Finalise(d.config.Rules(last.Number, true, last.Time))
	}
}

// idleStore is the store of a development chain. Its Get and Has also find the keys that idle blocks
// would have if they were stored. Iterators do not.
type idleStore struct {
	ethdb.KeyValueStore
	chain *devChain
}

// Get implements ethdb.KeyValueReader.
func (s idleStore) Get(key []byte) ([]byte, error) {
	value, err := s.KeyValueStore.Get(key)
	if err != nil {
		if value := s.idle(key); value != nil {
			return value, nil
		}
	}
	return value, err
}

// Has implements ethdb.KeyValueReader.
func (s idleStore) Has(key []byte) (bool, error) {
	stored, err := s.KeyValueStore.Has(key)
	return stored || s.idle(key) != nil, err
}

// idle returns the value of an idle block's key in go-ethereum's schema; nil if the key is
// another one.
func (s idleStore) idle(key []byte) []byte {
	c := s.chain.cheats.Load()
	switch {
	case len(key) == 1+common.HashLength && key[0] == 'H':
		return s.numberOf(c, common.Hash(key[1:]))
	case len(key) == 1+8+1 && key[0] == chaindb.Headers && key[9] == 'n',
		len(key) == chaindb.BlockKeyLen && (key[0] == chaindb.Headers || key[0] == chaindb.Bodies || key[0] == chaindb.Receipts):
		number := binary.BigEndian.Uint64(key[1:])
		if run, _ := c.idleRunOf(number); run != nil {
			return s.partOf(run.header(number), key[0], key[9:])
		}
	}
	return nil
}

// partOf returns the value of an idle block in a table. rest is the key after the block's number.
func (s idleStore) partOf(h *types.Header, table byte, rest []byte) []byte {
	hash, number := h.Hash(), h.Number.Uint64()
	if len(rest) == 1 {
		s.chain.idleNumbers.Add(hash, number)
		return hash[:]
	}
	if asked := common.Hash(rest); asked != hash && asked != aliasOf(number) {
		return nil
	}
	parts := map[byte]any{chaindb.Headers: h, chaindb.Bodies: &types.Body{Withdrawals: types.Withdrawals{}}, chaindb.Receipts: types.Receipts{}}
	encoded, _ := rlp.EncodeToBytes(parts[table]) // these types always encode
	return encoded
}

// numberOf returns the number of the idle block with a hash or an alias; nil if there is none. The
// hash of an unlinked block is known only after a client has read the block by its number.
func (s idleStore) numberOf(c *cheats, hash common.Hash) []byte {
	number, known := s.chain.idleNumbers.Get(hash)
	if alias := binary.BigEndian.Uint64(hash[common.HashLength-8:]); hash == aliasOf(alias) {
		number, known = alias, true
	}
	for i := len(c.amended) - 1; i >= 0 && !known; i-- {
		if run, last := c.amended[i].Idle, c.amended[i].Block; run != nil {
			if run.header(last).Hash() == hash { // after a return into the run, it may be unlinked
				return chaindb.Number(last)
			}
			at := slices.Index(run.hashes, hash)
			number, known = run.linked()+uint64(at), at >= 0
		}
	}
	if run, _ := c.idleRunOf(number); !known || run == nil {
		return nil
	}
	return chaindb.Number(number)
}
