package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethclient"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/gorilla/websocket"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/ledger/dev/devvm"
	"ledgerd/node/devkeys"
	"ledgerd/node/offline"
	"ledgerd/rpc/feed/protocol"
	"ledgerd/test/testenv"
)

// ask returns the result of a call, as JSON.
func (p *daemon) ask(method string, args ...any) string {
	p.t.Helper()
	var result json.RawMessage
	require.NoError(p.t, p.Client.Client().CallContext(p.t.Context(), &result, method, args...), method)
	return string(result)
}

// refusal returns the message of a call's error.
func (p *daemon) refusal(method string, args ...any) string {
	p.t.Helper()
	err := p.Client.Client().CallContext(p.t.Context(), nil, method, args...)
	var coded gethrpc.Error
	require.ErrorAs(p.t, err, &coded, method)
	return coded.Error()
}

// send sends a transaction without a signature, and waits for its receipt.
func (p *daemon) send(tx map[string]any) *types.Receipt {
	p.t.Helper()
	var hash common.Hash
	require.NoError(p.t, json.Unmarshal([]byte(p.ask("eth_sendTransaction", tx)), &hash))
	var receipt *types.Receipt
	require.Eventually(p.t, func() bool {
		return p.Client.Client().Call(&receipt, "eth_getTransactionReceipt", hash) == nil && receipt != nil
	}, testenv.Timeout, time.Millisecond)
	return receipt
}

// TestRevertSurvivesACrash: after evm_revert and kill -9, the node has the reverted state, and the
// log makes the same chain again.
func TestRevertSurvivesACrash(t *testing.T) {
	dir, someone := filepath.Join(t.TempDir(), "chain"), common.HexToAddress("0xaa")
	p := spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	p.transfer(2)
	first := p.head()
	require.Equal(t, `"0x0"`, p.ask("evm_snapshot"))
	p.ask("anvil_setBalance", someone, "0xde0b6b3a7640000")
	p.ask("hardhat_mine", "0x14", "0x3c")
	p.transfer(1)
	require.Equal(t, uint64(23), p.head().Number.Uint64())
	require.GreaterOrEqual(t, p.head().Time, first.Time+20*60)
	require.Equal(t, `true`, p.ask("evm_revert", "0x0"))
	require.Equal(t, -1, p.signal(syscall.SIGKILL))

	p = spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	require.Equal(t, first.Hash(), p.head().Hash())
	require.Equal(t, `"0x0"`, p.ask("eth_getBalance", someone, "latest"))
	require.Equal(t, `false`, p.ask("evm_revert", "0x0"))
	p.ask("anvil_setBalance", someone, "0x5")
	p.transfer(1)
	p.ask("anvil_setBalance", someone, "0x6")
	last := p.head()
	require.Equal(t, uint64(3), last.Number.Uint64())
	require.Equal(t, -1, p.signal(syscall.SIGKILL))

	p = spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	require.Equal(t, last.Hash(), p.head().Hash())
	require.Equal(t, `"0x6"`, p.ask("eth_getBalance", someone, "latest"))
	require.Equal(t, `"0x0"`, p.ask("eth_getBalance", someone, "0x1"))
	require.Equal(t, 0, p.signal(os.Interrupt))

	stdout := must(t, "verify", "--home", dir, "--json")
	var all []offline.Verification
	require.NoError(t, json.Unmarshal([]byte(stdout), &all))
	require.True(t, all[1].Equal)
	require.Equal(t, last.Hash().Hex(), all[1].Replayed)
}

// TestMining: transactions wait for a block if a client wants to make the blocks itself.
func TestMining(t *testing.T) {
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	from, to := devkeys.Accounts()[0].Address, devkeys.Accounts()[1].Address
	p.ask("evm_setAutomine", false)
	require.Equal(t, `false`, p.ask("hardhat_getAutomine"))
	var hashes [3]common.Hash
	for i := range hashes {
		require.NoError(t, json.Unmarshal([]byte(p.ask("eth_sendTransaction", map[string]any{"from": from, "to": to})), &hashes[i]))
	}
	require.Equal(t, `{"pending":"0x3","queued":"0x0"}`, p.ask("txpool_status"))
	require.Equal(t, `"`+hashes[2].Hex()+`"`, p.ask("anvil_dropTransaction", hashes[2]))
	require.Equal(t, `null`, p.ask("anvil_dropTransaction", hashes[2]))
	require.Zero(t, p.head().Number.Sign())
	at := uint64(time.Now().Unix()) + 1000
	p.ask("evm_setNextBlockTimestamp", at)
	require.Equal(t, `"0x0"`, p.ask("evm_mine"))
	require.Equal(t, at, p.head().Time)
	var block struct{ MilliTimestamp hexutil.Uint64 }
	require.NoError(t, json.Unmarshal([]byte(p.ask("eth_getBlockByNumber", "latest", false)), &block))
	require.Equal(t, at, uint64(block.MilliTimestamp)/1000, "explorers show this time")
	require.Equal(t, `"0x2"`, p.ask("eth_getBlockTransactionCountByNumber", "latest"))
	require.Equal(t, "Timestamp error: 5 is lower than previous block's timestamp", p.refusal("evm_setNextBlockTimestamp", 5))
	p.ask("evm_setAutomine", true)
	p.transfer(1)
	require.Equal(t, uint64(2), p.head().Number.Uint64())
}

