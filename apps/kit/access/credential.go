package access

import (
	"bytes"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"encoding/json"
	"errors"
	"time"
)

// A Credential is one way to prove a client's name. It has a Verifier, a Certificate or an Issuer.
type Credential struct {
	Verifier *Verifier `json:"verifier,omitempty"`
	// Certificate has certificates in PEM: the client's own, or authorities. The common name of the
	// client's certificate must be the client's name.
	Certificate string  `json:"certificate,omitempty"`
	Issuer      *Issuer `json:"issuer,omitempty"`
	Expires     int64   `json:"expires,omitempty"` // in seconds since 1970; 0: never
	// AnyNode lets a secret work at the nodes of other organisations, which can then pose as the client.
	AnyNode bool `json:"anyNode,omitempty"`
}

// kind returns "token", "password", "certificate" or "issuer".
func (c Credential) kind() string {
	switch {
	case c.Issuer != nil:
		return "issuer"
	case c.Verifier == nil:
		return "certificate"
	case len(c.Verifier.Token) > 0:
		return "token"
	}
	return "password"
}

// ID names the credential among a client's. A client has one password, whose id is the kind alone,
// because a hash would help to guess the password.
func (c Credential) ID() string {
	if c.isPassword() {
		return c.kind()
	}
	hash := c.hash()
	return c.kind() + "-" + hex.EncodeToString(hash[:4])
}

func (c Credential) isPassword() bool { return c.Verifier != nil && len(c.Verifier.Token) == 0 }

func (c Credential) hash() [sha256.Size]byte {
	encoded, _ := json.Marshal(c) // all fields can be encoded
	return sha256.Sum256(encoded)
}

// replaces reports whether c is a newer form of old, such as an issuer with other keys.
func (c Credential) replaces(old Credential) bool {
	switch {
	case c.Issuer != nil && old.Issuer != nil:
		return c.Issuer.URL == old.Issuer.URL && c.Issuer.Subject == old.Issuer.Subject
	case c.Verifier != nil && old.Verifier != nil:
		return bytes.Equal(c.Verifier.Token, old.Verifier.Token)
	}
	return c.Certificate != "" && c.Certificate == old.Certificate
}

// validate checks the shape alone, because Apply must not depend on the versions of parsers.
func (c Credential) validate() error {
	switch v, i := c.Verifier, c.Issuer; {
	case v != nil && i == nil && c.Certificate == "":
		long := len(v.StoredKey512)
		if len(v.StoredKey) != sha256.Size || len(v.ServerKey) != sha256.Size || long != len(v.ServerKey512) || long != 0 && long != sha512.Size {
			return errors.New("the verifier is malformed")
		}
	case i != nil && v == nil && c.Certificate == "":
		if i.URL == "" || i.Audience == "" || i.Subject == "" || i.Keys == "" {
			return errors.New("an issuer needs its URL, an audience, a subject and its keys")
		}
	case v != nil || i != nil || c.Certificate == "":
		return errors.New("a credential has either a verifier, a certificate or an issuer")
	}
	return nil
}

// Usable returns why the client with a name could not log in with the credential, or nil.
func (c Credential) Usable(name string) error {
	switch err := c.validate(); {
	case err != nil:
		return err
	case c.Expires != 0 && c.Expires <= time.Now().Unix():
		return errors.New("the credential has expired")
	case c.Issuer != nil:
		_, err := c.Issuer.keys()
		return err
	case c.Certificate != "":
		_, err := trusted(c.Certificate, name)
		return err
	}
	return nil
}
