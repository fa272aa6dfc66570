package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/sql/dialect"
)

// A role is the user of a session.
type role struct {
	name   string
	limits limits
}

const mechanism = access.SCRAMSHA256

// authenticate returns the client behind a user's name. A client with a certificate of that name needs
// no password. An open network has no passwords, and admits only this machine.
func (s *Server) authenticate(ctx context.Context, b *backend, conn port.Conn, via entrance, user string) (*access.Client, error) {
	proof := access.Proof{Remote: conn.RemoteAddr().String(), TLS: conn.TLS(), Name: user, Relayed: via.authenticated, Connection: conn}
	if via.relayed {
		via.gate = via.gate.Via(via.node)
	}
	client, err := access.ClientOf(ctx), error(nil)
	if !via.admitted {
		client, err = via.gate.Login(ctx, proof)
	}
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
	scram, answer, err := gate.BeginSCRAM(mechanism, proof, first.Data)
	if err != nil || proof.Name == "" { // the message must not choose the user
		return nil, dialect.Errorf(dialect.ProtocolViolation, "malformed SCRAM message, or no user")
	}
	if message, err = challenge(b, pgproto3.AuthTypeSASLContinue, &pgproto3.AuthenticationSASLContinue{Data: answer}); err != nil {
		return nil, err
	}
	last, ok := message.(*pgproto3.SASLResponse)
	if !ok {
		return nil, dialect.Errorf(dialect.ProtocolViolation, "expected a SASL response")
	}
	client, answer, err := scram.Finish(ctx, last.Data)
	if errors.Is(err, access.ErrLogin) {
		return nil, &dialect.Error{Code: dialect.InvalidPassword, Message: fmt.Sprintf("password authentication failed for user %q", proof.Name), Hint: err.Error()}
	} else if err == nil {
		b.Send(&pgproto3.AuthenticationSASLFinal{Data: answer})
	}
	return client, err
}

// challenge sends a step of the exchange, and returns the client's answer.
func challenge(b *backend, step uint32, m pgproto3.BackendMessage) (pgproto3.FrontendMessage, error) {
	b.Send(m)
	if err := errors.Join(b.SetAuthType(step), b.Flush()); err != nil {
		return nil, err
	}
	return b.Receive()
}
