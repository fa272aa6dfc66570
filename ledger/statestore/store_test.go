package statestore_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/ethdb/memorydb"
	"github.com/ethereum/go-ethereum/ethdb/pebble"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/ethereum/go-ethereum/triedb"
	"github.com/ethereum/go-ethereum/triedb/pathdb"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/statestore"
	"ledgerd/test/testenv"
)

var (
	osaka  = params.Rules{IsEIP158: true, IsByzantium: true, IsCancun: true}
	london = params.Rules{IsEIP158: true, IsByzantium: true}
)

func address(i int) common.Address {
	return common.BytesToAddress(crypto.Keccak256(fmt.Appendf(nil, "account %d", i)))
}
func slot(i int) common.Hash { return common.Hash{31: byte(i), 30: byte(i >> 8)} }

// world makes random blocks. It keeps every state as plain values.
type world struct {
	rng      *rand.Rand
	accounts int
	wipes    bool
	states   []map[common.Address]values
}

type values struct {
	nonce, balance uint64
	code           string
	slots          map[common.Hash]common.Hash
}

func newWorld(seed uint64, accounts int) *world {
	return &world{rng: rand.New(rand.NewPCG(seed, 1)), accounts: accounts}
}

func (w *world) rules() params.Rules {
	if w.wipes {
		return london
	}
	return osaka
}

// step is one change of an account.
type step struct {
	address common.Address
	values
	wipe bool
}

// next makes the changes of the next block.
func (w *world) next() []step {
	last := map[common.Address]values{}
	if n := len(w.states); n > 0 {
		last = w.states[n-1]
	}
	now := make(map[common.Address]values, len(last))
	maps.Copy(now, last)
	steps := []step{{address: common.Address{1}, nonce: uint64(len(w.states)) + 1}}
	for range 1 + w.rng.IntN(6) {
		a := address(w.rng.IntN(w.accounts))
		v, old := now[a], now[a].slots
		v.slots = make(map[common.Hash]common.Hash)
		maps.Copy(v.slots, old)
		s := step{address: a}
		switch {
		case w.wipes && w.rng.IntN(8) == 0:
			s.wipe = true
			delete(now, a)
			steps = append(steps, s)
			continue
		case v.code == "" && w.rng.IntN(3) == 0:
			v.code = fmt.Sprintf("code %d", w.rng.IntN(5))
		}
		v.nonce++
		v.balance = uint64(w.rng.IntN(1000))
		s.slots = make(map[common.Hash]common.Hash)
		if v.code != "" {
			for range w.rng.IntN(8) {
				k, value := slot(w.rng.IntN(60)), common.Hash{}
				if w.rng.IntN(3) > 0 {
					value = common.BytesToHash(fmt.Appendf(nil, "%d", w.rng.IntN(1_000_000)))
				}
				s.slots[k] = value
				if v.slots[k] = value; value == (common.Hash{}) {
					delete(v.slots, k)
				}
			}
		}
		s.nonce, s.balance, s.code = v.nonce, v.balance, v.code
		now[a] = v
		steps = append(steps, s)
	}
	now[common.Address{1}] = values{nonce: uint64(len(w.states)) + 1}
	w.states = append(w.states, now)
	return steps
}

// apply executes the changes of a block and returns the state root.
func apply(t testing.TB, db state.Database, parent common.Hash, number uint64, steps []step, rules params.Rules) common.Hash {
	t.Helper()
	st, err := state.New(parent, db)
	require.NoError(t, err)
	for _, s := range steps {
		if s.wipe {
			if st.Exist(s.address) {
				st.SelfDestruct(s.address)
			}
			st.Finalise(rules)
			continue
		}
		st.SetNonce(s.address, s.nonce, tracing.NonceChangeUnspecified)
		st.SetBalance(s.address, uint256.NewInt(s.balance), tracing.BalanceChangeUnspecified)
		if string(st.GetCode(s.address)) != s.code {
			st.SetCode(s.address, []byte(s.code), tracing.CodeChangeUnspecified)
		}
		for k, v := range s.slots {
			st.SetState(s.address, k, v)
		}
		st.Finalise(rules)
	}
	root := st.IntermediateRoot(rules)
	committed, err := st.Commit(rules, number)
	require.NoError(t, err)
	require.Equal(t, root, committed)
	return root
}

