package s3

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/engine"
)

// behindProxy returns a function that puts an object into a bucket which only a proxy can reach, and
// returns the request's header.
func behindProxy(t *testing.T, source string) func() (http.Header, error) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for _, name := range []string{"Authorization", "Content-MD5", "X-Amz-Security-Token"} {
			w.Header().Set(name, r.Header.Get(name))
		}
	}))
	t.Cleanup(proxy.Close)
	for name, value := range map[string]string{"HTTP_PROXY": proxy.URL, "http_proxy": proxy.URL, "NO_PROXY": "", "no_proxy": ""} {
		t.Setenv(name, value)
	}
	c, err := New("http://s3.invalid/bucket", "", engine.Login{Credentials: source}, 100)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return func() (http.Header, error) {
		_, header, err := c.Do(t.Context(), http.MethodPut, "key", []byte("abc"))
		return header, err
	}
}

func requireToken(t *testing.T, put func() (http.Header, error), token string) {
	t.Helper()
	header, err := put()
	require.NoError(t, err)
	require.Equal(t, token, header.Get("X-Amz-Security-Token"))
	require.Equal(t, "kAFQmDzST7DWlj99KOF/cg==", header.Get("Content-MD5")) // RFC 1321, A.5
	require.Regexp(t, "Credential=id/.*content-md5.*x-amz-security-token", header.Get("Authorization"))
}

func TestEnvironment(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("AWS_SESSION_TOKEN", "token")
	requireToken(t, behindProxy(t, "environment"), "token")

	header, err := behindProxy(t, "")()
	require.NoError(t, err)
	require.Empty(t, header.Get("Authorization")+header.Get("X-Amz-Security-Token"), "the login has not asked for them")

	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	_, err = behindProxy(t, "environment")()
	require.ErrorContains(t, err, "secret key is missing")
}

func TestProfileIsReadAgain(t *testing.T) {
	file := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_PROFILE", "node")
	put := behindProxy(t, "profile")
	for _, token := range []string{"first", "second"} {
		require.NoError(t, os.WriteFile(file, []byte("[node]\naws_access_key_id=id\naws_secret_access_key=secret\naws_session_token="+token), 0o600))
		requireToken(t, put, token)
	}
}

func TestRoleIsRenewed(t *testing.T) {
	var issued atomic.Int64
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		n := issued.Add(1)
		end := time.Now().Add(time.Duration(2*n-3) * time.Hour) // the first token has expired
		fmt.Fprintf(w, `{"AccessKeyId":"id","SecretAccessKey":"secret","Token":"%d","Expiration":%q}`, n, end.Format(time.RFC3339))
	}))
	defer issuer.Close()
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", issuer.URL)
	put := behindProxy(t, "role")
	for _, token := range []string{"1", "2", "2"} {
		requireToken(t, put, token)
	}

	proxy, err := issuerClient().Transport.(*http.Transport).Proxy(httptest.NewRequest(http.MethodGet, "http://169.254.169.254/", nil))
	require.NoError(t, err)
	require.Nil(t, proxy)
}
