package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/node/devkeys"
	"ledgerd/node/offline"
	"ledgerd/test/testenv"
)

// counting is a contract that has 7 in slot 1. A call without data returns the slot, another one
// adds 1.
const counting = "0x6007600155601a6011600039601a6000f3" + "36600f5760015460005260206000f3" + "5b60015460010160015500"

// proxy stands between a fork and its upstream. fault changes the answer to a request; nil: the
// proxy has no upstream.
type proxy struct {
	*httptest.Server
	requests atomic.Int64
	fault    atomic.Pointer[func(request, answer string) string]
}

func newProxy(t *testing.T, upstream string) *proxy {
	p := new(proxy)
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.requests.Add(1)
		request, err := io.ReadAll(r.Body)
		fault := p.fault.Load()
		if err != nil || fault == nil {
			http.Error(w, "no upstream", http.StatusBadGateway)
			return
		}
		resp, err := http.Post(upstream, "application/json", bytes.NewReader(request))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer resp.Body.Close()
		answer, _ := io.ReadAll(resp.Body)
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, (*fault)(string(request), string(answer)))
	}))
	t.Cleanup(p.Close)
	p.repair()
	return p
}

func (p *proxy) repair() {
	p.distort(func(_, answer string) string { return answer })
}

func (p *proxy) distort(fault func(request, answer string) string) { p.fault.Store(&fault) }

func (p *proxy) cut() { p.fault.Store(nil) }

func slotOf(value byte) string { return `"` + common.BytesToHash([]byte{value}).Hex() + `"` }

