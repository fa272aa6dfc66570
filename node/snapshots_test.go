package node_test

import (
	"context"
	"crypto/ed25519"
	"math/big"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/consensus/raft"
	"ledgerd/consensus/store"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/devkeys"
	"ledgerd/node/home"
	"ledgerd/node/offline"
	"ledgerd/node/snapshot"
	"ledgerd/node/statesync"
	"ledgerd/test/testenv"
)

const smallWindow = 16

// snapshotOptions returns the options of a node with a small dedup window, at a new home.
func snapshotOptions(t *testing.T, change func(*genesis.Genesis)) node.Options {
	t.Helper()
	opts := options(t, "")
	g := genesis.Dev(1337, devkeys.Addresses())
	g.Network.DedupWindow = smallWindow
	if change != nil {
		change(g)
	}
	opts.Genesis = fileOf(t, g)
	return withHome(t, opts)
}

// withHome gives the options a home of their own.
func withHome(t *testing.T, opts node.Options) node.Options {
	t.Helper()
	opts.Home = home.Home(filepath.Join(t.TempDir(), "node"))
	require.NoError(t, opts.Home.Create(opts.Config.TOML(), opts.Genesis.Text, nil))
	return opts
}

// transferRecord is the n-th record of a history: one transfer.
func transferRecord(t *testing.T, n uint64) consensus.Record {
	t.Helper()
	accounts := devkeys.Accounts()
	raw, err := types.MustSignNewTx(accounts[0].Key, types.LatestSignerForChainID(big.NewInt(1337)), &types.DynamicFeeTx{
		ChainID: big.NewInt(1337), Nonce: n - 1, Gas: 21000, To: &accounts[1].Address, Value: common.Big1, GasFeeCap: common.Big1, GasTipCap: common.Big0,
	}).MarshalBinary()
	require.NoError(t, err)
	return consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: n}, NotAfter: consensus.LSN(n + 8), Payload: batch.Encode([][]byte{raw})}
}

// extend runs a node until its ledger has applied the history up to last, and calls then, if it
// is not nil, before it is stopped.
func extend(t *testing.T, opts node.Options, last uint64, then func(*node.Node)) (head common.Hash) {
	t.Helper()
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	stop := sync.OnceValue(run(t, n))
	defer stop() // before the home goes, if the test fails
	for next := uint64(ledgerOf(n).Applied()) + 1; next <= last; next++ {
		lsn, err := n.Log().Append(t.Context(), transferRecord(t, next))
		require.NoError(t, err)
		require.EqualValues(t, next, lsn)
	}
	testenv.Eventually(t, "the ledger applies", func() bool { return uint64(ledgerOf(n).Applied()) >= last })
	require.NoError(t, ledgerOf(n).Drain(t.Context()))
	head = ledgerOf(n).CurrentHeader().Hash()
	if then != nil {
		then(n)
	}
	require.NoError(t, stop())
	return head
}

// follow lets the log of one stopped node have what another's has more, as an observer would.
func follow(t *testing.T, from, to node.Options) {
	t.Helper()
	leading, _ := openStore(t, from)
	defer leading.Close()
	behind, copied := openStore(t, to)
	defer behind.Close()
	entries, err := leading.Read(t.Context(), behind.Next(), leading.Next())
	require.NoError(t, err)
	for _, e := range entries {
		v, err := copied.Apply(store.Batch{Applied: uint64(e.LSN), Items: []store.Item{{UnixMilli: e.UnixMilli, Record: e.Record}}, Sync: true})
		require.NoError(t, err)
		require.Equal(t, e.Digest, v[0].Entry.Digest)
	}
}

// openStore opens the log of a stopped node.
func openStore(t *testing.T, o node.Options) (*store.Store, *store.Replica) {
	t.Helper()
	s, err := store.Open(t.Context(), o.StoreOptions())
	require.NoError(t, err)
	r, err := s.Replica(1)
	require.NoError(t, err)
	return s, r
}

func noProgress(string, uint64, uint64) {}

