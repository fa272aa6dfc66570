package ethjson

import (
	"errors"
	"fmt"

	"ledgerd/rpc/jsonrpc"
)

// CodeTransactionRejected is from EIP-1474. Package jsonrpc has the other codes that several packages use.
const CodeTransactionRejected = -32003

// The texts are go-ethereum's, because tools compare them.
var (
	ErrHeaderNotFound    = errors.New("header not found")
	ErrUnknownBlock      = errors.New("unknown block")
	ErrInvalidBlockRange = &jsonrpc.Error{Code: jsonrpc.CodeInvalidParams, Message: "invalid block range params"}
	ErrRangeIntoFuture   = &jsonrpc.Error{Code: jsonrpc.CodeInvalidParams, Message: "block range extends beyond current head block"}
	ErrPendingLogs       = &jsonrpc.Error{Code: jsonrpc.CodeInvalidParams, Message: "pending logs are not supported"}
	ErrTooManyCriteria   = &jsonrpc.Error{Code: jsonrpc.CodeInvalidParams, Message: "exceed max addresses or topics per search position"}
)

// InvalidParams returns an error with the code -32602.
func InvalidParams(format string, args ...any) error {
	return jsonrpc.Errorf(jsonrpc.CodeInvalidParams, format, args...)
}

// LimitExceeded returns the error for a request that exceeds a limit of the node.
func LimitExceeded(format string, args ...any) error {
	return jsonrpc.Errorf(jsonrpc.CodeLimitExceeded, format, args...)
}

// TryRange is the error for a query that is too large. Indexers parse this form to find a smaller
// range.
func TryRange(message string, from, to uint64) error {
	return &jsonrpc.Error{
		Code:    jsonrpc.CodeLimitExceeded,
		Message: fmt.Sprintf("%s. Try with this block range [%#x, %#x].", message, from, to),
		Data:    map[string]string{"from": fmt.Sprintf("%#x", from), "to": fmt.Sprintf("%#x", to)},
	}
}
