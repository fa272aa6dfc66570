// Package authority has the certificate authority that the clients of a network trust. It makes one for
// a consortium without a PKI of its own, and checks the certificates of any authority.
//
// The authority concerns only the ports for clients. Nodes know each other by their node keys, and
// clients have their own credentials. So its holder can pose as any node to clients, and as nothing else.
package authority

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/node/home"
)

const (
	// GenesisKey is the key of a genesis file that has the Roots in PEM.
	GenesisKey = "authority"

	certFile, keyFile = "authority.crt", "authority.key"
	issuedFile        = "issued.crt" // all certificates that the authority has issued
	lifeYears         = 20
	clockSkew         = time.Hour // certificates begin this much earlier
)

// New makes an authority with a P-256 key in an existing directory, and returns the path of its
// certificate. The error is home.ErrCannotCreate if the directory has one.
func New(dir string) (path string, err error) {
	path = filepath.Join(dir, certFile)
	for _, name := range []string{certFile, keyFile} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			return "", fmt.Errorf("%w %s: it exists", home.ErrCannotCreate, filepath.Join(dir, name))
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "ledgerd authority " + rand.Text()[:8]}, // OpenSSL tells authorities apart by their names
		NotBefore: time.Now().Add(-clockSkew), NotAfter: time.Now().AddDate(lifeYears, 0, 0),
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	secret, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err := cmp.Or(err, keyErr); err != nil {
		return "", err
	}
	if err := home.WriteFile(filepath.Join(dir, keyFile), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), 0o600); err != nil {
		return "", err
	}
	return path, home.WriteFile(path, PEM(der), 0o644)
}

// ErrHostTaken means that another key has a valid certificate for the same host.
var ErrHostTaken = errors.New("one node could pose as the other")

// IssueOptions are the terms of new certificates.
type IssueOptions struct {
	Valid    time.Duration // a certificate ends after this time, or with the authority if that is earlier
	SameHost bool          // permits what ErrHostTaken refuses
}

// Issue returns servers' certificates from the authority in a directory, all or none, and records them
// there. Each has the subject, the hosts and the key of one of wanted, which are certificates in DER.
func Issue(dir string, wanted [][]byte, opts IssueOptions) ([]*x509.Certificate, error) {
	secret, err := home.ReadSecret(filepath.Join(dir, keyFile))
	text, readErr := os.ReadFile(filepath.Join(dir, certFile))
	if err := cmp.Or(err, readErr); err != nil {
		return nil, err
	}
	lock, err := vfs.Default.Lock(filepath.Join(dir, "LOCK"))
	if err != nil {
		return nil, fmt.Errorf("the authority in %s is read-only, or another command uses it: %w", dir, err)
	}
	defer lock.Close()
	issuer, err := tls.X509KeyPair(text, secret)
	all, readErr := readIssued(dir)
	if err := cmp.Or(err, readErr); err != nil {
		return nil, fmt.Errorf("the authority in %s: %w", dir, err)
	}
	for _, der := range wanted {
		issued, err := sign(issuer, der, opts.Valid)
		if err == nil && !opts.SameHost {
			err = checkHosts(issued, all)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, issued)
	}
	return all[len(all)-len(wanted):], home.WriteFile(filepath.Join(dir, issuedFile), Roots(all).PEM(), 0o644)
}

