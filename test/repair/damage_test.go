package repair

import (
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
)

// TestFlippedBits changes one bit in each file of a home, one file at a time. The node must never give
// a wrong answer or panic. After damage in a non-essential application, it must repair that by
// itself. After other damage it may end, with the exit code for that. The normal tier takes only the
// largest file of each application. LEDGERD_SEED chooses the bits, and the pattern LEDGERD_FILES the files.
func TestFlippedBits(t *testing.T) {
	const keys = 200
	n := newNetwork(t, process.Binary(t), 1, nil, "--apps", "kv,counter,zookeeper")
	value := func(i int) string { return strings.Repeat(fmt.Sprint(i, " "), 30) }
	var transfers []*types.Transaction
	key, signer := n.Keys(t)[0], types.LatestSignerForChainID(big.NewInt(process.ChainID))
	for i := range keys {
		if i%10 == 0 {
			tx := types.MustSignNewTx(key, signer, &types.DynamicFeeTx{Nonce: uint64(i / 10), Gas: params.TxGas, To: &common.Address{1}, Value: big.NewInt(1)})
			_, err := n.Nodes[0].Client.SendTransactionSync(t.Context(), tx, nil)
			require.NoError(t, err)
			transfers = append(transfers, tx)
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
		if checkLedger(t, running, transfers) != nil {
			requireRefusal(t, name, running.Wait(t, testenv.Timeout), running.Stderr())
			continue
		}
		for i := range keys {
			n.awaitKey(0, fmt.Sprint("key", i), value(i))
			n.awaitCounter(0, fmt.Sprint("name", i), 1)
		}
		testenv.Retry(t, "ZooKeeper after damage in "+name, func() error { return n.ready(0, "zookeeper") })
		t.Logf("byte %d: right answers; repaired: %t", at, strings.Contains(running.Stderr(), "application restored"))
		running.Terminate(t)
	}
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

// repairable reports whether a file belongs to a non-essential application or is a snapshot.
func repairable(name string) bool {
	return strings.HasPrefix(name, "data/apps/") && !strings.HasPrefix(name, "data/apps/ledger") || strings.HasPrefix(name, "snapshots/")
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
