package access

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"time"
)

// NewCertificate returns a self-signed certificate for the client with a name, and its key, both in
// PEM. It is valid for ten years, because the Table can revoke it at any time.
func NewCertificate(name string) (certificate, key []byte, err error) {
	return SelfSigned(pkix.Name{CommonName: name}, "")
}

// SelfSigned returns a certificate for ten years and its new P-256 key, both in PEM. The certificate
// is for a server with a host name or an IP address, or for a client if host is "".
func SelfSigned(subject pkix.Name, host string) (certificate, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	template := &x509.Certificate{
		Subject: subject, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(10, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, BasicConstraintsValid: true,
	}
	switch ip := net.ParseIP(host); {
	case host == "":
		template.ExtKeyUsage[0] = x509.ExtKeyUsageClientAuth
	case ip != nil:
		template.IPAddresses = []net.IP{ip}
	default:
		template.DNSNames = []string{host}
	}
	if certificate, err = x509.CreateCertificate(rand.Reader, template, template, private.Public(), private); err != nil {
		return nil, nil, err
	}
	key, err = x509.MarshalPKCS8PrivateKey(private)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), err
}

// trusted parses Credential.Certificate for the client with a name.
func trusted(text, name string) (*x509.CertPool, error) {
	block, rest := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("want a certificate in PEM")
	}
	roots := x509.NewCertPool()
	for ; block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("want only certificates, have a %.32s; all nodes would store it", block.Type)
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		if !c.IsCA && c.Subject.CommonName != name {
			return nil, fmt.Errorf("the certificate's common name is %.80q, so the client must have that name", c.Subject.CommonName)
		}
		roots.AddCert(c)
	}
	return roots, nil
}

// verifyChain checks the chain of a TLS handshake against Credential.Certificate, and returns the
// time at which the chain expires.
func verifyChain(chain []*x509.Certificate, text string) (expires time.Time, err error) {
	opts := x509.VerifyOptions{Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if opts.Roots, err = trusted(text, chain[0].Subject.CommonName); err != nil {
		return expires, err
	}
	for _, c := range chain[1:min(len(chain), maxChain)] {
		opts.Intermediates.AddCert(c)
	}
	verified, err := chain[0].Verify(opts)
	if err != nil {
		return expires, err
	}
	for _, c := range verified[0] {
		expires = earlier(expires, c.NotAfter)
	}
	return expires, nil
}

// maxChain bounds the signatures that an unauthenticated client's chain makes this node check.
const maxChain = 4
