package card

import (
	"cmp"
	"crypto"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"

	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/authority"
	"ledgerd/node/request"
	"ledgerd/node/specs"
)

const (
	signTag     = "ledgerd/card/1\x00"
	signedField = ",signed="
	maxBytes    = 16 << 10
)

// A Card describes a node. Only a founder needs the fields after Member.
type Card struct {
	network.Member
	Admin        network.HexKey
	TLS, Client  []byte // certificates, in DER
	Account      string
	Organisation string // "": the card names none
	Text         string // the line that Parse has read
}

// Host returns the name or IP address of the node's machine.
func (c Card) Host() string {
	host, _, _ := net.SplitHostPort(c.PeerAddress)
	return host
}

// The last label of a name is not a number, so a mistyped IP address is no name.
var dnsName = regexp.MustCompile(`^([\w-]{1,63}\.)*[\w-]*[a-zA-Z][\w-]*\.?$`)

// ValidHost returns an error unless host is an IP address or a DNS name.
func ValidHost(host string) error {
	if net.ParseIP(host) == nil && !dnsName.MatchString(host) {
		return fmt.Errorf("the host %q is not an IP address or a DNS name; write it without a scheme and a port", host)
	}
	return nil
}

// ValidOrganisation returns an error unless an organisation can have the name.
func ValidOrganisation(name string) error {
	return consensus.Spec{Engine: network.DefaultEngine, Organisations: []consensus.Organisation{{Name: name}}}.Validate()
}

// Applicant returns what a founder's card brings to its organisation. By default, that has the node's name.
func (c Card) Applicant() request.Applicant {
	return request.Applicant{
		Organisation: cmp.Or(c.Organisation, c.Name), Member: c.Member, Admin: c.Admin, Account: c.Account, Client: c.ClientName(), Certificate: string(authority.PEM(c.Client)),
	}
}

func (c Card) loopback() bool {
	return strings.EqualFold(c.Host(), "localhost") || net.ParseIP(c.Host()).IsLoopback()
}

// Sign returns the card's line. keys are the private halves of the card's keys, in the order of the
// package comment.
func (c Card) Sign(catalog specs.Catalog, keys ...crypto.Signer) (string, error) {
	text, encode := request.FormatMember(catalog, c.Member), base64.RawURLEncoding.EncodeToString
	for _, field := range [][2]string{{"admin", fmt.Sprintf("%x", []byte(c.Admin))}, {"tls", encode(c.TLS)}, {"client", encode(c.Client)}, {"account", c.Account}, {"organisation", c.Organisation}} {
		if field[1] != "" {
			text += "," + field[0] + "=" + field[1]
		}
	}
	var signatures []byte
	for _, key := range keys {
		signature, err := key.Sign(nil, []byte(signTag+text), crypto.Hash(0))
		if err != nil {
			return "", err
		}
		signatures = append(signatures, signature...)
	}
	return text + signedField + encode(signatures), nil
}

// Read is Parse for a file. It also returns the errors of os.ReadFile.
func Read(catalog specs.Catalog, path string) (Card, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Card{}, err
	}
	c, err := Parse(catalog, string(text))
	if err != nil {
		return c, fmt.Errorf("card %s: %w", path, err)
	}
	return c, nil
}

// Parse reads a card, and verifies its signatures and certificates. A card without signatures has
// only a Member.
func Parse(catalog specs.Catalog, text string) (c Card, err error) {
	if c.Text = strings.TrimSpace(text); len(c.Text) > maxBytes || strings.Contains(c.Text, "\n") {
		return c, errors.New("want the one line that `ledgerd card` prints")
	}
	body, signatures, signed := strings.Cut(c.Text, signedField)
	node, _, _ := strings.Cut(body, ",admin=")
	node, _, _ = strings.Cut(node, ",tls=")
	founder, founds := strings.CutPrefix(body[len(node):], ",")
	if c.Member, err = request.ParseMember(catalog, node); err != nil {
		return c, err
	}
	if founds {
		err = c.parseFounder(founder)
	}
	if err == nil && (signed || founds) {
		err = c.verify(body, signatures)
	}
	if err == nil && founds {
		err = cmp.Or(ValidOrganisation(c.Name), ValidHost(c.Host()), c.checkCertificates())
	}
	return c, err
}

func (c *Card) parseFounder(text string) (err error) {
	for field := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(field, "=")
		switch {
		case name == "admin" && c.Admin == nil:
			err = c.Admin.UnmarshalText([]byte(value))
		case name == "tls" && c.TLS == nil:
			c.TLS, err = base64.RawURLEncoding.DecodeString(value)
		case name == "client" && c.Client == nil:
			c.Client, err = base64.RawURLEncoding.DecodeString(value)
		case name == "account" && c.Account == "":
			c.Account = value
		case name == "organisation" && c.Organisation == "":
			c.Organisation, err = value, ValidOrganisation(value)
		default:
			err = errors.New("it is unknown or repeated")
		}
		if err != nil {
			return fmt.Errorf("field %.32q: %w", name, err)
		}
	}
	return nil
}

// keys returns the keys that sign the card.
func (c Card) keys() []network.HexKey {
	return slices.DeleteFunc([]network.HexKey{c.NodeKey, c.ConsensusKey, c.Admin}, func(k network.HexKey) bool { return len(k) == 0 })
}

func (c Card) verify(body, encoded string) error {
	signatures, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || len(signatures) != len(c.keys())*ed25519.SignatureSize {
		return errors.New("its signatures are missing or cut; ask its owner for the card again")
	}
	for i, key := range c.keys() {
		if !ed25519.Verify(ed25519.PublicKey(key), []byte(signTag+body), signatures[i*ed25519.SignatureSize:][:ed25519.SignatureSize]) {
			return fmt.Errorf("the key %x has not signed it, so the card was changed or has a wrong key", []byte(key))
		}
	}
	return nil
}