// TestNodeFromSnapshot: a home that is restored from a snapshot reaches the same head after the
// rest of the log.
func TestNodeFromSnapshot(t *testing.T) {
	const half, end = 40, 70
	opts := snapshotOptions(t, nil)
	middle := extend(t, opts, half, nil)
	file := filepath.Join(t.TempDir(), "half.snapshot")
	made, err := offline.MakeSnapshot(t.Context(), opts, file, func(uint64) {})
	require.NoError(t, err)
	require.Equal(t, []any{file, consensus.LSN(half), uint64(half), middle.Hex()}, []any{made.File, made.LSN, made.Block, made.Hash})
	want := extend(t, opts, end, nil)

	to := withHome(t, opts)
	var steps []string
	restored, err := offline.Restore(t.Context(), to, file, false, func(what string, done, total uint64) {
		if len(steps) == 0 || steps[len(steps)-1] != what {
			steps = append(steps, what)
		}
		require.LessOrEqual(t, done, total)
	})
	require.NoError(t, err)
	require.Equal(t, []string{"reading", "restoring"}, steps)
	require.Equal(t, offline.Restored{Network: opts.Genesis.ID, LSN: half, Epoch: 1, Head: &offline.Head{Block: half, Hash: middle.Hex()}}, restored)
	require.Equal(t, middle, extend(t, to, half, func(n *node.Node) {
		require.EqualValues(t, half, n.Log().Trimmed())
		again, err := n.Log().Append(t.Context(), transferRecord(t, half)) // in the dedup window, and before the snapshot
		require.NoError(t, err)
		require.EqualValues(t, half, again)
	}))
	follow(t, opts, to)
	require.Equal(t, want, extend(t, to, end, nil))
	require.Equal(t, want, extend(t, to, end, nil), "after a restart too")
	var executed uint64
	verified, err := offline.Verify(t.Context(), to, func(string, uint64, uint64) { executed++ })
	require.NoError(t, err)
	require.Equal(t, []offline.Verification{{App: ledger.App, LSN: end, Stored: want.Hex(), Replayed: want.Hex(), Equal: true, FromBlocks: true, Block: &executed}}, verified)

	// Of a home that has something, nothing is touched.
	before, err := os.ReadFile(to.Home.Genesis())
	require.NoError(t, err)
	_, err = offline.Restore(t.Context(), to, file, false, noProgress)
	require.ErrorIs(t, err, home.ErrExists)
	require.ErrorContains(t, err, "lsn 70")
	after, err := os.ReadFile(to.Home.Genesis())
	require.NoError(t, err)
	require.Equal(t, before, after)
	require.Equal(t, want, extend(t, to, end, nil))
}

func TestSnapshotOfAShortLog(t *testing.T) {
	opts, old := snapshotOptions(t, nil), t.TempDir()
	extend(t, opts, 1, nil)
	require.NoError(t, os.CopyFS(old, os.DirFS(opts.Home.LogDir())))
	extend(t, opts, 2, nil)
	require.NoError(t, os.RemoveAll(opts.Home.LogDir()))
	require.NoError(t, os.Rename(old, opts.Home.LogDir()))
	_, err := offline.MakeSnapshot(t.Context(), opts, "", func(uint64) {})
	require.ErrorContains(t, err, "start the node once")
}

// TestRestoreLeavesNothing: a failed restore leaves the home unchanged, and a later restore
// succeeds.
func TestRestoreLeavesNothing(t *testing.T) {
	testenv.NotShort(t)
	opts := snapshotOptions(t, nil)
	want := extend(t, opts, 5, nil)
	made, err := offline.MakeSnapshot(t.Context(), opts, "", func(uint64) {})
	require.NoError(t, err)
	require.Equal(t, opts.Home.SnapshotsDir(), filepath.Dir(made.File))
	good, err := os.ReadFile(made.File)
	require.NoError(t, err)
	bad := filepath.Join(t.TempDir(), "bad")
	good[len(good)/2] ^= 1
	require.NoError(t, os.WriteFile(bad, good, 0o600))

	to := withHome(t, opts)
	_, err = offline.Restore(t.Context(), to, bad, false, noProgress)
	require.ErrorIs(t, err, snapshot.ErrBad)
	_, err = offline.Restore(t.Context(), to, bad+".no", false, noProgress)
	require.ErrorIs(t, err, os.ErrNotExist)
	other := snapshotOptions(t, func(g *genesis.Genesis) { g.Coinbase[0] = 7 })
	_, err = offline.Restore(t.Context(), other, made.File, false, noProgress)
	require.ErrorIs(t, err, consensus.ErrWrongNetwork)
	for _, o := range []node.Options{to, other} {
		files, err := os.ReadDir(o.Home.DataDir())
		require.NoError(t, err)
		require.Empty(t, files)
	}
	extend(t, to, 0, nil) // started once, without an entry
	ctx, cancel := context.WithCancel(t.Context())
	_, err = offline.Restore(ctx, to, made.File, false, func(what string, _, _ uint64) {
		if what == "restoring" {
			cancel()
		}
	})
	require.ErrorIs(t, err, context.Canceled)
	_, err = offline.Restore(t.Context(), to, made.File, false, noProgress)
	require.NoError(t, err)
	require.Equal(t, want, extend(t, to, 5, nil))

	lock, err := to.Home.Open()
	require.NoError(t, err)
	defer lock.Close()
	_, err = offline.Restore(t.Context(), to, made.File, false, noProgress)
	require.ErrorIs(t, err, home.ErrInUse)
	_, err = offline.MakeSnapshot(t.Context(), to, "", func(uint64) {})
	require.ErrorIs(t, err, home.ErrInUse)
}

