package server

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus/view"
)

// certificate writes a certificate that signs itself, and its key, and returns both for TLS.
func certificate(t *testing.T) (certFile, keyFile string, config *tls.Config) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "alice", Organization: []string{"Bank"}}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), BasicConstraintsValid: true, IsCA: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	certFile, keyFile = filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
	require.NoError(t, os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	require.NoError(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), 0o600))
	cert, err := tls.LoadX509KeyPair(certFile, keyFile)
	require.NoError(t, err)
	config = &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{cert}}
	config.RootCAs.AddCert(cert.Leaf)
	return certFile, keyFile, config
}

// creatingFor creates a node with an ACL of one id.
func creatingFor(path string, id jute.ID) func(*jute.Writer) {
	return func(w *jute.Writer) {
		w.String(path)
		w.Buffer(nil)
		w.ACLs([]jute.ACL{{Perms: jute.PermAll, ID: id}})
		w.Int(jute.Persistent)
	}
}

// TestCertificates: the subject of a client's certificate is its id. Without a certificate there is
// no connection.
func TestCertificates(t *testing.T) {
	certFile, keyFile, config := certificate(t)
	address := node(t, newLog(), Options{Cert: certFile, Key: keyFile, ClientCA: certFile})
	conn, err := tls.Dial("tcp", address, config)
	require.NoError(t, err)
	c := greet(t, conn, nil)
	code, _ := c.call(jute.OpCreate, creatingFor("/mine", jute.ID{Scheme: "auth"}))
	require.Equal(t, jute.OK, code)
	code, r := c.call(jute.OpGetACL, naming("/mine"))
	require.Equal(t, jute.OK, code)
	require.Equal(t, []jute.ACL{{Perms: jute.PermAll, ID: jute.ID{Scheme: "x509", ID: "CN=alice,O=Bank"}}}, r.ACLs())

	stranger, err := tls.Dial("tcp", address, &tls.Config{RootCAs: config.RootCAs})
	if err == nil { // in TLS 1.3, the refusal comes after the handshake
		_, err = stranger.Read(make([]byte, 1))
		stranger.Close()
	}
	require.Error(t, err)
	_, err = Kind(Options{Cert: "missing.pem", Key: "missing.key"}).Open(view.AppEnv{})
	require.ErrorContains(t, err, "missing.pem")
}

func authenticating(user string) func(*jute.Writer) {
	return func(w *jute.Writer) {
		w.Int(0)
		w.String("digest")
		w.String(user)
	}
}

// TestDigest: a node with an ACL of a user is closed to others, except to the super user.
func TestDigest(t *testing.T) {
	// From ZooKeeper's DigestAuthenticationProvider.generateDigest("super:secret").
	address := node(t, newLog(), Options{SuperDigest: "super:lK75jTNcA+U9vtVEw5vB51mj/w4="})
	alice, eve, super := connect(t, address, nil), connect(t, address, nil), connect(t, address, nil)
	code, _ := alice.call(jute.OpCreate, creatingFor("/early", jute.ID{Scheme: "auth"}))
	require.Equal(t, jute.InvalidACL, code, "she has not authenticated yet")
	for c, user := range map[*client]string{alice: "alice:1", eve: "alice:2", super: "super:secret"} {
		code, _ := c.call(jute.OpAuth, authenticating(user))
		require.Equal(t, jute.OK, code)
	}
	code, _ = alice.call(jute.OpCreate, creatingFor("/mine", jute.ID{Scheme: "auth"}))
	require.Equal(t, jute.OK, code)
	for c, want := range map[*client]jute.Code{alice: jute.OK, eve: jute.NoAuth, super: jute.OK} {
		code, _ := c.call(jute.OpSetData, setting("/mine", "x"))
		require.Equal(t, want, code)
		code, _ = c.call(jute.OpGetData, getting("/mine", false))
		require.Equal(t, want, code)
	}
	eve.send(jute.OpSetWatches, func(w *jute.Writer) {
		w.Long(0)
		w.Strings(nil)
		w.Strings([]string{"/mine"}) // a watch for the node's creation
		w.Strings(nil)
	})
	xid, _, _ := eve.receive()
	require.EqualValues(t, xidEvent, xid, "a restored watch fires despite the ACL, as in ZooKeeper")
	_, code, _ = eve.receive()
	require.Equal(t, jute.OK, code)
	eve.send(jute.OpAuth, func(w *jute.Writer) { w.Int(0); w.String("unknown"); w.String("") })
	_, code, _ = eve.receive()
	require.Equal(t, jute.AuthFailed, code)
	_, err := eve.conn.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
}

// TestUnsupported: clients know these answers from a ZooKeeper without SASL and without an
// ensemble.
func TestUnsupported(t *testing.T) {
	address := node(t, newLog(), Options{})
	c := connect(t, address, nil)
	code, _ := c.call(jute.OpReconfig, func(w *jute.Writer) { w.Strings(nil) })
	require.Equal(t, jute.Unimplemented, code)
	code, _ = c.call(jute.OpExists, getting("/", false))
	require.Equal(t, jute.OK, code)
	c.send(jute.OpSASL, func(w *jute.Writer) { w.Buffer(nil) })
	_, err := c.conn.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
}

// TestLimits: a node refuses sessions and watches beyond its limits, and requests beyond the rate
// wait.
func TestLimits(t *testing.T) {
	address := node(t, newLog(), Options{MaxSessions: 2, MaxWatches: 2, MaxRate: 20})
	c := connect(t, address, nil)
	begin := time.Now()
	for range 40 {
		code, _ := c.call(jute.OpExists, getting("/", false))
		require.Equal(t, jute.OK, code)
	}
	require.Greater(t, time.Since(begin), 900*time.Millisecond)

	watcher := connect(t, address, nil)
	for _, path := range []string{"/1", "/2", "/1"} {
		code, _ := watcher.call(jute.OpExists, getting(path, true))
		require.Equal(t, jute.NoNode, code)
	}
	third, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer third.Close()
	_, err = third.Write(append([]byte{0, 0, 0, 44}, make([]byte, 44)...))
	require.NoError(t, err)
	_, err = third.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF, "a third session")

	watcher.send(jute.OpExists, getting("/3", true))
	_, err = io.Copy(io.Discard, watcher.conn)
	require.NoError(t, err)
}