// TestManyBlocks: one call makes more blocks than a queue of announcements holds elsewhere, and each of them
// is announced.
func TestManyBlocks(t *testing.T) {
	blocks := testenv.Size[uint64](500, 2000, 10_000)
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	c, err := ethclient.DialContext(t.Context(), "ws"+p.URL[len("http"):])
	require.NoError(t, err)
	defer c.Close()
	heads := make(chan *types.Header, blocks)
	subscription, err := c.SubscribeNewHead(t.Context(), heads)
	require.NoError(t, err)
	defer subscription.Unsubscribe()
	p.ask("hardhat_mine", hexutil.Uint64(blocks), "0xc")
	for parent := (common.Hash{}); ; {
		select {
		case h := <-heads:
			require.True(t, parent == (common.Hash{}) || parent == h.ParentHash)
			if parent = h.Hash(); h.Number.Uint64() == blocks {
				require.Equal(t, p.head().Hash(), parent)
				return
			}
		case err := <-subscription.Err():
			t.Fatal(err)
		case <-time.After(testenv.Timeout):
			t.Fatal("no further head")
		}
	}
}

// TestSendWaits: the result of eth_sendTransaction can be read at once.
func TestSendWaits(t *testing.T) {
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	tx := map[string]any{"from": devkeys.Accounts()[0].Address, "to": common.HexToAddress("0xaa"), "value": "0x1"}
	for i := range 20 {
		p.ask("eth_sendTransaction", tx)
		require.Equal(t, fmt.Sprintf(`"0x%x"`, i+1), p.ask("eth_getBalance", tx["to"], "latest"))
	}
	tx["nonce"] = "0x32"
	p.ask("eth_sendTransaction", tx) // waits for others, so the node does not
	require.Equal(t, `{"pending":"0x0","queued":"0x1"}`, p.ask("txpool_status"))
}

// TestImpersonation: the node sends for a contract, which has no key.
func TestImpersonation(t *testing.T) {
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	contract, to := common.HexToAddress("0xc0de"), devkeys.Accounts()[1].Address
	p.ask("anvil_setBalance", contract, "0xde0b6b3a7640000")
	p.ask("anvil_setCode", contract, "0x00")
	require.Equal(t, "No Signer available", p.refusal("eth_sendTransaction", map[string]any{"from": contract, "to": to}))
	p.ask("anvil_impersonateAccount", contract)
	require.Equal(t, types.ReceiptStatusSuccessful, p.send(map[string]any{"from": contract, "to": to, "value": "0x1"}).Status)
	created := p.send(map[string]any{"from": contract, "data": "0x600160005360016000f3"}).ContractAddress
	require.Equal(t, `"0x01"`, p.ask("eth_getCode", created, "latest"))
	p.ask("debug_traceBlockByNumber", "latest")
	p.ask("anvil_stopImpersonatingAccount", contract)
	require.Equal(t, "No Signer available", p.refusal("eth_sendTransaction", map[string]any{"from": contract, "to": to}))
}

// TestClientsCannotImpersonate: only the node may make the signature of an impersonated account. A
// client's copy is refused, also if `start` runs the chain without the methods for development.
func TestClientsCannotImpersonate(t *testing.T) {
	testenv.NotShort(t)
	dir, victim := filepath.Join(t.TempDir(), "chain"), devkeys.Accounts()[0].Address
	var freePorts []string // unlike dev, start fails if another program has a default port
	for _, section := range []string{"RPC", "METRICS", "APPS", "KV", "TOPICS", "SQL"} {
		freePorts = append(freePorts, "LEDGERD_"+section+"_LISTEN=127.0.0.1:0")
	}
	for _, args := range [][]string{{"dev", "--datadir", dir, "--http", "127.0.0.1:0", "--kv", ""}, {"start", "--home", dir}} {
		p := spawn(t, freePorts, args...)
		id := big.NewInt(cli.DefaultChainID)
		theft := &types.DynamicFeeTx{ChainID: id, Gas: 21_000, GasFeeCap: big.NewInt(2e9), To: &common.Address{0x33}, Value: common.Big1}
		tx, err := types.NewTx(theft).WithSignature(types.LatestSignerForChainID(id), devvm.Impersonate(victim))
		require.NoError(t, err)
		raw, err := tx.MarshalBinary()
		require.NoError(t, err)
		for _, method := range []string{"eth_sendRawTransaction", "eth_sendRawTransactionSync"} {
			require.Contains(t, p.refusal(method, hexutil.Bytes(raw)), types.ErrInvalidSig.Error(), args[0])
		}
		require.Contains(t, p.refusal("log_commit", map[string]any{"ledger": hexutil.Bytes(raw), "topics": []any{map[string]any{"topic": "t"}}}), types.ErrInvalidSig.Error(), args[0])
		require.Equal(t, 0, p.signal(syscall.SIGTERM))
	}
}

