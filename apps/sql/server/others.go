package server

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus/view"
)

// ownDatabase is the name of the database that a Server answers by itself.
const ownDatabase = "ledger"

// Databases serves the other databases of a port.
type Databases interface {
	// Vouches reports whether the databases trust this server's authentication.
	Vouches() bool
	// Forward serves a client after its first message, until the session ends.
	Forward(ctx context.Context, client view.Conn, first *pgproto3.StartupMessage, proof Proof)
	// Cancel passes on a cancel request with an unknown key.
	Cancel(ctx context.Context, m *pgproto3.CancelRequest)
}

// A Proof says how a forwarded client was authenticated.
type Proof int

const (
	NoProof      Proof = iota
	RolePassword       // the password of its name in Options.Roles
	Loopback           // an address of this machine, on a server without roles
)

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
	if length < 8 || length > maxStrangerMessage {
		return nil, fmt.Errorf("a length of %d bytes", length)
	}
	message = append(message, make([]byte, length-4)...)
	if _, err := io.ReadFull(r, message[4:]); err != nil {
		return nil, err
	}
	return pgproto3.NewBackend(bytes.NewReader(message), nil).ReceiveStartupMessage()
}

// forward passes a client to another database. That database checks the password itself, unless this
// server knows the client.
func (s *Server) forward(ctx context.Context, conn view.Conn, b *backend, first *pgproto3.StartupMessage, database string) error {
	others, user, proof := s.others(), first.Parameters["user"], NoProof
	if others == nil {
		refusal := dialect.Errorf("3D000", "database %q does not exist; this node has the database %s", database, ownDatabase)
		if s.opts.WriteHint != nil {
			refusal.Hint = s.opts.WriteHint()
		}
		return refuse(b, refusal)
	}
	switch {
	case !others.Vouches():
	case len(s.roles) == 0:
		proof = Loopback
	case slices.ContainsFunc(s.roles, func(r role) bool { return r.name == user && !r.readOnly }):
		proof = RolePassword
	}
	if proof != NoProof || len(s.roles) == 0 {
		if _, err := s.authenticate(b, conn.RemoteAddr(), user); err != nil {
			return refuse(b, err)
		}
		if err := b.Flush(); err != nil {
			return err
		}
	}
	others.Forward(ctx, conn, first, proof)
	return nil
}
