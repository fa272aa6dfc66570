package listen

import (
	"crypto/x509"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestCertified: clients get a host that they can verify.
func TestCertified(t *testing.T) {
	for want, leaf := range map[string]*x509.Certificate{
		"10.0.0.1":      {IPAddresses: []net.IP{{10, 0, 0, 1}}, DNSNames: []string{"a.example"}},
		"a.example":     {DNSNames: []string{"other.example", "*.example"}},
		"kafka.example": {DNSNames: []string{"localhost", "*.test", "kafka.example"}},
	} {
		require.Equal(t, want, certified(leaf, "10.0.0.1", "a.example"))
	}
}