// TestFork: a fork answers requests for earlier blocks like the upstream. The fork stores the
// upstream's answers, so a restart can replay the log without the upstream.
func TestFork(t *testing.T) {
	testenv.NotShort(t)
	alice, someone := devkeys.Accounts()[0].Address, common.HexToAddress("0xaa")
	up := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "", "--chain-id", "4242")
	contract := up.send(map[string]any{"from": alice, "data": counting}).ContractAddress
	paid := up.send(map[string]any{"from": alice, "to": someone, "value": "0x5"})
	forked := up.head()
	between := newProxy(t, up.URL)
	dir := filepath.Join(t.TempDir(), "chain")
	args := []string{"dev", "--datadir", dir, "--http", "127.0.0.1:0"}
	p := spawn(t, nil, append(args, "--fork-url", between.URL)...)
	require.Contains(t, strings.Join(p.Banner, "\n"), "Block hash:     "+forked.Hash().Hex())
	up.transfer(3) // later blocks of the upstream do not exist here

	read := map[string]any{"to": contract}
	require.Equal(t, `"0x1092"`, p.ask("eth_chainId"))
	require.Equal(t, forked.Hash(), p.head().Hash())
	require.Equal(t, slotOf(7), p.ask("eth_call", read, "latest"))
	require.Equal(t, `"0x2"`, p.ask("eth_getTransactionCount", alice, "latest"))
	socket, err := rpc.Dial(strings.Replace(p.URL, "http", "ws", 1))
	require.NoError(t, err)
	defer socket.Close()
	for _, question := range [][]any{
		{"eth_getBlockByNumber", "0x1", true}, {"eth_getBlockByHash", forked.Hash(), false}, {"eth_getTransactionReceipt", paid.TxHash}, {"eth_getTransactionByHash", paid.TxHash},
		{"eth_getBalance", someone, "0x1"}, {"eth_getLogs", map[string]any{"fromBlock": "0x0", "toBlock": "0x2"}}, {"eth_call", read, "0x1"}, {"debug_traceTransaction", paid.TxHash},
	} {
		want := up.ask(question[0].(string), question[1:]...)
		require.Equal(t, want, p.ask(question[0].(string), question[1:]...), question)
		var answer json.RawMessage
		require.NoError(t, socket.Call(&answer, question[0].(string), question[1:]...), question)
		require.Equal(t, want, string(answer), "by websocket: %v", question)
	}
	require.Equal(t, `null`, p.ask("eth_getTransactionReceipt", up.lastTransaction()))
	require.Equal(t, `null`, p.ask("eth_getBlockByHash", up.head().Hash(), false))
	require.Equal(t, "a fork of another chain has no proofs", p.refusal("eth_getProof", someone, []string{}, "latest"))

	snapshot := p.ask("evm_snapshot")
	p.send(map[string]any{"from": alice, "to": contract, "data": "0x01"})
	for _, list := range []string{"ledger_transactions", "ledger_contracts"} {
		require.Contains(t, p.ask(list), `"next":null`, "the explorer's lists begin with the fork")
	}
	require.Contains(t, p.ask("trace_filter", map[string]any{"fromBlock": "0x0"}), `"blockNumber":3`)
	require.Equal(t, slotOf(8), p.ask("eth_call", read, "latest"))
	p.ask("anvil_setStorageAt", contract, "0x1", common.Hash{})
	require.Equal(t, slotOf(0), p.ask("eth_call", read, "latest"), "a removed value is not the upstream's")
	p.ask("anvil_setBalance", someone, "0x0")
	p.send(map[string]any{"from": alice, "to": someone}) // removes the empty account
	require.Equal(t, `"0x0"`, p.ask("eth_getBalance", someone, "latest"))
	p.ask("hardhat_mine", "0x12c")
	require.Equal(t, 300+forked.Number.Uint64()+2, p.head().Number.Uint64())
	require.Equal(t, `true`, p.ask("evm_revert", json.RawMessage(snapshot)))
	require.Equal(t, slotOf(7), p.ask("eth_call", read, "latest"))
	require.Equal(t, `"0x5"`, p.ask("eth_getBalance", someone, "latest"))
	p.ask("anvil_impersonateAccount", contract)
	p.ask("anvil_setBalance", contract, "0xde0b6b3a7640000")
	p.send(map[string]any{"from": contract, "to": someone, "value": "0x1"})
	p.send(map[string]any{"from": alice, "to": contract, "data": "0x01"})
	// BLOCKHASH of the blocks 0 to 2
	hashes := p.ask("eth_call", map[string]any{"data": "0x60004060005260014060205260024060405260606000f3"}, "latest")
	for i := range 3 {
		var block struct{ Hash common.Hash }
		require.NoError(t, json.Unmarshal([]byte(up.ask("eth_getBlockByNumber", hexutil.Uint64(i), false)), &block))
		require.Equal(t, block.Hash.Hex()[2:], hashes[3+64*i:][:64])
	}
	last := p.head()
	require.Equal(t, -1, p.signal(syscall.SIGKILL))

	between.cut()
	require.Equal(t, 0, up.signal(os.Interrupt))
	p = spawn(t, nil, args...)
	require.Equal(t, last.Hash(), p.head().Hash())
	require.Equal(t, slotOf(8), p.ask("eth_call", read, "latest"))
	require.Contains(t, p.refusal("eth_getBalance", common.HexToAddress("0xbb"), "latest"), "the upstream of the fork gave no answer: "+between.URL)
	require.Contains(t, p.refusal("eth_getBlockByNumber", "0x0", true), "gave no answer")
	p.send(map[string]any{"from": alice, "to": contract, "data": "0x01"})
	last = p.head()
	require.Equal(t, 0, p.signal(os.Interrupt))

	stdout := must(t, "verify", "--home", dir, "--json")
	var all []offline.Verification
	require.NoError(t, json.Unmarshal([]byte(stdout), &all))
	require.True(t, all[1].Equal)
	require.Equal(t, last.Hash().Hex(), all[1].Replayed)

	require.NoError(t, os.RemoveAll(filepath.Join(dir, "data", "apps", "ledger-1", "state")))
	p = spawn(t, nil, args...)
	require.Equal(t, last.Hash(), p.head().Hash(), "the log alone makes the chain again")
	require.Equal(t, slotOf(9), p.ask("eth_call", read, "latest"))
	p.ask("hardhat_reset")
	require.Zero(t, p.head().Number.Sign())
	require.Equal(t, `"0x"`, p.ask("eth_getCode", contract, "latest"))
	p.transfer(1)
}

// TestForkRepeatsABlock: a block whose BLOCKHASH the upstream fails to answer is executed again.
func TestForkRepeatsABlock(t *testing.T) {
	testenv.NotShort(t)
	up := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	up.transfer(4)
	between := newProxy(t, up.URL)
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "", "--fork-url", between.URL+"/?key=hidden")
	require.Contains(t, p.Banner, "Endpoint:       "+between.URL, "the banner has no key")
	var failed atomic.Bool
	between.distort(func(request, answer string) string {
		if strings.Contains(request, "eth_getBlockByHash") && !failed.Swap(true) {
			return `{"jsonrpc":"2.0","id":1,"result":null}`
		}
		return answer
	})
	// The new contract stores BLOCKHASH(BALANCE(0xaa)) in slot 0. The balance changes after the
	// node has tried the transaction, so the block is the first to need the headers.
	someone := common.HexToAddress("0xaa")
	p.ask("evm_setAutomine", false)
	p.ask("anvil_setBalance", someone, "0x4")
	p.ask("eth_sendTransaction", map[string]any{"from": devkeys.Accounts()[0].Address, "data": "0x60aa31405f55", "gas": "0x30000"})
	p.ask("anvil_setBalance", someone, "0x1")
	p.ask("evm_mine")
	require.True(t, failed.Load())
	var receipt struct{ ContractAddress common.Address }
	require.NoError(t, json.Unmarshal([]byte(p.ask("eth_getTransactionReceipt", p.lastTransaction())), &receipt))
	require.Contains(t, up.ask("eth_getBlockByNumber", "0x1", false), `"hash":`+p.ask("eth_getStorageAt", receipt.ContractAddress, "0x0", "latest"))
}

