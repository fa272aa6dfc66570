package node

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// TestRenewedCertificate: clients of SQL see a new certificate without a restart of the node.
func TestRenewedCertificate(t *testing.T) {
	dir := t.TempDir()
	opts := options(t, "")
	opts.Config.SQL.Listen = "127.0.0.1:0"
	opts.Config.SQL.Cert, opts.Config.SQL.Key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	writeCertificate(t, opts.Config.SQL.Cert, opts.Config.SQL.Key, 1)
	n, err := Open(t.Context(), opts)
	require.NoError(t, err)
	defer n.Close()
	stop := run(t, n)
	seen := func() int64 {
		c, err := pgconn.Connect(t.Context(), strings.Replace(n.SQL(), "//", "//tester@", 1)+"?sslmode=require")
		require.NoError(t, err)
		defer c.Close(t.Context())
		return c.Conn().(*tls.Conn).ConnectionState().PeerCertificates[0].SerialNumber.Int64()
	}
	require.EqualValues(t, 1, seen())
	writeCertificate(t, opts.Config.SQL.Cert, opts.Config.SQL.Key, 2)
	require.EqualValues(t, 2, seen())
	require.NoError(t, stop())
}

// writeCertificate writes a certificate that signs itself, and its key.
func writeCertificate(t *testing.T, certFile, keyFile string, serial int64) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	for file, block := range map[string]*pem.Block{certFile: {Type: "CERTIFICATE", Bytes: cert}, keyFile: {Type: "PRIVATE KEY", Bytes: raw}} {
		require.NoError(t, os.WriteFile(file, pem.EncodeToMemory(block), 0o600))
	}
}
