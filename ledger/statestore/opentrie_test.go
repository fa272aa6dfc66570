package statestore_test

import (
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/statestore"
	"ledgerd/test/testenv"
)

const (
	crowd     = 3000 // accounts, and slots of the contract
	tableNode = 0xe2
)

var contract = common.Address{2}

// playLarge makes a block that changes n accounts and n slots. It deletes some of the slots.
func (p *pair) playLarge(t testing.TB, n int) {
	t.Helper()
	number, parent := uint64(len(p.roots)), types.EmptyRootHash
	if number > 0 {
		parent = p.roots[number-1]
	}
	slots := make(map[common.Hash]common.Hash)
	steps := []step{{address: contract, values: values{nonce: 1, slots: slots}}}
	for _, i := range p.rng.Perm(crowd)[:n] {
		slots[slot(i)] = slot(100 * p.rng.IntN(8))
		steps = append(steps, step{address: address(i), values: values{nonce: number + 1}})
	}
	want := apply(t, p.path, parent, number, steps, osaka)
	require.Equal(t, want, apply(t, p.store, parent, number, steps, osaka), "block %d", number)
	p.roots = append(p.roots, want)
	p.write(t, number)
}

// spy shows a test the trie nodes that are read. An error of node fails the read.
type spy struct {
	ethdb.KeyValueStore
	node func(rlp []byte) error
}

func (s spy) Get(key []byte) ([]byte, error) {
	value, err := s.KeyValueStore.Get(key)
	if err == nil && key[0] == tableNode {
		err = s.node(value)
	}
	return value, err
}

// coldPair returns a large state with empty caches, whose reads of trie nodes call node.
func coldPair(t *testing.T, node func(rlp []byte) error) *pair {
	p := newPair(t, newWorld(1, 0), statestore.Options{})
	p.playLarge(t, crowd)
	p.store.Close()
	var err error
	p.store, err = statestore.Open(spy{p.kv, node}, p.opts)
	require.NoError(t, err)
	return p
}

// Blocks with a batch of updates have the roots of the path database, also after restarts. The
// state is three times as large as the small cache.
func TestLargeBlocks(t *testing.T) {
	testenv.NotShort(t)
	for name, opts := range map[string]statestore.Options{
		"each a checkpoint": {CheckpointInterval: time.Nanosecond},
		"few checkpoints":   {CheckpointInterval: time.Hour},
		"small cache":       {CacheMiB: 1, CheckpointInterval: 5 * time.Millisecond},
		"proofs":            {Proofs: true},
		"pruned":            {History: statestore.Recent},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "small cache" {
				testenv.NotShort(t)
			}
			t.Parallel()
			p := newPair(t, newWorld(1, 0), opts)
			if opts.CacheMiB > 0 {
				p.playLarge(t, crowd)
			}
			for i := range testenv.Size(3, 15, 30) {
				p.playLarge(t, 1+p.rng.IntN(400))
				if i%14 == 13 {
					p.close(t)
					p.open(t)
				}
			}
			require.NoError(t, p.store.Verify(t.Context()))
		})
	}
}

// A read that fails during a batch of updates must fail the block, whose root is wrong.
func TestFailedBatch(t *testing.T) {
	testenv.NotShort(t)
	for name, change := range map[string]func(*state.StateDB, int){
		"accounts": func(st *state.StateDB, i int) { st.SetNonce(address(i), 9, tracing.NonceChangeUnspecified) },
		"slots":    func(st *state.StateDB, i int) { st.SetState(contract, slot(i), slot(9)) },
	} {
		t.Run(name, func(t *testing.T) {
			var reads atomic.Int32
			p := coldPair(t, func([]byte) error {
				if reads.Add(1) == 300 { // after the direct updates
					return syscall.EIO
				}
				return nil
			})
			st, err := state.New(p.roots[0], p.store)
			require.NoError(t, err)
			for i := range crowd {
				change(st, i)
			}
			_, err = st.Commit(osaka, 1)
			require.ErrorIs(t, err, syscall.EIO)
			number, _ := p.store.Head()
			require.Zero(t, number)
		})
	}
}
