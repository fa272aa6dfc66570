package memstate

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"ledgerd/apps"
	"ledgerd/apps/kit/httpapi"
)

// A Machine is a deterministic state machine in memory. It needs no lock.
type Machine interface {
	// Apply performs a command and returns its result, a value for encoding/json. If the result is an
	// error, the command counts as refused. State and result must depend only on the previous state
	// and on c. A faulty node can put any bytes into c.Payload, so Apply checks them. c.Entry has
	// only its LSN, epoch and time. With apps.Kind.OldestRules, Apply follows c.Rules, and Save
	// must write the same bytes as the older program until a command has had newer rules.
	//
	// The command and its result are paid for. Apply charges c.Meter for other work, such as a loop
	// over the state, and returns after an error. That error or a panic undoes the command.
	Apply(c apps.Command) any
	// Save writes the whole state. Equal states must give equal bytes, because the bytes enter the
	// digest. encoding/json sorts maps, and encoding/gob does not.
	Save(w io.Writer) error
	// Load reads what Save wrote into a new machine, which must then have exactly the saved state.
	Load(r io.Reader) error
}

// Kind completes the declaration of an application: it sets kind.Open. Rules and Format default to
// 1, and Path to /NAME/.
//
// create returns a machine with the first state. Of its Env, only Params may influence Apply.
// routes adds the application's HTTP handlers, with patterns below Path. Browsers cannot send
// writes to them from a page of another site.
func Kind[M Machine](kind apps.Kind, create func(apps.Env) M, routes func(*http.ServeMux, Replica[M])) apps.Kind {
	kind.Rules, kind.Format, kind.Path = cmp.Or(kind.Rules, 1), cmp.Or(kind.Format, 1), cmp.Or(kind.Path, "/"+kind.Name+"/")
	if kind.Outcome == nil {
		kind.Outcome = Outcome
	}
	kind.Open = func(env apps.Env) (apps.App, error) {
		a, err := Open(env, create)
		if err != nil {
			return nil, err
		}
		return server[M]{a.(*app[M]), routes}, nil
	}
	return kind
}

// A server is a Machine as an apps.Server.
type server[M Machine] struct {
	*app[M]
	routes func(*http.ServeMux, Replica[M])
}

// Handler implements apps.Server.
func (s server[M]) Handler(p apps.Log) http.Handler {
	mux := http.NewServeMux()
	s.routes(mux, Replica[M]{s.env, s.app, p})
	return mux
}

// A Replica is the machine of one node, as HTTP handlers see it. Its methods answer a request in
// JSON: with status 200 and a value, or with another status and {"error": text}. Package httpapi
// describes the other statuses.
type Replica[M Machine] struct {
	Env apps.Env

	app *app[M]
	log apps.Log
}

// Propose sends a command through the log, and answers with its result. If the result is an error,
// the status is 409.
func (n Replica[M]) Propose(w http.ResponseWriter, r *http.Request, command []byte) {
	outcome, err := httpapi.Propose(r, n.log, command)
	if err != nil {
		httpapi.Unavailable(w, err)
		return
	}
	answer := outcome.(result)
	httpapi.Answer(w, answer.status, answer.body)
}

// Read answers with the value that read returns. The read is linearizable, unless the request has
// ?local=true. If the value is an error, the status is 404. read must not change the machine. It may
// return a part of the state, because the value is encoded before the next Apply.
func (n Replica[M]) Read(w http.ResponseWriter, r *http.Request, read func(M) any) {
	var answer result
	err := httpapi.Sync(r, n.log)
	if err == nil {
		err = n.app.use(func() error {
			answer = encodeResult(read(n.app.mu.machine), http.StatusNotFound)
			return nil
		})
	}
	if err != nil {
		httpapi.Unavailable(w, err)
		return
	}
	httpapi.Answer(w, answer.status, answer.body)
}

// A result is an encoded answer. It shares no memory with the machine.
type result struct {
	status int
	body   json.RawMessage
}

// MarshalJSON returns the value, for the client of an atomic commit.
func (r result) MarshalJSON() ([]byte, error) { return r.body, nil }

// Outcome is the apps.Kind.Outcome of a Machine: its error, or a hash of its value.
func Outcome(of any) string {
	r, _ := of.(result)
	if err := r.refusal(); err != nil {
		return err.Error()
	}
	return fmt.Sprintf("result %.4x", sha256.Sum256(r.body))
}

// Refused tells the audit trail whether the machine has returned an error.
func (r result) Refused() bool { return r.status != http.StatusOK }

// refusal returns the error that the machine has returned, or nil.
func (r result) refusal() error {
	if r.status == http.StatusOK {
		return nil
	}
	var refusal struct{ Error string }
	_ = json.Unmarshal(r.body, &refusal) // encodeResult has written it
	return errors.New(refusal.Error)
}

// encodeResult encodes a value. refused is the status for a value that is an error.
func encodeResult(value any, refused int) result {
	status := http.StatusOK
	if err, ok := value.(error); ok {
		status, value = refused, map[string]string{"error": err.Error()}
	}
	body, err := json.Marshal(value)
	if err != nil { // the text is fixed because it enters the state hash
		return result{http.StatusInternalServerError, []byte(`{"error":"the result cannot be encoded in JSON"}`)}
	}
	return result{status, body}
}
