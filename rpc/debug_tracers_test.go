package rpc

import (
	"context"
	"encoding/json"
	"maps"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/eth/tracers"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/holiman/uint256"
	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/testenv"
)

// oracle is a testChain as a backend for go-ethereum's tracers.
type oracle struct{ *testChain }

func (o oracle) HeaderByHash(_ context.Context, hash common.Hash) (*types.Header, error) {
	return o.testChain.HeaderByHash(hash), nil
}

func (o oracle) HeaderByNumber(_ context.Context, number gethrpc.BlockNumber) (*types.Header, error) {
	return o.testChain.HeaderByNumber(o.number(number)), nil
}

func (o oracle) number(number gethrpc.BlockNumber) uint64 {
	if number < 0 {
		return o.CurrentHeader().Number.Uint64()
	}
	return uint64(number)
}

func (o oracle) BlockByNumber(ctx context.Context, number gethrpc.BlockNumber) (*types.Block, error) {
	return o.testChain.BlockByNumber(ctx, o.number(number))
}

func (o oracle) GetCanonicalTransaction(hash common.Hash) (bool, *types.Transaction, common.Hash, uint64, uint64) {
	in := must(o.Transaction(context.Background(), hash))
	if in == nil {
		return false, nil, common.Hash{}, 0, 0
	}
	return true, in.Tx, in.BlockHash, in.Header.Number.Uint64(), in.Index
}

func (o oracle) TxIndexDone() bool       { return true }
func (o oracle) RPCGasCap() uint64       { return 50_000_000 }
func (o oracle) ChainDb() ethdb.Database { return nil }

func (o oracle) StateAtBlock(ctx context.Context, b *types.Block, _ *state.StateDB, _, _ bool) (*state.StateDB, tracers.StateReleaseFunc, error) {
	var st *state.StateDB
	err := o.WithState(ctx, b.Header(), func(s *state.StateDB) error { st = s.Copy(); return nil })
	return st, func() {}, err
}

func (o oracle) StateAtTransaction(ctx context.Context, b *types.Block, index int) (*types.Transaction, gethvm.BlockContext, *state.StateDB, tracers.StateReleaseFunc, error) {
	parent := must(o.testChain.BlockByHash(context.Background(), b.ParentHash()))
	st, release, err := o.StateAtBlock(ctx, parent, nil, true, false)
	if err != nil {
		return nil, gethvm.BlockContext{}, nil, nil, err
	}
	blockCtx := core.NewEVMBlockContext(b.Header(), o, nil)
	evm := gethvm.NewEVM(blockCtx, st, o.Config(), gethvm.Config{})
	core.PreExecution(ctx, b.BeaconRoot(), parent.Header(), o.Config(), evm, b.Number(), b.Time())
	for i, tx := range b.Transactions()[:index] {
		msg, err := core.TransactionToMessage(tx, types.LatestSigner(o.Config()), b.BaseFee())
		if err != nil {
			return nil, gethvm.BlockContext{}, nil, nil, err
		}
		st.SetTxContext(tx.Hash(), i, uint32(i+1))
		if _, err := core.ApplyMessage(evm, msg, nil); err != nil {
			return nil, gethvm.BlockContext{}, nil, nil, err
		}
		st.Finalise(evm.GetRules())
	}
	return b.Transactions()[index], blockCtx, st, release, nil
}

