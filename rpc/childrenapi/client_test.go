package childrenapi

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/parent"
	"ledgerd/test/testenv"
)

func read(t *testing.T, file string) []byte {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	return text
}

// TestVerify: the holder of the consortium's authority cannot pose as a child's own node.
func TestVerify(t *testing.T) {
	authority := testenv.NewAuthority(t)
	issue := func(name string) (file string, chain []*x509.Certificate) {
		file, key := authority.Issue(name)
		pair, err := tls.LoadX509KeyPair(file, key)
		require.NoError(t, err)
		return file, []*x509.Certificate{pair.Leaf}
	}
	file, own := issue("own")
	_, impostor := issue("impostor")
	renewed := []*x509.Certificate{{RawSubjectPublicKeyInfo: own[0].RawSubjectPublicKeyInfo}}

	require.NoError(t, verify(own, "127.0.0.1", file))
	require.NoError(t, verify(renewed, "127.0.0.1", file))
	require.ErrorContains(t, verify(append(impostor, own...), "127.0.0.1", file), "no certificate with the server's key")
	both := filepath.Join(t.TempDir(), "parent.crt")
	require.NoError(t, os.WriteFile(both, append(read(t, authority.File), read(t, file)...), 0o600))
	require.NoError(t, verify(own, "127.0.0.1", both))
	require.Error(t, verify(impostor, "127.0.0.1", both), "an authority does not count beside a node's certificate")
	require.NoError(t, verify(impostor, "127.0.0.1", authority.File), "the operator may trust an authority")
	require.Error(t, verify(impostor, "other.test", authority.File))
}

// TestUntrustedServer: a commit that has met a refused certificate is not in doubt.
func TestUntrustedServer(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the request has arrived") }))
	defer server.Close()
	file, _ := testenv.NewAuthority(t).Issue("own")
	node, err := Dial(server.URL, &parent.Settings{CA: file})
	require.NoError(t, err)
	defer node.Close()
	_, err = node.Commit(t.Context(), nil)
	require.ErrorIs(t, err, parent.ErrUnsent)
}
