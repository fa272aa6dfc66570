package peer

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base32"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"ledgerd/consensus"
)

// protocolVersion covers everything that nodes exchange, also the frames and proofs of the engines.
// Nodes of different versions refuse each other. To say why, all versions must share the handshake:
// the names of the protocols, and the version's place in the greeting and in the certificate.
const protocolVersion = 7

// A versionError says that a peer has another protocol version. It does not wrap
// consensus.ErrVersion, because a single peer must not be able to stop this node.
type versionError struct{ error }

// base32 fits 32 bytes into the 63 characters of a DNS label; hexadecimal does not.
var label = base32.StdEncoding.WithPadding(base32.NoPadding)

// serverName returns a node's name in TLS: <node key>.<network id>.ledgerd, each in base32.
// Diallers ask for it, and every certificate contains it. So the handshake fails if an address
// leads to another node, or to the same node in another network.
func serverName(network consensus.NetworkID, key publicKey) string {
	return strings.ToLower(label.EncodeToString(key[:]) + "." + label.EncodeToString(network[:]) + ".ledgerd")
}

// newCertificate makes the certificate that carries a node key through TLS. It is self-signed and
// does not expire, because the key is pinned and the Roster says how long it is valid.
func newCertificate(network consensus.NetworkID, key ed25519.PrivateKey, version uint32) (tls.Certificate, error) {
	public := publicKey(key.Public().(ed25519.PublicKey))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      pkix.Name{CommonName: "ledgerd", SerialNumber: fmt.Sprint(version)},
		DNSNames:     []string{serverName(network, public)},
		NotBefore:    time.Unix(0, 0),
		// "No well-defined expiration date" (RFC 5280 §4.1.2.5).
		NotAfter:    time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("make certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// peerKey returns the other side's key after a handshake. TLS 1.3's CertificateVerify message
// proves it, by a signature over the whole handshake. The certificate must also name this version
// and network, and be within its dates. Its own signature and issuer are ignored. A versionError
// comes with the key.
func (n *Node) peerKey(state tls.ConnectionState) (publicKey, error) {
	if p := state.NegotiatedProtocol; state.Version != tls.VersionTLS13 || !slices.Contains(protocols(), p) {
		return publicKey{}, fmt.Errorf("speaks %s and %q, want TLS 1.3 and one of %q", tls.VersionName(state.Version), p, protocols())
	}
	if len(state.PeerCertificates) != 1 {
		return publicKey{}, fmt.Errorf("shows %d certificates, want one", len(state.PeerCertificates))
	}
	cert := state.PeerCertificates[0]
	ed, ok := cert.PublicKey.(ed25519.PublicKey)
	if !ok {
		return publicKey{}, fmt.Errorf("has a key of kind %v, want Ed25519", cert.PublicKeyAlgorithm)
	}
	key, ok := keyOf(ed)
	if !ok {
		return publicKey{}, errors.New("has a malformed key")
	}
	// Before the network, whose id may depend on the version.
	version, _ := strconv.ParseUint(cert.Subject.SerialNumber, 10, 32) // 0 if there is none
	if err := consensus.CheckVersion("the peer's protocol", uint32(version), n.opts.version); err != nil {
		return key, versionError{err}
	}
	if err := cert.VerifyHostname(serverName(n.opts.Network, key)); err != nil {
		return publicKey{}, fmt.Errorf("certificate of another network or key: %w", err)
	}
	if now := time.Now(); now.Before(cert.NotBefore) || now.After(cert.NotAfter) {
		return publicKey{}, fmt.Errorf("certificate is valid from %v to %v only", cert.NotBefore, cert.NotAfter)
	}
	return key, nil
}
