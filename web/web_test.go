package web

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func get(t *testing.T, method, target string, header ...string) *http.Response {
	t.Helper()
	handler, err := Explorer()
	require.NoError(t, err)
	r := httptest.NewRequest(method, target, nil)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	handler.ServeHTTP(w, r)
	return w.Result()
}

func text(t *testing.T, r io.Reader) string {
	t.Helper()
	body, err := io.ReadAll(r)
	require.NoError(t, err)
	return string(body)
}

// TestPages: every path without an extension is the page, which is never taken from a cache unseen.
func TestPages(t *testing.T) {
	for _, target := range []string{"/", "/tx/0x12", "/log/7", "/search?q=a.b"} {
		got := get(t, "GET", target)
		if got.StatusCode != 200 || got.Header.Get("Content-Type") != "text/html; charset=utf-8" || got.Header.Get("Cache-Control") != "no-cache" {
			t.Errorf("GET %s: %s, %v", target, got.Status, got.Header)
		}
		assert.Equal(t, policy, got.Header.Get("Content-Security-Policy"), "%v", target)
		assert.Contains(t, text(t, got.Body), "<!doctype html>", "GET %s: no HTML", target)
		again := get(t, "GET", target, "If-None-Match", got.Header.Get("ETag"))
		assert.Equal(t, http.StatusNotModified, again.StatusCode, "%v", target)
	}
}

// TestAssets follows the links of the page.
func TestAssets(t *testing.T) {
	links := regexp.MustCompile(`(?:src|href)="(/[^"]+\.[a-z0-9]+)"`).FindAllStringSubmatch(text(t, get(t, "GET", "/").Body), -1)
	if len(links) < 2 {
		t.Fatalf("the page has %d links to files, want a script and a style at least", len(links))
	}
	for _, link := range links {
		plain, zipped := get(t, "GET", link[1]), get(t, "GET", link[1], "Accept-Encoding", "br, gzip")
		assert.EqualValues(t, 200, plain.StatusCode, "%v", link[1])
		assert.Contains(t, plain.Header.Get("Cache-Control"), "immutable", "%v", link[1])
		if zipped.Header.Get("Content-Encoding") != "gzip" {
			continue
		}
		unzip, err := gzip.NewReader(zipped.Body)
		require.NoError(t, err)
		assert.Equal(t, text(t, plain.Body), text(t, unzip), "%s: the compressed form has another content", link[1])
	}
}

func TestOtherRequests(t *testing.T) {
	for _, c := range []struct {
		method, target string
		want           int
	}{
		{"POST", "/tx/0x12", http.StatusMethodNotAllowed},
		{"GET", "/favicon.ico", http.StatusNotFound},
		{"GET", "/../web.go", http.StatusNotFound},
		{"HEAD", "/", http.StatusOK},
	} {
		if got := get(t, c.method, c.target); got.StatusCode != c.want {
			t.Errorf("%s %s: %s, want %d", c.method, c.target, got.Status, c.want)
		}
	}
}

func TestAcceptsGzip(t *testing.T) {
	for header, want := range map[string]bool{"": false, "gzip": true, "br;q=1.0, GZIP;q=0.5": true, "gzip;q=0": false, "gzip; q=0, br": false, "identity": false} {
		assert.Equal(t, want, acceptsGzip(header), "%v", header)
	}
}
