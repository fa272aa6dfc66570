package access

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/xdg-go/scram"

	"ledgerd/consensus"
)

// A Verifier checks a token or a password, and does not reveal it.
type Verifier struct {
	Token []byte `json:"token,omitempty"` // the SHA-256 of a token; none for a password
	// The keys of SCRAM-SHA-256 (RFC 5802 §3), made with Gate.KeyFactors.
	StoredKey []byte `json:"storedKey"`
	ServerKey []byte `json:"serverKey"`
	// The keys of SCRAM-SHA-512. A verifier without them fails for that mechanism.
	StoredKey512 []byte `json:"storedKey512,omitempty"`
	ServerKey512 []byte `json:"serverKey512,omitempty"`
	// DigestMD5 is the hash in a DigestID. Before Change.WithoutDigests, and in a record of ledgerd 1.0, it is
	// Digest.Secret. A password has it only on request, because MD5 makes guessing cheap.
	DigestMD5 []byte `json:"digestMD5,omitempty"`
}

const (
	tokenPrefix = "ldg_" // a token is ldg_RANDOM_NAME, with 130 random bits
	iterations  = 4096   // of PBKDF2, as in PostgreSQL

	minPassword, maxPassword = 8, 256 // bytes
)

// NewToken returns a random secret for the client with a name, and its credential. The secret also
// works where a protocol asks for a password.
func NewToken(network consensus.NetworkID, name string) (string, Credential, error) {
	token := tokenPrefix + rand.Text() + "_" + name
	v, err := newVerifier(network, name, token)
	hash := sha256.Sum256([]byte(token))
	v.Token = hash[:]
	return token, Credential{Verifier: &v}, err
}

// NewPassword returns the credential of a password with 8 to 256 bytes. digest adds DigestMD5.
func NewPassword(network consensus.NetworkID, name, password string, digest bool) (Credential, error) {
	if len(password) < minPassword || len(password) > maxPassword {
		return Credential{}, fmt.Errorf("a password has %d to %d bytes", minPassword, maxPassword)
	}
	if IsToken(password) {
		return Credential{}, errors.New("a password must not look like a token")
	}
	if digest && utf8.RuneCountInString(password) != len(password) {
		return Credential{}, errors.New("a password for DIGEST-MD5 must be ASCII, because clients encode other characters differently")
	}
	v, err := newVerifier(network, name, password)
	if !digest {
		v.DigestMD5 = nil
	}
	return Credential{Verifier: &v}, err
}

// IsToken reports whether a secret has the form of a token, which proves a name by itself.
func IsToken(secret string) bool { return strings.HasPrefix(secret, tokenPrefix) || isJWT(secret) }

func newVerifier(network consensus.NetworkID, name, secret string) (Verifier, error) {
	short, err := scramKeys(scram.SHA256, network, name, secret)
	if err != nil {
		return Verifier{}, err
	}
	long, err := scramKeys(scram.SHA512, network, name, secret)
	return Verifier{
		StoredKey: short.StoredKey, ServerKey: short.ServerKey, DigestMD5: newDigest(name, secret).Secret,
		StoredKey512: long.StoredKey, ServerKey512: long.ServerKey,
	}, err
}

func scramKeys(hash scram.HashGeneratorFcn, network consensus.NetworkID, name, secret string) (scram.StoredCredentials, error) {
	client, err := hash.NewClient("", secret, "")
	if err != nil { // its text has the secret
		return scram.StoredCredentials{}, errors.New("the secret has characters that SASLprep (RFC 4013) forbids")
	}
	return client.GetStoredCredentialsWithError(keyFactors(network, name))
}

// keyFactors derives the salt from the name. So one exchange can try all secrets of a client, and it
// does not show whether the client exists.
func keyFactors(network consensus.NetworkID, name string) scram.KeyFactors {
	salt := sha256.Sum256(append(network[:], name...))
	return scram.KeyFactors{Salt: string(salt[:16]), Iters: iterations}
}