func readIssued(dir string) ([]*x509.Certificate, error) {
	text, err := os.ReadFile(filepath.Join(dir, issuedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	all, parseErr := parse(text)
	if err := cmp.Or(err, parseErr); err != nil {
		return nil, fmt.Errorf("%s: %w", issuedFile, err)
	}
	return all, nil
}

// checkHosts returns ErrHostTaken if a host of c has a valid certificate, unless c is a renewal. A renewal has
// the key of the newest certificate with that host and subject, so a replaced key cannot renew.
func checkHosts(c *x509.Certificate, earlier []*x509.Certificate) error {
	for _, host := range hostsOf(c) {
		var other *x509.Certificate
		renews := false
		for _, e := range earlier {
			if time.Now().After(e.NotAfter) || !slices.Contains(hostsOf(e), host) {
				continue
			}
			sameKey := bytes.Equal(e.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
			if !sameKey {
				other = e
			}
			if bytes.Equal(e.RawSubject, c.RawSubject) {
				renews = sameKey
			}
		}
		if other != nil && !renews {
			return fmt.Errorf("%q asks for the host %s, which another key has as %q: %w",
				strings.Join(c.Subject.Organization, " "), host, strings.Join(other.Subject.Organization, " "), ErrHostTaken)
		}
	}
	return nil
}

func hostsOf(c *x509.Certificate) (hosts []string) {
	for _, name := range c.DNSNames {
		hosts = append(hosts, CanonicalHost(name))
	}
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// CanonicalHost returns a form that is equal for all spellings of one name or address.
func CanonicalHost(host string) string {
	host = strings.TrimSuffix(host, ".")
	if ip := net.ParseIP(host); ip != nil {
		return ip.String()
	}
	return strings.ToLower(host)
}

func sign(issuer tls.Certificate, wanted []byte, valid time.Duration) (*x509.Certificate, error) {
	model, err := x509.ParseCertificate(wanted)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: model.Subject, DNSNames: model.DNSNames, IPAddresses: model.IPAddresses,
		NotBefore: time.Now().Add(-clockSkew), NotAfter: time.Now().Add(min(valid, time.Until(issuer.Leaf.NotAfter))),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, BasicConstraintsValid: true,
	}, issuer.Leaf, model.PublicKey, issuer.PrivateKey)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// PEM encodes a certificate in DER.
func PEM(der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}) }

// Roots are the certificates of the authorities that clients trust.
type Roots []*x509.Certificate

// ParseRoots reads the authorities among some certificates in PEM. It returns an error if there is none,
// or if the text has anything but certificates, such as a key.
func ParseRoots(text []byte) (Roots, error) {
	all, err := parse(text)
	if all = slices.DeleteFunc(all, func(c *x509.Certificate) bool { return !c.IsCA }); err == nil && len(all) == 0 {
		return nil, errors.New("it has no certificate of an authority")
	}
	return all, err
}

// OfGenesis returns the authorities that a genesis file names; nil if it names none.
func OfGenesis(text []byte) (Roots, error) {
	var file map[string]json.RawMessage
	if err := json.Unmarshal(text, &file); err != nil || file[GenesisKey] == nil {
		return nil, err
	}
	var encoded string
	err := json.Unmarshal(file[GenesisKey], &encoded)
	roots, parseErr := ParseRoots([]byte(encoded))
	if err := cmp.Or(err, parseErr); err != nil {
		return nil, fmt.Errorf("the authority of the genesis: %w", err)
	}
	return roots, nil
}

// AddTo returns a genesis file, a JSON object, that names the authorities.
func (r Roots) AddTo(text []byte) ([]byte, error) {
	var file map[string]json.RawMessage
	if err := json.Unmarshal(text, &file); err != nil {
		return nil, err
	}
	file[GenesisKey], _ = json.Marshal(string(r.PEM())) // a string can be encoded
	return json.Marshal(file)
}

// PEM encodes the certificates.
func (r Roots) PEM() (text []byte) {
	for _, c := range r {
		text = append(text, PEM(c.Raw)...)
	}
	return text
}

// Install makes a chain of certificates in PEM the certificate of a home's ports, and returns the first of
// them. It refuses a chain that clients would not accept for the host, or that lacks the home's key. The
// stored chain ends with the authority, so that the ports' metric reports its end too.
func (r Roots) Install(h home.Home, host string, text []byte) (*x509.Certificate, error) {
	chain, err := parse(text)
	key, keyErr := os.ReadFile(h.File(home.TLSKey))
	if err := cmp.Or(err, keyErr); err != nil {
		return nil, err
	}
	if _, err := tls.X509KeyPair(text, key); err != nil {
		return nil, fmt.Errorf("it is not for the key in %s: %w", h.File(home.TLSKey), err)
	}
	verified, err := chain[0].Verify(x509.VerifyOptions{DNSName: host, Roots: pool(r), Intermediates: pool(chain[1:])})
	if err != nil {
		return nil, fmt.Errorf("the network's clients would refuse it: %w", err)
	}
	return chain[0], home.WriteFile(h.File(home.TLSCert), Roots(verified[0]).PEM(), 0o644)
}

func pool(all []*x509.Certificate) *x509.CertPool {
	p := x509.NewCertPool()
	for _, c := range all {
		p.AddCert(c)
	}
	return p
}

// parse reads at least one certificate in PEM.
func parse(text []byte) (all []*x509.Certificate, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("want only certificates, have a %.32q", block.Type)
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	if all == nil {
		return nil, errors.New("want a certificate in PEM")
	} else if len(all) != bytes.Count(text, []byte("-----BEGIN")) { // pem.Decode skips such a block
		return nil, errors.New("a certificate is cut off or damaged")
	}
	return all, nil
}