// everything returns a contract that makes all kinds of calls. It calls the emitter plainly and by
// STATICCALL (which fails), DELEGATECALL and CALLCODE. It calls a precompile, and makes calls that
// run out of gas or revert. It sends ether, creates two contracts, destroys one, and uses both
// kinds of storage.
func everything() []byte {
	child := program.New().Selfdestruct(bob.address).Bytes()
	p := program.New().
		Sstore(1, 7).Sstore(1, 8).Tstore(1, 9).
		Mstore(common.Hash{3}.Bytes(), 0).
		Call(nil, emitter, 0, 0, 32, 0, 32).Op(gethvm.POP).
		StaticCall(uint256.NewInt(10_000), emitter, 0, 32, 0, 0).Op(gethvm.POP).
		DelegateCall(nil, emitter, 0, 32, 0, 0).Op(gethvm.POP).
		CallCode(nil, emitter, 0, 0, 32, 0, 0).Op(gethvm.POP).
		Call(nil, emitter, 0, 0, 0, 0, 0).Op(gethvm.POP). // reverts with a reason
		StaticCall(nil, 4, 0, 32, 0, 32).Op(gethvm.POP).
		Call(nil, pauper.address, 3, 0, 0, 0, 0).Op(gethvm.POP).
		Call(uint256.NewInt(1000), emitter, 0, 0, 32, 0, 0).Op(gethvm.POP) // out of gas
	p.Create2ThenCall(program.New().ReturnViaCodeCopy(child).Bytes(), 5)
	init := program.New().ReturnViaCodeCopy([]byte{byte(gethvm.STOP)}).Bytes()
	p.Mstore(init, 0).Push(len(init)).Push0().Push0().Op(gethvm.CREATE, gethvm.POP)
	return p.Return(0, 32).Bytes()
}

// tracedChain mines blocks with all cases that tracers distinguish, and returns them, oldest first.
func tracedChain(c *testChain) []*types.Block {
	fee, id := big.NewInt(params.GWei), big.NewInt(testChainID)
	call := func(from account, nonce uint64, to *common.Address, gas uint64, value int64, data []byte) *types.Transaction {
		return from.sign(&types.DynamicFeeTx{ChainID: id, Nonce: nonce, To: to, Gas: gas, Value: big.NewInt(value), Data: data, GasFeeCap: fee, GasTipCap: big.NewInt(1)})
	}
	target := crypto.CreateAddress(alice.address, 6)
	blocks := []*types.Block{c.mine(allTypes()...)}
	blocks = append(blocks, c.mine(
		call(alice, 6, nil, 3_000_000, 0, program.New().ReturnViaCodeCopy(everything()).Bytes()),
		call(bob, 0, &target, 1_000_000, 100, []byte("hello, world")),
		call(alice, 7, &emitter, 50_000, 0, []byte{1}), // out of gas
		call(bob, 1, &target, 2_000_000, 0, nil),
	))
	blocks = append(blocks, c.mine(
		call(bob, 2, &target, 1_500_000, 5, nil),
		call(alice, 8, &bob.address, 21_000, 1, nil),
		call(alice, 9, nil, 100_000, 0, []byte{byte(gethvm.INVALID)}), // a creation that fails
		alice.emit(10, common.Hash{7}),
	))
	return blocks
}

// tracerConfigs returns the configurations of tracers that a test compares, by name.
func tracerConfigs(t *testing.T, c *gethrpc.Client) map[string]map[string]any {
	configs := map[string]map[string]any{
		"struct logs":             nil,
		"struct logs, everything": {"enableMemory": true, "enableReturnData": true},
		"struct logs, little":     {"disableStack": true, "disableStorage": true, "limit": 2000},
		"callTracer, logs":        {"tracer": "callTracer", "tracerConfig": map[string]any{"withLog": true}},
		"callTracer, top":         {"tracer": "callTracer", "tracerConfig": map[string]any{"onlyTopCall": true}},
		"prestateTracer, diff":    {"tracer": "prestateTracer", "tracerConfig": map[string]any{"diffMode": true}},
		"prestateTracer, less":    {"tracer": "prestateTracer", "tracerConfig": map[string]any{"disableCode": true, "disableStorage": true}},
		"flatCallTracer, parity":  {"tracer": "flatCallTracer", "tracerConfig": map[string]any{"convertParityErrors": true, "includePrecompiles": true}},
		"muxTracer": {"tracer": "muxTracer", "tracerConfig": map[string]any{
			"callTracer": map[string]any{"withLog": true}, "4byteTracer": nil, "prestateTracer": map[string]any{"diffMode": true},
		}},
	}
	_, refusal, _ := callError(t, c, "debug_traceBlockByNumber", "0x1", object{"tracer": "fooTracer"})
	_, native, listed := strings.Cut(refusal, "the native ones are ")
	require.True(t, listed, refusal)
	for name := range strings.SplitSeq(native, ", ") {
		if name != "muxTracer" {
			configs[name] = map[string]any{"tracer": name}
		}
	}
	return configs
}

