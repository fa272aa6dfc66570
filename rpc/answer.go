package rpc

import (
	"context"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"time"

	gethrpc "github.com/ethereum/go-ethereum/rpc"
)

// This file answers plain requests (dispatch.go).

type remoteKey struct{}

// answerHTTP answers a request. The connection is closed soon after the request's timeout, so an
// early answer leaves at once, even if a method is still running.
func (s *Server) answerHTTP(w http.ResponseWriter, r *http.Request, request plainRequest) {
	ctx := context.WithValue(r.Context(), remoteKey{}, r.RemoteAddr)
	s.answer(ctx, request, func(answer []byte, early bool) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Length", strconv.Itoa(len(answer)))
		if early {
			w.Header().Set("Transfer-Encoding", "identity") // see zipWriter
		}
		_, _ = w.Write(answer) // a client that is gone misses nothing
		if early {
			_ = http.NewResponseController(w).Flush()
		}
	})
}

// callsPerTurn is the number of calls of a batch after which other goroutines get the core. Go would
// let each batch run for 10 ms, and a short request would wait for all of them.
const callsPerTurn = 2

// answer calls the methods one after the other, and sends all answers in one piece. If time or space
// runs out, it sends an early answer: the calls that are left get an error.
func (s *Server) answer(ctx context.Context, r plainRequest, send func(answer []byte, early bool)) {
	a := &answering{left: r.calls, batch: r.batch, send: send}
	if timeout, ok := gethrpc.ContextRequestTimeout(ctx); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer time.AfterFunc(timeout, func() {
			a.refuse(errTimeout)
			cancel()
		}).Stop()
	}
	size := 0
	for i, c := range r.calls {
		if i > 0 && ctx.Err() != nil {
			a.refuse(errTimeout)
			return
		}
		if i%callsPerTurn == callsPerTurn-1 {
			runtime.Gosched()
		}
		field := resultField
		result, err := s.call(ctx, c)
		if err != nil {
			s.opts.Logger.Debug("refused a call", "method", c.name, "err", err)
			field, result = errorField, encodeError(err)
		}
		a.add(field, result)
		if size += len(result); r.batch && size > s.opts.MaxBatchBytes {
			a.refuse(&codedError{code: codeResponseTooLarge, message: "response too large"})
			return
		}
	}
	a.finish()
}

var errTimeout = &codedError{code: codeTimeout, message: "request timed out"}

const resultField, errorField = `,"result":`, `,"error":`

// answering collects the answers of a request.
type answering struct {
	batch bool
	send  func(answer []byte, early bool)

	sync.Mutex
	left   []plainCall // have no answer yet
	answer []byte
	sent   bool
}

// add adds the answer to the next call.
func (a *answering) add(field string, value []byte) {
	a.Lock()
	defer a.Unlock()
	if !a.sent {
		a.append(field, value)
	}
}

func (a *answering) append(field string, value []byte) {
	const begin = `{"jsonrpc":"2.0","id":`
	id := a.left[0].id
	a.left = a.left[1:]
	a.answer = slices.Grow(a.answer, len(begin)+len(id)+len(field)+len(value)+3)
	if a.batch {
		a.answer = append(a.answer, separator(a.answer))
	}
	a.answer = append(append(a.answer, begin...), id...)
	a.answer = append(append(append(a.answer, field...), value...), '}')
}

// separator returns what precedes the next element of a JSON array.
func separator(array []byte) byte {
	if len(array) == 0 {
		return '['
	}
	return ','
}

// refuse answers the calls that are left with an error, and sends the answers.
func (a *answering) refuse(err error) {
	a.Lock()
	defer a.Unlock()
	for value := encodeError(err); len(a.left) > 0; {
		a.append(errorField, value)
	}
	a.end(true)
}

// finish sends the answers after the last call has returned.
func (a *answering) finish() {
	a.Lock()
	defer a.Unlock()
	a.end(false)
}

// end sends the answers, the first time. The caller holds the lock.
func (a *answering) end(early bool) {
	if a.sent {
		return
	}
	a.sent = true
	if a.batch {
		a.answer = append(a.answer, ']')
	}
	a.send(a.answer, early)
}
