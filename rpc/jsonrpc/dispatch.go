package jsonrpc

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"runtime/debug"
	"strings"
)

const (
	maxMethodName = 2048 // bytes; errors repeat the name
	maxParams     = 64   // more than any method has
)

var (
	null = json.RawMessage("null")

	errParse          = &Error{Code: CodeParse, Message: "parse error"}
	errInvalidRequest = &Error{Code: CodeInvalidRequest, Message: "invalid request"}
	errEmptyBatch     = &Error{Code: CodeInvalidRequest, Message: "empty batch"}
	errBatchTooLarge  = &Error{Code: CodeInvalidRequest, Message: "batch too large"}
	errParamsNoArray  = &Error{Code: CodeInvalidParams, Message: "non-array args"}
)

// A request is the body of an HTTP request, or a message of a websocket.
type request struct {
	calls []call
	batch bool
	// subscribed are the subscriptions that the calls have made. The websocket runs them after it
	// has sent the answer (invariant 1), with its own context.
	subscribed []func(context.Context)
}

// A call is one element of a request. Its slices point into the request's bytes.
type call struct {
	id      json.RawMessage // nil: a notification, which gets no answer
	method  string
	params  json.RawMessage
	invalid error // the answer, if the element is not a valid call
}

// refused returns a request whose only answer is err.
func refused(err error) *request { return &request{calls: []call{{id: null, invalid: err}}} }

// valid is json.Valid, which calls a function for each byte. Most bytes of a request are the digits
// of strings that begin with 0x, so valid leaves those out. They cannot change the result: after "0x
// the text is either within a string, or invalid already.
func valid(message []byte) bool {
	short := make([]byte, 0, 256)
	for prefix := []byte(`"0x`); ; {
		i := bytes.Index(message, prefix)
		if i < 0 && len(short) == 0 {
			return json.Valid(message)
		} else if i < 0 {
			return json.Valid(append(short, message...))
		}
		i += len(prefix)
		short = append(short, message[:i]...)
		for i < len(message) && hexDigit[message[i]] {
			i++
		}
		message = message[i:]
	}
}

var hexDigit = func() (is [256]bool) {
	for _, c := range "0123456789abcdefABCDEF" {
		is[c] = true
	}
	return is
}()

// parse splits valid JSON into calls. It scans the bytes itself, because decoding them with
// encoding/json would cost more than most calls.
func (s *Server) parse(message []byte) *request {
	r := &request{batch: opens(message, '[')}
	if !r.batch {
		r.add(message)
		return r
	}
	count := 0
	for element := range items(message, '[') {
		if count++; count > s.opts.MaxBatchItems {
			return &request{batch: true, calls: []call{{id: firstID(message), invalid: errBatchTooLarge}}}
		}
		r.add(element)
	}
	if count == 0 {
		return refused(errEmptyBatch)
	}
	return r
}

func (r *request) add(element []byte) {
	if c, ok := parseCall(element); ok {
		r.calls = append(r.calls, c)
	}
}

// firstID returns the id of the first valid call in a batch. An error of the whole batch carries
// this id, because clients ignore answers with unknown ids.
func firstID(batch []byte) json.RawMessage {
	for element := range items(batch, '[') {
		if c, ok := parseCall(element); ok && c.invalid == nil && c.id != nil {
			return c.id
		}
	}
	return null
}

// parseCall parses a valid JSON value. ok is false for a response, which the server ignores.
func parseCall(element []byte) (c call, ok bool) {
	var key, version []byte
	responds := false
	for item := range items(element, '{') {
		if key == nil {
			key = item
			continue
		}
		switch string(unquote(key)) {
		case "jsonrpc":
			version = unquote(item)
		case "id":
			c.id = item
		case "method":
			c.method = string(unquote(item))
		case "params":
			c.params = item
		case "result", "error":
			responds = true
		}
		key = nil
	}
	current := string(version) == "2.0"
	hasID := c.id != nil && c.id[0] != '{' && c.id[0] != '['
	switch {
	case current && c.method != "" && (hasID || c.id == nil):
		return c, true
	case current && hasID && responds && c.params == nil:
		return c, false
	case !hasID:
		c.id = null
	}
	c.invalid = errInvalidRequest
	return c, true
}

