package server

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/xdg-go/scram"

	"ledgerd/apps/sql/dialect"
)

// A role may connect with a password.
type role struct {
	name     string
	verifier verifier
	readOnly bool // may only use the database ledger
	limits   limits
}

// A verifier checks passwords, but cannot be used to log in (RFC 5802). Its text has PostgreSQL's
// format: SCRAM-SHA-256$ITERATIONS:SALT$STOREDKEY:SERVERKEY.
type verifier scram.StoredCredentials

const (
	mechanism         = "SCRAM-SHA-256"
	defaultIterations = 4096 // as in PostgreSQL
)

// makeVerifier returns the verifier of a password.
func makeVerifier(password string) (verifier, error) {
	salt := make([]byte, 16)
	rand.Read(salt) // never fails
	return newVerifier(password, scram.KeyFactors{Salt: string(salt), Iters: defaultIterations})
}

func newVerifier(password string, factors scram.KeyFactors) (verifier, error) {
	client, err := scram.SHA256.NewClientUnprepped("", password, "")
	if err != nil {
		return verifier{}, err
	}
	stored, err := client.GetStoredCredentialsWithError(factors)
	return verifier(stored), err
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
	if v.Iters, err = strconv.Atoi(parts[0]); err != nil || v.Iters < 1 {
		return v, bad
	}
	var salt []byte
	for i, to := range []*[]byte{&salt, &v.StoredKey, &v.ServerKey} {
		if *to, err = base64.StdEncoding.DecodeString(parts[i+1]); err != nil {
			return v, bad
		}
	}
	if v.Salt = string(salt); len(v.StoredKey) != sha256.Size || len(v.ServerKey) != sha256.Size {
		return v, bad
	}
	return v, nil
}

func (v verifier) String() string {
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("%s$%d:%s$%s:%s", mechanism, v.Iters, encode([]byte(v.Salt)), encode(v.StoredKey), encode(v.ServerKey))
}

// authenticate returns the role of a client with the right password. Without roles,
// clients on this machine have all rights.
func (s *Server) authenticate(b *backend, client net.Addr, user string) (*role, error) {
	if len(s.roles) == 0 {
		if tcp, ok := client.(*net.TCPAddr); !ok || !tcp.IP.IsLoopback() {
			return nil, dialect.Errorf(dialect.InvalidAuthorization, "this server has no roles, so it only accepts connections from its own machine")
		}
		return &role{name: user}, nil
	}
	r := s.role(user)
	return r, exchange(b, r.verifier, user)
}

// role returns a role by name. An unknown name gets a verifier that no password fits, because
// clients must not learn the names of roles.
func (s *Server) role(name string) *role {
	for i := range s.roles {
		if s.roles[i].name == name {
			return &s.roles[i]
		}
	}
	factors := scram.KeyFactors{Salt: string(sign(s.secret, name)[:16]), Iters: defaultIterations}
	return &role{name: name, verifier: verifier{KeyFactors: factors, StoredKey: sign(s.secret, "stored"), ServerKey: sign(s.secret, "server")}}
}

// exchange performs the messages of RFC 5802, section 3, without channel binding. As in PostgreSQL,
// the name in these messages does not count.
func exchange(b *backend, v verifier, user string) error {
	server, err := scram.SHA256.NewServer(func(string) (scram.StoredCredentials, error) { return scram.StoredCredentials(v), nil })
	if err != nil {
		return err
	}
	conversation := server.NewConversation()
	message, err := challenge(b, pgproto3.AuthTypeSASL, &pgproto3.AuthenticationSASL{AuthMechanisms: []string{mechanism}})
	if err != nil {
		return err
	}
	first, ok := message.(*pgproto3.SASLInitialResponse)
	if !ok || first.AuthMechanism != mechanism {
		return dialect.Errorf(dialect.ProtocolViolation, "expected a SASL response for %s", mechanism)
	}
	answer, err := conversation.Step(string(first.Data))
	if err != nil || conversation.AuthzID() != "" {
		return dialect.Errorf(dialect.ProtocolViolation, "malformed SCRAM message")
	}
	if message, err = challenge(b, pgproto3.AuthTypeSASLContinue, &pgproto3.AuthenticationSASLContinue{Data: []byte(answer)}); err != nil {
		return err
	}
	last, ok := message.(*pgproto3.SASLResponse)
	if !ok {
		return dialect.Errorf(dialect.ProtocolViolation, "expected a SASL response")
	}
	switch answer, _ = conversation.Step(string(last.Data)); {
	case answer == scram.ErrInvalidProof:
		return dialect.Errorf(dialect.InvalidPassword, "password authentication failed for user %q", user)
	case !conversation.Valid():
		return dialect.Errorf(dialect.ProtocolViolation, "malformed SCRAM message")
	}
	b.Send(&pgproto3.AuthenticationSASLFinal{Data: []byte(answer)})
	return nil
}

// challenge sends a step of the exchange, and returns the client's answer.
func challenge(b *backend, step uint32, m pgproto3.BackendMessage) (pgproto3.FrontendMessage, error) {
	b.Send(m)
	if err := errors.Join(b.SetAuthType(step), b.Flush()); err != nil {
		return nil, err
	}
	return b.Receive()
}
