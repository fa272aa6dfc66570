package postgres

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/sql/dialect"
)

// A role may connect with a password.
type role struct {
	name     string
	verifier verifier
	readOnly bool // may not change tables
	limits   limits
}

// A verifier checks passwords, but cannot be used to log in (RFC 5802). Its text has PostgreSQL's
// format: SCRAM-SHA-256$ITERATIONS:SALT$STOREDKEY:SERVERKEY.
type verifier struct {
	iterations        int
	salt              []byte
	storedKey, server []byte
}

const (
	mechanism         = "SCRAM-SHA-256"
	defaultIterations = 4096 // as in PostgreSQL
)

// makeVerifier returns the verifier of a password.
func makeVerifier(password string) (verifier, error) {
	salt := make([]byte, 16)
	if _, err := rand.Read(salt); err != nil {
		return verifier{}, err
	}
	return newVerifier(password, salt, defaultIterations)
}

func newVerifier(password string, salt []byte, iterations int) (verifier, error) {
	salted, err := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size)
	if err != nil {
		return verifier{}, fmt.Errorf("password: %w", err)
	}
	stored := sha256.Sum256(sign(salted, "Client Key"))
	return verifier{iterations, salt, stored[:], sign(salted, "Server Key")}, nil
}

func sign(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

// parseVerifier is the inverse of String.
func parseVerifier(text string) (v verifier, err error) {
	bad := errors.New("not a SCRAM-SHA-256 verifier")
	rest, ok := strings.CutPrefix(text, mechanism+"$")
	parts := strings.FieldsFunc(rest, func(r rune) bool { return r == '$' || r == ':' })
	if !ok || len(parts) != 4 {
		return v, bad
	}
	if v.iterations, err = strconv.Atoi(parts[0]); err != nil || v.iterations < 1 {
		return v, bad
	}
	for i, to := range []*[]byte{&v.salt, &v.storedKey, &v.server} {
		if *to, err = base64.StdEncoding.DecodeString(parts[i+1]); err != nil {
			return v, bad
		}
	}
	if len(v.storedKey) != sha256.Size || len(v.server) != sha256.Size {
		return v, bad
	}
	return v, nil
}

func (v verifier) String() string {
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("%s$%d:%s$%s:%s", mechanism, v.iterations, encode(v.salt), encode(v.storedKey), encode(v.server))
}

// authenticate returns the role of a client that proves to know its password. Without roles,
// clients on this machine have all rights.
func (s *Server) authenticate(b *backend, client net.Addr, user string) (*role, error) {
	if len(s.roles) == 0 {
		if tcp, ok := client.(*net.TCPAddr); !ok || !tcp.IP.IsLoopback() {
			return nil, dialect.Errorf(dialect.InvalidAuthorization, "this server has no roles, so it only accepts connections from its own machine")
		}
		return &role{name: user}, nil
	}
	r := s.role(user)
	if err := b.SetAuthType(pgproto3.AuthTypeSASL); err != nil {
		return nil, err
	}
	b.Send(&pgproto3.AuthenticationSASL{AuthMechanisms: []string{mechanism}})
	if err := b.Flush(); err != nil {
		return nil, err
	}
	return r, exchange(b, r.verifier, user)
}

// role returns a role by its name. An unknown one gets a verifier that no password fits, because
// clients must not learn which roles there are.
func (s *Server) role(name string) *role {
	for i := range s.roles {
		if s.roles[i].name == name {
			return &s.roles[i]
		}
	}
	return &role{name: name, verifier: verifier{defaultIterations, sign(s.secret, name)[:16], sign(s.secret, "stored"), sign(s.secret, "server")}}
}

// exchange performs the messages of RFC 5802, section 3, without channel binding.
func exchange(b *backend, v verifier, user string) error {
	message, err := b.Receive()
	if err != nil {
		return err
	}
	first, ok := message.(*pgproto3.SASLInitialResponse)
	if !ok || first.AuthMechanism != mechanism {
		return dialect.Errorf(dialect.ProtocolViolation, "expected a SASL response for %s", mechanism)
	}
	bare := string(first.Data)
	header := "n,,"
	if strings.HasPrefix(bare, "y,,") {
		header = "y,,"
	}
	bare, ok = strings.CutPrefix(bare, header)
	_, clientNonce, found := strings.Cut(bare, ",r=")
	if !ok || !found {
		return dialect.Errorf(dialect.ProtocolViolation, "malformed SCRAM message")
	}
	clientNonce, _, _ = strings.Cut(clientNonce, ",")
	random := make([]byte, 18)
	if _, err := rand.Read(random); err != nil {
		return err
	}
	nonce := clientNonce + base64.StdEncoding.EncodeToString(random)
	challenge := fmt.Sprintf("r=%s,s=%s,i=%d", nonce, base64.StdEncoding.EncodeToString(v.salt), v.iterations)
	if err := b.SetAuthType(pgproto3.AuthTypeSASLContinue); err != nil {
		return err
	}
	b.Send(&pgproto3.AuthenticationSASLContinue{Data: []byte(challenge)})
	if err := b.Flush(); err != nil {
		return err
	}
	if message, err = b.Receive(); err != nil {
		return err
	}
	last, ok := message.(*pgproto3.SASLResponse)
	if !ok {
		return dialect.Errorf(dialect.ProtocolViolation, "expected a SASL response")
	}
	unproved, encoded, _ := strings.Cut(string(last.Data), ",p=")
	if unproved != "c="+base64.StdEncoding.EncodeToString([]byte(header))+",r="+nonce {
		return dialect.Errorf(dialect.ProtocolViolation, "malformed SCRAM message")
	}
	signed := bare + "," + challenge + "," + unproved
	if !v.proves(encoded, signed) {
		return dialect.Errorf(dialect.InvalidPassword, "password authentication failed for user %q", user)
	}
	b.Send(&pgproto3.AuthenticationSASLFinal{Data: []byte("v=" + base64.StdEncoding.EncodeToString(sign(v.server, signed)))})
	return nil
}

// proves reports whether a client's proof was made with the password.
func (v verifier) proves(encoded, signed string) bool {
	proof, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || len(proof) != sha256.Size {
		return false
	}
	key := make([]byte, sha256.Size)
	subtle.XORBytes(key, proof, sign(v.storedKey, signed))
	stored := sha256.Sum256(key)
	return subtle.ConstantTimeCompare(stored[:], v.storedKey) == 1
}
