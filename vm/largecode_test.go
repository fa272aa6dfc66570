package vm

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/test/testenv"
)

const (
	largeLimit   = 32 << 10
	largeResults = "testdata/largecode.txt"
)

// initCodeOf returns init code of a length that deploys size bytes. It uses what Shanghai has added.
func initCodeOf(length, size int) []byte {
	code := program.New().Op(gethvm.PUSH0, gethvm.COINBASE, gethvm.BALANCE).Return(0, size).Bytes()
	return append(code, bytes.Repeat([]byte{0, 1}, length)...)[:length]
}

// creating returns code that gives its call data to CREATE or CREATE2. The later steps would show a
// rule that has stayed switched off: a call of an empty account, and one more creation.
func creating(op gethvm.OpCode) *program.Program {
	return program.New().Op(gethvm.CALLDATASIZE, gethvm.PUSH0, gethvm.PUSH0, gethvm.CALLDATACOPY).
		Op(gethvm.PUSH0, gethvm.CALLDATASIZE, gethvm.PUSH0, gethvm.PUSH0, op, gethvm.PUSH0, gethvm.SSTORE).
		Call(nil, pauper.addr, 0, 0, 0, 0, 0).Op(gethvm.PUSH0, gethvm.PUSH0, gethvm.PUSH0, gethvm.CREATE)
}

// TestLargeCode: around all limits, and for each way to create a contract, the results are the
// recorded ones of TestLargeCodeOracle.
func TestLargeCode(t *testing.T) {
	create, create2, reverting, static, twice := common.Address{1}, common.Address{2}, common.Address{3}, common.Address{4}, common.Address{5}
	forwarding := func(op gethvm.OpCode, to common.Address) []byte {
		return program.New().Op(gethvm.CALLDATASIZE, gethvm.PUSH0, gethvm.PUSH0, gethvm.CALLDATACOPY).
			Op(gethvm.PUSH0, gethvm.PUSH0, gethvm.CALLDATASIZE, gethvm.PUSH0).Push(to).Op(gethvm.GAS, op).Bytes()
	}
	c := newChain(t, types.GenesisAlloc{
		create:    {Code: creating(gethvm.CREATE).Bytes()},
		create2:   {Code: creating(gethvm.CREATE2).Bytes()},
		reverting: {Code: creating(gethvm.CREATE).Op(gethvm.PUSH0, gethvm.PUSH0, gethvm.REVERT).Bytes()},
		static:    {Code: forwarding(gethvm.STATICCALL, create)},
		twice:     {Code: bytes.Repeat(forwarding(gethvm.DELEGATECALL, create2), 2)},
	})
	c.x.SetInitialCodeSize(largeLimit)
	type creation struct {
		name string
		code []byte
		gas  uint64
	}
	creations := []creation{
		{"no gas for the code", initCodeOf(20, largeLimit), 6_000_000},
		{"no gas for the data", initCodeOf(60_000, 1), 600_000},
		{"0xEF", program.New().Mstore([]byte{0xef}, 0).Return(0, largeLimit).Bytes(), DefaultTxGas},
		{"nested", program.New().Create2(initCodeOf(20, largeLimit), 1).Return(64, largeLimit).Bytes(), DefaultTxGas},
		{"nested in too much", program.New().Create2(initCodeOf(20, largeLimit), 1).Return(64, largeLimit+1).Bytes(), DefaultTxGas},
	}
	for _, s := range [][2]int{{20, 24_576}, {20, 24_577}, {20, largeLimit + 1}, {49_152, 0}, {49_153, 0}, {2 * largeLimit, largeLimit}, {2*largeLimit + 1, 1}} {
		creations = append(creations, creation{fmt.Sprintf("%d deploy %d", s[0], s[1]), initCodeOf(s[0], s[1]), DefaultTxGas})
	}
	var got strings.Builder
	for _, way := range []struct {
		name string
		to   *common.Address
	}{{"transaction", nil}, {"CREATE", &create}, {"CREATE2", &create2}, {"reverted", &reverting}, {"static", &static}, {"collision", &twice}} {
		for _, cr := range creations {
			fmt.Fprintf(&got, "%s, %s: %s\n", way.name, cr.name, c.outcome(CallMsg{From: alice.addr, To: way.to, Gas: cr.gas, Data: cr.code}))
		}
	}
	if params.MaxCodeSize == largeLimit { // in the oracle's build
		require.NoError(t, os.WriteFile(os.Getenv("LEDGERD_ORACLE_RESULTS"), []byte(got.String()), 0o644))
		return
	}
	want, err := os.ReadFile(largeResults)
	require.NoError(t, err)
	require.Equal(t, string(want), got.String())
}

