package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethclient"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/node/devkeys"
	"ledgerd/test/testenv"
)

// test/clients/manners.test.mjs compares the manners with the real programs.

func spawnDev(t *testing.T, flags ...string) *daemon {
	t.Helper()
	return spawn(t, nil, append([]string{"dev", "--http", "127.0.0.1:0", "--kv", "", "--sql", ""}, flags...)...)
}

// TestEachClientGetsItsManner: Hardhat and another client take turns on one plain node. Each is told
// one manner, and sees that manner's errors and times.
func TestEachClientGetsItsManner(t *testing.T) {
	p := spawnDev(t)
	hardhat, err := gethrpc.DialOptions(t.Context(), p.URL, gethrpc.WithHeader("User-Agent", "hardhat 2.29.1"))
	require.NoError(t, err)
	defer hardhat.Close()
	var version string
	require.NoError(t, hardhat.Call(&version, "web3_clientVersion"))
	require.True(t, strings.HasPrefix(version, "HardhatNetwork"), version)
	require.NoError(t, hardhat.Call(nil, "hardhat_metadata"))
	require.EqualError(t, hardhat.Call(nil, "anvil_nodeInfo"), "Method anvil_nodeInfo is not supported")
	require.True(t, strings.HasPrefix(p.ask("web3_clientVersion"), `"anvil`))
	require.Contains(t, p.refusal("hardhat_metadata"), "--manner")

	reverts := common.Address{0xaa}
	p.ask("anvil_setCode", reverts, "0x602a5f5260205ffd")
	tx := map[string]any{"from": devkeys.Accounts()[0].Address, "to": reverts, "gas": hexutil.Uint64(30_000_000)}
	for range 4 {
		before := p.head()
		var failed gethrpc.DataError
		require.ErrorAs(t, hardhat.Call(nil, "eth_sendTransaction", tx), &failed)
		data := failed.ErrorData().(map[string]any)
		require.Equal(t, common.Hash{31: 0x2a}.Hex(), data["data"])
		require.Contains(t, p.ask("eth_getTransactionReceipt", data["txHash"]), `"status":"0x0"`)
		require.Greater(t, p.head().Time, before.Time)

		before = p.head()
		p.ask("evm_setNextBlockTimestamp", before.Time)
		require.Equal(t, types.ReceiptStatusFailed, p.send(tx).Status)
		require.Equal(t, before.Time, p.head().Time)
	}
}

// TestAMillionBlocks: subscriptions, traces, the explorer's methods and a restart cope with them.
func TestAMillionBlocks(t *testing.T) {
	testenv.NotShort(t)
	dir := filepath.Join(t.TempDir(), "chain")
	p := spawnDev(t, "--manner", "hardhat", "--datadir", dir)
	tx := map[string]any{"from": devkeys.Accounts()[0].Address, "to": common.Address{0xaa}}
	p.send(tx)
	filter := json.RawMessage(p.ask("eth_newBlockFilter"))
	p.ask("hardhat_mine", 1_000_000, 12)
	p.send(tx)
	var hashes []common.Hash
	require.NoError(t, json.Unmarshal([]byte(p.ask("eth_getFilterChanges", filter)), &hashes))
	require.Len(t, hashes, 64+1<<14+2)
	require.Equal(t, p.head().Hash(), hashes[len(hashes)-1])
	middle := p.ask("eth_getBlockByNumber", "0x80000", false)
	require.Equal(t, "[]", p.ask("debug_traceBlockByNumber", "0x80000"))
	require.Contains(t, p.ask("ots_getBlockDetails", 0x80000), `"transactionCount":0`)
	require.Equal(t, 0, p.signal(os.Interrupt))
	p = spawnDev(t, "--datadir", dir)
	require.Equal(t, middle, p.ask("eth_getBlockByNumber", "0x80000", false))

	// The announcements lag behind, and must not look for each block that is gone.
	p.ask("eth_newPendingTransactionFilter")
	p.ask("anvil_mine", 1_000_000_000)
	p.ask("anvil_reset")
	require.Contains(t, p.ask("eth_sendTransactionSync", tx), `"blockNumber":"0x1"`)
	require.Equal(t, 0, p.signal(os.Interrupt))
}