// TestResetAfterRestart: a reset returns to the parameters of the genesis, and not to the ones with
// which the node has started. Otherwise a replay of the log would make other blocks.
func TestResetAfterRestart(t *testing.T) {
	testenv.NotShort(t)
	dir, self := filepath.Join(t.TempDir(), "chain"), devkeys.Accounts()[0].Address
	var fees []*big.Int // of block 1
	for run := range 2 {
		p := spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0", "--kv", "")
		if run > 0 {
			p.ask("anvil_reset")
		}
		p.send(map[string]any{"from": self, "to": self})
		fees = append(fees, p.head().BaseFee)
		p.ask("anvil_setNextBlockBaseFeePerGas", "0x7")
		require.Equal(t, 0, p.signal(syscall.SIGTERM))
	}
	require.Equal(t, fees[0], fees[1])
	must(t, "verify", "--home", dir)
}

// TestFeedAfterRevert: a subscription ends if it has sent events that no longer exist, and a cursor
// from there is refused.
func TestFeedAfterRevert(t *testing.T) {
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0", "--kv", "")
	p.ask("evm_snapshot")
	filter := p.ask("eth_newBlockFilter")
	ws, _, err := websocket.DefaultDialer.DialContext(t.Context(), "ws"+p.URL[len("http"):]+"/feed", nil)
	require.NoError(t, err)
	defer ws.Close()
	require.NoError(t, ws.WriteJSON(map[string]any{"type": "subscribe", "filters": []any{map[string]any{"kind": "block"}}, "credit": 100}))
	deadline := time.Now().Add(testenv.Timeout) // one for all reads, because heartbeats never stop
	read := func() (m protocol.Message) {
		require.NoError(t, ws.SetReadDeadline(deadline))
		require.NoError(t, ws.ReadJSON(&m))
		return m
	}
	require.Equal(t, protocol.TypeSubscribed, read().Type) // the subscription begins at the head of this moment
	p.transfer(2)
	cursor := ""
	for blocks := 0; blocks < 2; {
		if m := read(); m.Type == "event" {
			blocks, cursor = blocks+1, m.Cursor
		}
	}
	var hashes []common.Hash
	require.NoError(t, json.Unmarshal([]byte(p.ask("eth_getFilterChanges", json.RawMessage(filter))), &hashes))
	require.Len(t, hashes, 2)
	p.ask("evm_revert", "0x0")
	p.transfer(3)
	require.NoError(t, json.Unmarshal([]byte(p.ask("eth_getFilterChanges", json.RawMessage(filter))), &hashes))
	require.Len(t, hashes, 3, "the blocks after the revert")
	for m := read(); ; m = read() {
		if m.Type == protocol.TypeError {
			require.Equal(t, protocol.CodeOtherHistory, m.Code)
			break
		}
	}
	resp, err := http.Get(p.URL + "/feed/sse?kind=block&cursor=" + cursor)
	require.NoError(t, errors.Join(err, resp.Body.Close()))
	require.Equal(t, http.StatusConflict, resp.StatusCode)

	ws, _, err = websocket.DefaultDialer.DialContext(t.Context(), "ws"+p.URL[len("http"):]+"/feed", nil)
	require.NoError(t, err)
	defer ws.Close()
	require.NoError(t, ws.WriteJSON(map[string]any{"type": "subscribe", "filters": []any{map[string]any{"kind": "block"}}, "credit": 100}))
	require.Equal(t, protocol.TypeSubscribed, read().Type, "a new subscription is not affected")
	p.transfer(1)
	m := read()
	for m.Type == protocol.TypeProgress {
		m = read()
	}
	require.Equal(t, protocol.TypeEvent, m.Type)
}

