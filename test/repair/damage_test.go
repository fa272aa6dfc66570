package repair

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/big"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestFlippedBits changes one bit in each file of a home, one file at a time. The node must never give
// a wrong answer or panic. It must repair damage to its data and snapshots by
// itself. After damage to its local files it may end, with the exit code for that. The normal tier takes only the
// largest file of each application. LEDGERD_SEED chooses the bits, and the pattern LEDGERD_FILES the files.
func TestFlippedBits(t *testing.T) {
	const keys = 200
	n := newNetwork(t, process.Binary(t), 1, nil, "--apps", "kv,counter,zookeeper")
	value := func(i int) string { return strings.Repeat(fmt.Sprint(i, " "), 30) }
	var transfers []*types.Transaction
	for i := range keys {
		if i%10 == 0 {
			transfers = append(transfers, n.transfer(i/10))
		}
		n.put(0, fmt.Sprint("key", i), value(i))
		require.NoError(t, n.add(0, fmt.Sprint("name", i)))
		if i == keys/2 {
			n.rpc(0, nil, "log_snapshot")
		}
	}
	n.Nodes[0].Terminate(t)
	n.Nodes[0].Start() // pebble turns its write-ahead log into a table
	n.Nodes[0].Terminate(t)
	home, sound := n.Nodes[0].Home, filepath.Join(t.TempDir(), "sound")
	require.NoError(t, os.Rename(home, sound))

	random := rand.New(rand.NewPCG(testenv.Number[uint64](t, "LEDGERD_SEED", 1), 0))
	for _, name := range filesToDamage(t, sound) {
		if !regexp.MustCompile(os.Getenv("LEDGERD_FILES")).MatchString(name) {
			continue
		}
		t.Log(name)
		require.NoError(t, errors.Join(os.RemoveAll(home), exec.Command("cp", "-a", sound, home).Run()))
		content, err := os.ReadFile(filepath.Join(home, name))
		require.NoError(t, err)
		at := random.IntN(len(content))
		for tries := 0; content[at] == 0 && tries < 1000; tries++ { // zeros are mostly unused room
			at = random.IntN(len(content))
		}
		content[at] ^= 1 << random.IntN(8)
		require.NoError(t, os.WriteFile(filepath.Join(home, name), content, 0o600))

		err = n.Nodes[0].TryStart()
		if ended, ok := errors.AsType[*process.Ended](err); ok {
			requireRefusal(t, name, ended.Code, ended.Stderr)
			continue
		}
		require.NoError(t, err, name)
		running := n.Nodes[0].Node
		testenv.Retry(t, "the ledger after damage in "+name, func() error { return checkLedger(t, running, transfers) })
		for i := range keys {
			n.awaitKey(0, fmt.Sprint("key", i), value(i))
			n.awaitCounter(0, fmt.Sprint("name", i), 1)
		}
		testenv.Retry(t, "ZooKeeper after damage in "+name, func() error { return n.ready(0, "zookeeper") })
		t.Logf("byte %d: right answers; repaired: %t", at, strings.Contains(running.Stderr(), "application restored"))
		running.Terminate(t)
	}
}

// transfer sends one wei, and waits for the receipt.
func (n *network) transfer(nonce int) *types.Transaction {
	signer := types.LatestSignerForChainID(big.NewInt(process.ChainID))
	tx := types.MustSignNewTx(n.Keys(n.t)[0], signer, &types.DynamicFeeTx{Nonce: uint64(nonce), Gas: params.TxGas, To: &common.Address{1}, Value: big.NewInt(1)})
	_, err := n.Nodes[0].Client.SendTransactionSync(n.t.Context(), tx, nil)
	require.NoError(n.t, err)
	return tx
}

// files returns the files in the first node's home that match a pattern.
func (n *network) files(pattern string) []string {
	paths, err := filepath.Glob(filepath.Join(n.Nodes[0].Home, pattern))
	require.NoError(n.t, err)
	return paths
}

// flip changes a bit in each file that matches, also under a running node: in a text, or else near the start.
func (n *network) flip(pattern, text string) {
	require.NotEmpty(n.t, n.files(pattern), pattern)
	for _, path := range n.files(pattern) {
		content, err := os.ReadFile(path)
		require.NoError(n.t, err)
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		require.NoError(n.t, err)
		for _, at := range regexp.MustCompile(cmp.Or(text, "^")).FindAllIndex(content, -1) {
			_, err = file.WriteAt([]byte{content[at[0]+5] ^ 1}, int64(at[0]+5))
			require.NoError(n.t, err)
		}
		require.NoError(n.t, file.Close())
	}
}

