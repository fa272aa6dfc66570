package jsonrpc

import (
	"context"
	"time"
)

// BeforeAnswer makes the answer to the running call wait for a condition, such as a write to the
// disk. The server first runs the remaining calls of a batch, so that they share the wait. An error
// of the condition replaces the answer. A method may call BeforeAnswer once, from its own goroutine.
//
// Outside of a call, BeforeAnswer waits itself and returns the condition's error. Otherwise it
// returns nil.
func BeforeAnswer(ctx context.Context, condition func(context.Context) error) error {
	p, ok := ctx.Value(pendingKey{}).(*pendingAnswers)
	if !ok {
		return condition(ctx)
	}
	p.condition = condition
	return nil
}

// Arrival returns the time at which the server began with the request of the running call. All calls
// of a batch have the same. Outside of a call it is the present.
func Arrival(ctx context.Context) time.Time {
	if p, ok := ctx.Value(pendingKey{}).(*pendingAnswers); ok {
		return p.arrived
	}
	return time.Now()
}

type pendingKey struct{}

// pendingAnswers has the answers of a request from its first call with a condition on.
type pendingAnswers struct {
	arrived   time.Time
	condition func(context.Context) error // of the running call
	held      []heldAnswer
}

type heldAnswer struct {
	call      call
	answer    callAnswer
	err       error // in answer
	begin     time.Time
	condition func(context.Context) error // nil: it only waits for earlier answers
}

// hold keeps the answer to the call that has just run, and returns false if it need not wait.
func (p *pendingAnswers) hold(c call, answer callAnswer, err error, begin time.Time) bool {
	if p.condition == nil && p.held == nil {
		return false
	}
	p.held, p.condition = append(p.held, heldAnswer{c, answer, err, begin, p.condition}), nil
	return true
}

// settle waits for the conditions, and adds the held answers.
func (s *Server) settle(ctx context.Context, p *pendingAnswers, a *answering) {
	for _, h := range p.held {
		if h.condition != nil {
			if err := h.condition(ctx); err != nil {
				h.answer, h.err = s.answerTo(h.call, nil, err), err
			}
		}
		s.observe(ctx, h.call, h.err, h.begin)
		a.add(h.answer)
	}
}
