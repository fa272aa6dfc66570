package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

// simulation is the argument of eth_simulateV1.
type simulation struct {
	BlockStateCalls        []simulationBlock `json:"blockStateCalls"`
	TraceTransfers         bool              `json:"traceTransfers"`
	Validation             bool              `json:"validation"`
	ReturnFullTransactions bool              `json:"returnFullTransactions"`
}

// simulationBlock is a block to be simulated.
type simulationBlock struct {
	BlockOverrides *vm.BlockOverrides `json:"blockOverrides"`
	StateOverrides vm.StateOverride   `json:"stateOverrides"`
	Calls          []ethjson.CallArgs `json:"calls"`
}

// UnmarshalJSON refuses unknown keys in overrides, since a misspelt override would silently
// simulate something else.
func (b *simulationBlock) UnmarshalJSON(input []byte) error {
	var raw struct {
		BlockOverrides json.RawMessage                    `json:"blockOverrides"`
		StateOverrides map[common.Address]json.RawMessage `json:"stateOverrides"`
	}
	if err := json.Unmarshal(input, &raw); err != nil {
		return err
	}
	if err := knownKeys(raw.BlockOverrides, reflect.TypeFor[vm.BlockOverrides](), "block override"); err != nil {
		return err
	}
	for _, address := range slices.SortedFunc(maps.Keys(raw.StateOverrides), common.Address.Cmp) {
		if err := knownKeys(raw.StateOverrides[address], reflect.TypeFor[vm.AccountOverride](), "state override for "+address.Hex()); err != nil {
			return err
		}
	}
	type plain simulationBlock
	return json.Unmarshal(input, (*plain)(b))
}

// knownKeys returns an error for a key of an object that is not a field of t, or that names the
// same field as another key. The decoder handles values that are not objects.
func knownKeys(object json.RawMessage, t reflect.Type, what string) error {
	var keys map[string]json.RawMessage
	if json.Unmarshal(object, &keys) != nil {
		return nil
	}
	seen := make(map[string]string)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		field, ok := t.FieldByNameFunc(func(name string) bool {
			f, _ := t.FieldByName(name)
			tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			return strings.EqualFold(key, tag)
		})
		if !ok {
			return fmt.Errorf("unknown field %q in %s", key, what)
		}
		if other, ok := seen[field.Name]; ok {
			return fmt.Errorf("keys %q and %q in %s name the same field", other, key, what)
		}
		seen[field.Name] = key
	}
	return nil
}

// simulatedBlock is the JSON form of a simulated block: a block with the results of its calls.
type simulatedBlock struct {
	*ethjson.Block
	Calls []simulatedCall `json:"calls"`
}

// simulatedCall is the JSON form of the result of a call.
type simulatedCall struct {
	ReturnData hexutil.Bytes   `json:"returnData"`
	Logs       []*types.Log    `json:"logs"`
	GasUsed    hexutil.Uint64  `json:"gasUsed"`
	MaxUsedGas hexutil.Uint64  `json:"maxUsedGas"` // before refunds
	Status     hexutil.Uint64  `json:"status"`
	Error      *simulatedError `json:"error,omitempty"`
}

// simulatedError is the reason why a call failed.
type simulatedError struct {
	Message string `json:"message"`
	Code    int    `json:"code"`
	Data    string `json:"data,omitempty"` // revert data
}

// SimulateV1 simulates blocks of calls on the state after a block (default: the head), with
// overrides of state and block before each, and returns the blocks with the results of their calls.
// It stores nothing. On "pending" the first block is the next one, at the current time.
func (api *callAPI) SimulateV1(ctx context.Context, sim simulation, ref *gethrpc.BlockNumberOrHash) (blocks []simulatedBlock, err error) {
	h, err := api.chain.HeaderOf(ref)
	if err != nil {
		return nil, err
	}
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	err = api.backend.WithState(ctx, h, func(st *state.StateDB) error {
		in, err := api.simulateBlocks(sim.BlockStateCalls)
		if err != nil {
			return err
		}
		if next := api.chain.AsNamed(ref, h); foreign.Seconds(next) > foreign.Seconds(h) && len(in) > 0 {
			in[0].Block = atTime(in[0].Block, next.Time)
		}
		out, err := api.backend.Executor().Simulate(ctx, st, h, in, vm.SimulateOptions{
			GasCap: api.opts.CallGas, Timeout: api.opts.CallTimeout, Limits: api.backend.Limits(),
			Validate: sim.Validation, TraceTransfers: sim.TraceTransfers, BaseFee: api.backend.BaseFeeAfter,
		})
		if err != nil {
			return simulationError(err)
		}
		blocks = make([]simulatedBlock, len(out))
		for i := range out {
			blocks[i] = newSimulatedBlock(&out[i], sim.ReturnFullTransactions, api.chain.Forms)
		}
		return nil
	})
	return blocks, err
}

