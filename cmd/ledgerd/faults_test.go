package main

import (
	"bufio"
	"crypto/rand"
	"math/big"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/node/devkeys"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// startNode makes a home and runs its node, with more settings in the environment.
func startNode(t *testing.T, env ...string) *daemon {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "node")
	must(t, "init", "--home", dir)
	env = append(env, "LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0", "LEDGERD_LOG_FORMAT=json")
	return spawn(t, env, "start", "--home", dir)
}

// TestDiskAlmostFull: below the reserve of free disk space, a node refuses transactions with its
// own error code and is not ready. It still serves reads.
func TestDiskAlmostFull(t *testing.T) {
	p := startNode(t, "LEDGERD_LOG_RESERVE=1000000GiB")
	readyz := p.operator("readyz")
	require.Eventually(t, func() bool {
		status, body := get(t, readyz)
		return status == http.StatusServiceUnavailable && strings.Contains(body, "disk almost full")
	}, testenv.Timeout, 10*time.Millisecond)

	client := p.Client.Client()
	err := client.CallContext(t.Context(), new(common.Hash), "eth_sendRawTransaction",
		signTransfer(t, devkeys.Accounts()[0].Key, big.NewInt(1337), 0, common.Address{1}))
	var refused gethrpc.Error
	require.ErrorAs(t, err, &refused)
	require.Equal(t, -32005, refused.ErrorCode())
	require.ErrorContains(t, err, "disk almost full")
	require.Zero(t, p.head().Number.Sign())
	status, _ := get(t, p.operator("healthz"))
	require.Equal(t, http.StatusOK, status)
}

// TestDiskFull: without a reserve, a node writes until its disk is full. The process then ends, and
// what it has acknowledged is there once the disk has space again.
func TestDiskFull(t *testing.T) {
	testenv.NotShort(t)
	disk := t.TempDir()
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size=256m", "ledgerd-test", disk).CombinedOutput(); err != nil {
		testenv.Missing(t, "the right to mount a tmpfs, which root has: %v: %s", err, out)
	}
	t.Cleanup(func() { _ = exec.Command("umount", "--lazy", disk).Run() })
	home := filepath.Join(disk, "node")
	must(t, "init", "--home", home)
	env := []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0", "LEDGERD_LOG_RESERVE=0MiB"}
	p := spawn(t, env, "start", "--home", home)

	key, to := devkeys.Accounts()[0].Key, devkeys.Accounts()[1].Address
	data := make([]byte, 120_000) // random: pebble compresses
	var acknowledged []common.Hash
	for nonce := uint64(0); ; nonce++ {
		require.Less(t, nonce, uint64(10_000), "the disk does not fill")
		_, _ = rand.Read(data)
		tx, err := types.SignNewTx(key, types.LatestSignerForChainID(big.NewInt(1337)), &types.DynamicFeeTx{
			ChainID: big.NewInt(1337), Nonce: nonce, Gas: 5_000_000, To: &to, GasFeeCap: big.NewInt(params.GWei), Data: data,
		})
		require.NoError(t, err)
		raw, err := tx.MarshalBinary()
		require.NoError(t, err)
		var receipt *types.Receipt
		if err := p.Client.Client().CallContext(t.Context(), &receipt, "eth_sendRawTransactionSync", hexutil.Bytes(raw)); err != nil {
			break
		}
		acknowledged = append(acknowledged, tx.Hash())
	}
	require.Greater(t, len(acknowledged), 10)
	require.Equal(t, int(cli.ExitStorage), p.Wait(t, testenv.Timeout))
	require.Contains(t, p.Stderr(), "no space left on device")

	require.NoError(t, exec.Command("mount", "-o", "remount,size=1g", disk).Run())
	p = spawn(t, env, "start", "--home", home)
	for _, hash := range acknowledged {
		receipt, err := p.Client.TransactionReceipt(t.Context(), hash)
		require.NoError(t, err)
		require.Equal(t, types.ReceiptStatusSuccessful, receipt.Status)
	}
	p.transfer(1)
}

// TestDiskHangsUnderComet: every fsync of a CometBFT node hangs. The engine waits for its
// write-ahead log, so nothing is written to the store. The watchdog still notices the disk and ends
// the process.
func TestDiskHangsUnderComet(t *testing.T) {
	testenv.NotShort(t)
	strace := testenv.Need(t, "strace")
	dir := filepath.Join(t.TempDir(), "net")
	key := process.Init(t, os.Args[0], dir, 1, "--engine", "comet", "--permissioned=false").Keys(t)[0]
	p := spawn(t, []string{"LEDGERD_LOG_MAX_WRITE=4s"}, "start", "--home", filepath.Join(dir, "node0"))
	p.transferFrom(key, 1)

	hang := exec.Command(strace, "-f", "-e", "trace=fsync,fdatasync,sync_file_range", "-e", "inject=fsync,fdatasync,sync_file_range:delay_enter=600000000",
		"-p", strconv.Itoa(p.Cmd.Process.Pid))
	said, err := hang.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, hang.Start())
	t.Cleanup(func() { _ = hang.Process.Kill(); _ = hang.Wait() })
	lines := bufio.NewScanner(said)
	if !lines.Scan() || !strings.Contains(lines.Text(), "attached") {
		testenv.Missing(t, "the right to trace a process, which root has: %s", lines.Text())
	}
	go func() {
		for lines.Scan() { // or strace would wait
		}
	}()
	_ = p.Client.Client().CallContext(t.Context(), new(common.Hash), "eth_sendRawTransaction", signTransfer(t, key, big.NewInt(1337), 1, common.Address{1}))
	require.Eventually(t, func() bool { return strings.Contains(p.Stderr(), "the process ends") }, testenv.Timeout, 10*time.Millisecond)
	require.NoError(t, hang.Process.Kill()) // or it holds the threads of a process that has ended
	require.Equal(t, int(cli.ExitStorage), p.Wait(t, testenv.Timeout))
	require.Contains(t, p.Stderr(), "the disk hangs")
}
