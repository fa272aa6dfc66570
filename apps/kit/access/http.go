package access

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
)

const tokenParam = "access_token"

// ProofOf returns the proof of an HTTP request: a bearer token (RFC 6750 §2.1), a name with a secret
// (RFC 7617), or a token in the query's access_token (RFC 6750 §2.3), for wallets that take only a URL.
func ProofOf(r *http.Request) Proof {
	p := Proof{Remote: r.RemoteAddr, TLS: r.TLS}
	p.Connection, _ = r.Context().Value(connectionKey{}).(Connection)
	switch scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); {
	case strings.EqualFold(scheme, "Bearer"):
		p.Secret = strings.TrimSpace(token)
	case scheme != "":
		p.Name, p.Secret, _ = r.BasicAuth()
	case r.URL.RawQuery != "":
		p.Secret = r.URL.Query().Get(tokenParam)
	}
	return p
}

// Refuse answers an HTTP request after an error of Login or Check, with status 401, 403, 429 or 503.
func Refuse(w http.ResponseWriter, err error) {
	status := http.StatusServiceUnavailable
	switch {
	case errors.Is(err, ErrThrottled), errors.As(err, new(ConnectionsError)):
		status = http.StatusTooManyRequests
	case errors.Is(err, ErrLogin):
		status = http.StatusUnauthorized
		w.Header().Set("WWW-Authenticate", "Bearer")
	case errors.Is(err, ErrDenied):
		status = http.StatusForbidden
	}
	http.Error(w, err.Error(), status)
}

// Protect returns a handler that lets only clients with a right in a scope reach h. GET and HEAD need
// Read. Other methods and upgrades need Write.
func (g *Gate) Protect(scope string, h http.Handler) http.Handler {
	return g.protect(h, func(c *Client, r *http.Request) error {
		if (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.Header.Get("Upgrade") == "" {
			return c.Check(scope, Read)
		}
		return c.Check(scope, Write)
	})
}

// ProtectSome is Protect for an application with resources. It admits every request of a client
// that may read any resource, so h must check all rights.
func (g *Gate) ProtectSome(scope string, h http.Handler) http.Handler {
	return g.protect(h, func(c *Client, _ *http.Request) error { return c.CheckSome(scope, Read) })
}

func (g *Gate) protect(h http.Handler, check func(*Client, *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, err := g.Login(r.Context(), ProofOf(r))
		if err == nil {
			err = check(c, r)
		}
		if err != nil {
			Refuse(w, err)
			return
		}
		c.Serve(h, w, r)
	})
}

// Serve calls h with a request whose context has the client, and ends with the client. The
// request's URL has no token, because h may refuse unknown parameters.
func (c *Client) Serve(h http.Handler, w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(WithClient(r.Context(), c))
	defer cancel()
	defer c.Watch(cancel)()
	r = r.WithContext(ctx)
	r.URL = new(*r.URL)
	isToken := func(pair string) bool { return strings.HasPrefix(pair, tokenParam+"=") }
	r.URL.RawQuery = strings.Join(slices.DeleteFunc(strings.Split(r.URL.RawQuery, "&"), isToken), "&")
	h.ServeHTTP(w, r)
}