// pair executes the same blocks on a Store and on go-ethereum's path database.
type pair struct {
	*world
	dir   string
	opts  statestore.Options
	kv    ethdb.KeyValueStore
	store *statestore.Store
	path  *state.MPTDatabase
	roots []common.Hash
}

func newPair(t testing.TB, w *world, opts statestore.Options) *pair {
	db := rawdb.NewMemoryDatabase()
	p := &pair{world: w, dir: t.TempDir(), opts: opts}
	p.path = state.NewMPTDatabase(triedb.NewDatabase(db, &triedb.Config{PathDB: &pathdb.Config{WriteBufferSize: 1 << 20, TrienodeHistory: -1}}), nil)
	p.open(t)
	t.Cleanup(func() { p.close(t) })
	return p
}

func (p *pair) open(t testing.TB) {
	kv, err := chaindb.Open(p.dir, chaindb.Options{CacheMiB: 16})
	require.NoError(t, err)
	p.kv, p.opts.Snapshot = kv, kv.Snapshot
	p.store, err = statestore.Open(kv, p.opts)
	require.NoError(t, err)
}

func (p *pair) close(t testing.TB) {
	if p.kv != nil {
		p.store.Close()
		require.NoError(t, p.kv.Close())
		p.kv = nil
	}
}

// write writes a committed block.
func (p *pair) write(t testing.TB, number uint64) {
	batch := p.kv.NewBatch()
	require.NoError(t, p.store.Write(batch, number))
	require.NoError(t, batch.Write())
	p.store.Written(number)
}

// grow makes blocks. Up to lag committed blocks wait to be written.
func (p *pair) grow(t testing.TB, blocks, lag int) {
	t.Helper()
	written := len(p.roots)
	for range blocks {
		number := uint64(len(p.roots))
		parent := types.EmptyRootHash
		if number > 0 {
			parent = p.roots[number-1]
		}
		steps := p.next()
		want := apply(t, p.path, parent, number, steps, p.rules())
		require.Equal(t, want, apply(t, p.store, parent, number, steps, p.rules()), "block %d", number)
		p.roots = append(p.roots, want)
		for ; len(p.roots)-written > lag; written++ {
			p.write(t, uint64(written))
		}
	}
	for ; written < len(p.roots); written++ {
		p.write(t, uint64(written))
	}
}

// check compares the state after a block with the world's, and its tries, if they are kept.
func (p *pair) check(t testing.TB, number uint64) {
	t.Helper()
	require.NoError(t, p.store.Read(t.Context(), number, func(view *statestore.View) error {
		p.checkView(t, view, number)
		return nil
	}))
}

func (p *pair) checkView(t testing.TB, view *statestore.View, number uint64) {
	t.Helper()
	root := p.roots[number]
	st, err := state.New(root, view)
	require.NoError(t, err)
	for i := range p.accounts {
		a := address(i)
		want, ok := p.states[number][a]
		require.Equal(t, ok, st.Exist(a), "account %d after block %d", i, number)
		require.Equal(t, want.nonce, st.GetNonce(a), "account %d after block %d", i, number)
		require.Equal(t, want.balance, st.GetBalance(a).Uint64())
		require.Equal(t, want.code, string(st.GetCode(a)))
		for k := range 60 {
			require.Equal(t, want.slots[slot(k)], st.GetState(a, slot(k)), "account %d slot %d after block %d", i, k, number)
		}
	}
	require.NoError(t, st.Error())
	if number < p.store.OldestTries() {
		_, err := view.OpenTrie(root)
		require.ErrorIs(t, err, statestore.ErrNoTries)
		return
	}
	p.prove(t, view, st, number)
	if uint64(len(p.roots)) <= number+statestore.Recent {
		p.list(t, view, number)
	}
}

// prove makes Merkle proofs of all accounts and of some slots.
func (p *pair) prove(t testing.TB, view *statestore.View, st *state.StateDB, number uint64) {
	t.Helper()
	root := p.roots[number]
	accounts, err := view.OpenTrie(root)
	require.NoError(t, err)
	require.Equal(t, root, accounts.Hash())
	for i := range p.accounts {
		a := address(i)
		proof := memorydb.New()
		require.NoError(t, accounts.Prove(crypto.Keccak256(a[:]), proof))
		leaf, err := trie.VerifyProof(root, crypto.Keccak256(a[:]), proof)
		require.NoError(t, err)
		require.Equal(t, st.Exist(a), leaf != nil)
		storageRoot := st.GetStorageRoot(a)
		if storageRoot == (common.Hash{}) || storageRoot == types.EmptyRootHash {
			continue
		}
		slots, err := view.OpenStorageTrie(root, a, storageRoot, accounts)
		require.NoError(t, err)
		for k := range 10 {
			key := slot(k)
			proof := memorydb.New()
			require.NoError(t, slots.Prove(crypto.Keccak256(key[:]), proof))
			leaf, err := trie.VerifyProof(storageRoot, crypto.Keccak256(key[:]), proof)
			require.NoError(t, err)
			require.Equal(t, st.GetState(a, key) != common.Hash{}, leaf != nil)
		}
	}
}

