package jsonrpc

import (
	"encoding/json"
	"errors"
	"fmt"

	"ledgerd/apps/kit/filestore"
)

// The error codes of JSON-RPC 2.0 §5.1. The codes above -32100 follow EIP-1474 and go-ethereum.
const (
	CodeParse            = -32700 // the request is not JSON
	CodeInvalidRequest   = -32600
	CodeMethodNotFound   = -32601
	CodeInvalidParams    = -32602
	CodeInternal         = -32603 // a panic, or a result that cannot be encoded
	CodeDefault          = -32000 // an error without a code of its own
	CodeNotFound         = -32001
	CodeTimeout          = -32002
	CodeResponseTooLarge = -32003
	CodeLimitExceeded    = -32005
	CodeUnauthorized     = 4100 // the client lacks a right (EIP-1193)
	CodePruned           = 4444 // the data existed, but this node has deleted it (EIP-4444)
)

// ErrStopping means that the server is stopping and starts no new work.
var ErrStopping = errors.New("the node is stopping")

// An Error is the error object of an answer. A method returns one to set the code, and a Client
// returns one if the server has refused a call.
type Error struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
	Data    any    `json:"data,omitempty"`
	// Busy marks a CodeLimitExceeded of which the request is not the cause. The metrics count it as failed.
	Busy bool `json:"-"`
}

// Busyf returns a CodeLimitExceeded that is Busy.
func Busyf(format string, args ...any) error {
	return &Error{Code: CodeLimitExceeded, Message: fmt.Sprintf(format, args...), Busy: true}
}

// Errorf returns an *Error without data.
func Errorf(code int, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return e.Message }

// ErrorCode returns e.Code. Errors of other types may have this method too, to set their code.
func (e *Error) ErrorCode() int { return e.Code }

// ErrorData returns e.Data. Errors of other types may have this method too, to add data.
func (e *Error) ErrorData() any { return e.Data }

// codeHistory gives the failed reads of old data their codes, for all methods. Clients such as viem repeat a call
// after CodeLimitExceeded, and not after CodeDefault.
func codeHistory(err error) error {
	switch {
	case errors.Is(err, filestore.ErrUnavailable):
		return Busyf("%v", err)
	case errors.Is(err, filestore.ErrPruned):
		return Errorf(CodePruned, "%v", err)
	}
	return err
}

// encodeError returns the error object of an answer. The code and data of a wrapped error do not
// count.
func encodeError(err error) []byte {
	object := Error{Code: CodeDefault, Message: err.Error()}
	if coded, ok := err.(interface{ ErrorCode() int }); ok {
		object.Code = coded.ErrorCode()
	}
	if data, ok := err.(interface{ ErrorData() any }); ok {
		object.Data = data.ErrorData()
	}
	encoded, _ := json.Marshal(object) // methods only add data that can be encoded
	return encoded
}