// TestTracesMatchGoEthereum compares the traces of the same blocks with the traces of go-ethereum's
// API, byte by byte.
func TestTracesMatchGoEthereum(t *testing.T) {
	testenv.NotShort(t)
	n := startNode(t, Options{})
	blocks := tracedChain(n.testChain)
	ours := n.dial(t, "http")
	server := gethrpc.NewServer()
	defer server.Stop()
	require.NoError(t, server.RegisterName("debug", tracers.NewAPI(oracle{n.testChain})))
	theirs := gethrpc.DialInProc(server)
	defer theirs.Close()
	same := func(method string, args ...any) json.RawMessage {
		t.Helper()
		want, got := call(t, theirs, method, args...), call(t, ours, method, args...)
		require.JSONEq(t, string(want), string(got), "%s(%v)", method, args)
		return got
	}
	for name, config := range tracerConfigs(t, ours) {
		t.Run(name, func(t *testing.T) {
			for i, b := range blocks {
				same("debug_traceBlockByNumber", hexutil.Uint64(i+1), config)
				same("debug_traceBlockByHash", b.Hash(), config)
				for _, tx := range b.Transactions() {
					same("debug_traceTransaction", tx.Hash(), config)
				}
			}
			raw, err := rlp.EncodeToBytes(blocks[1])
			require.NoError(t, err)
			same("debug_traceBlock", hexutil.Bytes(raw), config)

			target := crypto.CreateAddress(alice.address, 6)
			withCall := map[string]any{}
			maps.Copy(withCall, config)
			for _, args := range []map[string]any{
				{"from": alice.address, "to": target, "value": "0x64", "gas": "0xf4240"},
				{"from": alice.address, "to": emitter, "input": common.Hash{9}, "maxFeePerGas": "0x3b9aca00", "maxPriorityFeePerGas": "0x1", "gas": "0xf4240"},
				{"to": emitter, "gasPrice": "0x3b9aca00", "from": alice.address, "gas": "0xf4240"},
				{"from": bob.address, "data": "0x60005ff3"},
				{"from": bob.address, "to": target, "accessList": []any{map[string]any{"address": emitter, "storageKeys": []any{common.Hash{}}}}},
			} {
				delete(withCall, "txIndex")
				same("debug_traceCall", args, "0x3", withCall)
				same("debug_traceCall", args, "0x1", withCall)
				withCall["txIndex"] = "0x1"
				same("debug_traceCall", args, "0x2", withCall)
			}
			delete(withCall, "txIndex")
			withCall["stateOverrides"] = map[string]any{emitter.Hex(): map[string]any{"code": "0x4360005243405f5260205ff3", "balance": "0x5"}}
			withCall["blockOverrides"] = map[string]any{"number": "0x4", "time": "0x6553f200"}
			same("debug_traceCall", map[string]any{"to": emitter}, "0x3", withCall)
		})
	}
	same("debug_intermediateRoots", blocks[1].Hash())
	same("debug_intermediateRoots", blocks[2].Hash(), map[string]any{})
}

