package ledger_test

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb/pebble"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/ethereum/go-ethereum/triedb"
	"github.com/ethereum/go-ethereum/triedb/pathdb"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/test/testenv"
)

// configurations are the options that must not change a block.
var configurations = map[string]ledger.Options{
	"tiny cache, no pipeline": {CacheBytes: 2 << 20, PipelineDepth: 1},
	"large cache, deep":       {CacheBytes: 64 << 20, PipelineDepth: 64, Catalog: true},
	"proofs of old states":    {ArchiveProofs: true},
	"pruned":                  {StateHistory: 128},
}

// TestAgainstPathDatabase executes every block of a ledger again on the state database of
// go-ethereum. Replay compares the headers with their state roots. The full size is more than
// the 16,384 blocks after which an archive deletes its journals.
func TestAgainstPathDatabase(t *testing.T) {
	testenv.NotShort(t)
	records, h := testenv.Size(50, 300, testenv.Full(300, 25_000)), new(history)
	for name, opts := range configurations {
		t.Run(name, func(t *testing.T) {
			l := open(t, t.TempDir(), opts)
			defer func() { require.NoError(t, l.Close()) }()
			replay(t, l, h, records)
			replayOnPathDatabase(t, l)
		})
	}
}

func replayOnPathDatabase(t *testing.T, l *ledger.Ledger) {
	t.Helper()
	db := rawdb.NewMemoryDatabase()
	tdb := triedb.NewDatabase(db, &triedb.Config{PathDB: pathdb.Defaults})
	first, err := testGenesis().Commit(db, tdb, nil)
	require.NoError(t, err)
	require.Equal(t, l.HeaderByNumber(0).Hash(), first.Hash())
	other := state.NewMPTDatabase(tdb, nil)
	parent := first.Header()
	for n := uint64(1); n <= l.CurrentHeader().Number.Uint64(); n++ {
		block := must(l.BlockByNumber(t.Context(), n))
		st, err := state.New(parent.Root, other)
		require.NoError(t, err)
		out, err := l.Executor().Replay(context.Background(), st, block)
		require.NoError(t, err, "block %d", n)
		stored := must(l.ReceiptsByHash(t.Context(), block.Hash()))
		require.Equal(t, types.DeriveSha(out.Receipts, trie.NewStackTrie(nil)), types.DeriveSha(stored, trie.NewStackTrie(nil)), "receipts of block %d", n)
		root, err := st.Commit(l.ChainConfig().Rules(block.Number(), true, block.Time()), n)
		require.NoError(t, err)
		require.Equal(t, block.Root(), root)
		parent = block.Header()
	}
}

// TestMissingState: a store with blocks but without a state is refused.
func TestMissingState(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir, ledger.Options{})
	replay(t, l, new(history), 10)
	require.NoError(t, l.Close())
	kv, err := pebble.New(filepath.Join(dir, "chaindata"), 16, 16, "", false)
	require.NoError(t, err)
	require.NoError(t, kv.DeleteRange([]byte{0xe0}, []byte{0xf0})) // the keys of package statestore
	require.NoError(t, kv.Close())
	_, err = ledger.Open(dir, testGenesis(), ledger.Options{CacheBytes: 16 << 20})
	require.ErrorIs(t, err, consensus.ErrCorrupt)
}
