package logapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
)

// Parts are the requests of one atomic commit, by application.
type Parts map[string]json.RawMessage

// UnmarshalJSON refuses a key that an object has twice, at any depth, and text that is not UTF-8.
// Otherwise the commit would silently lack the first value, or store other bytes.
func (p *Parts) UnmarshalJSON(raw []byte) error {
	if !bytes.HasPrefix(raw, []byte("{")) {
		return errors.New("want an object with a part for each application")
	}
	if err := jsontext.NewDecoder(bytes.NewReader(raw)).SkipValue(); err != nil {
		return fmt.Errorf("%.200v", err)
	}
	return json.Unmarshal(raw, (*map[string]json.RawMessage)(p))
}

// isEmpty reports whether a valid JSON value is null, "", [] or {}.
func isEmpty(value []byte) bool {
	inside := bytes.TrimSpace(bytes.Trim(value, "[]{}"))
	return len(inside) == 0 || string(value) == "null" || string(value) == `""`
}

// Committed is the answer of log_commit.
type Committed struct {
	LSN     Quantity                   `json:"lsn"`     // of the atomic entry
	Results map[string]json.RawMessage `json:"results"` // by application
}

// A Refusal is the data of an error of log_commit. No part has changed anything, except that a
// reverted transaction of the chain is in a block.
type Refusal struct {
	App   string    `json:"app"`   // whose part was refused; "": the commit as a whole
	LSN   *Quantity `json:"lsn"`   // of the entry with the refused parts; null: they are not in the log
	Class string    `json:"class"` // such as "conflict"; docs/json-rpc.md lists the classes
	// The milliseconds after which the same commit may succeed, if the application knows them.
	RetryAfter Quantity `json:"retryAfter,omitempty"`
	// What the application adds for programs, such as the hash of a transaction and the data of its revert.
	Facts map[string]any `json:"facts,omitempty"`
}

// refusalClasses has the class and the code of a refusal, by its first matching cause.
var refusalClasses = []struct {
	name   string
	code   int
	causes []error
}{
	{"conflict", jsonrpc.CodeDefault, []error{apps.ErrConflict}},
	{"busy", jsonrpc.CodeLimitExceeded, []error{apps.ErrFormerWriter}},
	{"denied", jsonrpc.CodeUnauthorized, []error{access.ErrDenied, access.ErrLogin, apps.ErrNotWriter}},
	{"exists", jsonrpc.CodeDefault, []error{apps.ErrExists}},
	{"quota", jsonrpc.CodeLimitExceeded, []error{apps.ErrQuota, consensus.ErrNoSpace}},
	{"limit", jsonrpc.CodeLimitExceeded, []error{apps.ErrBudget, consensus.ErrTooLarge}},
	{"invalid", jsonrpc.CodeInvalidParams, []error{consensus.ErrInvalid}},
	{"stopped", jsonrpc.CodeDefault, []error{apps.ErrStopped}},
	{"busy", jsonrpc.CodeLimitExceeded, []error{apps.ErrBusy, apps.ErrPostponed, context.DeadlineExceeded}},
}

// Commit changes several applications in one entry of the log: all parts take effect, or none. It
// returns after all parts are readable on this node. The client needs the right to write to each
// application, whose own rules apply too. An error with data {app, lsn, class} is a refusal. After
// -32002 the commit may or may not take effect.
func (api *logAPI) Commit(ctx context.Context, parts Parts) (*Committed, error) {
	bounded, cancel := context.WithTimeout(ctx, api.opts.CommitTimeout)
	defer cancel()
	done, err := api.commit(bounded, parts)
	if err != nil {
		return nil, commitError(err)
	}
	form := &Committed{LSN: Quantity(done.LSN), Results: make(map[string]json.RawMessage, len(done.Results))}
	for app, result := range done.Results {
		if form.Results[app], err = json.Marshal(result); err != nil {
			return nil, jsonrpc.Errorf(jsonrpc.CodeInternal, "committed at lsn %d, but the result of %s has no JSON form: %v", done.LSN, app, err)
		}
	}
	return form, nil
}

// elementBytes is the memory of a decoded element of a request, which may have three bytes of JSON.
const elementBytes = 256

func (api *logAPI) commit(ctx context.Context, parts Parts) (done apply.Committed, err error) {
	if err := api.admitCommit(ctx, parts); err != nil {
		return done, err
	}
	for _, request := range parts {
		if err := port.ReservationOf(ctx).Reserve(len(request) + elementBytes*bytes.Count(request, []byte(","))); err != nil {
			return done, apps.Classify(apps.ErrBusy, err)
		}
	}
	tx, err := api.opts.Atomic.MakeParts(ctx, parts)
	if err != nil {
		return done, err
	}
	done, err = api.opts.Atomic.Commit(ctx, tx)
	return done, api.opts.Atomic.Explain(ctx, tx, err)
}