// TestTracesAgreeWithReceipts compares every transaction's trace with its receipt.
func TestTracesAgreeWithReceipts(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	failed := 0
	for _, b := range tracedChain(n.testChain) {
		for i, r := range must(n.ReceiptsByHash(t.Context(), b.Hash())) {
			var structs struct {
				Gas    uint64
				Failed bool
			}
			require.NoError(t, json.Unmarshal(call(t, c, "debug_traceTransaction", b.Transactions()[i].Hash()), &structs))
			require.Equal(t, r.GasUsed, structs.Gas)
			require.Equal(t, r.Status != types.ReceiptStatusSuccessful, structs.Failed)
			if structs.Failed {
				failed++
			}
			var calls struct {
				GasUsed hexutil.Uint64
				Error   string
			}
			require.NoError(t, json.Unmarshal(call(t, c, "debug_traceTransaction", b.Transactions()[i].Hash(), map[string]any{"tracer": "callTracer"}), &calls))
			require.Equal(t, r.GasUsed, uint64(calls.GasUsed))
			require.Equal(t, r.Status != types.ReceiptStatusSuccessful, calls.Error != "")
		}
	}
	require.Equal(t, 3, failed)

	// A different receipt is detected.
	tx := must(n.BlockByNumber(t.Context(), 2)).Transactions()[3].Hash()
	must(n.ReceiptsByHash(t.Context(), must(n.BlockByNumber(t.Context(), 2)).Hash()))[1].GasUsed++ // in the ledger's cache
	_, message, _ := callError(t, c, "debug_traceTransaction", tx)
	require.Contains(t, message, "its receipt has status 1")
}

// TestTracesHaveBounds exceeds the limits of the node.
func TestTracesHaveBounds(t *testing.T) {
	testenv.NotShort(t)
	n := startNode(t, Options{CallGas: 1 << 40, TraceTimeout: 200 * time.Millisecond})
	c := n.dial(t, "http")
	burn := map[string]any{"to": emitter, "data": "0x01", "gas": "0xffffffffff"}
	for _, config := range []map[string]any{{"tracer": "noopTracer"}, {"tracer": "noopTracer", "timeout": "1h"}, {"tracer": "noopTracer", "timeout": "1ms"}} {
		_, message, _ := callError(t, c, "debug_traceCall", burn, "latest", config)
		require.Regexp(t, "execution timeout|execution aborted", message)
	}

	n = startNode(t, Options{MaxTraceBytes: 200_000, CallTimeout: testenv.Timeout})
	blocks := tracedChain(n.testChain)
	c = n.dial(t, "http")
	// Struct logs of an endless loop stop at the limit with an error. Reaching the client's own
	// limit is not an error.
	code, message, _ := callError(t, c, "debug_traceTransaction", blocks[1].Transactions()[2].Hash())
	require.Equal(t, jsonrpc.CodeLimitExceeded, code)
	require.Contains(t, message, "trace is larger than 200000 bytes")
	require.Less(t, len(call(t, c, "debug_traceTransaction", blocks[1].Transactions()[2].Hash(), map[string]any{"limit": 1000})), 2000)

	// Many calls use the same memory as input.
	many := program.New().Mstore(make([]byte, 32), 50_000)
	for range 20 {
		many.Call(nil, pauper.address, 0, 0, 50_000, 0, 0).Op(gethvm.POP)
	}
	overrides := map[string]any{emitter.Hex(): map[string]any{"code": hexutil.Bytes(many.Bytes())}}
	for _, name := range []string{"callTracer", "flatCallTracer", "erc7562Tracer"} {
		for _, config := range []map[string]any{{"tracer": name}, {"tracer": "muxTracer", "tracerConfig": map[string]any{name: nil}}} {
			config["stateOverrides"] = overrides
			code, message, _ := callError(t, c, "debug_traceCall", map[string]any{"to": emitter}, "latest", config)
			require.Equal(t, jsonrpc.CodeLimitExceeded, code, "%v", config)
			require.Contains(t, message, "trace is larger")
		}
	}
	// Each tracer of a muxTracer stores its own frames.
	few := program.New()
	for range 100 {
		few.Call(nil, pauper.address, 0, 0, 0, 0, 0).Op(gethvm.POP)
	}
	overrides = map[string]any{emitter.Hex(): map[string]any{"code": hexutil.Bytes(few.Bytes())}}
	mux := func(names ...string) map[string]any {
		inner := make(map[string]any)
		for _, name := range names {
			inner[name] = nil
		}
		return map[string]any{"tracer": "muxTracer", "tracerConfig": inner, "stateOverrides": overrides}
	}
	call(t, c, "debug_traceCall", map[string]any{"to": emitter}, "latest", mux("callTracer"))
	call(t, c, "debug_traceCall", map[string]any{"to": emitter}, "latest", mux("callTracer", "prestateTracer", "noopTracer"))
	code, _, _ = callError(t, c, "debug_traceCall", map[string]any{"to": emitter}, "latest", mux("callTracer", "flatCallTracer"))
	require.Equal(t, jsonrpc.CodeLimitExceeded, code)
	// The limit applies to a whole block too.
	code, _, _ = callError(t, c, "debug_traceBlockByNumber", "0x2", map[string]any{"enableMemory": true, "limit": 120_000})
	require.Equal(t, jsonrpc.CodeLimitExceeded, code)
}