// list compares the keys of a state with the world's.
func (p *pair) list(t testing.TB, view *statestore.View, number uint64) {
	t.Helper()
	from, err := view.Iteratee(p.roots[number])
	require.NoError(t, err)
	owners, err := from.NewAccountIterator(common.Hash{})
	require.NoError(t, err)
	defer owners.Release()
	found := make(map[common.Hash]uint64)
	var last common.Hash
	for owners.Next() {
		require.Positive(t, owners.Hash().Cmp(last))
		last = owners.Hash()
		found[last] = owners.Account().Nonce
	}
	require.NoError(t, owners.Error())
	want := make(map[common.Hash]uint64)
	for a, v := range p.states[number] {
		want[crypto.Keccak256Hash(a[:])] = v.nonce
		slots, err := from.NewStorageIterator(crypto.Keccak256Hash(a[:]), common.Hash{0x40})
		require.NoError(t, err)
		listed := make(map[common.Hash]common.Hash)
		for slots.Next() {
			listed[slots.Hash()] = slots.Slot()
		}
		require.NoError(t, slots.Error())
		slots.Release()
		kept := make(map[common.Hash]common.Hash)
		for k, value := range v.slots {
			if hash := crypto.Keccak256Hash(k[:]); hash[0] >= 0x40 {
				kept[hash] = value
			}
		}
		require.Equal(t, kept, listed)
	}
	require.Equal(t, want, found)
}

// TestAgainstPathDatabase executes random blocks on a Store and on go-ethereum's path database, and
// compares every state root, old states, proofs and lists of keys.
func TestAgainstPathDatabase(t *testing.T) {
	testenv.NotShort(t)
	blocks := testenv.Size(150, 150, 400)
	for name, opts := range map[string]statestore.Options{
		"archive":                {CheckpointInterval: 10 * time.Millisecond},
		"few checkpoints":        {CheckpointInterval: time.Hour},
		"small cache":            {CacheMiB: 1, CheckpointInterval: 5 * time.Millisecond},
		"proofs":                 {Proofs: true},
		"pruned":                 {History: 200, CheckpointInterval: 10 * time.Millisecond},
		"pruned, proofs":         {History: 200, Proofs: true},
		"before Cancun":          {RootPerTx: true},
		"wipes, few checkpoints": {CheckpointInterval: time.Hour},
		"wipes, proofs":          {RootPerTx: true, Proofs: true},
		"wipes and prune":        {RootPerTx: true, History: 150},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(uint64(len(name)), 12)
			w.wipes = strings.Contains(name, "wipes") || opts.RootPerTx
			p := newPair(t, w, opts)
			for len(p.roots) < blocks {
				p.grow(t, 1+w.rng.IntN(60), w.rng.IntN(5))
				newest := uint64(len(p.roots) - 1)
				oldest := p.store.Oldest()
				if opts.History == 0 {
					require.Zero(t, oldest)
				}
				for _, number := range []uint64{newest, newest - min(newest, 100), oldest, oldest + w.rng.Uint64N(newest-oldest+1)} {
					p.check(t, number)
				}
				if w.rng.IntN(3) == 0 {
					p.close(t)
					p.open(t)
					number, root := p.store.Head()
					require.Equal(t, newest, number)
					require.Equal(t, p.roots[newest], root)
				}
			}
			if newest := uint64(len(p.roots) - 1); opts.History > 0 {
				require.Greater(t, p.store.Oldest()+opts.History+100, newest)
				require.ErrorIs(t, p.store.Read(t.Context(), p.store.Oldest()-1, nil), statestore.ErrPruned)
			}
			require.NoError(t, p.store.Verify(t.Context()))
		})
	}
}

