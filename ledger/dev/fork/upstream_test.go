package fork

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestErrorsHideTheKey: these errors reach logs and reports, which must not have the key of the fork's provider.
func TestErrorsHideTheKey(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "Cannot POST "+html.EscapeString(r.RequestURI), http.StatusNotFound)
	}))
	for _, want := range []string{"404", "refused"} {
		_, _, err := Probe(t.Context(), Options{URL: web.URL + "/v3/secret?a=1&key=secret", Attempts: 1})
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "secret")
		web.Close()
	}
}

// TestRefusalsHideTheKey is TestErrorsHideTheKey for errors of JSON-RPC, passing or not.
func TestRefusalsHideTheKey(t *testing.T) {
	for _, code := range []int{-32005, -32000} {
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"jsonrpc": "2.0", "id": 1, "error": {"code": %d, "message": "limit exceeded for %s"}}`, code, r.URL.Path)
		}))
		_, _, err := Probe(t.Context(), Options{URL: web.URL + "/v3/secret?a=1", Attempts: 1})
		require.ErrorContains(t, err, "limit exceeded")
		require.NotContains(t, err.Error(), "secret")
		web.Close()
	}
}
