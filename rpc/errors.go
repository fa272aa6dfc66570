package rpc

import (
	"errors"
	"fmt"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"ledgerd/rpc/jsonrpc"
)

// The error codes of this package's methods, besides the codes of package jsonrpc. vm.RevertError
// has code 3 for a reverted execution.
const (
	codeSyncTimeout = 4 // EIP-7966: not included in time; data holds the transaction hash

	// Block access lists (EIP-7928) do not exist before the fork that introduces them.
	codeNoBlockAccessList = 4445
)

// The codes of eth_simulateV1.
const (
	codeExecutionFailed   = -32015 // the EVM stopped a call, other than by REVERT
	codeExecutionTimeout  = -32016
	codeNonceTooLow       = -38010
	codeNonceTooHigh      = -38011
	codeFeeCapTooLow      = -38012
	codeIntrinsicGas      = -38013
	codeInsufficientFunds = -38014
	codeBlockGasLimit     = -38015
	codeNumberOrder       = -38020
	codeTimeOrder         = -38021
	codeSenderNotEOA      = -38024
	codeInitCodeTooLarge  = -38025
	codeSimulationLimit   = -38026
)

// ErrUnknownAccount: the node has no key for the account. The text is go-ethereum's.
var ErrUnknownAccount = errors.New("unknown account")

// The text is go-ethereum's, because tools compare it.
var errNoBlockAccessList = &jsonrpc.Error{Code: codeNoBlockAccessList, Message: "Block access list not available for pre-Amsterdam blocks"}

func syncTimeoutError(hash common.Hash, timeout time.Duration) *jsonrpc.Error {
	return &jsonrpc.Error{
		Code:    codeSyncTimeout,
		Message: fmt.Sprintf("The transaction was added to the transaction pool but wasn't processed in %v", timeout),
		Data:    hash.Hex(),
	}
}
