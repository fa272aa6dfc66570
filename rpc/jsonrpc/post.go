package jsonrpc

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"ledgerd/apps/kit/port"
)

// timeoutMargin is the time for sending the error of a timeout before net/http closes the
// connection.
const timeoutMargin = 100 * time.Millisecond

// servePost answers the request in the body of r.
func (s *Server) servePost(w http.ResponseWriter, r *http.Request) {
	client := CallerOf(r.Context()).QuotaKey()
	if err := s.requests.Acquire(client, 1); err != nil {
		s.refuseRequest(w, err)
		return
	}
	defer s.requests.Release(client, 1)
	switch {
	case r.Method == http.MethodPut || r.Method == http.MethodDelete:
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return
	case r.ContentLength > int64(s.opts.MaxBodyBytes):
		http.Error(w, fmt.Sprintf("content length too large (%d>%d)", r.ContentLength, s.opts.MaxBodyBytes), http.StatusRequestEntityTooLarge)
		return
	case !IsJSON(r): // so a browser asks for permission before a web page may post
		http.Error(w, "invalid content type, only application/json is supported", http.StatusUnsupportedMediaType)
		return
	}
	request := s.readRequest(r)
	s.answer(r.Context(), request, s.opts.WriteTimeout-timeoutMargin, func(answer []byte, early bool) {
		writeAnswer(w, r, s.limitAnswer(request, answer), early)
	})
}

// refuseRequest answers a client while too many requests are in progress. The client may try again.
func (s *Server) refuseRequest(w http.ResponseWriter, limit error) {
	w.Header().Set("Retry-After", "1")
	if errors.Is(limit, ErrClientLimit) {
		s.refused("client requests")
		http.Error(w, "too many requests at a time", http.StatusTooManyRequests)
		return
	}
	s.refused("requests")
	http.Error(w, "the node is busy with other requests", http.StatusServiceUnavailable)
}

// readRequest reads and parses a body. The buffer grows as the body arrives, so that a false
// Content-Length costs no memory. A body in chunks is cut at the limit, and then is not JSON.
func (s *Server) readRequest(r *http.Request) *request {
	body, err := io.ReadAll(io.LimitReader(r.Body, int64(s.opts.MaxBodyBytes)))
	switch {
	case err == nil && valid(body):
		return s.parse(body)
	case err == nil && len(bytes.TrimSpace(body)) == 0:
		return new(request)
	case errors.Is(err, port.ErrNoMemory):
		return refused(noMemory(err))
	case os.IsTimeout(err):
		return refused(Errorf(CodeParse, "read timeout"))
	}
	return refused(errParse)
}

// IsJSON reports whether the Content-Type of a request is JSON. A form of another site cannot send
// such a request.
func IsJSON(r *http.Request) bool {
	kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	switch strings.ToLower(strings.TrimSpace(kind)) {
	case "application/json", "application/json-rpc", "application/jsonrequest":
		return true
	}
	return false
}

// writeAnswer writes an answer, compressed if it is long and the client accepts that. An early
// answer leaves at once and with its length, because the handler may not return before the
// connection closes. Errors are ignored: a client that is gone misses nothing.
func writeAnswer(w http.ResponseWriter, r *http.Request, answer []byte, early bool) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Add("Vary", "Accept-Encoding")
	if early || len(answer) < minZipBytes || !acceptsGzip(r.Header.Values("Accept-Encoding")) {
		h.Set("Content-Length", strconv.Itoa(len(answer)))
		w.Write(answer)
		if early {
			_ = http.NewResponseController(w).Flush()
		}
		return
	}
	h.Set("Content-Encoding", "gzip")
	zip := zippers.Get().(*gzip.Writer)
	defer zippers.Put(zip)
	zip.Reset(w)
	_, _ = zip.Write(answer)
	zip.Close()
}

// minZipBytes is the smallest answer that is compressed. Compressing a receipt takes longer than
// everything else that is done for it, and saves a packet.
const minZipBytes = 8 << 10

var zippers = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // cannot fail: the level is valid
	return z
}}

// acceptsGzip reads Accept-Encoding (RFC 9110 §12.5.3).
func acceptsGzip(values []string) bool {
	for part := range strings.SplitSeq(strings.Join(values, ","), ",") {
		coding, weight, _ := strings.Cut(part, ";")
		if coding = strings.TrimSpace(coding); coding != "gzip" && coding != "*" {
			continue
		}
		_, q, weighted := strings.Cut(weight, "=")
		if v, err := strconv.ParseFloat(strings.TrimSpace(q), 64); !weighted || (err == nil && v > 0) {
			return true
		}
	}
	return false
}
