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
	codeSyncTimeout = 4    // EIP-7966: not included in time; data holds the transaction hash
	codePruned      = 4444 // existed, but this node has deleted it

	codeNotSupported = -32004 // EIP-1474: a development chain knows the method, and refuses it

	// Block access lists (EIP-7928) do not exist before the fork that introduces them.
	codeNoBlockAccessList = 4445
)

// The codes of eth_simulateV1.
const (
	codeTransactionRejected = -32003 // EIP-1474
	codeExecutionFailed     = -32015 // the EVM stopped a call, other than by REVERT
	codeExecutionTimeout    = -32016
	codeNonceTooLow         = -38010
	codeNonceTooHigh        = -38011
	codeFeeCapTooLow        = -38012
	codeIntrinsicGas        = -38013
	codeInsufficientFunds   = -38014
	codeBlockGasLimit       = -38015
	codeNumberOrder         = -38020
	codeTimeOrder           = -38021
	codeSenderNotEOA        = -38024
	codeInitCodeTooLarge    = -38025
	codeSimulationLimit     = -38026
)

// ErrUnknownAccount: the node has no key for the account. The text is go-ethereum's.
var ErrUnknownAccount = errors.New("unknown account")

// The texts are go-ethereum's, because tools compare them.
var (
	errHeaderNotFound       = errors.New("header not found")
	errHeaderOfHashNotFound = errors.New("header for hash not found")
	errUnknownBlock         = errors.New("unknown block")
	errFilterNotFound       = errors.New("filter not found")
	errInvalidBlockRange    = &jsonrpc.Error{Code: jsonrpc.CodeInvalidParams, Message: "invalid block range params"}
	errRangeIntoFuture      = &jsonrpc.Error{Code: jsonrpc.CodeInvalidParams, Message: "block range extends beyond current head block"}
	errPendingLogs          = &jsonrpc.Error{Code: jsonrpc.CodeInvalidParams, Message: "pending logs are not supported"}
	errNoBlockAccessList    = &jsonrpc.Error{Code: codeNoBlockAccessList, Message: "Block access list not available for pre-Amsterdam blocks"}
	errTooManyCriteria      = &jsonrpc.Error{Code: jsonrpc.CodeInvalidParams, Message: "exceed max addresses or topics per search position"}
)

func invalidParams(format string, args ...any) error {
	return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, format, args...)
}

func limitExceeded(format string, args ...any) error {
	return jsonrpc.Errorf(jsonrpc.CodeLimitExceeded, format, args...)
}

func syncTimeoutError(hash common.Hash, timeout time.Duration) *jsonrpc.Error {
	return &jsonrpc.Error{
		Code:    codeSyncTimeout,
		Message: fmt.Sprintf("The transaction was added to the transaction pool but wasn't processed in %v", timeout),
		Data:    hash.Hex(),
	}
}
