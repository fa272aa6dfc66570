package testenv

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// An Authority signs certificates that are valid for clients, and for servers at 127.0.0.1.
type Authority struct {
	File     string        // has its own certificate, in PEM
	Lifetime time.Duration // of the next certificates

	t    testing.TB
	dir  string
	root tls.Certificate
}

// NewAuthority returns an authority with a new key.
func NewAuthority(t testing.TB) *Authority {
	a := &Authority{Lifetime: 24 * time.Hour, t: t, dir: t.TempDir()}
	a.File, _, a.root = a.sign("authority")
	return a
}

// Issue writes a certificate with a common name, and its key. Another call with the same name
// replaces both files.
func (a *Authority) Issue(name string) (certFile, keyFile string) {
	certFile, keyFile, _ = a.sign(name)
	return certFile, keyFile
}

// Client returns the configuration of a client that trusts the authority. The client has a
// certificate with the common name, unless name is empty.
func (a *Authority) Client(name string) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}
	config.RootCAs.AddCert(a.root.Leaf)
	if name != "" {
		_, _, cert := a.sign(name)
		config.Certificates = []tls.Certificate{cert}
	}
	return config
}

func (a *Authority) sign(name string) (certFile, keyFile string, cert tls.Certificate) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(a.t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(a.Lifetime), BasicConstraintsValid: true, IsCA: a.root.Leaf == nil,
	}
	signer := a.root
	if template.IsCA {
		signer = tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, signer.Leaf, key.Public(), signer.PrivateKey)
	require.NoError(a.t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(a.t, err)
	certFile, keyFile = filepath.Join(a.dir, name+".pem"), filepath.Join(a.dir, name+".key")
	require.NoError(a.t, os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	require.NoError(a.t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), 0o600))
	cert, err = tls.LoadX509KeyPair(certFile, keyFile)
	require.NoError(a.t, err)
	return certFile, keyFile, cert
}