// TestTracesOfBadRequests: errors name the client's mistake.
func TestTracesOfBadRequests(t *testing.T) {
	n := startNode(t, Options{})
	blocks := tracedChain(n.testChain)
	c := n.dial(t, "http")
	tx := blocks[0].Transactions()[0].Hash()
	orphan := types.NewBlockWithHeader(&types.Header{Number: big.NewInt(5), Difficulty: new(big.Int), ParentHash: common.Hash{1}})
	raw, err := rlp.EncodeToBytes(orphan)
	require.NoError(t, err)
	odd := types.CopyHeader(blocks[1].Header())
	odd.BaseFee = new(big.Int).Lsh(big.NewInt(params.Ether), 20)
	rawOdd, err := rlp.EncodeToBytes(types.NewBlockWithHeader(odd).WithBody(*blocks[1].Body()))
	require.NoError(t, err)
	skewed := types.CopyHeader(blocks[1].Header())
	skewed.Number = big.NewInt(7)
	rawSkewed, err := rlp.EncodeToBytes(types.NewBlockWithHeader(skewed).WithBody(*blocks[1].Body()))
	require.NoError(t, err)
	for _, test := range []struct {
		code   int
		text   string
		method string
		args   []any
	}{
		{-32000, "transaction not found", "debug_traceTransaction", []any{common.Hash{9}}},
		{-32000, "genesis is not traceable", "debug_traceBlockByNumber", []any{"0x0"}},
		{-32000, "block #9 not found", "debug_traceBlockByNumber", []any{"0x9"}},
		{-32000, "not found", "debug_traceBlockByHash", []any{common.Hash{9}}},
		{-32602, "could not decode block", "debug_traceBlock", []any{"0x01"}},
		{-32000, "parent 0x01", "debug_traceBlock", []any{hexutil.Bytes(raw)}},
		{-32000, "less than block base fee", "debug_traceBlock", []any{hexutil.Bytes(rawOdd)}},
		{-32000, "is not a known block 6", "debug_traceBlock", []any{hexutil.Bytes(rawSkewed)}},
		{-32602, "JavaScript tracers are off (rpc.js_tracers)", "debug_traceTransaction", []any{tx, map[string]any{"tracer": "{data: [], step: function() {}, fault: function() {}, result: function() { return 1 }}"}}},
		{-32602, `no native tracer "fooTracer"`, "debug_traceTransaction", []any{tx, map[string]any{"tracer": "fooTracer"}}},
		{-32602, `no native tracer "fooTracer"`, "debug_traceTransaction", []any{tx, map[string]any{"tracer": "muxTracer", "tracerConfig": map[string]any{"fooTracer": nil}}}},
		{-32602, "cannot be nested", "debug_traceTransaction", []any{tx, map[string]any{"tracer": "muxTracer", "tracerConfig": map[string]any{"noopTracer": nil, "muxTracer": map[string]any{"noopTracer": nil}}}}},
		{-32602, "cannot be nested", "debug_traceBlockByNumber", []any{"0x1", map[string]any{"tracer": "muxTracer", "tracerConfig": map[string]any{"muxTracer": nil}}}},
		{-32602, "cannot be nested", "debug_traceCall", []any{map[string]any{"to": emitter}, "latest", map[string]any{"tracer": "muxTracer", "tracerConfig": map[string]any{"muxTracer": nil}}}},
		{-32602, "tracerConfig has 65538 bytes, at most 65536 are read", "debug_traceTransaction", []any{tx, map[string]any{"tracer": "noopTracer", "tracerConfig": strings.Repeat("a", 64<<10)}}},
		{-32602, "tracerConfig must map", "debug_traceTransaction", []any{tx, map[string]any{"tracer": "muxTracer"}}},
		{-32602, "tracer callTracer", "debug_traceTransaction", []any{tx, map[string]any{"tracer": "callTracer", "tracerConfig": []int{1}}}},
		{-32602, "cannot use diffMode with includeEmpty", "debug_traceTransaction", []any{tx, map[string]any{"tracer": "prestateTracer", "tracerConfig": map[string]any{"diffMode": true, "includeEmpty": true}}}},
		{-32602, "must be a duration", "debug_traceTransaction", []any{tx, map[string]any{"timeout": "soon"}}},
		{-32602, "must be a duration", "debug_traceTransaction", []any{tx, map[string]any{"timeout": "-1s"}}},
		{-32602, "transaction index 4 out of range", "debug_traceCall", []any{map[string]any{}, "0x2", map[string]any{"txIndex": "0x4"}}},
		{-32602, "both gasPrice and", "debug_traceCall", []any{map[string]any{"gasPrice": "0x1", "maxFeePerGas": "0x1"}, "latest"}},
		{-32000, "header not found", "debug_traceCall", []any{map[string]any{}, "0x99"}},
		{-32000, "insufficient funds", "debug_traceCall", []any{map[string]any{"from": pauper.address, "to": bob.address, "value": "0xffff"}, "latest"}},
		{-32601, "does not exist", "debug_traceBlockFromFile", []any{"/etc/passwd"}},
		{-32601, "does not exist", "debug_standardTraceBlockToFile", []any{tx}},
	} {
		code, message, _ := callError(t, c, test.method, test.args...)
		require.Equal(t, test.code, code, "%s(%v): %s", test.method, test.args, message)
		require.Contains(t, message, test.text)
	}
}

