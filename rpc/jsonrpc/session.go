package jsonrpc

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"ledgerd/apps/kit/access"
)

// Browsers cannot send a token with a page, a websocket or an EventSource. So a page of this node
// exchanges a token for a session, whose id is in a cookie:
//
//	GET /session      whether the node needs a session, and whether there is one
//	POST /session     {"token": "…"} begins a session
//	DELETE /session   ends it, with its requests and connections
//
// The cookie is as good as a token, but only for pages that this node serves. Scripts cannot read
// the cookie (HttpOnly), and browsers do not send it with requests of other sites (SameSite).
// Another port of the same host is the same site, so requests with a foreign Origin are refused
// too, even if rpc.cors lists it.
const (
	maxSessions     = 1000
	maxSessionBytes = 16 << 10 // of a request to begin one
)

// session is open until it expires, or its user or its client ends.
type session struct {
	client  *access.Client
	expires time.Time
	open    context.Context // belongs to the session, not to a request
	end     context.CancelFunc
}

// sessionTable has the sessions by the id in their cookie. A restart of the node ends them all.
type sessionTable struct {
	mu   sync.Mutex
	open map[string]*session
}

// begin opens a session and returns its id. If there are too many, the session that would end first
// ends now.
func (t *sessionTable) begin(client *access.Client, expires time.Time) (id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open == nil {
		t.open = make(map[string]*session)
	}
	for len(t.open) >= maxSessions {
		first := ""
		for id, s := range t.open {
			if first == "" || s.expires.Before(t.open[first].expires) {
				first = id
			}
		}
		t.open[first].end()
		delete(t.open, first)
	}
	id = rand.Text()
	s := &session{client: client, expires: expires}
	s.open, s.end = context.WithDeadline(context.Background(), expires)
	t.open[id] = s
	unwatch := client.Watch(s.end)
	context.AfterFunc(s.open, func() { unwatch(); t.end(id) })
	return id
}

// find returns the open session with an id, or nil.
func (t *sessionTable) find(id string) *session {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.open[id]; s != nil && s.open.Err() == nil && s.client.Err() == nil {
		return s
	}
	return nil
}

func (t *sessionTable) end(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.open[id]; s != nil {
		s.end()
		delete(t.open, id)
	}
}

func (t *sessionTable) endAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, s := range t.open {
		s.end()
		delete(t.open, id)
	}
}

// serve serves a request. The request's context ends with the session.
func (s *session) serve(h http.Handler, w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(access.WithClient(r.Context(), s.client))
	defer cancel()
	defer context.AfterFunc(s.open, cancel)()
	h.ServeHTTP(w, r.WithContext(ctx))
}

// sessionCookie returns the name of the cookie. It has the port, because browsers share cookies
// between the ports of a host, and each node has its own sessions.
func sessionCookie(r *http.Request) string {
	if _, port, err := net.SplitHostPort(r.Host); err == nil {
		return "ledgerd-" + port
	}
	return "ledgerd"
}

// sessionOf returns the session of a request and its id; nil if there is none, or if the request
// comes from a page of another origin.
func (s *Server) sessionOf(r *http.Request) (*session, string) {
	if r.Header["Cookie"] == nil {
		return nil, ""
	}
	cookie, err := r.Cookie(sessionCookie(r))
	if err != nil || !fromOwnPage(r) {
		return nil, ""
	}
	return s.sessions.find(cookie.Value), cookie.Value
}

// fromOwnPage reports whether a request comes from a page that this node serves, or from no page.
// Browsers omit Origin in some requests, but not in those whose answer another origin could read.
func fromOwnPage(r *http.Request) bool {
	if origin := strings.ToLower(r.Header.Get("Origin")); origin != "" {
		_, host, _ := strings.Cut(origin, "://")
		return host == strings.ToLower(r.Host)
	}
	site := r.Header.Get("Sec-Fetch-Site")
	return site == "" || site == "same-origin" || site == "none"
}

// CheckOwnPage reports whether a request comes from a page that this node serves, or from no page.
// It counts other requests as refused.
func (s *Server) CheckOwnPage(r *http.Request) bool {
	own := fromOwnPage(r)
	if !own {
		s.refused("origin")
	}
	return own
}

// sessionStatus is the answer to GET and POST.
type sessionStatus struct {
	Required bool  `json:"required"` // without a session, the client may not read the log
	SignedIn bool  `json:"signedIn"`
	Expires  int64 `json:"expires,omitempty"` // in seconds since 1970
}

func (s *Server) serveSession(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	if !s.CheckOwnPage(r) {
		http.Error(w, "sessions are only for pages of this node", http.StatusForbidden)
		return
	}
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		client, err := s.opts.Gate.Login(r.Context(), access.ProofOf(r))
		status := sessionStatus{Required: err != nil || client.Check(access.Log, access.Read) != nil}
		if session, _ := s.sessionOf(r); session != nil {
			status.SignedIn, status.Expires = true, session.expires.Unix()
		}
		WriteJSON(w, http.StatusOK, status)
	case http.MethodPost:
		s.beginSession(w, r)
	case http.MethodDelete:
		_, id := s.sessionOf(r)
		s.sessions.end(id)
		setSession(w, r, "", time.Unix(1, 0))
		w.WriteHeader(http.StatusNoContent)
	default:
		w.Header().Set("Allow", "GET, HEAD, POST, DELETE")
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
	}
}

// beginSession requires JSON, which a form of another site cannot send.
func (s *Server) beginSession(w http.ResponseWriter, r *http.Request) {
	if !s.Enforced() {
		WriteJSON(w, http.StatusOK, sessionStatus{})
		return
	}
	if !IsJSON(r) {
		http.Error(w, "want Content-Type application/json", http.StatusUnsupportedMediaType)
		return
	}
	var login struct {
		Token string `json:"token"`
	}
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxSessionBytes)).Decode(&login); err != nil {
		http.Error(w, `want {"token": "…"}: `+err.Error(), http.StatusBadRequest)
		return
	}
	client, err := s.login(r.Context(), access.Proof{Remote: r.RemoteAddr, Secret: strings.TrimSpace(login.Token)})
	if err == nil {
		err = client.Check(access.Log, access.Read) // every page shows the state of the log
	}
	if err != nil {
		access.Refuse(w, err)
		return
	}
	expires := client.EndsBy(time.Now().Add(s.opts.SessionTime))
	if _, old := s.sessionOf(r); old != "" {
		s.sessions.end(old)
	}
	setSession(w, r, s.sessions.begin(client, expires), expires)
	WriteJSON(w, http.StatusOK, sessionStatus{Required: true, SignedIn: true, Expires: expires.Unix()})
}

// setSession sends the cookie. A proxy with TLS in front of the node sets X-Forwarded-Proto.
func setSession(w http.ResponseWriter, r *http.Request, id string, expires time.Time) {
	http.SetCookie(w, &http.Cookie{
		Name: sessionCookie(r), Value: id, Path: "/", Expires: expires, HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: r.TLS != nil || strings.EqualFold(r.Header.Get("X-Forwarded-Proto"), "https"),
	})
}

// WriteJSON answers a request of a handler with a status and a value.
func WriteJSON(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value) // a client that is gone misses nothing
}
