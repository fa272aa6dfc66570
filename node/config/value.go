package config

import (
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"
)

// A PeerAddress is a node's key and address.
type PeerAddress struct {
	Key     ed25519.PublicKey // node key
	Address string            // host:port
}

// String is the inverse of ParsePeerAddress.
func (p PeerAddress) String() string { return hex.EncodeToString(p.Key) + "@" + p.Address }

// ParseKey reads a public key in the format of `ledgerd keys show`, optionally with 0x.
func ParseKey(s string) (ed25519.PublicKey, error) {
	key, err := hex.DecodeString(strings.TrimPrefix(s, "0x"))
	if err != nil || len(key) != ed25519.PublicKeySize {
		return nil, fmt.Errorf("%q is not a public key of %d hexadecimal digits", s, 2*ed25519.PublicKeySize)
	}
	return key, nil
}

// ParsePeerAddress reads KEY@HOST:PORT. Because other nodes dial the address, it must have a host
// and a port other than 0.
func ParsePeerAddress(s string) (PeerAddress, error) {
	text, address, ok := strings.Cut(s, "@")
	if !ok {
		return PeerAddress{}, fmt.Errorf("%q is not a peer; write KEY@HOST:PORT", s)
	}
	key, err := ParseKey(text)
	if err != nil {
		return PeerAddress{}, err
	}
	if err := ValidDialAddress(address); err != nil {
		return PeerAddress{}, err
	}
	return PeerAddress{key, address}, nil
}

// ValidDialAddress returns an error if nobody can connect to an address.
func ValidDialAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	n, portErr := strconv.ParseUint(port, 10, 16)
	if err != nil || host == "" || portErr != nil || n == 0 {
		return fmt.Errorf("%q is not an address to connect to; write HOST:PORT, such as \"10.0.0.1:18546\"", address)
	}
	return nil
}

// wanted returns an error with the expected and the actual value.
func wanted(what string, have any) error {
	if s, ok := have.(string); ok {
		return fmt.Errorf("want %s, have %q", what, s)
	}
	return fmt.Errorf("want %s, have %v", what, have)
}

// quote writes a TOML basic string. strconv.Quote uses \a, \v and \x, which are not TOML.
func quote(s string) string {
	var b strings.Builder
	b.WriteByte('"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b.WriteByte('\\')
			b.WriteRune(r)
		case r < 0x20 || r == 0x7f:
			fmt.Fprintf(&b, `\u%04X`, r)
		default:
			b.WriteRune(r)
		}
	}
	b.WriteByte('"')
	return b.String()
}

// shortDuration drops the zero parts that time.Duration.String appends: "1m", not "1m0s".
func shortDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
