// Package httpapi has the parts that the HTTP interfaces of applications share: requests to the
// log with a timeout, answers in JSON, and streams of events.
//
// After status 429 or 503 nothing has changed, and the client may try again or ask another node.
// Status 504 means that the log did not answer in time, so the command may have been applied, or may
// be applied later. A command beyond its budget gets status 413, and one beyond the quota 507.
package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
)

// Timeout is how long a request waits for the log.
const Timeout = 10 * time.Second

// Propose is Log.Propose for a request. It returns the command's result, or the error if the
// result is apps.ErrBudget, apps.ErrQuota or an apps.Panic.
func Propose(r *http.Request, p apps.Log, command []byte) (any, error) {
	if err := p.Admit(r.Context(), access.Write); err != nil { // a handler of GET may propose too
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), Timeout)
	defer cancel()
	outcome, err := p.Propose(ctx, command)
	if refusal, ok := outcome.Result.(error); ok && refusalStatus(refusal) != 0 {
		return nil, refusal
	}
	return outcome.Result, err
}

// refusalStatus returns the status for an error with which any application can refuse, or 0.
func refusalStatus(err error) int {
	switch {
	case errors.Is(err, apps.ErrBudget):
		return http.StatusRequestEntityTooLarge
	case errors.Is(err, apps.ErrQuota):
		return http.StatusInsufficientStorage
	case errors.As(err, new(apps.Panic)):
		return http.StatusInternalServerError
	}
	return 0
}

// Sync is Log.Sync for a request: a read after it is linearizable. With ?local=true, Sync does not
// ask the log, so the read works without a quorum but may be stale.
func Sync(r *http.Request, p apps.Log) error {
	if r.URL.Query().Get("local") == "true" {
		return p.Err()
	}
	ctx, cancel := context.WithTimeout(r.Context(), Timeout)
	defer cancel()
	_, err := p.Sync(ctx)
	return err
}

// Unavailable answers a request after an error of Propose, of Sync, or of a read.
func Unavailable(w http.ResponseWriter, err error) {
	status, text := http.StatusServiceUnavailable, "this node cannot use the log now; nothing has changed, ask another node"
	switch {
	case errors.Is(err, consensus.ErrUnknownFate):
		Fail(w, http.StatusGatewayTimeout, "the command may have been applied, or may be applied later")
		return
	case refusalStatus(err) != 0:
		Fail(w, refusalStatus(err), err.Error()+"; nothing has changed")
		return
	case errors.Is(err, consensus.ErrTooLarge):
		Fail(w, http.StatusRequestEntityTooLarge, "the command is too large for the log")
		return
	case errors.Is(err, apps.ErrFormerWriter):
		text = "this node no longer writes; nothing has changed, ask another node"
	case errors.Is(err, apps.ErrNotWriter):
		Fail(w, http.StatusForbidden, err.Error())
		return
	case errors.Is(err, access.ErrDenied), errors.Is(err, access.ErrLogin):
		access.Refuse(w, err)
		return
	case errors.Is(err, apps.ErrBusy):
		status, text = http.StatusTooManyRequests, "too many requests wait for the log; nothing has changed"
	case errors.Is(err, consensus.ErrNoSpace):
		text = "the disk of this node is almost full; nothing has changed, ask another node"
	case errors.Is(err, filestore.ErrUnavailable):
		text = filestore.ErrUnavailable.Error()
	case errors.Is(err, context.DeadlineExceeded):
		text = "the log does not answer, it may have no quorum; nothing has changed"
	}
	w.Header().Set("Retry-After", "1")
	Fail(w, status, text)
}

// Fail answers with {"error": text}.
func Fail(w http.ResponseWriter, status int, text string) {
	Answer(w, status, map[string]string{"error": text})
}

// Answer answers with body in JSON.
func Answer(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client may have gone
}