// TestJSTracer: bundlers and older explorers send a tracer as a program. One that does not end is
// stopped.
func TestJSTracer(t *testing.T) {
	n := startNode(t, Options{JSTracers: true}, jsonrpc.Options{MaxHeavy: 1})
	blocks := tracedChain(n.testChain)
	c := n.dial(t, "http")
	program := "{count: 0, step: function() { this.count++ }, fault: function() {}, result: function(ctx) { return [this.count, ctx.type] }}"
	tx := blocks[1].Transactions()[0].Hash()
	var got []any
	require.NoError(t, c.Call(&got, "debug_traceTransaction", tx, map[string]any{"tracer": program}))
	require.Len(t, got, 2)
	require.Equal(t, "CREATE", got[1])
	endless := "{step: function() { while (true) {} }, fault: function() {}, result: function() { while (true) {} }}"
	for _, args := range [][]any{
		{"debug_traceTransaction", tx, map[string]any{"tracer": endless, "timeout": "100ms"}},
		{"debug_traceCall", map[string]any{"to": emitter}, "latest", map[string]any{"tracer": endless, "timeout": "100ms"}},
	} {
		_, message, _ := callError(t, c, args[0].(string), args[1:]...)
		require.Regexp(t, "timeout|timed out", message)
	}
	call(t, c, "debug_traceBlockByNumber", "0x2") // the only slot is free again
}

// TestTracingEndsWithItsClient cancels a request that would otherwise run for a minute.
func TestTracingEndsWithItsClient(t *testing.T) {
	n := startNode(t, Options{CallGas: 1 << 50, CallTimeout: time.Minute}, jsonrpc.Options{MaxHeavy: 1})
	tracedChain(n.testChain)
	c := n.dial(t, "http")
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	require.Error(t, c.CallContext(ctx, nil, "debug_traceCall", map[string]any{"to": emitter, "data": "0x01", "gas": "0xffffffffffff"}, "latest", map[string]any{"tracer": "noopTracer"}))
	call(t, c, "debug_traceBlockByNumber", "0x2") // the only slot is free again
}

// chainTraces is an announcement of "traceChain".
type chainTraces struct {
	Block  hexutil.Uint64
	Hash   common.Hash
	Traces json.RawMessage
	Error  string
}

