package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/xdg-go/scram"

	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus/access"
	"ledgerd/consensus/view"
)

// A role is the user of a session.
type role struct {
	name   string
	limits limits
}

const mechanism = "SCRAM-SHA-256"

// authenticate returns the client behind a user's name. A client with a certificate of that name needs
// no password. An open network has no passwords, and admits only this machine.
func (s *Server) authenticate(ctx context.Context, b *backend, conn view.Conn, via entrance, user string) (*access.Client, error) {
	proof := access.Proof{Remote: conn.RemoteAddr().String(), TLS: conn.TLS(), Name: user, Vouched: via.vouched}
	client, err := via.gate.Login(ctx, proof)
	switch {
	case err != nil:
	case !via.gate.Enforced():
		if !s.opts.TrustLocal || conn.Client() != "" || via.relayed {
			err = fmt.Errorf("%w: without the application access there are no passwords, so only this machine may connect, and only with sql.trust_local", access.ErrLogin)
		}
	case client.Name() != user:
		client, err = exchange(ctx, b, via.gate, proof)
	}
	if err != nil {
		return nil, err
	}
	if via.relayed {
		client = via.gate.Via(via.node, client)
	}
	return client, client.CheckAny()
}

// exchange performs the messages of RFC 5802, section 3, without channel binding. As in PostgreSQL,
// the name in these messages does not count.
func exchange(ctx context.Context, b *backend, gate *access.Gate, proof access.Proof) (*access.Client, error) {
	message, err := challenge(b, pgproto3.AuthTypeSASL, &pgproto3.AuthenticationSASL{AuthMechanisms: []string{mechanism}})
	if err != nil {
		return nil, err
	}
	first, ok := message.(*pgproto3.SASLInitialResponse)
	if !ok || first.AuthMechanism != mechanism {
		return nil, dialect.Errorf(dialect.ProtocolViolation, "expected a SASL response for %s", mechanism)
	}
	o := opening{gate.KeyFactors(proof.Name), string(first.Data), rand.Text()}
	conversation, answer, err := o.play(access.Verifier{})
	if err != nil || conversation.AuthzID() != "" {
		return nil, dialect.Errorf(dialect.ProtocolViolation, "malformed SCRAM message")
	}
	if message, err = challenge(b, pgproto3.AuthTypeSASLContinue, &pgproto3.AuthenticationSASLContinue{Data: []byte(answer)}); err != nil {
		return nil, err
	}
	last, ok := message.(*pgproto3.SASLResponse)
	if !ok {
		return nil, dialect.Errorf(dialect.ProtocolViolation, "expected a SASL response")
	}
	proof.Response = func(v access.Verifier) bool {
		conversation, _, _ := o.play(v) // it has succeeded above
		answer, _ = conversation.Step(string(last.Data))
		return conversation.Valid()
	}
	client, err := gate.Login(ctx, proof)
	if errors.Is(err, access.ErrLogin) {
		return nil, &dialect.Error{Code: dialect.InvalidPassword, Message: fmt.Sprintf("password authentication failed for user %q", proof.Name), Hint: err.Error()}
	} else if err == nil {
		b.Send(&pgproto3.AuthenticationSASLFinal{Data: []byte(answer)})
	}
	return client, err
}

// An opening is the first step of SCRAM, which is the same for all secrets of a client.
type opening struct {
	factors        scram.KeyFactors
	message, nonce string
}

// play begins a conversation about one secret, and returns the server's first message.
func (o opening) play(v access.Verifier) (_ *scram.ServerConversation, answer string, err error) {
	server, err := scram.SHA256.NewServer(func(string) (scram.StoredCredentials, error) {
		return scram.StoredCredentials{KeyFactors: o.factors, StoredKey: v.StoredKey, ServerKey: v.ServerKey}, nil
	})
	if err != nil {
		return nil, "", err
	}
	conversation := server.WithNonceGenerator(func() string { return o.nonce }).NewConversation()
	answer, err = conversation.Step(o.message)
	return conversation, answer, err
}

// challenge sends a step of the exchange, and returns the client's answer.
func challenge(b *backend, step uint32, m pgproto3.BackendMessage) (pgproto3.FrontendMessage, error) {
	b.Send(m)
	if err := errors.Join(b.SetAuthType(step), b.Flush()); err != nil {
		return nil, err
	}
	return b.Receive()
}
