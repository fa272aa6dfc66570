package repair

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"ledgerd/apps"
	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kv"
	"ledgerd/consensus"
	"ledgerd/ledger/blockstore"
	"ledgerd/ledger/budget"
	"ledgerd/ledger/chaindb"
	"ledgerd/node/offline"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// forge puts a key at a stopped member, past the log, and makes a snapshot there. So the snapshot has
// a state hash that matches its content, and the member's signature.
func (n *network) forge(i int, key, value string) (path string) {
	t := n.t
	store, err := kv.Open(filepath.Join(n.folders(i, kv.App)[0], "state"), kv.Options{})
	require.NoError(t, err)
	lastEntry, digest := store.LastEntry()
	command, err := proto.Marshal(&etcdserverpb.InternalRaftRequest{Put: &etcdserverpb.PutRequest{Key: []byte(key), Value: []byte(value)}})
	require.NoError(t, err)
	applied, b := store.Applied(), apps.Batch{Entries: []consensus.Entry{{LSN: lastEntry, Digest: digest}}, Clock: store.Clock()}
	b.Commands = []apps.Command{{Entry: &b.Entries[0], Payload: command}}
	_, err = store.Apply(t.Context(), b)
	require.NoError(t, errors.Join(err, store.Advance(t.Context(), applied), store.Close()))

	stdout := n.Must("snapshot", "create", "--home", n.Nodes[i].Home, "--json")
	var made offline.Made
	require.NoError(t, json.Unmarshal([]byte(stdout), &made))
	return made.File
}

// TestForgedSnapshot: under CometBFT, one member offers the newest snapshot, with another value. A new
// node refuses it, and joins by the older snapshot of an honest member. That also holds if the
// snapshots are from a time under Raft, when one signature was enough.
func TestForgedSnapshot(t *testing.T) {
	t.Parallel()
	for _, engine := range []string{"comet", "raft"} {
		t.Run("made under "+engine, func(t *testing.T) { testForgedSnapshot(t, engine) })
	}
}

func testForgedSnapshot(t *testing.T, engine string) {
	const byzantine, joiner = 3, 4
	n := newNetwork(t, process.Binary(t), 4, nil, "--engine", engine, "--apps", "kv", "--observers", "1")
	n.put(0, "owner", "alice")
	var honest logapi.SnapshotInfo
	n.rpc(0, &honest, "log_snapshot")
	n.put(byzantine, "later", "value")
	n.Nodes[byzantine].Terminate(t)
	forged := n.forge(byzantine, "owner", "chuck")
	n.Nodes[byzantine].Start("--without", "kv")
	require.NoError(t, os.RemoveAll(filepath.Join(n.Nodes[joiner].Home, "data")))
	if engine != "comet" {
		require.Empty(t, n.reconfigure("--engine", "comet"))
	}

	_, stderr, code := n.Run("snapshot", "restore", "--home", n.Nodes[joiner].Home, forged)
	require.NotZero(t, code)
	require.Contains(t, stderr, "fewer than 2 members have signed its state of kv")

	n.Nodes[joiner].Start("LEDGERD_NODE_JOIN=snapshot")
	n.awaitKey(joiner, "owner", "alice")
	require.Contains(t, n.Nodes[joiner].Stderr(), "fewer than 2 members have signed its state of kv")
	require.Contains(t, n.Nodes[joiner].Stderr(), fmt.Sprintf(`msg="joined by a snapshot" lsn=%d`, honest.LSN))
}

// recut gives a stopped member a file with only block 1 instead of its closed files, and makes a snapshot there.
func (n *network) recut(i int) {
	t := n.t
	db, err := chaindb.Open(filepath.Join(n.folders(i, "ledger")[0], "state", "chaindata"), chaindb.Options{})
	require.NoError(t, err)
	files, err := filestore.Open(filepath.Join(n.Nodes[i].Home, "files", "ledger"), filestore.Options{})
	require.NoError(t, err)
	blocks, err := blockstore.Open(db, blockstore.Options{Files: files, First: 1, FileBytes: 1, Needed: func(_, _ *types.Header) bool { return false }})
	require.NoError(t, err)
	require.NoError(t, blocks.Reopen(t.Context(), &types.Header{Number: common.Big0}))
	_, err = blocks.Advance(&types.Header{Number: common.Big2})
	require.NoError(t, errors.Join(err, db.Close()))
	n.Must("snapshot", "create", "--home", n.Nodes[i].Home)
}

// TestForgedCuts: one member offers the newest snapshot, with the true chain in files that no other node has. A
// new node joins by the older snapshot of an honest member, and reads the old blocks.
func TestForgedCuts(t *testing.T) {
	testenv.Shard(t, "faults")
	const byzantine, joiner = 3, 4
	n := newNetwork(t, process.Binary(t), 4, nil, "--engine", "comet", "--apps", "kv", "--observers", "1", "--heartbeat", "5s")
	client, key := n.Nodes[0].Client, n.Keys(t)[0]
	var sent []common.Hash
	receipt := func(node int, tx common.Hash) {
		testenv.Retry(t, "a receipt", func() error { _, err := n.Nodes[node].Client.TransactionReceipt(t.Context(), tx); return err })
	}
	for nonce := range uint64(66) { // one file
		tx := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(1337)),
			&types.LegacyTx{Nonce: nonce, To: &common.Address{1}, Gas: 1_400_000, GasPrice: big.NewInt(1e10), Data: make([]byte, 128_000)})
		require.NoError(t, client.SendTransaction(t.Context(), tx))
		sent = append(sent, tx.Hash())
		receipt(0, tx.Hash())
	}
	head := func() float64 { return n.Nodes[0].Metric("ledgerd_ledger_head_block") }
	for range budget.Horizon / 5 {
		before := head()
		testenv.Eventually(t, "a heartbeat", func() bool { return head() > before })
	}
	testenv.Eventually(t, "a closed file", func() bool { return n.Nodes[0].Metric(`ledgerd_files_bytes{app="ledger",state="local"}`) > 0 })
	var honest logapi.SnapshotInfo
	n.rpc(0, &honest, "log_snapshot")
	n.put(byzantine, "later", "value")
	n.Nodes[byzantine].Terminate(t)
	n.recut(byzantine)
	n.Nodes[byzantine].Start()
	require.NoError(t, os.RemoveAll(filepath.Join(n.Nodes[joiner].Home, "data")))

	n.Nodes[joiner].Start("LEDGERD_NODE_JOIN=snapshot")
	receipt(joiner, sent[0])
	require.Contains(t, n.Nodes[joiner].Stderr(), "fewer than 2 members have signed its closed files of ledger")
	require.Contains(t, n.Nodes[joiner].Stderr(), fmt.Sprintf(`msg="joined by a snapshot" lsn=%d`, honest.LSN))
}

// TestRepairFromPeer: the members have dropped old payloads. A new observer applies the log without
// them, and gets the store from a member's snapshot of that application.
func TestRepairFromPeer(t *testing.T) {
	const joiner = 1
	n := newNetwork(t, planted(t), 1, dropping, "--apps", "kv", "--observers", "1")
	n.putAndDrop("old")
	n.Nodes[joiner].Start()
	n.awaitKey(joiner, "old", "value")
	n.Nodes[0].Terminate(t)
	n.Nodes[joiner].Terminate(t)

	// The observer has kept the snapshot, so it needs no peer for the next repair.
	require.NoError(t, os.RemoveAll(n.folders(joiner, kv.App)[0]))
	n.Nodes[joiner].Launch().AwaitMessage(t, "snapshot=true")
}