// TestChangeOfCodeSize: a change holds from its own block on, and wins over the genesis.
func TestChangeOfCodeSize(t *testing.T) {
	c := newChain(t, types.GenesisAlloc{contracts.PermissionsAddress: contracts.Permissions{}.Account()})
	c.x.SetInitialCodeSize(30_000)
	for nonce, step := range []struct {
		changes []Change
		deploys bool
	}{{nil, false}, {[]Change{{MaxCodeSize: largeLimit}}, true}, {nil, true}, {[]Change{{MaxCodeSize: 24_576}}, false}} {
		c.changes = step.changes
		res := c.block(alice.create(uint64(nonce), DefaultTxGas, initCodeOf(20, largeLimit)))
		require.Equal(t, step.deploys, res.Receipts[len(step.changes)].Status == types.ReceiptStatusSuccessful, nonce)
	}
}

// outcome describes what a block and a tracer make of msg. All kinds of simulation must agree.
func (c *testChain) outcome(msg CallMsg) string {
	t, ctx, opts := c.tb, c.tb.Context(), CallOptions{Timeout: -1}
	tx := alice.sign(&types.DynamicFeeTx{ChainID: big.NewInt(testChainID), To: msg.To, Gas: msg.Gas, Data: msg.Data, GasFeeCap: gwei, GasTipCap: gwei})
	res := c.try(tx, bob.create(0, 100_000, initCodeOf(20, 1))) // the second uses the same EVM
	called, err := c.x.Call(ctx, c.state(), c.head, msg, opts)
	estimate, estimateErr := c.x.EstimateGas(ctx, c.state(), c.head, msg, opts)
	if len(res.Skipped) > 0 {
		require.ErrorContains(t, err, res.Skipped[0].Err.Error())
		require.Error(t, estimateErr)
		return fmt.Sprintf("root %.8x, skipped: %v", res.Block.Root().Bytes(), res.Skipped[0].Err)
	}
	require.NoError(t, err)
	require.Equal(t, res.Receipts[0].GasUsed, called.UsedGas)
	simulated, err := c.x.Simulate(ctx, c.state(), c.head, []SimulateBlock{{Calls: []SimulateCall{{CallMsg: msg, GasLimit: &msg.Gas}}}}, SimulateOptions{Timeout: -1})
	require.NoError(t, err)
	require.Equal(t, called.UsedGas, simulated[0].Block.GasUsed())
	require.Equal(t, called.Failed(), estimateErr != nil, estimateErr)
	if msg.Gas = estimate; estimateErr == nil {
		require.True(t, c.x.succeeds(ctx, c.state(), c.head, msg, opts))
		require.InEpsilon(t, called.UsedGas, estimate, 0.05)
	}

	events := sha256.New()
	run, err := c.x.Rerun(ctx, c.state(), res.Block)
	require.NoError(t, err)
	_, err = run.Next(ctx, &tracing.Hooks{
		OnOpcode: func(pc uint64, op byte, gas, cost uint64, _ tracing.OpContext, _ []byte, depth int, err error) {
			fmt.Fprintln(events, pc, op, gas, cost, depth, err)
		},
		OnGasChange: func(before, after uint64, why tracing.GasChangeReason) { fmt.Fprintln(events, before, after, why) },
		OnExit: func(depth int, output []byte, used uint64, err error, _ bool) {
			fmt.Fprintln(events, depth, len(output), used, err)
		},
	})
	require.NoError(t, err)
	return fmt.Sprintf("root %.8x, trace %.8x, gas %d, error %v", res.Block.Root().Bytes(), events.Sum(nil), called.UsedGas, called.Err)
}

// TestLargeCodeOracle runs TestLargeCode with a go-ethereum whose constant is the higher limit. In
// that build the limit is not raised, so largecode.go does not run. To record the results, set
// LEDGERD_ORACLE_RESULTS=testdata/largecode.txt.
func TestLargeCodeOracle(t *testing.T) {
	testenv.Shard(t, "ledger")
	const module = "github.com/ethereum/go-ethereum"
	dir := t.TempDir()
	if os.Getenv("LEDGERD_ORACLE_RESULTS") == "" {
		t.Setenv("LEDGERD_ORACLE_RESULTS", filepath.Join(dir, "results"))
	}
	run := func(args ...string) string {
		out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
		require.NoError(t, err, "%s", out)
		return strings.TrimSpace(string(out))
	}
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(text)
	}
	write := func(name, text string) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	// An overlay cannot name a file in the module cache, so the module gets a second path.
	link := filepath.Join(dir, "geth")
	require.NoError(t, os.Symlink(run("list", "-m", "-f", "{{.Dir}}", module), link))
	write("go.sum", read("../go.sum"))
	modfile := write("go.mod", fmt.Sprintf("%s\nreplace %s => %q\n", read("../go.mod"), module, link))
	source := filepath.Join(link, "params", "protocol_params.go")
	changed := regexp.MustCompile(`\bMaxCodeSize += 24576`).ReplaceAllString(read(source), fmt.Sprint("MaxCodeSize = ", largeLimit))
	overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{source: write("params.go", changed)}})
	require.NoError(t, err)
	run("test", "-trimpath", "-vet=off", "-count=1", "-modfile", modfile, "-overlay", write("overlay.json", string(overlay)), "-run", "^TestLargeCode$", ".")
	require.Equal(t, read(os.Getenv("LEDGERD_ORACLE_RESULTS")), read(largeResults))
}
