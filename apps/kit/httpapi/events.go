package httpapi

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus/wait"
)

// A limit is what Deadline leaves for Events in the context of a request.
type limit struct {
	connected <-chan struct{} // closed when the request ends for another reason than its deadline
	time      time.Duration
}

type limitKey struct{}

// Deadline gives each request to h a deadline after d. For a stream of Events, d bounds each write.
func Deadline(h http.Handler, d time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(context.WithValue(r.Context(), limitKey{}, limit{r.Context().Done(), d}), d)
		defer cancel()
		h.ServeHTTP(w, r.WithContext(ctx))
	})
}

// An EventStream is an answer of server-sent events (WHATWG HTML, §9.2). Only the handler's
// goroutine may use it. After a failed write, all methods return that error.
type EventStream struct {
	w       http.ResponseWriter
	control *http.ResponseController
	client  *access.Client
	timeout time.Duration // of a write
	end     func()        // ends the stream's context
	buffer  []byte
	err     error
}

// Events starts a stream with status 200. The handler must Close it. The context has the request's
// values, but not its deadline. It ends when the client disconnects or ends, a write fails, the
// application stops, or the port closes. It also ends without a quorum, with the cause
// apps.ErrNoQuorum; the handler can then still send a last event.
func Events(w http.ResponseWriter, r *http.Request, p apps.Log) (*EventStream, context.Context) {
	l, limited := r.Context().Value(limitKey{}).(limit)
	if !limited {
		l = limit{r.Context().Done(), Timeout}
	}
	s := &EventStream{w: w, control: http.NewResponseController(w), client: access.ClientOf(r.Context()), timeout: l.time}
	ctx, cancel := wait.Until(context.WithoutCancel(r.Context()), l.connected)
	ctx, stopApplier := wait.Until(ctx, p.Done())
	ctx, leaveQuorum := p.WhileQuorum(ctx)
	unwatch := s.client.Watch(cancel)
	s.end = func() { unwatch(); leaveQuorum(); stopApplier(); cancel() }

	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no")  // otherwise nginx would delay events
	_ = s.control.SetReadDeadline(time.Time{}) // some writers have no deadlines
	if s.Flush() != nil || r.Method == http.MethodHead {
		s.end()
	}
	return s, ctx
}

var errLineBreak = errors.New("an event or a comment must be one line")

// Send adds an event with one line of data, and with an id unless that is "". It copies data, and
// flushes only a full buffer.
func (s *EventStream) Send(id string, data []byte) error {
	if strings.ContainsAny(id, "\r\n") || bytes.IndexByte(data, '\n') >= 0 || bytes.IndexByte(data, '\r') >= 0 {
		return errLineBreak
	}
	if id != "" {
		s.buffer = append(s.buffer, "id: "+id+"\n"...)
	}
	s.buffer = append(append(append(s.buffer, "data: "...), data...), "\n\n"...)
	if len(s.buffer) >= port.FreeBytes {
		return s.Flush()
	}
	return s.err
}

// Comment sends a line that clients ignore, and flushes. It keeps an idle connection alive.
func (s *EventStream) Comment(text string) error {
	if strings.ContainsAny(text, "\r\n") {
		return errLineBreak
	}
	s.buffer = append(s.buffer, ": "+text+"\n\n"...)
	return s.Flush()
}

// Flush writes the buffered events, which the port charges to the request's reservation. It fails if
// the client has ended, or does not read in time.
func (s *EventStream) Flush() error {
	if s.err == nil {
		s.err = s.write()
	}
	if s.err != nil {
		s.end()
	}
	if s.buffer = s.buffer[:0]; cap(s.buffer) > 2*port.FreeBytes {
		s.buffer = nil // no reservation counts the buffer of an idle stream
	}
	return s.err
}

func (s *EventStream) write() error {
	if err := s.client.Err(); err != nil {
		return err
	}
	_ = s.control.SetWriteDeadline(time.Now().Add(s.timeout))
	if _, err := s.w.Write(s.buffer); err != nil {
		return err
	}
	if err := s.control.Flush(); err != nil {
		return err
	}
	_ = s.control.SetWriteDeadline(time.Time{}) // with HTTP/2, a deadline also ends an idle stream
	return nil
}

// Close flushes, and ends the stream's context.
func (s *EventStream) Close() {
	_ = s.Flush() // the client may have gone
	s.end()
	_ = s.control.SetWriteDeadline(time.Now().Add(s.timeout)) // for the end of the answer
}
