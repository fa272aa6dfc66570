package card

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"strings"

	"ledgerd/apps/kit/access"
	"ledgerd/node/authority"
)

// ClientName returns the name of the first client of the card's organisation.
func (c Card) ClientName() string { return c.Name + "-admin" }

// NewCertificate returns a self-signed certificate for the ports on the card's host, and its key,
// both in PEM. It is valid for ten years, because every client must learn its successor.
func (c Card) NewCertificate() (certificate, key []byte, err error) {
	return access.SelfSigned(c.subject(), c.Host())
}

// CertificateRequest returns a self-signed certificate in DER for the card's host and an existing key. It tells an
// authority what to certify, and no port uses it.
func (c Card) CertificateRequest(key crypto.Signer) ([]byte, error) {
	template := &x509.Certificate{Subject: c.subject(), DNSNames: []string{c.Host()}, BasicConstraintsValid: true}
	if ip := net.ParseIP(c.Host()); ip != nil {
		template.DNSNames, template.IPAddresses = nil, []net.IP{ip}
	}
	return x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
}

// subject has the member's name, because OpenSSL finds a trusted certificate by its subject. The
// common name is not the member's, because some clients take it for a host name.
func (c Card) subject() pkix.Name {
	return pkix.Name{Organization: []string{c.Name}, CommonName: "ledgerd node"}
}

// checkCertificates implements invariant 1.
func (c Card) checkCertificates() error {
	server, err := x509.ParseCertificate(c.TLS)
	client, clientErr := x509.ParseCertificate(c.Client)
	if c.Admin == nil && c.Client == nil { // not a founder's card
		client, clientErr = &x509.Certificate{Subject: pkix.Name{CommonName: c.ClientName()}}, nil
	}
	if err := errors.Join(err, clientErr); err != nil {
		return fmt.Errorf("fields tls and client: %w", err)
	}
	hosts := server.DNSNames
	for _, ip := range server.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	switch {
	case server.IsCA || !server.BasicConstraintsValid || client.IsCA:
		return errors.New("its certificates must not be authorities")
	case len(hosts) != 1 || strings.Contains(hosts[0], "*") || server.VerifyHostname(c.Host()) != nil:
		return fmt.Errorf("its certificate is for %q, and must be for %q alone", hosts, c.Host())
	case server.Subject.String() != c.subject().String() || client.Subject.CommonName != c.ClientName():
		return fmt.Errorf("its certificates belong to another member than %q", c.Name)
	}
	return nil
}

// Rebundle returns a bundle in PEM in which a certificate in DER replaces the certificates of the card's member.
func (c Card) Rebundle(bundle, certificate []byte) (next []byte) {
	for block, rest := pem.Decode(bundle); block != nil; block, rest = pem.Decode(rest) {
		if old, err := x509.ParseCertificate(block.Bytes); err != nil || old.Subject.String() != c.subject().String() {
			next = append(next, pem.EncodeToMemory(block)...)
		}
	}
	return append(next, authority.PEM(certificate)...)
}
