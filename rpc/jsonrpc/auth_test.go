package jsonrpc

import (
	"bytes"
	"encoding/base64"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v4"
	"github.com/stretchr/testify/require"
)

var testSecret = bytes.Repeat([]byte{7}, minJWTSecret)

// token returns a token with signed claims.
func token(t *testing.T, method jwt.SigningMethod, key any, claims jwt.MapClaims) string {
	t.Helper()
	s, err := jwt.NewWithClaims(method, claims).SignedString(key)
	require.NoError(t, err)
	return s
}

// TestTokens checks which tokens are valid, and when.
func TestTokens(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	at := func(d time.Duration) int64 { return now.Add(d).Unix() }
	hs256 := func(claims jwt.MapClaims) string { return token(t, jwt.SigningMethodHS256, testSecret, claims) }
	fresh := hs256(jwt.MapClaims{"iat": at(0)})
	header, rest, _ := strings.Cut(fresh, ".")
	for _, tc := range []struct {
		name, token, want string
	}{
		{"fresh", fresh, ""},
		{"clock behind", hs256(jwt.MapClaims{"iat": at(-time.Minute)}), ""},
		{"clock ahead", hs256(jwt.MapClaims{"iat": at(time.Minute)}), ""},
		{"stale", hs256(jwt.MapClaims{"iat": at(-61 * time.Second)}), "more than 1m0s from now"},
		{"from the future", hs256(jwt.MapClaims{"iat": at(61 * time.Second)}), "more than 1m0s from now"},
		{"with an end", hs256(jwt.MapClaims{"exp": at(time.Hour), "iat": at(-time.Hour)}), ""},
		{"after its end", hs256(jwt.MapClaims{"exp": at(0), "iat": at(0)}), "token is expired"},
		{"before its beginning", hs256(jwt.MapClaims{"exp": at(time.Hour), "nbf": at(time.Second)}), "token is not valid yet"},
		{"no times", hs256(jwt.MapClaims{"sub": "x"}), "token has neither exp nor iat"},
		{"other key", token(t, jwt.SigningMethodHS256, []byte("another"), jwt.MapClaims{"iat": at(0)}), "signature is invalid"},
		{"other hash", token(t, jwt.SigningMethodHS512, testSecret, jwt.MapClaims{"iat": at(0)}), "signing method HS512 is invalid"},
		{"unsigned", token(t, jwt.SigningMethodNone, jwt.UnsafeAllowNoneSignatureType, jwt.MapClaims{"iat": at(0)}), "signing method none is invalid"},
		{"relabelled", base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + rest, "signing method none is invalid"},
		{"cut off", header, "token contains an invalid number of segments"},
		{"empty", "", "token contains an invalid number of segments"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := checkToken(tc.token, testSecret, now)
			if tc.want == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, tc.want)
		})
	}
}

// TestAuthentication: without a token, HTTP and websocket clients only learn whether the node is
// healthy.
func TestAuthentication(t *testing.T) {
	n := startNode(t, Options{JWTSecret: testSecret})
	good, err := Token(testSecret, time.Time{})
	require.NoError(t, err)
	bearer := "Bearer " + good
	page := "https://dapp.example"
	for _, tc := range []struct {
		name   string
		in     exchange
		status int
	}{
		{"none", exchange{"POST", "/", pingRequest, nil}, 401},
		{"none for metrics", exchange{"GET", "/metrics", "", nil}, 401},
		{"other scheme", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": "Basic " + bearer[7:]}}, 401},
		{"of a page", exchange{"POST", "/", pingRequest, map[string]string{"Origin": page}}, 401},
		{"good", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": bearer}}, 200},
		{"lower case", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": "bearer " + bearer[7:]}}, 200},
		{"good for metrics", exchange{"GET", "/metrics", "", map[string]string{"Authorization": bearer}}, 200},
		{"none below a pattern", exchange{"GET", "/feed/sse?kind=block", "", nil}, 401},
		{"good of a strange host", exchange{"POST", "/", pingRequest, map[string]string{"Authorization": bearer, "Host": "evil.example"}}, 403},
		{"healthz", exchange{"GET", "/healthz", "", nil}, 200},
		{"readyz", exchange{"GET", "/readyz", "", nil}, 200},
		{"preflight", exchange{"OPTIONS", "/", "", map[string]string{"Origin": page, "Access-Control-Request-Headers": "authorization,x-request-id"}}, 204},
	} {
		t.Run(tc.name, func(t *testing.T) {
			status, header, body := n.do(t, tc.in)
			require.Equal(t, tc.status, status, body)
			if status == 204 {
				require.Empty(t, body)
				require.Equal(t, "authorization,x-request-id", header.Get("Access-Control-Allow-Headers"))
			}
			if status == 401 {
				require.Equal(t, "Bearer", header.Get("WWW-Authenticate"))
			}
			if tc.in.header["Origin"] == page {
				require.Equal(t, page, header.Get("Access-Control-Allow-Origin"))
			}
		})
	}
	_, answer, err := n.websocket(t, nil)
	require.Error(t, err)
	require.Equal(t, 401, answer.StatusCode)
	c, _, err := n.websocket(t, http.Header{"Authorization": {bearer}})
	require.NoError(t, err)
	require.Equal(t, pingAnswer, ask(t, c, pingRequest))
}
