package logapi

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
)

func TestMandateEndsWithTheCertificate(t *testing.T) {
	public, key, _ := ed25519.GenerateKey(nil)
	soon := time.Now().Add(time.Hour)
	for end, want := range map[time.Time]int64{soon: soon.Unix(), soon.AddDate(2, 0, 0): 0} {
		template := &x509.Certificate{Subject: pkix.Name{CommonName: "manager"}, NotAfter: end}
		der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
		require.NoError(t, err)
		chain, err := x509.ParseCertificates(der)
		require.NoError(t, err)
		clients := accesstest.New(t)
		clients.Grant("manager", "access:admin", access.Credential{Certificate: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))})
		manager, err := clients.Gate(access.GateOptions{}).Login(t.Context(), access.Proof{TLS: &tls.ConnectionState{PeerCertificates: chain}})
		require.NoError(t, err)
		require.Equal(t, want, mandate(manager))
	}
}