// TestRestoredMemberDoesNotVote: `init` marks a member's new disk, so that the member may vote.
// After a restore, the member must not vote, because it may have voted on entries in the snapshot.
func TestRestoredMemberDoesNotVote(t *testing.T) {
	opts := options(t, "")
	opts.Home = home.Home(filepath.Join(t.TempDir(), "member"))
	key, err := home.NewKey(makeDir(t, opts.Home))
	require.NoError(t, err)
	g := genesis.Dev(1337, devkeys.Addresses())
	g.Network.Engine = raft.Name
	g.Network.Members = []network.Member{{ID: 1, Name: "a", NodeKey: network.HexKey(key.Public().(ed25519.PublicKey)), PeerAddress: "127.0.0.1:0"}}
	opts.Genesis = fileOf(t, g)
	require.NoError(t, opts.Home.Create(opts.Config.TOML(), opts.Genesis.Text, func() error { return node.Prepare(t.Context(), testProgram, opts.Home, opts.Genesis) }))
	extend(t, opts, 3, nil)
	made, err := offline.MakeSnapshot(t.Context(), opts, "", func(uint64) {})
	require.NoError(t, err)

	require.NoError(t, os.RemoveAll(opts.Home.DataDir()))
	require.NoError(t, node.Prepare(t.Context(), testProgram, opts.Home, opts.Genesis))
	r, err := offline.Restore(t.Context(), opts, made.File, false, noProgress)
	require.NoError(t, err)
	require.True(t, r.Observer)
	store, replica := openStore(t, opts)
	defer store.Close()
	defer replica.Close()
	mayVote, err := store.MayVote(1)
	require.NoError(t, err)
	require.False(t, mayVote)
}

func makeDir(t *testing.T, h home.Home) (nodeKey string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(string(h), 0o755))
	return h.NodeKey()
}

// TestSnapshotsByThemselves: a running node makes snapshots, keeps the newest ones and trims its
// log below them. A new node can start from any of them and continue with the log.
func TestSnapshotsByThemselves(t *testing.T) {
	opts := snapshotOptions(t, nil)
	opts.Config.Snapshot.Every, opts.Config.Log.Retain = 20, 25
	extend(t, opts, 30, func(n *node.Node) {
		testenv.Eventually(t, "a snapshot is made", func() bool { return n.Snapshots().Newest() >= 20 })
	})
	extend(t, opts, 90, func(n *node.Node) {
		testenv.Eventually(t, "another one, and the log is trimmed", func() bool { return n.Snapshots().Newest() > 30 && n.Log().Trimmed() > 0 })
		list := n.Snapshots().List()
		oldest := n.Snapshots().Oldest()
		require.Len(t, list, 2)
		require.LessOrEqual(t, n.Log().Trimmed(), oldest-smallWindow)
		_, err := n.Log().Follow(t.Context(), oldest+1, 1)
		require.NoError(t, err, "what follows the oldest snapshot is there")
		_, err = n.Log().Snapshot(t.Context(), oldest)
		require.NoError(t, err, "and it could be made again")
		_, err = n.Log().Read(t.Context(), 1, 2)
		require.ErrorIs(t, err, consensus.ErrTrimmed)
	})
	extend(t, opts, 95, nil)
}

// TestRejoin: a node continues from a newer snapshot and keeps its old history in another directory.
// If it cannot use the snapshot, it continues with its old data.
func TestRejoin(t *testing.T) {
	testenv.NotShort(t)
	const behind, ahead, end = 20, 50, 60
	opts := snapshotOptions(t, nil)
	extend(t, opts, behind, nil)
	late := withHome(t, opts)
	extend(t, late, behind, nil)
	snapshotAt := func(n uint64) *statesync.Rejoin {
		extend(t, opts, n, nil)
		file := filepath.Join(t.TempDir(), "a.snapshot")
		made, err := offline.MakeSnapshot(t.Context(), opts, file, func(uint64) {})
		require.NoError(t, err)
		return &statesync.Rejoin{Path: file, LSN: made.LSN}
	}
	stale := snapshotAt(behind)
	good := snapshotAt(ahead)
	damaged := filepath.Join(t.TempDir(), "b.snapshot")
	data, err := os.ReadFile(good.Path)
	require.NoError(t, err)
	data[len(data)/2] ^= 1
	require.NoError(t, os.WriteFile(damaged, data, 0o600))
	for _, r := range []*statesync.Rejoin{stale, {Path: damaged, LSN: ahead}, {Path: damaged + ".gone", LSN: ahead}} {
		bad := late
		bad.Rejoin = r
		extend(t, bad, behind, func(n *node.Node) {
			require.True(t, n.RejoinFailed())
			require.Zero(t, n.Log().Trimmed())
		})
		require.NoFileExists(t, r.Path)
	}
	require.NoDirExists(t, late.Home.DataDir()+".before-rejoin")

	late.Rejoin = good
	extend(t, late, ahead, func(n *node.Node) {
		require.False(t, n.RejoinFailed())
		require.EqualValues(t, ahead, n.Log().Trimmed())
	})
	require.NoFileExists(t, good.Path)
	require.DirExists(t, late.Home.DataDir()+".before-rejoin")
	late.Rejoin = nil
	want := extend(t, opts, end, nil)
	follow(t, opts, late)
	require.Equal(t, want, extend(t, late, end, nil))
}
