package ledger_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/contracts"
	"ledgerd/contracts/bindings/registry"
	"ledgerd/ledger"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/genesis"
	"ledgerd/ledger/index"
	"ledgerd/test/testenv"
)

// A filed ledger has small closed files.
type filed struct {
	*ledger.Ledger
	t       *testing.T
	genesis *genesis.Genesis
	dir     string
	opts    ledger.Options

	absent  atomic.Int64 // the source lacks the files with a lower ID
	fetches atomic.Int64
}

// newFiled returns an empty ledger, which fetches files from source.
func newFiled(t *testing.T, g *genesis.Genesis, source *filed, opts ledger.Options) *filed {
	f := &filed{t: t, genesis: g, dir: filepath.Join(t.TempDir(), "ledger"), opts: opts.WithFileBytes(6000)}
	f.opts.CacheBytes = 16 << 20
	f.opts.Files = must(filestore.Open("/files", filestore.Options{
		FS: vfs.NewMem(), Format: *ledger.Kind().Files,
		Fetch: func(ctx context.Context, file filestore.File) ([]byte, error) {
			if f.fetches.Add(1); source == nil || file.ID < f.absent.Load() {
				return nil, errors.New("no source")
			}
			return source.opts.Files.Load(ctx, file)
		},
	}))
	f.Ledger = must(ledger.Open(f.dir, g, f.opts))
	t.Cleanup(func() { require.NoError(t, errors.Join(f.Close(), f.opts.Files.Close())) })
	return f
}

func (f *filed) restart() {
	require.NoError(f.t, f.Close())
	f.Ledger = must(ledger.Open(f.dir, f.genesis, f.opts))
}

func (f *filed) play(s *script) *filed {
	require.NoError(f.t, runTo(f.t, f.Ledger, s))
	require.NoError(f.t, f.CloseFiles())
	return f
}

// join returns a ledger from a snapshot of f.
func (f *filed) join(t *testing.T, opts ledger.Options) *filed {
	joined := newFiled(t, f.genesis, f, opts)
	require.NoError(t, joined.Restore(t.Context(), bytes.NewReader(stored(t, f.Ledger))))
	require.Zero(t, joined.fetches.Load())
	return joined
}

func (f *filed) evict() {
	for name := range f.opts.Files.All() {
		require.NoError(f.t, f.opts.Files.Remove(name))
	}
	f.restart()
	f.fetches.Store(0)
}

// The blocks of variedChain. They cross the 256 blocks of a packed key.
const blocksOfOldRules, blocksOfBothRules = 90, 280

// variedChain has a block each second, with logs, entries of the Registry, reverts and touched accounts.
func variedChain(t *testing.T) *script {
	s := newScript(t, func(g *genesis.Genesis) { g.Network.Rules = map[string]uint32{ledger.App: genesis.OldestRules} })
	for i := range blocksOfBothRules {
		if i == blocksOfOldRules {
			s.add(0, "other", nil)
			s.begin(`{"gasPerSecond": "0x1000000"}`).Spec.Rules = map[string]uint32{ledger.App: 7}
		}
		tx := &types.AccessListTx{ChainID: big.NewInt(1337), Nonce: uint64(i / accounts), Gas: 200_000, GasPrice: big.NewInt(10)}
		switch i % 5 {
		case 0:
			tx.To, tx.Data = &contracts.RegistryAddress, registry.NewRegistry().PackSet([]byte("key"), []byte{byte(i)})
		case 1:
			tx.Data = common.FromHex("60205ffd") // reverts with 32 bytes
		case 2:
			tx.To, tx.AccessList = new(address(i%3)), types.AccessList{{Address: address(3)}}
		default:
			tx.To, tx.Data = &emitterAddress, logCall(uint64(i%4), uint64(i))
		}
		s.send(1000, sign(i%accounts, tx))
	}
	return s
}

func registryBlocks(t *testing.T, l *ledger.Ledger) (all []apps.RegistryBlock) {
	for from := consensus.LSN(1); from <= l.Applied(); from += 3 {
		b, _, err := l.RegistryBlock(t.Context(), from, min(from+from%7, l.Applied()))
		require.NoError(t, err)
		all = append(all, b)
	}
	return all
}

// answers returns what clients can read of the blocks from first on.
func answers(t *testing.T, l *ledger.Ledger, first uint64) (all []string) {
	l.ForgetRecent()
	ctx, head := t.Context(), headNumber(l)
	add := func(values ...any) { all = append(all, string(must(json.Marshal(values)))) }
	q, matching := index.LogQuery{From: first, To: head, Topics: [][]common.Hash{{{31: 1}}}}, []*types.Log(nil)
	for number := first; number <= head; number++ {
		b := must(l.BlockByNumber(ctx, number))
		for i, r := range must(l.ReceiptsByHash(ctx, b.Hash())) {
			l.ForgetRecent()
			add(must(l.Transaction(ctx, r.TxHash)), r, must(l.ReceiptAt(ctx, b.Hash(), uint64(i))), l.RevertData(r))
			matching = append(matching, slices.DeleteFunc(r.Logs, func(log *types.Log) bool { return !q.Matches(log) })...)
		}
	}
	logs, _, err := l.SearchLogs(ctx, q)
	require.NoError(t, err)
	require.Equal(t, matching, logs)
	for i := range accounts {
		places, _, err := l.AccountTransactions(ctx, address(i), first, head, i%2 == 0, 1000)
		require.NoError(t, err)
		add(places)
	}
	return all
}