// TestFlagsOfAnvil checks the flags whose effect test/clients/anvil.test.mjs does not compare.
func TestFlagsOfAnvil(t *testing.T) {
	dir, err := os.MkdirTemp("", "ipc") // the path of a socket must be short
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	socket, state, config := filepath.Join(dir, "s"), filepath.Join(dir, "state.json"), filepath.Join(dir, "config.json")
	p := spawnDev(t, "--mnemonic-random", "--ipc", socket, "--config-out", config, "--dump-state", state, "--state-interval", "1",
		"--auto-impersonate", "--disable-block-gas-limit", "--timestamp", "1000", "--hardfork", "latest", "--max-transactions", "1")
	var written struct {
		Accounts []common.Address `json:"available_accounts"`
	}
	text, err := os.ReadFile(config)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &written))
	require.NotEqual(t, devkeys.Addresses(), written.Accounts)
	require.Contains(t, p.ask("eth_accounts"), strings.ToLower(written.Accounts[9].Hex()))

	ipc, err := ethclient.DialContext(t.Context(), socket)
	require.NoError(t, err)
	defer ipc.Close()
	heads := make(chan *types.Header, 2)
	subscription, err := ipc.SubscribeNewHead(t.Context(), heads)
	require.NoError(t, err)
	defer subscription.Unsubscribe()
	stranger := common.Address{0x57}
	p.ask("anvil_setBalance", stranger, "0xffffffffffffffffffff")
	for _, nonce := range []string{"0x1", "0x0"} {
		p.ask("eth_sendTransaction", map[string]any{"from": stranger, "to": stranger, "gas": "0xffffffffff", "nonce": nonce})
	}
	for range 2 {
		select {
		case h := <-heads:
			require.EqualValues(t, 21_000, h.GasUsed)
			require.Less(t, h.Time, uint64(10_000))
		case <-time.After(testenv.Timeout):
			t.Fatal("no head by IPC")
		}
	}
	require.Eventually(t, func() bool {
		text, _ := os.ReadFile(state)
		return strings.Contains(string(text), `"best_block_number":2`)
	}, testenv.Timeout, 20*time.Millisecond)
	require.Equal(t, 0, p.signal(os.Interrupt))
	require.NoFileExists(t, socket)
}

// TestForkFlagsOfAnvil: a fork sends its headers, counts back from the newest block, and changes its
// upstream.
func TestForkFlagsOfAnvil(t *testing.T) {
	up, other := spawnDev(t), spawnDev(t, "--timestamp", "5")
	up.ask("anvil_setBalance", common.Address{1}, "0x5")
	for _, p := range []*daemon{up, other} {
		p.ask("anvil_mine", 9)
	}
	target, err := url.Parse(up.URL)
	require.NoError(t, err)
	guarded := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Key") != "open" {
			http.Error(w, "no key", http.StatusForbidden)
			return
		}
		httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
	}))
	defer guarded.Close()
	p := spawnDev(t, "--rpc-url", guarded.URL, "--fork-header", "X-Key: open", "--fork-block-number", "-2")
	require.Equal(t, `"0x7"`, p.ask("eth_blockNumber"))
	guarded.Close()
	require.Contains(t, p.refusal("anvil_setRpcUrl", other.URL), "has another block 7")
	p.ask("anvil_setRpcUrl", up.URL)
	require.Equal(t, `"0x5"`, p.ask("eth_getBalance", common.Address{1}, "latest"))
}

// TestBlockAsJSONNumber: OpenZeppelin's suite names a block in this way.
func TestBlockAsJSONNumber(t *testing.T) {
	p := spawnDev(t, "--manner", "hardhat")
	p.ask("hardhat_mine", 17)
	require.Contains(t, p.ask("eth_getBlockByNumber", 16, false), `"number":"0x10"`)
	require.Equal(t, `"0x0"`, p.ask("eth_getBalance", common.Address{0xaa}, 0))
}

// TestCodeSizeLimit: the flags of Anvil raise the limits of code and of init code.
func TestCodeSizeLimit(t *testing.T) {
	deploying := func(size string) map[string]any { // with 60,005 bytes of init code
		return map[string]any{"from": devkeys.Accounts()[0].Address, "data": "0x61" + size + "5ff3" + strings.Repeat("00", 60_000)}
	}
	p := spawnDev(t, "--code-size-limit", "0x8000")
	require.Len(t, p.ask("eth_getCode", p.send(deploying("8000")).ContractAddress, "latest"), len(`"0x"`)+2*0x8000)
	require.Contains(t, p.refusal("eth_estimateGas", deploying("8001")), "CreateContractSizeLimit")
	require.NotContains(t, p.ask("eth_createAccessList", deploying("8000")), "error")
	p = spawnDev(t, "--disable-code-size-limit", "--manner", "hardhat")
	require.Equal(t, types.ReceiptStatusSuccessful, p.send(deploying("ffff")).Status)
}

// TestProofAfterManyBlocks: by default, a proof outlasts 128 blocks.
func TestProofAfterManyBlocks(t *testing.T) {
	p, from := spawnDev(t), devkeys.Accounts()[0].Address
	p.send(map[string]any{"from": from, "to": from})
	proof := p.ask("eth_getProof", from, []string{}, "0x1")
	for range 140 {
		p.ask("evm_mine")
	}
	require.Equal(t, proof, p.ask("eth_getProof", from, []string{}, "0x1"))
}
