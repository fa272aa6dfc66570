package access

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"hash"
	"regexp"
	"strings"
)

// The mechanisms of BeginSCRAM.
const (
	SCRAMSHA256 = "SCRAM-SHA-256"
	SCRAMSHA512 = "SCRAM-SHA-512"
)

const maxSCRAMBytes = 4 << 10 // of a client's message

// The client's messages (RFC 5802 §7), with optional extensions. Names need no decoding, because a
// client's name has neither a comma nor an equals sign.
var (
	firstForm = regexp.MustCompile(`^([ny]),(?:a=([^,]+))?,(n=([^,]*),r=([!-+\--~]+)(?:,.*)?)$`)
	lastForm  = regexp.MustCompile(`^(c=([^,]+),r=([^,]+)(?:,.*)?),p=([^,]+)$`)

	errSCRAM = fmt.Errorf("%w: malformed SCRAM message", ErrLogin)
)

// A SCRAM is the server's side of one login by RFC 5802, without channel binding. It does not use
// the server of xdg-go/scram, which tries only one secret and refuses the nonce of librdkafka.
type SCRAM struct {
	gate    *Gate
	proof   Proof
	hash    func() hash.Hash
	flag    string // of channel binding: n or y
	nonce   string // the client's part, and then the server's
	history string // the first message without its header, and the challenge
}

// BeginSCRAM answers a client's first message. If p.Name is empty, the message names the client.
// Otherwise its user does not count, as in PostgreSQL. An authzid must be the client's name. The
// challenge does not show whether the client exists. The error wraps ErrLogin.
func (g *Gate) BeginSCRAM(mechanism string, p Proof, first []byte) (exchange *SCRAM, challenge []byte, err error) {
	s := &SCRAM{gate: g, proof: Proof{Remote: p.Remote, TLS: p.TLS, Name: p.Name, Connection: p.Connection}}
	switch mechanism {
	case SCRAMSHA256:
		s.hash = sha256.New
	case SCRAMSHA512:
		s.hash = sha512.New
	default:
		return nil, nil, fmt.Errorf("%w: %.40q is neither %s nor %s", ErrLogin, mechanism, SCRAMSHA256, SCRAMSHA512)
	}
	m := parseSCRAM(firstForm, first)
	if m == nil {
		return nil, nil, errSCRAM
	}
	flag, authzid, bare, user, nonce := m[1], m[2], m[3], m[4], m[5]
	if p.Name == "" {
		s.proof.Name = user
	}
	if s.proof.Name == "" || authzid != "" && authzid != s.proof.Name {
		return nil, nil, fmt.Errorf("%w: SCRAM needs a user, who cannot act as another one", ErrLogin)
	}
	factors := g.KeyFactors(s.proof.Name)
	s.flag, s.nonce = flag, nonce+rand.Text()
	challenge = fmt.Appendf(nil, "r=%s,s=%s,i=%d", s.nonce, base64.StdEncoding.EncodeToString([]byte(factors.Salt)), factors.Iters)
	s.history = bare + "," + string(challenge)
	return s, challenge, nil
}

// Finish checks the client's last message, and returns the client with the server's last message.
// Call it once. It waits and fails as Gate.Login does, and it fails in an open network.
func (s *SCRAM) Finish(ctx context.Context, last []byte) (c *Client, answer []byte, err error) {
	m := parseSCRAM(lastForm, last)
	// librdkafka before 2.6.1 repeats its own nonce before ours. Apache Kafka also checks the end.
	if m == nil || !s.binds(m[2]) || !strings.HasSuffix(m[3], s.nonce) {
		return nil, nil, errSCRAM
	}
	shown, err := base64.StdEncoding.DecodeString(m[4])
	if err != nil || len(shown) != s.hash().Size() {
		return nil, nil, errSCRAM
	}
	p, message := s.proof, s.history+","+m[1]
	p.Response = func(v Verifier) bool {
		storedKey, serverKey := v.StoredKey, v.ServerKey
		if len(shown) == sha512.Size {
			storedKey, serverKey = v.StoredKey512, v.ServerKey512
		}
		clientKey, h := s.sign(storedKey, message), s.hash()
		subtle.XORBytes(clientKey, clientKey, shown)
		if h.Write(clientKey); !hmac.Equal(h.Sum(nil), storedKey) {
			return false
		}
		answer = base64.StdEncoding.AppendEncode([]byte("v="), s.sign(serverKey, message))
		return true
	}
	if c, err = s.gate.Login(ctx, p); err != nil {
		return nil, nil, err
	} else if answer == nil {
		return nil, nil, fmt.Errorf("%w: without the application access there are no passwords", ErrLogin)
	}
	return c, answer, nil
}

// binds reports whether the attribute c repeats the header of the first message. It may omit the
// authzid, which can only be the client's name.
func (s *SCRAM) binds(attribute string) bool {
	header, err := base64.StdEncoding.DecodeString(attribute)
	return err == nil && (string(header) == s.flag+",," || string(header) == s.flag+",a="+s.proof.Name+",")
}

func (s *SCRAM) sign(key []byte, message string) []byte {
	mac := hmac.New(s.hash, key)
	mac.Write([]byte(message))
	return mac.Sum(nil)
}

// parseSCRAM returns the parts of a message, or nil.
func parseSCRAM(form *regexp.Regexp, message []byte) []string {
	if len(message) > maxSCRAMBytes {
		return nil
	}
	return form.FindStringSubmatch(string(message))
}
