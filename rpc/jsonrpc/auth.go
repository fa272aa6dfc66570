package jsonrpc

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v4"
)

// minJWTSecret is the shortest length of a secret in bytes: the hash's size (RFC 7518 §3.2).
const minJWTSecret = 32

// tokenWindow is the largest accepted age of a token without exp, and the largest difference
// between the two clocks, as in Ethereum's engine API.
const tokenWindow = time.Minute

// checkToken returns nil for a JSON Web Token (RFC 7519) that was signed with secret by HS256 and
// is valid now: from its nbf until its exp, or within a minute of its iat if it has no exp. ends is
// the exp, or zero.
func checkToken(token string, secret []byte, now time.Time) (ends time.Time, err error) {
	var claims jwt.RegisteredClaims
	parser := jwt.NewParser(jwt.WithValidMethods([]string{jwt.SigningMethodHS256.Name}), jwt.WithoutClaimsValidation())
	if _, err := parser.ParseWithClaims(token, &claims, func(*jwt.Token) (any, error) { return secret, nil }); err != nil {
		return ends, err
	}
	switch {
	case claims.NotBefore != nil && now.Before(claims.NotBefore.Time):
		return ends, errors.New("token is not valid yet")
	case claims.ExpiresAt != nil && now.Before(claims.ExpiresAt.Time):
		return claims.ExpiresAt.Time, nil
	case claims.ExpiresAt != nil:
		return ends, errors.New("token is expired")
	case claims.IssuedAt == nil:
		return ends, errors.New("token has neither exp nor iat")
	case now.Sub(claims.IssuedAt.Time).Abs() > tokenWindow:
		return ends, fmt.Errorf("token without exp was issued at %v, more than %v from now", claims.IssuedAt.UTC().Format(time.RFC3339), tokenWindow)
	}
	return ends, nil
}

// authenticate calls h for a request with a valid token or session, and refuses others. The context
// of the request gets the Caller.
func (s *Server) authenticate(h http.Handler, w http.ResponseWriter, r *http.Request) {
	secured, certified := s.opts.JWTSecret != nil, r.TLS != nil && len(r.TLS.VerifiedChains) > 0
	r = r.WithContext(WithCaller(r.Context(), Caller{Addr: r.RemoteAddr, Authenticated: secured || certified, Agent: r.UserAgent()}))
	if !secured {
		h.ServeHTTP(w, r)
		return
	}
	if session, _ := s.sessionOf(r); session != nil {
		session.serve(h, w, r)
		return
	}
	err := errors.New("missing token")
	if scheme, token, ok := strings.Cut(r.Header.Get("Authorization"), " "); ok && strings.EqualFold(scheme, "Bearer") {
		_, err = checkToken(strings.TrimSpace(token), s.opts.JWTSecret, time.Now())
	}
	if err == nil {
		h.ServeHTTP(w, r)
		return
	}
	s.refused("token")
	w.Header().Set("WWW-Authenticate", "Bearer")
	http.Error(w, err.Error(), http.StatusUnauthorized)
}

// Token returns a token that is valid until expires. The zero time makes a token that is valid for
// a minute from now.
func Token(secret []byte, expires time.Time) (string, error) {
	claims := jwt.RegisteredClaims{IssuedAt: jwt.NewNumericDate(time.Now())}
	if !expires.IsZero() {
		claims.ExpiresAt = jwt.NewNumericDate(expires)
	}
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString(secret)
	if err != nil {
		return "", fmt.Errorf("sign token: %w", err)
	}
	return token, nil
}
