package rpc

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"runtime/debug"

	gethrpc "github.com/ethereum/go-ethereum/rpc"
)

// Plain requests are answered here: on the goroutine of their connection, or, if they came by
// websocket, on one of their own. A plain request is a call, or a batch of calls, of existing methods
// with valid arguments: nearly everything that wallets and tools send. go-ethereum's server answers
// the rest (notifications, subscriptions and whatever is invalid). It starts a goroutine and several
// contexts for each request, which cost more than most calls themselves. The answers are the same,
// byte for byte.

// plainCall is a call that was understood completely.
type plainCall struct {
	id   json.RawMessage
	name string
	run  invocation
}

// plainRequest is a call, or a batch of calls. There is at least one.
type plainRequest struct {
	calls []plainCall
	batch bool
}

// redirect renames rpc.discover and the calls for the upstream of a fork. Call it before plain.
func (s *Server) redirect(message []byte) []byte { return s.toUpstream(renameDiscover(message)) }

// plain parses a request. ok is false if go-ethereum's server has to answer it.
func (s *Server) plain(body []byte) (r plainRequest, ok bool) {
	if !json.Valid(body) {
		return r, false
	}
	messages := items(body, '[')
	if r.batch = len(messages) > 0; !r.batch {
		messages = []json.RawMessage{body}
	}
	if len(messages) > s.opts.MaxBatchItems {
		return r, false
	}
	r.calls = make([]plainCall, len(messages))
	for i, message := range messages {
		if r.calls[i], ok = s.plainCall(message); !ok {
			return r, false
		}
	}
	return r, true
}

// plainCall parses a valid JSON value.
func (s *Server) plainCall(message json.RawMessage) (c plainCall, ok bool) {
	var key, version string
	var params json.RawMessage
	odd := false
	for i, item := range items(message, '{') {
		switch {
		case i%2 == 0:
			key = string(item)
		case key == `"jsonrpc"`:
			version = string(item)
		case key == `"id"`:
			c.id = item
		case key == `"method"`:
			c.name = string(bytes.Trim(item, `"`))
		case key == `"params"`:
			params = item
		case bytes.ContainsRune([]byte(key), '\\'):
			odd = true // may be one of the keys above
		}
	}
	bind := s.methods[c.name]
	if odd || version != `"2.0"` || len(c.id) == 0 || c.id[0] == '{' || c.id[0] == '[' || bind == nil {
		return c, false
	}
	if len(params) > 0 && params[0] != '[' && !bytes.Equal(params, null) {
		return c, false
	}
	args := arguments{rest: items(params, '[')}
	c.run = bind(&args)
	return c, !args.invalid && len(args.rest) == 0
}

// items returns the elements of a valid JSON array, or the keys and values of an object in turn. It
// returns nothing if the value does not begin with open.
func items(value []byte, open byte) (all []json.RawMessage) {
	value = bytes.TrimSpace(value)
	if len(value) == 0 || value[0] != open {
		return nil
	}
	depth, quoted, escaped, start := 0, false, false, 1
	for i, c := range value {
		switch {
		case escaped:
			escaped = false
		case quoted:
			escaped, quoted = c == '\\', c != '"'
		case c == '"':
			quoted = true
		case c == '{' || c == '[':
			depth++
		case depth == 1 && (c == ',' || c == ':' || c == '}' || c == ']'):
			if item := bytes.TrimSpace(value[start:i]); len(item) > 0 {
				all = append(all, item)
			}
			start = i + 1
			fallthrough
		default:
			if c == '}' || c == ']' {
				depth--
			}
		}
	}
	return all
}

var null = []byte("null")

// call returns the encoded result. A panic of the method becomes an error.
func (s *Server) call(ctx context.Context, c plainCall) (result []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.opts.Logger.Error("RPC method crashed", "method", c.name, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			err = &codedError{code: codeInternal, message: "method handler crashed"}
		}
	}()
	value, err := c.run(ctx)
	if err != nil {
		return nil, err
	}
	if m, ok := value.(json.Marshaler); ok {
		result, err = m.MarshalJSON()
	} else {
		result, err = json.Marshal(value)
	}
	if err != nil {
		err = &codedError{code: codeInternal, message: err.Error()}
	}
	return result, err
}

// encodeError returns the error object of an answer. An error has a code and data if its own type
// has them; a wrapped error's do not count.
func encodeError(err error) []byte {
	object := struct {
		Code    int    `json:"code"`
		Message string `json:"message"`
		Data    any    `json:"data,omitempty"`
	}{codeDefault, err.Error(), nil}
	if coded, ok := err.(gethrpc.Error); ok { //nolint:errorlint // as go-ethereum's server does
		object.Code = coded.ErrorCode()
	}
	if data, ok := err.(gethrpc.DataError); ok { //nolint:errorlint // as above
		object.Data = data.ErrorData()
	}
	encoded, _ := json.Marshal(object)
	return encoded
}