// TestOtherOptions opens a store again and again with other options.
func TestOtherOptions(t *testing.T) {
	testenv.Shard(t, "ledger")
	w := newWorld(11, 12)
	p := newPair(t, w, statestore.Options{})
	for range 15 {
		p.grow(t, 20+w.rng.IntN(80), 2)
		newest := uint64(len(p.roots) - 1)
		p.check(t, newest)
		p.check(t, p.store.Oldest())
		p.check(t, p.store.OldestTries())
		if w.rng.IntN(3) == 0 {
			to := max(p.store.Oldest(), newest-uint64(w.rng.IntN(60)))
			require.NoError(t, p.store.RollBack(to))
			p.roots, w.states = p.roots[:to+1], w.states[:to+1]
			p.replayPath(t)
			p.check(t, to)
			p.check(t, p.store.OldestTries())
		}
		p.close(t)
		p.opts = statestore.Options{Proofs: w.rng.IntN(2) == 0, History: []uint64{0, 0, 150, 300}[w.rng.IntN(4)], CheckpointInterval: time.Duration(w.rng.IntN(20)) * time.Millisecond}
		p.open(t)
	}
}

// TestEndOfArchive: an archive whose old journals are gone keeps no old states when it gets a
// bound.
func TestEndOfArchive(t *testing.T) {
	testenv.NotShort(t)
	p := newPair(t, newWorld(3, 12), statestore.Options{CheckpointInterval: time.Millisecond})
	p.grow(t, 300, 0)
	require.NoError(t, p.kv.DeleteRange([]byte("\xefj"), []byte("\xefj\x00\x00\x00\x00\x00\x00\x00\x40")))
	p.close(t)
	p.open(t)
	p.check(t, 0)
	require.ErrorIs(t, p.store.RollBack(10), statestore.ErrPruned)
	p.close(t)
	p.opts.History = 150
	p.open(t)
	require.EqualValues(t, 299, p.store.Oldest())
	p.check(t, 299)
	p.grow(t, 400, 0)
	require.Greater(t, p.store.Oldest(), uint64(500))
	p.check(t, p.store.Oldest())
	it := p.kv.NewIterator([]byte{0xe8}, nil)
	defer it.Release()
	for it.Next() {
		key := it.Key()
		require.Greater(t, binary.BigEndian.Uint64(key[len(key)-8:]), p.store.Oldest())
	}
}

// TestRollBack rolls a store back and applies other blocks. The result must equal a store that has
// applied only those blocks.
func TestRollBack(t *testing.T) {
	testenv.NotShort(t)
	for name, opts := range map[string]statestore.Options{
		"archive":                {CheckpointInterval: 10 * time.Millisecond},
		"few checkpoints":        {CheckpointInterval: time.Hour},
		"proofs":                 {Proofs: true},
		"pruned":                 {History: 300},
		"wipes":                  {RootPerTx: true},
		"wipes, few checkpoints": {CheckpointInterval: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(7, 12)
			w.wipes = strings.Contains(name, "wipes") || opts.RootPerTx
			p := newPair(t, w, opts)
			p.grow(t, 300, 2)
			for range testenv.Size(2, 2, 6) {
				to := uint64(len(p.roots) - 1 - w.rng.IntN(120))
				require.NoError(t, p.store.RollBack(to))
				p.roots, w.states = p.roots[:to+1], w.states[:to+1]
				number, root := p.store.Head()
				require.Equal(t, to, number)
				require.Equal(t, p.roots[to], root)
				require.NoError(t, p.store.Verify(t.Context()))
				p.check(t, to)
				p.check(t, to-min(to, 50))
				if w.rng.IntN(2) == 0 {
					p.close(t)
					p.open(t)
				}
				p.replayPath(t)
				p.grow(t, 100, 3)
				p.check(t, uint64(len(p.roots)-1))
			}
			before := p.store.Oldest()
			if before > 0 {
				require.ErrorIs(t, p.store.RollBack(before-1), statestore.ErrPruned)
			}
			require.Error(t, p.store.RollBack(uint64(len(p.roots))))
		})
	}
}

// replayPath gives the path database the newest state of the world, since it cannot go back.
func (p *pair) replayPath(t testing.TB) {
	db := rawdb.NewMemoryDatabase()
	p.path = state.NewMPTDatabase(triedb.NewDatabase(db, &triedb.Config{PathDB: &pathdb.Config{WriteBufferSize: 1 << 20, TrienodeHistory: -1}}), nil)
	var steps []step
	for a, v := range p.states[len(p.states)-1] {
		steps = append(steps, step{address: a, values: v})
	}
	require.Equal(t, p.roots[len(p.roots)-1], apply(t, p.path, types.EmptyRootHash, 0, steps, p.rules()))
}

