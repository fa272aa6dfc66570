package dev

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"regexp"
	"strings"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"

	"ledgerd/rpc"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/registry"
	"ledgerd/vm"
)

// This file gives the errors of a development chain the codes, texts and data of Anvil 1.7 and of
// Hardhat Network 2.29 and 3.18. Errors without a counterpart stay as they are.

// A halt is the end of an execution that has failed.
type halt struct {
	err    error  // of go-ethereum's EVM
	output []byte // of a revert
}

// haltOf returns nil if err is not from the execution of a call or an estimate.
func haltOf(err error) *halt {
	if reverted, ok := errors.AsType[*vm.RevertError](err); ok {
		return &halt{gethvm.ErrExecutionReverted, reverted.Data()}
	}
	switch {
	case err == nil:
	case isOverAllowance(err):
		return &halt{err: gethvm.ErrOutOfGas}
	case codeOfHalt(err) != gethvm.VMErrorCodeUnknown:
		return &halt{err: err}
	}
	return nil
}

// isOverAllowance reports whether an estimate has run out of gas. go-ethereum has no sentinel for that.
func isOverAllowance(err error) bool {
	return strings.HasPrefix(err.Error(), "gas required exceeds allowance")
}

func codeOfHalt(err error) int {
	coded, _ := errors.AsType[*gethvm.VMError](gethvm.VMErrorFromErr(err))
	return coded.ErrorCode()
}

// anvilHalts are Anvil's names of the EVM's errors.
var anvilHalts = map[int]string{
	gethvm.VMErrorCodeOutOfGas:                 "OutOfGas",
	gethvm.VMErrorCodeCodeStoreOutOfGas:        "OutOfGas",
	gethvm.VMErrorCodeInvalidOpCode:            "OpcodeNotFound",
	gethvm.VMErrorCodeInvalidJump:              "InvalidJump",
	gethvm.VMErrorCodeStackUnderflow:           "StackUnderflow",
	gethvm.VMErrorCodeStackOverflow:            "StackOverflow",
	gethvm.VMErrorCodeMaxCodeSizeExceeded:      "CreateContractSizeLimit",
	gethvm.VMErrorCodeInvalidCode:              "CreateContractStartingWithEF",
	gethvm.VMErrorCodeContractAddressCollision: "CreateCollision",
	gethvm.VMErrorCodeReturnDataOutOfBounds:    "OutOfOffset",
}

// anvilRefusals are Anvil's forms of the reasons why a transaction or a call cannot begin.
var anvilRefusals = []struct {
	err  error
	code int
	text string
}{
	{core.ErrNonceTooLow, ethjson.CodeTransactionRejected, "nonce too low"},
	{core.ErrInsufficientFunds, ethjson.CodeTransactionRejected, "Insufficient funds for gas * price + value"},
	{core.ErrInsufficientFundsForTransfer, ethjson.CodeTransactionRejected, "Insufficient funds for gas * price + value"},
	{core.ErrFeeCapTooLow, ethjson.CodeTransactionRejected, "max fee per gas less than block base fee"},
	{txpool.ErrAlreadyKnown, ethjson.CodeTransactionRejected, "transaction already imported"},
	{txpool.ErrReplaceUnderpriced, ethjson.CodeTransactionRejected, "replacement transaction underpriced"},
	{types.ErrInvalidChainId, ethjson.CodeTransactionRejected, "invalid chain id for signer"},
	{core.ErrIntrinsicGas, jsonrpc.CodeDefault, "intrinsic gas too low"},
	{txpool.ErrGasLimit, jsonrpc.CodeDefault, "intrinsic gas too high -- tx.gas_limit > env.block.gas_limit"},
	{rpc.ErrUnknownAccount, jsonrpc.CodeInvalidParams, "No Signer available"},
}

// anvilError returns Anvil's form of the error of a request with these parameters. err may be nil.
func (d *development) anvilError(params []json.RawMessage, err error) error {
	if err == nil {
		return nil
	}
	for _, r := range anvilRefusals {
		if errors.Is(err, r.err) {
			return &jsonrpc.Error{Code: r.code, Message: r.text}
		}
	}
	if asked, ok := missingBlock(params, err); ok {
		return ethjson.InvalidParams("BlockOutOfRangeError: block height is %d but requested was %d", d.backend.CurrentHeader().Number, asked)
	}
	switch name := anvilHalts[codeOfHalt(err)]; {
	case isOverAllowance(err):
		return jsonrpc.Errorf(ethjson.CodeTransactionRejected, "Out of gas: gas required exceeds allowance: %s", digits.FindString(err.Error()))
	case strings.HasSuffix(err.Error(), "invalid opcode: INVALID"):
		return jsonrpc.Errorf(jsonrpc.CodeInternal, "EVM error InvalidFEOpcode")
	case name != "":
		return jsonrpc.Errorf(jsonrpc.CodeInternal, "EVM error %s", name)
	}
	return err
}

