package card

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"ledgerd/apps/kit/access"
)

// ClientName returns the name of the first client of the card's organisation.
func (c Card) ClientName() string { return c.Name + "-admin" }

// NewCertificate returns a self-signed certificate for the ports on the card's host, and its key,
// both in PEM. It is valid for ten years, because every client must learn its successor.
func (c Card) NewCertificate() (certificate, key []byte, err error) {
	return access.SelfSigned(c.subject(), c.Host())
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
	return append(next, toPEM(certificate)...)
}

func toPEM(der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}) }
