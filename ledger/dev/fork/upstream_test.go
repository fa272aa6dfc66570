package fork

import (
	"html"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestErrorsHideTheKey: clients of the fork get these errors, and must not learn the key of its provider.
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
