package rpc

import (
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/gorilla/websocket"
)

// routes returns the handler of all paths; doc.go has a drawing.
func (s *Server) routes() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !hostAllowed(s.opts.Hosts, r.Host) {
			s.metrics.refused.WithLabelValues("host").Inc()
			http.Error(w, "invalid host specified: allow it with the key rpc.hosts or with dev --hosts", http.StatusForbidden)
			return
		}
		switch {
		case r.URL.Path == "/healthz":
			text(w, http.StatusOK, "ok")
		case r.URL.Path == "/readyz":
			s.serveReady(w, r)
		// Before authentication, because browsers send preflight requests without a token.
		case r.Method == http.MethodOptions:
			s.servePreflight(w, r)
		case r.URL.Path == "/session":
			s.serveSession(w, r)
		default:
			if serve := s.service(r); serve != nil {
				s.authenticate(serve, w, r)
				return
			}
			s.serveFile(w, r)
		}
	})
}

// service returns the handler of a request that needs authentication, nil for a file.
func (s *Server) service(r *http.Request) http.HandlerFunc {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch path := r.URL.Path; {
	case path == "/metrics" && s.opts.Metrics == nil:
		return http.NotFound // the explorer would answer with a page
	case path == "/metrics":
		return s.opts.Metrics.ServeHTTP
	case path == "/registry":
		return s.serveRegistry
	case strings.HasPrefix(path, sourcifyPath):
		return s.serveSourcify
	case path == "/" && websocket.IsWebSocketUpgrade(r):
		return s.serveWebsocket
	case path == "/" && !reads:
		return s.serveJSON
	case s.feed != nil && (path == "/feed" || strings.HasPrefix(path, "/feed/")):
		return s.feed.ServeHTTP
	}
	return nil
}

// serveFile serves the explorer's files, which are the same on every node and hold no data. A
// browser must be able to load them before its user has shown a token.
func (s *Server) serveFile(w http.ResponseWriter, r *http.Request) {
	switch {
	case s.opts.Fallback != nil:
		s.opts.Fallback.ServeHTTP(w, r)
	case r.URL.Path == "/":
		text(w, http.StatusOK, "ledgerd: JSON-RPC by POST, or by websocket")
	default:
		http.NotFound(w, r)
	}
}

func text(w http.ResponseWriter, status int, line string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	w.Write([]byte(line + "\n"))
}

func (s *Server) serveReady(w http.ResponseWriter, r *http.Request) {
	ready := s.opts.Ready
	if ready == nil {
		ready = s.caughtUp
	}
	if err := ready(r.Context()); err != nil {
		text(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	text(w, http.StatusOK, "ready")
}

// servePreflight answers a browser's question whether a page may send a request.
func (s *Server) servePreflight(w http.ResponseWriter, r *http.Request) {
	if s.allowOrigin(w, r) {
		w.Header().Set("Access-Control-Allow-Methods", "GET, POST")
		w.Header().Set("Access-Control-Allow-Headers", "Content-Type, Authorization")
		w.Header().Set("Access-Control-Max-Age", "600")
	}
	w.WriteHeader(http.StatusNoContent)
}

// serveJSON answers a request or a batch. go-ethereum's server requires Content-Type
// application/json, so a browser asks before a web page may post (servePreflight).
func (s *Server) serveJSON(w http.ResponseWriter, r *http.Request) {
	s.allowOrigin(w, r)
	s.bounded(w, r, func(client string) {
		zipped := newZipWriter(w, r)
		defer zipped.Close()
		w := &limitedWriter{ResponseWriter: zipped, server: s, client: client}
		if body, ok := s.shortBody(r); ok && r.Method == http.MethodPost && isJSON(r) {
			if request, ok := s.plain(body); ok {
				s.answerHTTP(w, r, request)
				return
			}
		}
		s.rpc.ServeHTTP(w, r)
	})
}

// maxPlainBytes is the length of the longest request that is read at once. Only these may be plain,
// and only these are redirected.
const maxPlainBytes = 256 << 10

// shortBody returns the redirected body of a request; ok is false if the body is too long or cannot
// be read. In any case, go-ethereum's server can still read the request. The body may come in
// chunks of an unknown total length, as from ethers in Node.js.
func (s *Server) shortBody(r *http.Request) (body []byte, ok bool) {
	limit := min(maxPlainBytes, s.opts.MaxBodyBytes)
	if r.ContentLength > int64(limit) {
		if r.ContentLength <= int64(s.opts.MaxBodyBytes) {
			r.ContentLength = -1 // go-ethereum's server would allocate the whole length before the body arrives
		}
		return nil, false
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, int64(limit)+1))
	if ok = err == nil && len(body) <= limit; ok {
		body = s.redirect(body)
	}
	r.Body = &readBody{body, err, r.Body}
	return body, ok
}

// readBody is a request's body whose beginning was read already.
type readBody struct {
	read []byte
	err  error // that ended the reading; nil: the rest follows
	io.ReadCloser
}

func (b *readBody) Read(p []byte) (int, error) {
	switch {
	case len(b.read) > 0:
		n := copy(p, b.read)
		b.read = b.read[n:]
		return n, nil
	case b.err != nil:
		return 0, b.err
	}
	return b.ReadCloser.Read(p)
}

// allowOrigin tells the browser whether the requesting page may read the answer, and returns the
// same.
func (s *Server) allowOrigin(w http.ResponseWriter, r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" {
		return false
	}
	w.Header().Add("Vary", "Origin")
	if !s.originAllowed(r) {
		s.metrics.refused.WithLabelValues("origin").Inc()
		return false
	}
	w.Header().Set("Access-Control-Allow-Origin", origin)
	return true
}

// hostAllowed reports whether a Host header names this node. IP addresses are always allowed,
// because DNS rebinding needs a name. A missing header is allowed, because browsers always send
// one.
func hostAllowed(hosts []string, host string) bool {
	if host == "" {
		return true
	}
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if net.ParseIP(strings.Trim(host, "[]")) != nil {
		return true
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return slices.ContainsFunc(hosts, func(h string) bool { return h == "*" || strings.ToLower(h) == host })
}

// originAllowed reports whether the requesting page may call this node. Requests without Origin do
// not come from a page.
func (s *Server) originAllowed(r *http.Request) bool {
	origin := strings.ToLower(r.Header.Get("Origin"))
	if origin == "" {
		return true
	}
	if _, own, ok := strings.Cut(origin, "://"); ok && own == strings.ToLower(r.Host) {
		return true // a page of this node
	}
	return slices.ContainsFunc(s.opts.CORS, func(o string) bool { return o == "*" || strings.ToLower(o) == origin })
}

// checkOrigin is originAllowed and counts refusals.
func (s *Server) checkOrigin(r *http.Request) bool {
	allowed := s.originAllowed(r)
	if !allowed {
		s.metrics.refused.WithLabelValues("origin").Inc()
	}
	return allowed
}