func TestClosedFiles(t *testing.T) {
	s, ctx := variedChain(t), t.Context()
	reference, source := s.play(s.fresh()), newFiled(t, s.genesis, nil, ledger.Options{})
	want, entries := answers(t, reference, 1), registryBlocks(t, reference)
	txIn := func(number uint64) common.Hash {
		return must(reference.BlockByNumber(ctx, number)).Transactions()[0].Hash()
	}

	old := s.upTo(blocksOfOldRules)
	old.play(source.Ledger)
	old.play(source.Ledger) // the closer begins with the whole chain
	require.False(t, source.HasTable(0xf8) || source.HasTable(0xf9), "version 1.0 could not read these")
	s.play(source.Ledger)
	testenv.Eventually(t, "Run closes a file", func() bool { return s.play(source.Ledger).ClosedUpTo() > 0 })
	files := source.play(s).Files()
	require.Greater(t, len(files.Closed), 5)
	require.LessOrEqual(t, files.Next-1, int64(blocksOfBothRules-60))
	require.EqualValues(t, files.Next, source.ClosedUpTo(), "one entry has made no block")
	require.Equal(t, want, answers(t, source.Ledger, 1))

	t.Run("a join", func(t *testing.T) {
		l := source.join(t, ledger.Options{})
		require.Equal(t, files, l.Files())
		for _, number := range []uint64{3, 100} {
			require.False(t, bytes.Contains(stored(t, source.Ledger), txIn(number).Bytes()[:7]), "the snapshot has a lookup")
		}
		require.Equal(t, entries, registryBlocks(t, l.Ledger))
		require.Zero(t, l.fetches.Load())

		// The indexes grow up to an absent file, and continue after a restart.
		reached := uint64(files.Closed[2].ID)
		l.absent.Store(int64(reached))
		search := func(from uint64) error {
			_, _, err := l.SearchLogs(ctx, index.LogQuery{From: from, To: math.MaxUint64})
			return err
		}
		running, stop := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- l.Backfill(running) }()
		testenv.Retry(t, "the indexes of the newer files", func() error { return search(reached) })
		stop()
		require.NoError(t, testenv.Receive(t, ended))
		l.restart()
		require.NoError(t, search(reached))
		require.ErrorIs(t, search(reached-1), index.ErrNotIndexed)
		_, err := l.Transaction(ctx, txIn(1))
		require.ErrorIs(t, err, index.ErrNotIndexed)
		l.absent.Store(0)
		require.NoError(t, l.Backfill(ctx))
		require.Equal(t, want, answers(t, l.Ledger, 1))
		require.NoError(t, l.History().Run(ctx))
		require.EqualValues(t, blocksOfBothRules, must(l.Verify(ctx, ledger.VerifyQuery{To: blocksOfBothRules, Execute: true})).Executed)

		l.evict()
		at := must(l.Transaction(ctx, txIn(100)))
		require.NotNil(t, must(l.ReceiptAt(ctx, at.BlockHash, at.Index)))
		require.EqualValues(t, 1, l.fetches.Load())
	})

	t.Run("new blocks need no file", func(t *testing.T) {
		l, longer := source.join(t, ledger.Options{}), s.upTo(s.last())
		l.absent.Store(math.MaxInt64)
		raw, tx := count(0, blocksOfBothRules/accounts), new(types.Transaction)
		require.NoError(t, tx.UnmarshalBinary(raw))
		require.NoError(t, l.Pool().Add(tx))
		require.Nil(t, must(l.Transaction(ctx, tx.Hash())), "it is pending")
		l.restart()
		longer.send(1000, raw)
		require.NotNil(t, must(l.play(longer).Transaction(ctx, tx.Hash())))
		_, err := l.BlockByNumber(ctx, 1)
		require.ErrorIs(t, err, filestore.ErrUnavailable)
	})

	t.Run("a window", func(t *testing.T) {
		oldest := uint64(files.Closed[3].ID)
		l := source.join(t, ledger.Options{BlockHistory: blocksOfBothRules - oldest + 1, Catalog: true})
		require.NoError(t, errors.Join(l.Backfill(ctx), l.BuildCatalog(ctx)))
		require.Equal(t, []filestore.Tier{filestore.Pruned, filestore.Evictable}, []filestore.Tier{l.Files().Closed[2].Tier, l.Files().Closed[3].Tier})
		require.Equal(t, answers(t, reference, oldest), answers(t, l.Ledger, oldest))
		require.Equal(t, entries, registryBlocks(t, l.Ledger))
		_, byNumber := l.BlockByNumber(ctx, oldest-1)
		_, byHash := l.Transaction(ctx, txIn(oldest-1))
		_, _, search := l.SearchLogs(ctx, index.LogQuery{From: oldest - 1, To: oldest})
		for _, err := range []error{byNumber, byHash, search} {
			require.Equal(t, &index.PrunedError{Oldest: oldest}, err)
		}
		l.opts.BlockHistory++
		l.restart()
		require.NoError(t, l.Backfill(ctx))
		require.NotNil(t, must(l.Transaction(ctx, txIn(oldest-1))))
	})

	t.Run("hashes that begin alike", func(t *testing.T) {
		l := source.join(t, ledger.Options{})
		require.NoError(t, l.Backfill(ctx))
		twin := txIn(100)
		twin[31]++
		require.Nil(t, must(l.Transaction(ctx, twin)))
		batch := l.Database().NewBatch()
		for _, other := range []uint64{5, 275} {
			require.NoError(t, chaindb.Append(batch, append([]byte{0xf9}, txIn(270).Bytes()[:7]...), binary.AppendUvarint(nil, other)))
		}
		require.NoError(t, batch.Write())
		l.evict()
		l.absent.Store(math.MaxInt64)
		require.EqualValues(t, 270, must(l.Transaction(ctx, txIn(270))).Header.Number.Uint64())
		require.Nil(t, l.IncludedIn(twin))
		_, err := l.Transaction(ctx, twin)
		require.ErrorIs(t, err, filestore.ErrUnavailable)
	})

	t.Run("a rollback into a file", func(t *testing.T) {
		l := newFiled(t, s.genesis, source, ledger.Options{}).play(s)
		require.Equal(t, files, l.Files())
		l.evict()
		cut := s.upTo(1 + 20*accounts)
		cut.begin("").Recovery = 1
		cut.send(1000, count(0, 20))
		var back *ledger.RollBack
		require.ErrorAs(t, runTo(t, l.Ledger, cut), &back)
		require.NoError(t, l.RollBack(back))
		l.evict()
		other := newFiled(t, s.genesis, nil, ledger.Options{}).play(cut)
		require.True(t, bytes.Equal(stored(t, other.Ledger), stored(t, l.play(cut).Ledger)))
		require.Zero(t, l.fetches.Load(), "the gas of the last minute is in the database again")
		require.Equal(t, answers(t, other.Ledger, 1), answers(t, l.Ledger, 1))
	})

	t.Run("a forged snapshot", func(t *testing.T) {
		key := func(table string, number int64) []byte {
			return append([]byte(table), chaindb.Number(uint64(number))...)
		}
		snapshot, entry, last := stored(t, source.Ledger), key("\xf8r", 6), key("\xf8f", files.Closed[len(files.Closed)-1].ID)
		spare := append([]byte{0xf5}, txIn(2).Bytes()...)
		for _, tc := range []struct {
			from, to []byte
			want     string
		}{
			{entry, nil, "does not match its blocks"},
			{entry, key("\xf8r", 7), "does not match its blocks"},
			{last, nil, "its body is missing"},
			{last, key("\xf8f", 2), "the list of files"},
			{spare, key("\xf8r", 270), "nothing proves"},
			{spare, append(key("r", 5), source.CanonicalHash(5).Bytes()...), "nothing proves"},
			{spare, append(key("r", 270), make([]byte, 32)...), "nothing proves"},
		} {
			forged := forge(t, snapshot, tc.from, func(value []byte) ([]byte, []byte) { return tc.to, value })
			err := newFiled(t, s.genesis, nil, ledger.Options{}).Restore(ctx, bytes.NewReader(forged))
			require.ErrorIs(t, err, ledger.ErrBadSnapshot)
			require.ErrorContains(t, err, tc.want)
		}
		require.ErrorContains(t, s.fresh().Restore(ctx, bytes.NewReader(snapshot)), "only a node with a home")
	})
}

// The blocks of other clients have older forms, and many are empty.
func TestClosedPrefix(t *testing.T) {
	testenv.NotShort(t)
	for _, chain := range []string{"clique", "raft"} {
		dir := filepath.Join(t.TempDir(), "ledger")
		source := newFiled(t, moved(t, dir, chain, ""), nil, ledger.Options{})
		source.dir, source.opts = dir, source.opts.WithFileBytes(500)
		source.restart()
		want := answers(t, source.Ledger, 1)
		require.NoError(t, source.CloseFiles())
		require.NotEmpty(t, source.Files().Closed)
		l := source.join(t, ledger.Options{})
		require.NoError(t, l.Backfill(t.Context()))
		require.Equal(t, want, answers(t, l.Ledger, 1))
		_, err := l.Verify(t.Context(), ledger.VerifyQuery{To: headNumber(l.Ledger)})
		require.NoError(t, err)
	}
}