// TestState: --state keeps the accounts of a temporary chain, in a file that evm_loadState takes
// too.
func TestState(t *testing.T) {
	file, args := filepath.Join(t.TempDir(), "state.json"), []string{"dev", "--http", "127.0.0.1:0", "--kv", "", "--state"}
	p := spawn(t, nil, append(args, file)...)
	key, value := common.BigToHash(common.Big3), common.BigToHash(common.Big32)
	p.transfer(2)
	created := p.send(map[string]any{"from": devkeys.Accounts()[0].Address, "data": "0x6007600355600160005360016000f3"}).ContractAddress
	p.ask("anvil_setStorageAt", created, common.Hash{}, value)
	from, to := p.ask("eth_getBalance", devkeys.Accounts()[0].Address, "latest"), p.ask("eth_getBalance", devkeys.Accounts()[1].Address, "latest")
	require.Equal(t, 0, p.signal(os.Interrupt))

	p = spawn(t, nil, append(args, file)...)
	require.Equal(t, from, p.ask("eth_getBalance", devkeys.Accounts()[0].Address, "latest"))
	require.Equal(t, to, p.ask("eth_getBalance", devkeys.Accounts()[1].Address, "latest"))
	require.Equal(t, `"0x3"`, p.ask("eth_getTransactionCount", devkeys.Accounts()[0].Address, "latest"))
	require.Equal(t, `"0x01"`, p.ask("eth_getCode", created, "latest"))
	require.Equal(t, `"`+common.BigToHash(big.NewInt(7)).Hex()+`"`, p.ask("eth_getStorageAt", created, key, "latest"))
	require.Equal(t, `"`+value.Hex()+`"`, p.ask("eth_getStorageAt", created, common.Hash{}, "latest"))
	p.transfer(1)
	dump := json.RawMessage(p.ask("anvil_dumpState"))
	p.ask("anvil_reset")
	require.Equal(t, `"0x"`, p.ask("eth_getCode", created, "latest"))
	require.Equal(t, `true`, p.ask("hardhat_loadState", dump))
	require.Equal(t, `"0x01"`, p.ask("eth_getCode", created, "latest"))
}

// TestEarlyClientSeesTheState: a request that arrives while the node loads its file waits. The file is
// a pipe, so the test decides when the load ends.
func TestEarlyClientSeesTheState(t *testing.T) {
	pipe, address := filepath.Join(t.TempDir(), "pipe"), testenv.FreeAddress(t)
	_, stderr, _ := once(t, "dev", "--dump-state", filepath.Join(pipe, "state.json"))
	require.Contains(t, stderr, "the state cannot be written")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	client, err := ethclient.Dial("http://" + address)
	require.NoError(t, err)
	defer client.Close()

	var early errgroup.Group
	var nonce uint64
	early.Go(func() error {
		w, err := os.OpenFile(pipe, os.O_WRONLY, 0) // returns when the node begins to read
		if err != nil {
			return err
		}
		early.Go(func() (err error) {
			nonce, err = client.NonceAt(t.Context(), common.Address{1}, nil)
			return err
		})
		time.Sleep(200 * time.Millisecond) // time for a wrong answer
		_, err = fmt.Fprintf(w, `{"accounts": {"%v": {"nonce": 7, "balance": "0x1", "code": "0x", "storage": {}}}}`, common.Address{1})
		return errors.Join(err, w.Close())
	})
	spawnDev(t, "--http", address, "--load-state", pipe)
	require.NoError(t, early.Wait())
	require.EqualValues(t, 7, nonce)
}

// TestMiningLowersTheBaseFee: a waiting transaction gets into the first of many blocks that it can pay.
func TestMiningLowersTheBaseFee(t *testing.T) {
	p := spawnDev(t, "--manner", "hardhat", "--no-mining")
	account := devkeys.Accounts()[0].Address
	hash := p.ask("eth_sendTransaction", map[string]any{"from": account, "to": account, "gasPrice": hexutil.Uint64(2e9)})
	p.ask("hardhat_setNextBlockBaseFeePerGas", hexutil.Uint64(4e9))
	p.ask("hardhat_mine", "0x3b9aca00")
	require.Contains(t, p.ask("eth_getTransactionReceipt", json.RawMessage(hash)), `"blockNumber":"0x7"`)
	require.Equal(t, `"0x3b9aca00"`, p.ask("eth_blockNumber"))
}

// TestDevOnAnotherEngine: a development chain runs on an engine with members, of which it is the only
// one. Cheats work there too, and a later start needs no flags.
func TestDevOnAnotherEngine(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "chain")
	p := spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0", "--engine", "paxos", "--param", "prefer=dev")
	require.Contains(t, p.ask("log_segments"), `"params":{"prefer":"dev"}`)
	p.transfer(1)
	id := p.ask("evm_snapshot")
	p.transfer(1)
	require.Equal(t, "true", p.ask("evm_revert", json.RawMessage(id)))
	p.signal(syscall.SIGKILL)

	_, stderr, code := once(t, "dev", "--datadir", dir, "--engine", "raft")
	require.NotZero(t, code)
	require.Contains(t, stderr, "has paxos for --engine, not raft")
	p = spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	p.transfer(1)
	require.Equal(t, uint64(2), p.head().Number.Uint64())
}