// atTime returns overrides with a time, unless they already set a time or a number.
func atTime(overrides *vm.BlockOverrides, seconds uint64) *vm.BlockOverrides {
	var with vm.BlockOverrides
	if overrides != nil {
		with = *overrides
	}
	if with.Time == nil && with.Number == nil {
		with.Time = (*hexutil.Uint64)(&seconds)
	}
	return &with
}

// simulateBlocks converts the arguments to the form of package vm.
func (n *node) simulateBlocks(blocks []simulationBlock) ([]vm.SimulateBlock, error) {
	chainID := (*hexutil.Big)(n.backend.ChainConfig().ChainID)
	in := make([]vm.SimulateBlock, len(blocks))
	for i, b := range blocks {
		in[i] = vm.SimulateBlock{Block: b.BlockOverrides, State: b.StateOverrides, Calls: make([]vm.SimulateCall, len(b.Calls))}
		for j := range b.Calls {
			args := &b.Calls[j]
			if len(args.BlobVersionedHashes) == 0 {
				args.MaxFeePerBlobGas = nil // without effect, and in the published exchanges
			}
			if err := args.Check(chainID); err != nil {
				return nil, err
			}
			in[i].Calls[j] = vm.SimulateCall{CallMsg: args.Message(), Nonce: (*uint64)(args.Nonce), GasLimit: (*uint64)(args.Gas)}
		}
	}
	return in, nil
}

func newSimulatedBlock(b *vm.SimulatedBlock, full bool, forms *ethjson.Forms) simulatedBlock {
	j := simulatedBlock{Block: forms.DetachedBlock(b.Block, full), Calls: make([]simulatedCall, len(b.Calls))}
	if objects, ok := j.Transactions.([]*ethjson.Transaction); ok {
		for i, tx := range objects {
			tx.From = b.Senders[i] // the transaction has no signature
		}
	}
	for i, c := range b.Calls {
		j.Calls[i] = simulatedCall{
			ReturnData: c.ReturnData, Logs: ethjson.NotNil(c.Logs), GasUsed: hexutil.Uint64(c.GasUsed), MaxUsedGas: hexutil.Uint64(c.MaxUsedGas),
			Status: hexutil.Uint64(types.ReceiptStatusSuccessful), Error: newSimulatedError(c.Err),
		}
		if c.Err != nil {
			j.Calls[i].Status = hexutil.Uint64(types.ReceiptStatusFailed)
		}
	}
	return j
}

func newSimulatedError(err error) *simulatedError {
	switch revert, reverted := errors.AsType[*vm.RevertError](err); {
	case err == nil:
		return nil
	case reverted:
		data, _ := revert.ErrorData().(string)
		return &simulatedError{Message: err.Error(), Code: revert.ErrorCode(), Data: data}
	default:
		return &simulatedError{Message: err.Error(), Code: codeExecutionFailed}
	}
}

// simulationError adds the code to an error that ends a simulation.
func simulationError(err error) error {
	for _, known := range []struct {
		err  error
		code int
	}{
		{vm.ErrSimulationEmpty, jsonrpc.CodeInvalidParams},
		{vm.ErrSimulatedDifficulty, jsonrpc.CodeInvalidParams},
		{vm.ErrSimulationTooLarge, codeSimulationLimit},
		{vm.ErrSimulatedNumberOrder, codeNumberOrder},
		{vm.ErrSimulatedTimeOrder, codeTimeOrder},
		{vm.ErrSimulatedGasLimit, codeBlockGasLimit},
		{vm.ErrAborted, codeExecutionTimeout},
		{core.ErrNonceTooHigh, codeNonceTooHigh},
		{core.ErrNonceTooLow, codeNonceTooLow},
		{core.ErrSenderNoEOA, codeSenderNotEOA},
		{core.ErrFeeCapVeryHigh, jsonrpc.CodeInvalidParams},
		{core.ErrTipVeryHigh, jsonrpc.CodeInvalidParams},
		{core.ErrTipAboveFeeCap, jsonrpc.CodeInvalidParams},
		{core.ErrFeeCapTooLow, codeFeeCapTooLow},
		{core.ErrInsufficientFunds, codeInsufficientFunds},
		{core.ErrInsufficientFundsForTransfer, codeInsufficientFunds},
		{core.ErrIntrinsicGas, codeIntrinsicGas},
		{gethvm.ErrMaxInitCodeSizeExceeded, codeInitCodeTooLarge},
		{vm.ErrSendNotPermitted, ethjson.CodeTransactionRejected},
		{vm.ErrJudgeRefused, ethjson.CodeTransactionRejected},
		{vm.ErrDeployNotPermitted, ethjson.CodeTransactionRejected},
	} {
		if errors.Is(err, known.err) {
			return &jsonrpc.Error{Code: known.code, Message: err.Error()}
		}
	}
	if errors.As(err, new(*vm.InvalidCallError)) {
		return &jsonrpc.Error{Code: jsonrpc.CodeInternal, Message: err.Error()}
	}
	return err
}
