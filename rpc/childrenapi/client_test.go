package childrenapi

import (
	"crypto/tls"
	"crypto/x509"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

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
	require.ErrorContains(t, verify(append(impostor, own...), "127.0.0.1", file), "does not have the server's key")
	require.NoError(t, verify(impostor, "127.0.0.1", authority.File), "the operator may trust an authority")
	require.Error(t, verify(impostor, "other.test", authority.File))
}
