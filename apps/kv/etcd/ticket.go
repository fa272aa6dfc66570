package etcd

import (
	"context"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"strings"
	"time"

	"github.com/xdg-go/scram"
	"github.com/xdg-go/stringprep"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"ledgerd/apps/kit/access"
)

// A ticket is the token that a named client gets for its password:
//
//	ticket:EXPIRY:NAME:PROOF     seconds since 1970; the client; in hexadecimal
//
// PROOF is SCRAM's ClientProof (RFC 5802 §3), with the text before it as the AuthMessage. So every
// node can check a ticket without a record in the log, a reader of the verifiers cannot make one, and
// it ends with the password.
const (
	ticketPrefix = "ticket:"
	ticketTTL    = time.Hour
)

// logIn is Authenticate for a named client. A token stands for itself.
func (s users) logIn(ctx context.Context, r *etcdserverpb.AuthenticateRequest) (*etcdserverpb.AuthenticateResponse, error) {
	if r.Password == "" { // the gate would take the certificate
		return nil, rpctypes.ErrGRPCAuthFailed
	}
	gate := s.port.Gate()
	client, err := gate.Login(ctx, access.Proof{Remote: s.clients.origin(ctx).proof.Remote, Name: r.Name, Secret: r.Password})
	if err != nil {
		return nil, loginError(err, rpctypes.ErrGRPCAuthFailed)
	}
	if err := check(client, access.Read); err != nil {
		return nil, err
	}
	resp := &etcdserverpb.AuthenticateResponse{Header: s.header(nil), Token: r.Password}
	if !access.IsToken(r.Password) {
		resp.Token, err = newTicket(r.Name, r.Password, gate.KeyFactors(r.Name), time.Now().Add(ticketTTL))
	}
	return resp, answer(err)
}

func newTicket(name, password string, factors scram.KeyFactors, ends time.Time) (string, error) {
	prepared, err := stringprep.SASLprep.Prepare(password)
	if err != nil {
		return "", err
	}
	salted, err := pbkdf2.Key(sha256.New, prepared, []byte(factors.Salt), factors.Iters, sha256.Size)
	key := mac(salted, "Client Key")
	stored, claims := sha256.Sum256(key), fmt.Sprintf("%s%d:%s:", ticketPrefix, ends.Unix(), name)
	return fmt.Sprintf("%s%x", claims, mask(key, stored[:], claims)), err
}

// readTicket completes a proof with a ticket, and returns the ticket's end.
func readTicket(ticket string, p *access.Proof) (ends time.Time, err error) {
	var expiry int64
	var masked []byte
	_, err = fmt.Sscanf(strings.ReplaceAll(ticket, ":", " "), "ticket %d %s %x", &expiry, &p.Name, &masked)
	if err != nil || len(masked) != sha256.Size || time.Now().Unix() >= expiry {
		return ends, access.ErrLogin
	}
	claims := fmt.Sprintf("%s%d:%s:", ticketPrefix, expiry, p.Name)
	p.Response = func(v access.Verifier) bool {
		stored := sha256.Sum256(mask(masked, v.StoredKey, claims))
		return hmac.Equal(stored[:], v.StoredKey)
	}
	return time.Unix(expiry, 0), nil
}

// mask turns a ClientKey into a ClientProof, and back.
func mask(key, storedKey []byte, claims string) []byte {
	signature := mac(storedKey, claims)
	subtle.XORBytes(signature, signature, key)
	return signature
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}