// TestCopiedValues: the keys that are not local suffice for another store.
func TestCopiedValues(t *testing.T) {
	testenv.NotShort(t)
	p := newPair(t, newWorld(3, 20), statestore.Options{})
	p.grow(t, 200, 0)
	copied := newPair(t, p.world, statestore.Options{})
	copied.close(t)
	copied.dir = t.TempDir()
	kv, err := pebble.New(copied.dir, 16, 16, "", false)
	require.NoError(t, err)
	it := p.kv.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		if !statestore.Local(it.Key()) {
			require.NoError(t, kv.Put(it.Key(), it.Value()))
		}
	}
	require.NoError(t, kv.Close())
	copied.open(t)
	copied.roots, copied.path = p.roots, p.path
	require.EqualValues(t, 199, copied.store.Oldest())
	copied.check(t, 199)
	require.ErrorIs(t, copied.store.Read(t.Context(), 198, nil), statestore.ErrPruned)
	copied.grow(t, 50, 0)
	copied.check(t, 199)
	copied.check(t, 249)
}

// TestDamage: a changed value or a lost table is noticed, at the latest when the tries are made.
func TestDamage(t *testing.T) {
	testenv.NotShort(t)
	p := newPair(t, newWorld(3, 20), statestore.Options{CheckpointInterval: time.Hour})
	p.grow(t, 200, 0)
	it := p.kv.NewIterator([]byte{0xe0}, nil)
	require.True(t, it.Next())
	key, value := common.CopyBytes(it.Key()), common.CopyBytes(it.Value())
	it.Release()
	value[2] ^= 1 // the nonce
	require.NoError(t, p.kv.Put(key, value))
	require.ErrorIs(t, p.store.Verify(t.Context()), consensus.ErrCorrupt)
	_, err := statestore.Open(p.kv, p.opts)
	require.ErrorIs(t, err, consensus.ErrCorrupt)
}

// TestReadersWhileWriting reads states while blocks are made and checkpoints are written. Every
// answer must be right, or an error that a repetition does not have.
func TestReadersWhileWriting(t *testing.T) {
	w := newWorld(5, 12)
	p := newPair(t, w, statestore.Options{CacheMiB: 1, CheckpointInterval: time.Millisecond, History: 150})
	p.grow(t, 200, 0)
	type known struct {
		number uint64
		root   common.Hash
		state  map[common.Address]values
	}
	blocks, failed := make(chan known, 1), make(chan error, 4)
	for i := range 4 {
		go func() {
			rng := rand.New(rand.NewPCG(uint64(i), 9))
			for k := range blocks {
				for range 3 {
					err := p.store.Read(t.Context(), k.number, func(view *statestore.View) error { return readOnce(view, k.root, k.state, rng) })
					if err != nil {
						failed <- err
						return
					}
				}
			}
			failed <- nil
		}()
	}
	for range testenv.Size(100, 200, 600) {
		p.grow(t, 1, 0)
		number := len(p.roots) - 1 - w.rng.IntN(40)
		select {
		case blocks <- known{uint64(number), p.roots[number], w.states[number]}:
		default:
		}
	}
	close(blocks)
	var all error
	for range 4 {
		all = errors.Join(all, <-failed)
	}
	require.NoError(t, all)
}

func readOnce(view *statestore.View, root common.Hash, want map[common.Address]values, rng *rand.Rand) error {
	st, err := state.New(root, view)
	if err != nil {
		return err
	}
	for i := range 12 {
		a := address(i)
		if got := st.GetNonce(a); got != want[a].nonce {
			return fmt.Errorf("account %d has nonce %d, want %d", i, got, want[a].nonce)
		}
		k := slot(rng.IntN(60))
		if got := st.GetState(a, k); got != want[a].slots[k] {
			return fmt.Errorf("account %d has %v in slot %v, want %v", i, got, k, want[a].slots[k])
		}
	}
	tr, err := view.OpenTrie(root)
	if err != nil {
		return err
	}
	a := address(rng.IntN(12))
	data, err := tr.GetAccount(a)
	if err != nil {
		return err
	}
	if data != nil && data.Nonce != want[a].nonce {
		return errors.New("the trie has another nonce")
	}
	return st.Error()
}