var digits = regexp.MustCompile(`[0-9]+`)

// missingBlock returns the number of the block that a request has named in vain: its last parameter
// that is a number.
func missingBlock(params []json.RawMessage, err error) (asked hexutil.Uint64, ok bool) {
	for i := len(params) - 1; i >= 0 && !ok && errors.Is(err, ethjson.ErrHeaderNotFound); i-- {
		ok = json.Unmarshal(params[i], &asked) == nil
	}
	return asked, ok
}

// hardhatData is the data of an error of Hardhat Network.
type hardhatData struct {
	Message string         `json:"message"`
	TxHash  *common.Hash   `json:"txHash,omitempty"` // of the transaction that has failed in its block
	Data    *hexutil.Bytes `json:"data,omitempty"`   // the output of the execution
}

// refusal returns an error with Hardhat's usual code.
func refusal(format string, args ...any) error {
	return jsonrpc.Errorf(jsonrpc.CodeDefault, format, args...)
}

// hardhatError returns Hardhat's form of the error of a request with these parameters.
func (d *development) hardhatError(ctx context.Context, params []json.RawMessage, err error) error {
	if h := haltOf(err); h != nil {
		return h.forHardhat(ctx, d.opts.Contracts, nil)
	}
	if asked, ok := missingBlock(params, err); ok {
		err = refusal("Received invalid block tag %d. Latest block number is %d", asked, d.backend.CurrentHeader().Number)
	} else if errors.Is(err, rpc.ErrUnknownAccount) {
		err = refusal("Unknown account %s", senderIn(params))
	}
	form := jsonrpc.Error{Code: jsonrpc.CodeDefault, Message: err.Error()}
	if coded, ok := errors.AsType[*jsonrpc.Error](err); ok {
		form.Code, form.Data = coded.Code, coded.Data
	}
	if form.Data == nil {
		form.Data = hardhatData{Message: form.Message}
	}
	return &form
}

// senderIn returns the account for which a request is to be signed.
func senderIn(params []json.RawMessage) (account common.Address) {
	for _, p := range params {
		var args ethjson.CallArgs
		if json.Unmarshal(p, &account) == nil {
			break
		} else if json.Unmarshal(p, &args) == nil {
			return args.Sender()
		}
	}
	return account
}

// hardhatRefusal returns Hardhat's text for the pool's reason to refuse a transaction.
func (d *development) hardhatRefusal(ctx context.Context, from common.Address, tx *types.Transaction, err error) error {
	switch {
	case errors.Is(err, txpool.ErrAlreadyKnown):
		return refusal("Known transaction: %v", tx.Hash())
	case errors.Is(err, core.ErrNonceTooLow):
		var nonce uint64
		_ = d.chain.Read(ctx, nil, func(st *state.StateDB) { nonce = st.GetNonce(from) }) // the pool has just read it
		return refusal("Transaction nonce too low. Expected nonce to be at least %d but got %d.", nonce, tx.Nonce())
	case errors.Is(err, core.ErrInsufficientFunds):
		var balance *big.Int
		_ = d.chain.Read(ctx, nil, func(st *state.StateDB) { balance = st.GetBalance(from).ToBig() }) // the pool has just read it
		return refusal("Sender doesn't have enough funds to send tx. The max upfront cost is: %v and the sender's balance is: %v.", tx.Cost(), balance)
	case errors.Is(err, core.ErrIntrinsicGas):
		numbers := digits.FindAllString(err.Error(), -1) // "…: gas 16, minimum needed 21000"
		return refusal("Transaction requires at least %s gas but got %d", numbers[len(numbers)-1], tx.Gas())
	case errors.Is(err, txpool.ErrGasLimit):
		return refusal("Transaction gas limit is %d and exceeds block gas limit of %d", tx.Gas(), d.backend.NextParameters().GasLimit)
	case errors.Is(err, core.ErrFeeCapTooLow) && tx.Type() <= types.AccessListTxType:
		return refusal("Transaction gasPrice (%v) is too low for the next block, which has a baseFeePerGas of %v", tx.GasPrice(), d.backend.BaseFee())
	case errors.Is(err, core.ErrFeeCapTooLow):
		return refusal("Transaction maxFeePerGas (%v) is too low for the next block, which has a baseFeePerGas of %v", tx.GasFeeCap(), d.backend.BaseFee())
	case errors.Is(err, txpool.ErrReplaceUnderpriced):
		return refusal("Replacement transaction underpriced. Both fees must be 10%% higher to replace the existing transaction with nonce %d.", tx.Nonce())
	}
	return err
}

