package counter

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"ledgerd/apps"
	"ledgerd/apps/kit/httpapi"
	"ledgerd/consensus"
)

const maxBody = 1 << 10 // bytes of a request

// A server is the network interface of a Counter.
type server struct {
	counter *Counter
	log     apps.Log
}

// Handler returns the network interface of the counters on a log. The node checks the rights of
// the clients.
func (c *Counter) Handler(p apps.Log) http.Handler {
	s := server{c, p}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /counters/{name}", s.value)
	mux.HandleFunc("POST /counters/{name}", s.add)
	return mux
}

// value answers with the last number of a counter. Sync makes sure that this node knows every
// number that was handed out before the request, on any node.
func (s server) value(w http.ResponseWriter, r *http.Request) {
	var value []byte
	err := httpapi.Sync(r, s.log)
	if err == nil {
		value, err = s.counter.Get(counterPrefix + r.PathValue("name"))
	}
	switch {
	case err != nil:
		httpapi.Unavailable(w, err)
	case value == nil:
		httpapi.Fail(w, http.StatusNotFound, "no such counter; the first add creates it")
	default:
		httpapi.Answer(w, http.StatusOK, Result{Value: number(value)})
	}
}

// add sends a command through the log, and answers with what Apply returned for it.
func (s server) add(w http.ResponseWriter, r *http.Request) {
	command, err := readAdd(http.MaxBytesReader(w, r.Body, maxBody), r.PathValue("name"))
	if tooLarge := new(http.MaxBytesError); errors.As(err, &tooLarge) {
		httpapi.Fail(w, http.StatusRequestEntityTooLarge, err.Error())
		return
	}
	if err != nil {
		httpapi.Fail(w, http.StatusBadRequest, err.Error())
		return
	}
	outcome, err := httpapi.Propose(r, s.log, command)
	if errors.Is(err, consensus.ErrUnknownFate) {
		httpapi.Fail(w, http.StatusGatewayTimeout, "the add may have been applied, or may be applied later; "+
			"if it names a request, it is safe to send it again")
		return
	}
	if err != nil {
		httpapi.Unavailable(w, err)
		return
	}
	result := outcome.(Result)
	if result.Refused != "" {
		httpapi.Answer(w, http.StatusConflict, result)
		return
	}
	httpapi.Answer(w, http.StatusOK, result)
}

// readAdd returns the command in the body of a request. An empty body adds 1.
func readAdd(body io.Reader, name string) ([]byte, error) {
	command := add{Name: name, Add: 1}
	decoder := json.NewDecoder(body)
	decoder.DisallowUnknownFields() // a misspelt "if" must not add without a condition
	if err := decoder.Decode(&command); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if decoder.More() {
		return nil, errors.New("the body holds more than one add")
	}
	if command.Name != name {
		return nil, errors.New("the body names another counter than the path")
	}
	if err := command.check(); err != nil {
		return nil, err
	}
	return json.Marshal(command)
}