// lastTransaction returns the hash of the head's first transaction.
func (p *daemon) lastTransaction() (hash common.Hash) {
	p.t.Helper()
	var block struct{ Transactions []common.Hash }
	require.NoError(p.t, json.Unmarshal([]byte(p.ask("eth_getBlockByNumber", "latest", false)), &block))
	return block.Transactions[0]
}

// TestForkOfABadUpstream: wrong answers and failures are errors, never values.
func TestForkOfABadUpstream(t *testing.T) {
	testenv.Shard(t, "clients")
	up := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	up.transfer(2)
	between := newProxy(t, up.URL)
	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"no URL":        {[]string{"--fork-url", "upstream"}, "the URL has no form such as"},
		"nobody there":  {[]string{"--fork-url", "http://127.0.0.1:1"}, "the upstream of the fork gave no answer: http://127.0.0.1:1: eth_chainId"},
		"no RPC":        {[]string{"--fork-url", up.URL + "/healthz"}, "gave no answer"},
		"missing block": {[]string{"--fork-url", up.URL, "--fork-block-number", "9"}, "has no such block"},
		"no fork":       {[]string{"--fork-block-number", "9"}, "--fork-block-number needs --fork-url"},
	} {
		_, stderr, code := once(t, append([]string{"dev", "--http", "127.0.0.1:0", "--kv", ""}, c.args...)...)
		require.NotZero(t, code, name)
		require.Contains(t, stderr, c.want, name)
	}

	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "", "--chain-id", "31337")
	fork := func(block any) map[string]any {
		return map[string]any{"forking": map[string]any{"jsonRpcUrl": between.URL, "blockNumber": block}}
	}
	p.transfer(1)
	between.distort(func(request, answer string) string {
		if strings.Contains(request, "eth_getBlockByNumber") {
			return strings.Replace(answer, `"gasUsed":"0x5208"`, `"gasUsed":"0x5209"`, 1)
		}
		return answer
	})
	require.Contains(t, p.refusal("anvil_reset", fork(1)), "only chains with Ethereum's headers can be continued")
	require.Equal(t, uint64(1), p.head().Number.Uint64(), "nothing has changed")
	between.repair()
	hardhat, err := rpc.DialOptions(t.Context(), p.URL, rpc.WithHeader("User-Agent", "hardhat 2.29.1"))
	require.NoError(t, err)
	defer hardhat.Close()
	require.NoError(t, hardhat.Call(nil, "hardhat_reset", fork(1)))
	require.Equal(t, uint64(1), p.head().Number.Uint64())
	require.Equal(t, `"0x7a69"`, p.ask("eth_chainId"), "Hardhat keeps its chain id")
	p.ask("anvil_reset", fork(1))
	require.Equal(t, `"0x539"`, p.ask("eth_chainId"), "Anvil takes the other chain's id")

	wrong := 0
	balance := func() string {
		wrong++
		return p.refusal("eth_getBalance", common.BytesToAddress([]byte{0xbb, byte(wrong)}), "latest")
	}
	between.distort(func(_, answer string) string { return strings.ReplaceAll(answer, `"result":"0x0"`, `"result":null`) })
	require.Contains(t, balance(), "gave no answer")
	between.distort(func(_, answer string) string { return strings.ReplaceAll(answer, `"0x0"`, `"0xzz"`) })
	require.Contains(t, balance(), "gave no answer")
	between.distort(func(string, string) string { return "<html>" })
	require.Contains(t, balance(), "gave no answer")
	between.cut()
	require.Contains(t, balance(), "502 Bad Gateway")
	to := common.HexToAddress("0xcc")
	require.Contains(t, p.refusal("eth_sendTransaction", map[string]any{"from": devkeys.Accounts()[0].Address, "to": to, "gas": "0x5208"}), "502 Bad Gateway")
	between.repair()
	p.send(map[string]any{"from": devkeys.Accounts()[0].Address, "to": to, "gas": "0x5208"})

	other := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	other.transfer(2)
	between.distort(func(request, _ string) string {
		resp, err := http.Post(other.URL, "application/json", strings.NewReader(request))
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		answer, _ := io.ReadAll(resp.Body)
		return string(answer)
	})
	require.Contains(t, balance(), "header for hash not found", "another chain")
}
