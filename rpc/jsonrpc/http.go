package jsonrpc

import (
	"net/http"
	"strings"

	"github.com/gorilla/websocket"
)

// Handle adds or replaces the handler of a path, or of all paths below a pattern that ends with a
// slash. Its clients need the right that Require sets. The request's context has the Caller and the
// access.Client, and ends with the client.
//
// The pattern "/" is the exception. It gets all other paths, also from clients without a token,
// because a browser must load the files of a page before its user can sign in.
func (s *Server) Handle(pattern string, h http.Handler) { s.handlers[pattern] = h }

// ServeHTTP serves a request without the protections of a port: Host, Origin and connection limits.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch path := r.URL.Path; {
	case path == "/" && websocket.IsWebSocketUpgrade(r):
		s.authenticate(s.serveWebsocket, true, w, r)
	case path == "/" && r.Method != http.MethodGet && r.Method != http.MethodHead:
		s.authenticate(s.servePost, false, w, r)
	case path == "/healthz":
		text(w, http.StatusOK, "ok")
	case path == "/readyz", strings.HasPrefix(path, "/readyz/"):
		s.serveReady(w, r)
	case path == "/session":
		s.serveSession(w, r)
	default:
		if pattern := s.match(path); pattern != "/" {
			s.authenticate(s.guarded(pattern), true, w, r)
			return
		}
		s.handlers["/"].ServeHTTP(w, r)
	}
}

// match returns the longest pattern that matches a path.
func (s *Server) match(path string) string {
	longest := "/"
	for pattern := range s.handlers {
		if len(pattern) > len(longest) && (pattern == path || strings.HasSuffix(pattern, "/") && strings.HasPrefix(path, pattern)) {
			longest = pattern
		}
	}
	return longest
}

func (s *Server) serveReady(w http.ResponseWriter, r *http.Request) {
	_, app, _ := strings.Cut(r.URL.Path, "/readyz/")
	if err := s.opts.Ready(r.Context(), app); err != nil {
		text(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	text(w, http.StatusOK, "ready")
}

// serveGreeting is the default handler of "/".
func serveGreeting(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/" {
		http.NotFound(w, r)
		return
	}
	text(w, http.StatusOK, "ledgerd: JSON-RPC by POST, or by websocket")
}

func text(w http.ResponseWriter, status int, line string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	w.Write([]byte(line + "\n"))
}
