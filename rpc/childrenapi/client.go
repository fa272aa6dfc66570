package childrenapi

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"

	"ledgerd/apps/kit/outcome"
	"ledgerd/apps/parent"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
)

// Dial is the argument of parent.Kind. The client reads the token for each request and the certificates for each
// connection, so the files may be replaced.
func Dial(address string, s *parent.Settings) (parent.Node, error) {
	opts := jsonrpc.ClientOptions{TLS: &tls.Config{MinVersion: tls.VersionTLS12}}
	if s.CA != "" {
		server, err := url.Parse(address)
		if err != nil {
			return nil, err
		}
		opts.TLS.InsecureSkipVerify = true // VerifyConnection replaces the check
		opts.TLS.VerifyConnection = func(c tls.ConnectionState) error {
			if err := verify(c.PeerCertificates, server.Hostname(), s.CA); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: c.PeerCertificates, Err: err}
			}
			return nil
		}
	}
	if s.TokenFile != "" {
		opts.Token = func() (string, error) {
			text, err := os.ReadFile(s.TokenFile)
			return strings.TrimSpace(string(text)), err
		}
	}
	return client{jsonrpc.NewClient(address, opts)}, nil
}

// verify accepts the chain of a server that has the key of a node's certificate in a file, which outlasts a renewal. Only
// if the file has no such certificate do its authorities count. The consortium's authority may belong to another
// organisation, and a node's tls.crt includes it.
func verify(chain []*x509.Certificate, host, file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("parent.ca: %w", err)
	} else if block, _ := pem.Decode(text); block == nil {
		return fmt.Errorf("parent.ca: %s has no certificate", file)
	}
	opts := x509.VerifyOptions{DNSName: host, Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	var pinned, self bool
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		switch c, err := x509.ParseCertificate(block.Bytes); {
		case err != nil:
			return fmt.Errorf("parent.ca: %s: %w", file, err)
		case c.IsCA:
			self = self || c.Equal(chain[0])
			opts.Roots.AddCert(c)
		case bytes.Equal(c.RawSubjectPublicKeyInfo, chain[0].RawSubjectPublicKeyInfo):
			return nil
		default:
			pinned = true
		}
	}
	if pinned {
		return fmt.Errorf("parent.ca: %s has no certificate with the server's key and without CA:TRUE; if your node has a new key, replace its old certificate there, "+
			"which `ledgerd parent connect` does if parent.urls has only that node", file)
	} else if self { // OpenSSL marks a self-signed certificate as an authority
		return nil
	}
	for _, c := range chain[1:] {
		opts.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(opts); err != nil {
		return fmt.Errorf("parent.ca: %s: %w", file, err)
	}
	return nil
}

type client struct{ *jsonrpc.Client }

// Commit implements parent.Node.
func (c client) Commit(ctx context.Context, parts map[string]json.RawMessage) (any, error) {
	var done committed
	err := c.Call(ctx, &done, "log_commit", parts)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if failed, ok := errors.AsType[*net.OpError](err); untrusted || ok && failed.Op == "dial" {
		return nil, fmt.Errorf("%w: %w", parent.ErrUnsent, err)
	} else if e, ok := errors.AsType[*jsonrpc.Error](err); ok && !logapi.UnknownFate(e) {
		return nil, logapi.CauseOf(e)
	}
	delete(done.Results, outcome.App)
	return done, err
}

// committed is the result of a child's part: the parent's answer.
type committed logapi.Committed

// Warning is as in apply.Committed.
func (c committed) Warning() string {
	var ledger struct{ Warning string }
	_ = json.Unmarshal(c.Results["ledger"], &ledger) // the commit may have no transaction
	return ledger.Warning
}
