package protocol

import (
	"encoding/json"
	"fmt"

	"github.com/ethereum/go-ethereum/common/hexutil"
)

// The types of messages.
const (
	TypeSubscribe  = "subscribe"  // client: the first message
	TypeCredit     = "credit"     // client: may receive more events
	TypeSubscribed = "subscribed" // server: the answer to the first message
	TypeEvent      = "event"
	TypeProgress   = "progress"
	TypeError      = "error" // server: the last message
)

// Where a subscription without a cursor starts. It may also start at a block number, as a
// hexadecimal quantity.
const (
	StartEarliest = "earliest" // at block 0, or at the oldest block that the node has
	StartLatest   = "latest"   // after the head
)

// A Request is a client's first message, of type "subscribe". It asks for every event that matches
// any filter, from the cursor or Start on. Without both, the subscription starts after the head.
type Request struct {
	Type    string   `json:"type"`
	Filters []Filter `json:"filters"`
	Cursor  string   `json:"cursor,omitempty"`
	Start   string   `json:"start,omitempty"`
	Credit  uint64   `json:"credit"` // number of events that may be sent
}

// A Grant is a client's message of type "credit": the server may send that many more events.
type Grant struct {
	Type   string `json:"type"`
	Credit uint64 `json:"credit"`
}

// DecodeRequest decodes a client's first message and checks its form, but not the server's limits
// or the validity of the cursor. The error is an *Error.
func DecodeRequest(text []byte) (*Request, error) {
	q := new(Request)
	if err := unmarshalStrict(text, q); err != nil {
		return nil, Errorf(CodeInvalidRequest, "the request: %v", err)
	}
	if q.Type != TypeSubscribe {
		return nil, Errorf(CodeInvalidRequest, "the first message has type %q, want %q", q.Type, TypeSubscribe)
	}
	return q, q.Validate()
}

// Validate returns the first problem of q as an *Error.
func (q *Request) Validate() error {
	if len(q.Filters) == 0 {
		return Errorf(CodeInvalidRequest, "no filters: nothing is asked for")
	}
	for i := range q.Filters {
		if err := q.Filters[i].Validate(); err != nil {
			return err
		}
	}
	if q.Cursor != "" && q.Start != "" {
		return Errorf(CodeInvalidRequest, "cursor and start exclude each other")
	}
	if q.Cursor != "" {
		_, err := ParseCursor(q.Cursor)
		return err
	}
	_, _, err := q.StartBlock()
	return err
}

// StartBlock returns the block number in Start. latest means the block after the head.
func (q *Request) StartBlock() (number uint64, latest bool, err error) {
	switch q.Start {
	case "", StartLatest:
		return 0, true, nil
	case StartEarliest:
		return 0, false, nil
	}
	number, err = hexutil.DecodeUint64(q.Start)
	if err != nil {
		return 0, false, Errorf(CodeInvalidRequest, "start %q: want %q, %q or a block number in hexadecimal: %v", shorten(q.Start), StartEarliest, StartLatest, err)
	}
	return number, false, nil
}

// shorten limits a client's text within an error.
func shorten(s string) string {
	if len(s) > 80 {
		return s[:80] + "…"
	}
	return s
}

// DecodeGrant decodes any later message of a client. The error is an *Error.
func DecodeGrant(text []byte) (uint64, error) {
	var g Grant
	if err := unmarshalStrict(text, &g); err != nil {
		return 0, Errorf(CodeInvalidRequest, "a message: %v", err)
	}
	switch {
	case g.Type != TypeCredit:
		return 0, Errorf(CodeInvalidRequest, "a message has type %q, want %q: a connection has one subscription", shorten(g.Type), TypeCredit)
	case g.Credit == 0:
		return 0, Errorf(CodeInvalidRequest, "a message grants no credit")
	}
	return g.Credit, nil
}

// A Message is a message of the server. The type determines its fields; see schema.json.
type Message struct {
	Type    string          `json:"type"`
	Kind    Kind            `json:"kind,omitempty"`   // for an event
	Cursor  string          `json:"cursor,omitempty"` // position after this message
	Data    json.RawMessage `json:"data,omitempty"`   // for an event; as in JSON-RPC
	ChainID string          `json:"chainId,omitempty"`
	Head    string          `json:"head,omitempty"` // number of the newest block
	Live    *bool           `json:"live,omitempty"` // for progress: the head is reached
	Code    Code            `json:"code,omitempty"` // for an error
	Text    string          `json:"message,omitempty"`
}

// A Code tells a program how to react to an error.
type Code string

// The codes of errors.
const (
	CodeInvalidRequest Code = "invalid_request"      // permanent: the request is wrong
	CodeLimitExceeded  Code = "limit_exceeded"       // permanent: ask for less
	CodeInvalidCursor  Code = "cursor_invalid"       // not a cursor of a feed
	CodeOtherChain     Code = "cursor_other_chain"   // the cursor has another chain id
	CodeOtherHistory   Code = "cursor_other_history" // the chain restarted, or its log recovered
	CodeBeyondHead     Code = "cursor_beyond_head"   // this node does not have the block yet
	CodePruned         Code = "history_pruned"       // this node lacks the block
	CodeOverloaded     Code = "overloaded"           // too many clients, or old blocks are unavailable; retry later or elsewhere
	CodeInternal       Code = "internal"             // the node could not read its data
)

// Temporary reports whether the same request may succeed later, or on another node of the network.
func (c Code) Temporary() bool {
	return c == CodeBeyondHead || c == CodeOverloaded || c == CodeInternal
}

// An Error is the reason why a subscription ends or is refused.
type Error struct {
	Code    Code
	Message string
	Cursor  string // with CodePruned: the oldest cursor that the node can serve
}

// Errorf returns an Error.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return fmt.Sprintf("%s: %s", e.Code, e.Message) }