// forHardhat returns the error of a call, or of the transaction with a hash. Hardhat 3 has its own form.
func (h *halt) forHardhat(ctx context.Context, known *registry.Registry, hash *common.Hash) error {
	output := append(hexutil.Bytes{}, h.output...)
	code, text := jsonrpc.CodeInternal, "Error: "+h.describe(known)
	switch halted := codeOfHalt(h.err); {
	case halted == gethvm.VMErrorCodeOutOfGas || halted == gethvm.VMErrorCodeCodeStoreOutOfGas:
		code, text = jsonrpc.CodeDefault, "Transaction ran out of gas"
	case strings.HasPrefix(jsonrpc.CallerOf(ctx).Agent, "Hardhat 3"):
		return &jsonrpc.Error{Code: new(vm.RevertError).ErrorCode(), Message: h.describe(known), Data: output}
	}
	return &jsonrpc.Error{Code: code, Message: text, Data: hardhatData{text, hash, &output}}
}

// panicSelector begins Solidity's Panic(uint256).
var panicSelector = []byte{0x4e, 0x48, 0x7b, 0x71}

// hardhatPanics are Hardhat's descriptions of Solidity's panic codes.
var hardhatPanics = map[string]string{
	"1":  "Assertion error",
	"11": "Arithmetic operation overflowed outside of an unchecked block",
	"12": "Division or modulo division by zero",
	"21": "Tried to convert a value into an enum, but the value was too big or negative",
	"22": "Incorrectly encoded storage byte array",
	"31": ".pop() was called on an empty array",
	"32": "Array accessed at an out-of-bounds or negative index",
	"41": "Too much memory was allocated, or an array was created that is too large",
	"51": "Called a zero-initialized variable of internal function type",
}

// describe returns Hardhat's text, without a stack trace. known may be nil.
func (h *halt) describe(known *registry.Registry) string {
	const exception = "VM Exception while processing transaction: "
	reason, undecoded := abi.UnpackRevert(h.output)
	switch halted := codeOfHalt(h.err); {
	case halted == gethvm.VMErrorCodeInvalidOpCode:
		return exception + "invalid opcode"
	case halted == gethvm.VMErrorCodeMaxCodeSizeExceeded:
		return "Transaction reverted: trying to deploy a contract whose code is too large"
	case len(h.output) == 0 || halted != gethvm.VMErrorCodeExecutionReverted:
		return "Transaction reverted without a reason string"
	case undecoded != nil:
		if text, ok := customError(known, h.output); ok {
			return exception + "reverted with custom error '" + text + "'"
		}
		return exception + fmt.Sprintf("reverted with an unrecognized custom error (return data: %#x)", h.output)
	case bytes.HasPrefix(h.output, panicSelector):
		code := new(big.Int).SetBytes(h.output[4:36]).Text(16)
		if text, known := hardhatPanics[code]; known {
			return exception + fmt.Sprintf("reverted with panic code 0x%s (%s)", code, text)
		}
		return exception + "reverted with unknown panic code 0x" + code
	}
	return exception + "reverted with reason string '" + reason + "'"
}

// customError returns the name and the arguments of an error that any known contract declares,
// because a contract passes on the errors of its callees.
func customError(known *registry.Registry, output []byte) (text string, ok bool) {
	if known == nil || len(output) < 4 {
		return "", false
	}
	for _, signature := range known.Signatures(output[:4]) {
		declared, err := registry.ParseSignature(signature)
		if err != nil {
			continue
		}
		values, err := declared.Inputs.Unpack(output[4:])
		if err != nil {
			continue
		}
		texts := make([]string, len(values))
		for i, v := range values {
			texts[i] = hardhatValue(&declared.Inputs[i].Type, reflect.ValueOf(v))
		}
		return declared.Name + "(" + strings.Join(texts, ", ") + ")", true
	}
	return "", false
}

// hardhatValue prints an argument of an error as Hardhat does.
func hardhatValue(t *abi.Type, v reflect.Value) string {
	var parts []string
	switch t.T {
	case abi.StringTy, abi.AddressTy:
		return fmt.Sprintf(`"%v"`, v)
	case abi.BytesTy, abi.FixedBytesTy, abi.FunctionTy:
		return fmt.Sprintf(`"0x%x"`, v.Interface())
	case abi.SliceTy, abi.ArrayTy:
		for i := range v.Len() {
			parts = append(parts, hardhatValue(t.Elem, v.Index(i)))
		}
	case abi.TupleTy:
		for i, field := range t.TupleElems {
			parts = append(parts, hardhatValue(field, v.Field(i)))
		}
	default:
		return fmt.Sprint(v)
	}
	return "[" + strings.Join(parts, ", ") + "]"
}
