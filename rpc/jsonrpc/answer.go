package jsonrpc

import (
	"context"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// callsPerTurn is the number of calls of a batch after which other goroutines get the core. Go
// would let each batch run for 10 ms, and a short request would wait for all of them.
const callsPerTurn = 2

// shortResult is the length of a result that the reservation for its request covers. So the client of
// a transaction always gets its hash.
const shortResult = 1 << 10

const resultField, errorField = `,"result":`, `,"error":`

var (
	errTimeout       = &Error{Code: CodeTimeout, Message: "request timed out"}
	errBatchResponse = &Error{Code: CodeResponseTooLarge, Message: "response too large"}
)

// answer runs the calls of a request one after the other, and calls send once with all answers. The
// answer is empty if the request has only notifications. If the timeout (0: none) or the space runs
// out, the remaining calls get an error. Such an answer is early: a method may still be running.
func (s *Server) answer(ctx context.Context, r *request, timeout time.Duration, send func(answer []byte, early bool)) {
	a := &answering{left: r.calls, batch: r.batch, send: send}
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
		defer time.AfterFunc(timeout, func() {
			a.refuse(errTimeout)
			cancel()
		}).Stop()
	}
	size, pending := 0, &pendingAnswers{arrived: time.Now()}
	ctx = context.WithValue(ctx, pendingKey{}, pending)
	for i, c := range r.calls {
		if i > 0 && ctx.Err() != nil {
			a.refuse(errTimeout)
			return
		}
		if i%callsPerTurn == callsPerTurn-1 {
			runtime.Gosched()
		}
		begin := time.Now()
		result, err := s.call(ctx, r, c)
		if n := len(result); err == nil && n > shortResult {
			err = Reserve(ctx, 2*min(n, s.opts.MaxResponseBytes)) // the result, and its copy in the answer
		}
		answer := s.answerTo(c, result, err)
		if !pending.hold(c, answer, err, begin) {
			s.observe(ctx, c, err, begin)
			a.add(answer)
		}
		if c.id == nil {
			continue
		}
		if size += len(answer.value); r.batch && size > s.opts.MaxBatchBytes {
			s.settle(ctx, pending, a)
			a.refuse(errBatchResponse)
			return
		}
	}
	s.settle(ctx, pending, a)
	a.finish()
}

// A callAnswer is the encoded result or error of a call.
type callAnswer struct {
	field string
	value []byte
}

func (s *Server) answerTo(c call, result []byte, err error) callAnswer {
	if err != nil {
		s.opts.Logger.Debug("refused a call", "method", c.method, "err", err)
		return callAnswer{errorField, encodeError(err)}
	}
	return callAnswer{resultField, result}
}

// answering collects the answers of a request.
type answering struct {
	batch bool
	send  func(answer []byte, early bool)

	sync.Mutex
	left   []call // have no answer yet
	answer []byte
	sent   bool
}

// add adds the answer to the next call.
func (a *answering) add(answer callAnswer) {
	a.Lock()
	defer a.Unlock()
	if !a.sent {
		a.append(answer.field, answer.value)
	}
}

func (a *answering) append(field string, value []byte) {
	id := a.left[0].id
	a.left = a.left[1:]
	switch {
	case id == nil:
		return
	case a.batch && a.answer == nil:
		a.answer = append(a.answer, '[')
	case a.batch:
		a.answer = append(a.answer, ',')
	}
	a.answer = appendAnswer(a.answer, id, field, value)
}

func appendAnswer(to, id []byte, field string, value []byte) []byte {
	const begin = `{"jsonrpc":"2.0","id":`
	to = slices.Grow(to, len(begin)+len(id)+len(field)+len(value)+len("}]"))
	to = append(append(to, begin...), id...)
	return append(append(append(to, field...), value...), '}')
}

// refuse answers the remaining calls with an error, and sends the answers.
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
	if a.batch && a.answer != nil {
		a.answer = append(a.answer, ']')
	}
	a.send(a.answer, early)
}

// Shorten cuts a text of unknown origin to a number of characters.
func Shorten(text string, most int) string {
	text = strings.ToValidUTF8(text, string(utf8.RuneError))
	if utf8.RuneCountInString(text) <= most {
		return text
	}
	return string([]rune(text)[:most-1]) + "…"
}