// TestScrub: a node finds and repairs damage in files that nobody reads.
func TestScrub(t *testing.T) {
	testenv.NotShort(t)
	n := newNetwork(t, process.Binary(t), 1, nil, "--chain=false", "--apps", "kv,counter,topics")
	node := n.Nodes[0]
	n.put(0, "key", "an old value")
	_, err := n.call(0, testnet.PortApps, "POST", "/topics/notes", "an old message")
	require.NoError(t, errors.Join(err, n.add(0, "name")))
	n.rpc(0, nil, "log_snapshot")
	node.Terminate(t)
	node.Start()
	n.flip("data/apps/kv-1/state/db", "an old value")
	n.flip("data/apps/topics-1/state.files/*", "an old message")
	n.flip("data/apps/counter-1/state/*.sst", "")
	for _, app := range []string{"kv", "topics", "counter"} {
		node.AwaitMessage(t, `it replays the log" app=`+app)
	}
	n.awaitKey(0, "key", "an old value")
	n.awaitCounter(0, "name", 1)

	testenv.Eventually(t, "the end of the pass", func() bool {
		progress, _ := os.ReadFile(filepath.Join(node.Home, "data", "log", "scrub"))
		return strings.Contains(string(progress), `"Store":""`)
	})
	node.Terminate(t)
	n.flip("snapshots/*.snapshot", "")
	node.Start()
	node.AwaitMessage(t, "another hash than its name says")
	require.Len(t, n.files("snapshots/*.snapshot"), 1, "a new one")
}

// TestLedgerRepairsItself: a damaged table of the ledger comes back from its parity, or else the ledger
// from the log, with all earlier states.
func TestLedgerRepairsItself(t *testing.T) {
	testenv.NotShort(t)
	const tables = "data/apps/ledger-1/state/*/*.sst"
	for parity, message := range map[bool]string{true: "repaired damage to an application", false: "application restored"} {
		t.Run(message, func(t *testing.T) {
			n := newNetwork(t, process.Binary(t), 1, nil)
			node, transfers := n.Nodes[0], []*types.Transaction{n.transfer(0), n.transfer(1)}
			n.rpc(0, nil, "log_snapshot")
			node.Terminate(t)
			node.Start() // pebble turns its write-ahead log into a table
			protected := func() bool {
				all := n.files(tables)
				bare := slices.ContainsFunc(all, func(table string) bool {
					parity, _ := os.ReadFile(table + ".parity") // it is empty while it is being computed
					return len(parity) == 0
				})
				return len(all) > 0 && !bare && len(n.files("data/log/scrub")) > 0
			}
			for { // a table may appear before the kill, even after SIGSTOP, which takes effect late on a busy machine
				testenv.Eventually(t, "the scrub", protected)
				if node.Kill(); protected() {
					break
				}
				node.Start()
			}
			for _, path := range n.files(tables + ".parity") {
				if !parity {
					require.NoError(t, os.Remove(path))
				}
			}
			n.flip(tables, "")
			node.Start()
			testenv.Retry(t, "the ledger", func() error { return checkLedger(t, node.Node, transfers) })
			node.AwaitMessage(t, message)
			require.Equal(t, parity, !strings.Contains(node.Stderr(), "application restored"))
		})
	}
}

// TestLedgerLosesItsTables: pebble does not call a missing table corrupt.
func TestLedgerLosesItsTables(t *testing.T) {
	testenv.NotShort(t)
	n := newNetwork(t, process.Binary(t), 1, nil)
	node, transfer := n.Nodes[0], n.transfer(0)
	node.Terminate(t)
	node.Start() // pebble turns its write-ahead log into a table
	node.Terminate(t)
	for _, path := range n.files("data/apps/ledger-1/state/*/*.sst") {
		require.NoError(t, os.Remove(path))
	}
	node.Start()
	node.AwaitMessage(t, "application restored")
	require.NoError(t, checkLedger(t, node.Node, []*types.Transaction{transfer}))
}

// requireRefusal checks that damage in a file may end the node, and that the node has said why.
func requireRefusal(t *testing.T, name string, code int, stderr string) {
	t.Logf("exit code %d", code)
	require.False(t, repairable(name), stderr)
	require.Equal(t, int(cli.ExitData), code, stderr)
}

// checkLedger returns the first error of the ledger. A wrong answer fails the test.
func checkLedger(t *testing.T, node *process.Node, transfers []*types.Transaction) error {
	for i, tx := range transfers {
		receipt, err := node.Client.TransactionReceipt(t.Context(), tx.Hash())
		require.NotErrorIs(t, err, ethereum.NotFound)
		if err != nil {
			return err
		}
		balance, err := node.Client.BalanceAt(t.Context(), *tx.To(), receipt.BlockNumber)
		if err != nil {
			return err
		}
		require.EqualValues(t, i+1, balance.Int64())
	}
	return nil
}

// repairable reports whether a file belongs to the log or an application, or is a snapshot.
func repairable(name string) bool {
	return strings.HasPrefix(name, "data/") || strings.HasPrefix(name, "snapshots/")
}

// filesToDamage returns the files below data and snapshots that are not empty.
func filesToDamage(t *testing.T, home string) (names []string) {
	largest, sizes := make(map[string]string), make(map[string]int64)
	require.NoError(t, fs.WalkDir(os.DirFS(home), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.Contains(name, "/") {
			return err
		}
		info, err := d.Info()
		if err != nil || info.Size() == 0 {
			return err
		}
		names, sizes[name] = append(names, name), info.Size()
		if dir := path.Dir(name); repairable(name) && path.Base(dir) == "state" && sizes[name] > sizes[largest[dir]] {
			largest[dir] = name
		}
		return nil
	}))
	if testenv.Long() {
		return names
	}
	return slices.Sorted(maps.Values(largest))
}