// unquote returns the content of a valid JSON string, and nil for other values.
func unquote(value []byte) []byte {
	switch {
	case value[0] != '"':
		return nil
	case bytes.IndexByte(value, '\\') < 0:
		return value[1 : len(value)-1]
	}
	var text string
	_ = json.Unmarshal(value, &text) // the value is valid
	return []byte(text)
}

func opens(value []byte, open byte) bool {
	value = bytes.TrimSpace(value)
	return len(value) > 0 && value[0] == open
}

// items yields the elements of a valid JSON array, or the keys and values of an object in turn. It
// yields nothing if the value does not begin with open.
func items(value []byte, open byte) iter.Seq[json.RawMessage] {
	return func(yield func(json.RawMessage) bool) {
		if !opens(value, open) {
			return
		}
		for rest := bytes.TrimSpace(value)[1:]; len(rest) > 0; {
			end := itemEnd(rest)
			if item := bytes.TrimSpace(rest[:end]); len(item) > 0 && !yield(item) {
				return
			}
			rest = rest[end+1:]
		}
	}
}

// itemEnd returns the index of the comma, colon or closing bracket after the first value in rest.
func itemEnd(rest []byte) int {
	for i, depth := 0, 0; ; i++ {
		switch rest[i] {
		case '"':
			i += stringEnd(rest[i:])
		case '{', '[':
			depth++
		case '}', ']':
			if depth--; depth < 0 {
				return i
			}
		case ',', ':':
			if depth == 0 {
				return i
			}
		}
	}
}

// stringEnd returns the index of the closing quote of the valid string with which text begins.
func stringEnd(text []byte) int {
	end := 1 + bytes.IndexByte(text[1:], '"')
	if text[end-1] != '\\' {
		return end
	}
	for end = 1; text[end] != '"'; end++ {
		if text[end] == '\\' {
			end++
		}
	}
	return end
}

// positional returns a call's parameters, at most maxParams. ok is false if they are not an array.
func (c call) positional() (params []json.RawMessage, ok bool) {
	for p := range items(c.params, '[') {
		if params = append(params, p); len(params) == maxParams {
			break
		}
	}
	return params, c.params == nil || c.params[0] == '[' || bytes.Equal(c.params, null)
}

// call returns the encoded result of a call. A panic becomes an error (invariant 2).
func (s *Server) call(ctx context.Context, r *request, c call) (result []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.opts.Logger.Error("RPC method crashed", "method", c.method, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			err = Errorf(CodeInternal, "method handler crashed")
		}
	}()
	value, err := s.dispatch(ctx, r, c)
	if err != nil {
		return nil, codeHistory(err)
	}
	if result = s.encode(value); result != nil {
		return result, nil
	}
	if m, ok := value.(json.Marshaler); ok { // json.Marshal would validate the result again
		result, err = m.MarshalJSON()
	} else {
		result, err = json.Marshal(value)
	}
	if err != nil {
		err = Errorf(CodeInternal, "%v", err)
	}
	return result, err
}

// dispatch finds and runs the method of a call.
func (s *Server) dispatch(ctx context.Context, r *request, c call) (any, error) {
	method := s.methods[c.method]
	switch {
	case c.invalid != nil:
		return nil, c.invalid
	case method != nil:
		if err := s.authorize(ctx, c.method); err != nil {
			return nil, err
		}
	case len(c.method) > maxMethodName:
		return nil, Errorf(CodeInvalidRequest, "method name too long: %d > %d", len(c.method), maxMethodName)
	case strings.HasSuffix(c.method, "_subscribe"):
		return s.subscribe(ctx, r, c)
	case strings.HasSuffix(c.method, "_unsubscribe"):
		method = Func1(unsubscribe)
	default:
		return nil, Errorf(CodeMethodNotFound, "the method %s does not exist/is not available", c.method)
	}
	params, ok := c.positional()
	if !ok {
		return nil, errParamsNoArray
	}
	if s.precondition != nil {
		if err := s.precondition(ctx, c.method, params); err != nil {
			return nil, err
		}
	}
	if s.hook != nil {
		return s.hook(ctx, c.method, params, method)
	}
	return method(ctx, params)
}
