package listen

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"ledgerd/apps/kit/port"
)

// A conn implements port.Conn.
type conn struct {
	net.Conn // the socket, or a *tls.Conn on it
	socket   *socket
}

func (c conn) Client() string { return c.socket.client.name }
func (c conn) Hold() error    { return c.socket.hold() }
func (c conn) Release()       { c.socket.update(func() { c.socket.holds-- }) }

func (c conn) TLS() *tls.ConnectionState {
	if secure, ok := c.Conn.(*tls.Conn); ok {
		return new(secure.ConnectionState())
	}
	return nil
}

func (c conn) StartTLS() (port.Conn, error) { return c.handshake(nil) }

// ContinueTLS is StartTLS after the caller has read the first bytes of the handshake. The client must ask
// for the protocol (ALPN).
func (c conn) ContinueTLS(read []byte, protocol string) (port.Conn, error) {
	c.Conn = rewound{c.Conn, io.MultiReader(bytes.NewReader(read), c.Conn)}
	secure, err := c.handshake([]string{protocol})
	if err == nil && secure.TLS().NegotiatedProtocol != protocol {
		err = fmt.Errorf("the client has not asked for the protocol %s", protocol)
	}
	return secure, err
}

type rewound struct {
	net.Conn
	from io.Reader
}

func (r rewound) Read(p []byte) (int, error) { return r.from.Read(p) }

// handshake starts TLS, and offers the protocols in the order of preference (ALPN).
func (c conn) handshake(protocols []string) (conn, error) {
	p := c.socket.port
	secure := tls.Server(c.Conn, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		config := p.tls.current()
		config.NextProtos = protocols
		if config.ClientAuth == tls.NoClientCert && p.gate.Enforced() {
			config.ClientAuth = tls.RequestClientCert // the gate verifies it
		}
		return config, nil
	}})
	err := secure.Handshake() // loginTimeout bounds it
	if err != nil {
		p.refuse("tls")
		p.front.logger.Debug("TLS handshake failed", "port", p.name, "client", c.RemoteAddr().String(), "err", err)
	}
	return conn{secure, c.socket}, err
}

// certificates has the TLS configuration of a port. It reads the files for each handshake, so that
// they can be renewed.
type certificates struct {
	name   string
	opts   Options
	logger *slog.Logger

	mu struct {
		sync.Mutex
		files   [3][]byte // the contents of cert, key and client_ca that config was made from
		config  *tls.Config
		failing bool // the last reload failed
	}
}

// current returns a copy of the newest valid configuration. The files are invalid for a moment
// while a renewal replaces one after the other.
func (c *certificates) current() *tls.Config {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.reload()
	if err != nil && !c.mu.failing {
		c.logger.Warn("cannot load the files for TLS; using the previous ones", "port", c.name, "err", err)
	}
	c.mu.failing = err != nil
	return c.mu.config.Clone()
}

// expiry returns the time at which the current chain of certificates becomes invalid.
func (c *certificates) expiry() time.Time {
	pair := c.current().Certificates[0]
	end := pair.Leaf.NotAfter
	for _, der := range pair.Certificate[1:] {
		if issuer, err := x509.ParseCertificate(der); err == nil && issuer.NotAfter.Before(end) {
			end = issuer.NotAfter
		}
	}
	return end
}

// reload reads the files, and parses them if they have changed. The caller holds the lock, unless
// the port is not open yet.
func (c *certificates) reload() (err error) {
	var files [3][]byte
	for i, f := range []struct{ key, path string }{{"cert", c.opts.Cert}, {"key", c.opts.Key}, {"client_ca", c.opts.ClientCA}} {
		if f.path == "" {
			continue
		}
		if files[i], err = os.ReadFile(f.path); err != nil {
			return fmt.Errorf("%s.%s: %w", c.name, f.key, err)
		}
	}
	if c.mu.config != nil && slices.EqualFunc(files[:], c.mu.files[:], bytes.Equal) {
		return nil
	}
	pair, err := tls.X509KeyPair(files[0], files[1])
	if err != nil {
		return fmt.Errorf("%[1]s.cert and %[1]s.key: %[2]w", c.name, err)
	}
	// A resumed session would outlive the removal of its authority.
	config := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}, SessionTicketsDisabled: true}
	if c.opts.ClientCA != "" {
		config.ClientCAs, config.ClientAuth = x509.NewCertPool(), tls.RequireAndVerifyClientCert
		if !config.ClientCAs.AppendCertsFromPEM(files[2]) {
			return fmt.Errorf("%s.client_ca: %s has no certificate", c.name, c.opts.ClientCA)
		}
	}
	c.mu.files, c.mu.config = files, config
	return nil
}
