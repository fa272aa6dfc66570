package receipt

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
)

// The algorithms of c2sp.org/signed-note.
const (
	algorithmLog      = 1 // Ed25519
	algorithmCosigner = 4 // cosignature/v1
)

// memberInfix is in the name of each member's key.
const memberInfix = "member/"

// A Key is a public key under a name. The notary has Ed25519 keys only.
type Key struct {
	note.Verifier
	Public ed25519.PublicKey
	text   string
}

// LogKey returns a node's key as a key of the log with an origin. It panics unless public is an Ed25519
// key and origin a name without spaces and plus signs.
func LogKey(origin string, public ed25519.PublicKey) Key {
	return mustKey(origin, algorithmLog, public)
}

// MemberKey returns the key with which a member cosigns the checkpoints of an origin. It panics like LogKey.
func MemberKey(origin, member string, public ed25519.PublicKey) Key {
	return mustKey(memberPrefix(origin)+member, algorithmCosigner, public)
}

func memberPrefix(origin string) string {
	return origin[:strings.LastIndex(origin, "/")+1] + memberInfix
}

func mustKey(name string, algorithm byte, public ed25519.PublicKey) Key {
	raw := append([]byte{algorithm}, public...)
	id := sha256.Sum256(append([]byte(name+"\n"), raw...))
	key, err := parseKey(fmt.Sprintf("%s+%x+%s", name, id[:4], base64.StdEncoding.EncodeToString(raw)), algorithm)
	if err != nil {
		panic(fmt.Sprintf("receipt: the key %x with the name %q: %v", public, name, err))
	}
	return key
}

// ParseWitnessKey reads the verifier key of a witness, NAME+ID+KEY (c2sp.org/tlog-cosignature).
func ParseWitnessKey(text string) (Key, error) { return parseKey(text, algorithmCosigner) }

func parseKey(text string, algorithm byte) (k Key, err error) {
	if algorithm == algorithmLog {
		k.Verifier, err = note.NewVerifier(text)
	} else {
		k.Verifier, err = torchwood.NewCosignatureVerifier(text)
	}
	if err != nil {
		return Key{}, err
	}
	raw, err := base64.StdEncoding.DecodeString(strings.SplitN(text, "+", 3)[2])
	k.Public, k.text = raw[1:], text
	return k, err
}

// String returns the verifier key, NAME+ID+KEY.
func (k Key) String() string { return k.text }

// Line returns a note's line for a signature of the key. A cosignature begins with its time.
func (k Key) Line(signature []byte) string {
	raw := append(binary.BigEndian.AppendUint32(nil, k.KeyHash()), signature...)
	return "— " + k.Name() + " " + base64.StdEncoding.EncodeToString(raw) + "\n"
}

// SignatureOf returns the signature in a line that note.Open has accepted, without the key's id.
func SignatureOf(s note.Signature) []byte {
	raw, _ := base64.StdEncoding.DecodeString(s.Base64)
	return raw[4:]
}