// admitCommit checks the caller and the shape of a commit. MakeParts checks each part's rights.
func (api *logAPI) admitCommit(ctx context.Context, parts Parts) error {
	client := access.ClientOf(ctx)
	if err := client.CheckMethod("log_commit"); err != nil {
		return err
	}
	if jsonrpc.CallerOf(ctx).ForeignPage { // rpc.cors must not open the other applications to a page
		return fmt.Errorf("%w: a web page of another origin may not call log_commit", access.ErrDenied)
	}
	if api.opts.Atomic == nil {
		return fmt.Errorf("%w: this node makes no atomic commits", consensus.ErrInvalid)
	}
	if err := api.opts.Atomic.Atomic(); err != nil {
		return err
	}
	if len(parts) < 2 {
		return fmt.Errorf("%w: an atomic commit needs parts of at least two applications, and this one has %d", consensus.ErrInvalid, len(parts))
	}
	for _, app := range slices.Sorted(maps.Keys(parts)) {
		var err error
		if isEmpty(parts[app]) {
			err = fmt.Errorf("%w: the part is empty", consensus.ErrInvalid)
		} else if !api.server.Enforced() && !api.isChain(app) {
			// In an open network, a public port grants the right to write in every scope. But
			// its operator has published only the chain.
			err = client.Check(app, access.Admin)
		}
		if err != nil {
			return &apply.PartError{App: app, Err: err}
		}
	}
	return nil
}

// commitError returns the JSON-RPC form of an error of commit.
func commitError(err error) error {
	if errors.Is(err, consensus.ErrUnknownFate) {
		return jsonrpc.Errorf(jsonrpc.CodeTimeout, "the fate of the commit is unknown: all parts may still take effect, or none (%v)", err)
	}
	return Refuse(err)
}

// Refuse returns the JSON-RPC form of the error of a write that has had no effect. Its data is a Refusal.
func Refuse(err error) error {
	refusal, code := Refusal{Class: "refused"}, jsonrpc.CodeDefault
	if part, ok := errors.AsType[*apply.PartError](err); ok {
		if refusal.App = jsonrpc.Shorten(part.App, maxSummaryRunes); part.LSN != 0 {
			refusal.LSN = new(Quantity(part.LSN))
		}
	}
	var hint interface{ RetryAfter() time.Duration }
	if errors.As(err, &hint) {
		refusal.RetryAfter = Quantity(hint.RetryAfter().Milliseconds())
	}
	for _, class := range refusalClasses {
		if slices.ContainsFunc(class.causes, func(cause error) bool { return errors.Is(err, cause) }) {
			refusal.Class, code = class.name, class.code
			break
		}
	}
	if r, ok := errors.AsType[*apps.Reason](err); ok {
		refusal.Class, refusal.Facts = cmp.Or(r.Class, refusal.Class), r.Facts
	}
	return &jsonrpc.Error{Code: code, Message: jsonrpc.Shorten(err.Error(), maxReasonRunes), Data: refusal, Busy: refusal.Class == "busy" || refusal.Class == "quota"}
}

// maxReasonRunes bounds the message of a refusal, which may repeat what the client has sent.
const maxReasonRunes = 2000

// Commit changes several applications atomically. parts has a request for each application, in the
// form of docs/json-rpc.md. After an error, see RefusalOf and UnknownFate.
func (c Client) Commit(ctx context.Context, parts map[string]any) (Committed, error) {
	return call[Committed](ctx, c, "log_commit", parts)
}

// RefusalOf returns the data of an error of Commit. ok reports whether one part was the cause.
func RefusalOf(err error) (r Refusal, ok bool) {
	if e, ok := errors.AsType[*jsonrpc.Error](err); ok {
		raw, _ := json.Marshal(e.Data) // it was decoded from JSON
		_ = json.Unmarshal(raw, &r)    // other data leave r empty
	}
	return r, r.App != ""
}

// CauseOf is the inverse of Refuse, for a node that passes another node's refusal on to its own client. The result is an
// *apps.Reason with the class and the facts, which wraps an *apply.PartError if one part was the cause. Other errors stay as they are.
func CauseOf(refusal error) error {
	e, ok := errors.AsType[*jsonrpc.Error](refusal)
	if !ok {
		return refusal
	}
	r, ofPart := RefusalOf(e)
	cause := errors.New(strings.TrimPrefix(e.Message, r.App+": "))
	reason := &apps.Reason{Err: cause, Class: r.Class, Facts: r.Facts}
	for _, class := range refusalClasses { // the last row of a name has its usual cause
		if class.name == r.Class || r.Class == "" && class.code == e.Code && e.Code != jsonrpc.CodeDefault {
			reason.Err = apps.Classify(class.causes[0], cause)
		}
	}
	if ofPart {
		reason.Err = &apply.PartError{App: r.App, Err: reason.Err}
	}
	return reason
}

// UnknownFate reports whether the parts may take effect in spite of an error of Commit: the node
// has given up waiting, or its answer was lost.
func UnknownFate(err error) bool {
	if e, ok := errors.AsType[*jsonrpc.Error](err); ok {
		r, _ := RefusalOf(err)
		return r.Class == "" && e.Code != jsonrpc.CodeInvalidParams && e.Code != jsonrpc.CodeUnauthorized && e.Code != jsonrpc.CodeMethodNotFound
	}
	failed, ok := errors.AsType[*net.OpError](err)
	return err != nil && (!ok || failed.Op != "dial")
}