// TestTraceChain subscribes to the traces of a range of blocks.
func TestTraceChain(t *testing.T) {
	n := startNode(t, Options{}, jsonrpc.Options{MaxSubscriptions: 2})
	blocks := tracedChain(n.testChain)
	c := n.dial(t, "ws")
	results := make(chan json.RawMessage, 10)
	sub, err := c.Subscribe(t.Context(), "debug", results, "traceChain", "0x0", "latest", map[string]any{"tracer": "callTracer"})
	require.NoError(t, err)
	for i, b := range blocks {
		var got chainTraces
		require.NoError(t, json.Unmarshal(testenv.Receive(t, results), &got))
		require.EqualValues(t, i+1, got.Block)
		require.Equal(t, b.Hash(), got.Hash)
		require.JSONEq(t, string(call(t, c, "debug_traceBlockByHash", b.Hash(), map[string]any{"tracer": "callTracer"})), string(got.Traces))
	}
	sub.Unsubscribe()

	sub, err = c.Subscribe(t.Context(), "debug", results, "traceChain", "0x1", "0x3", map[string]any{"tracer": "fooTracer"})
	require.NoError(t, err)
	defer sub.Unsubscribe()
	require.Contains(t, string(testenv.Receive(t, results)), "no native tracer")

	for _, ends := range [][2]string{{"0x3", "0x1"}, {"0x1", "0x1"}, {"0x1", "0x99"}} {
		_, err = c.Subscribe(t.Context(), "debug", results, "traceChain", ends[0], ends[1])
		require.Error(t, err)
	}
	_, message, _ := callError(t, n.dial(t, "http"), "debug_subscribe", "traceChain", "0x0", "0x1")
	require.Contains(t, message, "notifications not supported")
}

// TestTraceChainsAreFew: the number of these subscriptions is bounded, they wait for slots,
// and they end with their websocket.
func TestTraceChainsAreFew(t *testing.T) {
	n := startNode(t, Options{CallTimeout: time.Minute}, jsonrpc.Options{MaxHeavy: 1})
	tracedChain(n.testChain)
	release, err := n.server.chain.Acquire(contextOf("10.0.0.1:1"))
	require.NoError(t, err)
	defer release()
	c := n.dial(t, "ws")
	subscribe := func() error {
		_, err := c.Subscribe(t.Context(), "debug", make(chan json.RawMessage), "traceChain", "0x0", "latest")
		return err
	}
	waiting := func() int { _, waiting := n.server.rpc.HeavyLoad(); return waiting }
	const most = 16
	for range most {
		require.NoError(t, subscribe())
	}
	require.EqualError(t, subscribe(), `too many "traceChain" subscriptions, at most 16 in total and 8 of one client`)
	testenv.Eventually(t, "they wait", func() bool { return waiting() == most })
	c.Close()
	testenv.Eventually(t, "they have ended", func() bool { return waiting() == 0 })
	c = n.dial(t, "ws")
	for range most {
		testenv.Eventually(t, "another may begin", func() bool { return subscribe() == nil })
	}
}

// TestTraceChainFails: a missing block or a panic ends the subscription, but not the node.
func TestTraceChainFails(t *testing.T) {
	n := startNode(t, Options{})
	blocks, c := tracedChain(n.testChain), n.dial(t, "ws")
	n.broken.Store(true)
	traces := func(number hexutil.Uint64) chainTraces {
		results := make(chan chainTraces, 1)
		sub, err := c.Subscribe(t.Context(), "debug", results, "traceChain", number-1, number)
		require.NoError(t, err)
		defer sub.Unsubscribe()
		return testenv.Receive(t, results)
	}
	require.Equal(t, chainTraces{Block: 1, Traces: []byte("[]"), Error: "block #1 not found"}, traces(1))
	require.Equal(t, chainTraces{Block: 2, Traces: []byte("[]"), Error: "method handler crashed"}, traces(2))
	result := traces(3)
	require.Empty(t, result.Error)
	require.Equal(t, blocks[2].Hash(), result.Hash)
}
