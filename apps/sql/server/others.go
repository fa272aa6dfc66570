package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/sql/dialect"
)

// ownDatabase is the name of the database that a Server answers by itself.
const ownDatabase = "ledger"

// Databases serves the other databases of a port.
type Databases interface {
	// TrustsLogin reports whether the databases trust this server to authenticate a client.
	TrustsLogin(first *pgproto3.StartupMessage) bool
	// Forward serves a client after its first message, until the session or ctx ends. client is nil if
	// the databases must authenticate it, and anonymous for a local client of an open network.
	Forward(ctx context.Context, conn port.Conn, first *pgproto3.StartupMessage, client *access.Client)
	// Cancel passes on a cancel request with an unknown key.
	Cancel(ctx context.Context, m *pgproto3.CancelRequest)
}

func (s *Server) others() Databases {
	if s.opts.Others == nil {
		return nil
	}
	return s.opts.Others()
}

// receiveFirst reads a message without a type byte, and not a byte more. The rest may be for TLS or
// for another server.
func receiveFirst(r io.Reader) (pgproto3.FrontendMessage, error) {
	message := make([]byte, 4)
	if _, err := io.ReadFull(r, message); err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(message)
	if length < 8 || length > maxLoginMessage {
		return nil, fmt.Errorf("a length of %d bytes", length)
	}
	message = append(message, make([]byte, length-4)...)
	if _, err := io.ReadFull(r, message[4:]); err != nil {
		return nil, err
	}
	return pgproto3.NewBackend(bytes.NewReader(message), nil).ReceiveStartupMessage()
}

// forward passes a client to another database.
func (s *Server) forward(ctx context.Context, conn port.Conn, b *backend, via entrance, first *pgproto3.StartupMessage, database string) error {
	others := s.others()
	if others == nil {
		refusal := dialect.Errorf("3D000", "database %q does not exist; this node has the database %s", database, ownDatabase)
		if s.opts.WriteHint != nil {
			refusal.Hint = s.opts.WriteHint()
		}
		return refuse(b, refusal)
	}
	enforced, trustsLogin := via.gate.Enforced(), others.TrustsLogin(first)
	if enforced && !trustsLogin {
		others.Forward(ctx, conn, first, nil)
		return nil
	}
	client, err := s.authenticate(ctx, b, conn, via, first.Parameters["user"])
	if err == nil && via.gate.Enforced() && client.Anonymous() {
		err = fmt.Errorf("%w: an anonymous client may only use the database %s", access.ErrLogin, ownDatabase)
	}
	if err = cmp.Or(err, b.Flush()); err != nil {
		return refuse(b, err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer client.Watch(cancel)()
	if !trustsLogin {
		client = nil
	}
	others.Forward(ctx, conn, first, client)
	return nil
}
