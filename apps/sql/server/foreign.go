package server

import (
	"context"
	"crypto/tls"
	"errors"
	"math"
	"net"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/consensus/view"
)

// The node's PostgreSQL reads this database through postgres_fdw. Such a session differs from others:
//
//   - It compares hexadecimal texts exactly. PostgreSQL evaluates a condition itself or sends it
//     here, by its plan, and both must give the same rows.
//   - It reads an application's newest tables if they have passed the transaction's snapshot.
//   - It has no limit of rows, because it reads whole tables for queries with short results.

// foreignRole is the role of those sessions.
var foreignRole = &role{name: "ledgerd", limits: limits{rows: math.MaxInt64}}

// A Table describes a table of the database. The types of its columns have PostgreSQL's names.
type Table struct {
	Schema, Name string
	Columns      []view.Column
}

// Tables returns the tables, without the catalogue.
func (s *Server) Tables() (all []Table) {
	tables, _ := s.opts.Chain.Tables()
	for _, t := range tables {
		one := Table{Schema: t.Schema, Name: t.Name}
		for _, c := range t.Columns {
			one.Columns = append(one.Columns, view.Column{Name: c.Name, Type: c.Type().Title})
		}
		all = append(all, one)
	}
	return all
}

// ServeForeign serves one connection of postgres_fdw until it ends or ctx ends, and closes it. It
// asks for no password, so only the node's PostgreSQL may reach the connection's socket.
// linearizable chooses that value of ledger.read.
func (s *Server) ServeForeign(ctx context.Context, conn net.Conn, linearizable bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := s.serveForeign(ctx, cancel, &watchedConn{Conn: privateConn{conn}}, linearizable); err != nil {
		s.opts.Logger.Debug("session of postgres_fdw ended", "err", err)
	}
}

func (s *Server) serveForeign(ctx context.Context, cancel context.CancelFunc, conn *watchedConn, linearizable bool) error {
	backend := newBackend(conn)
	for {
		message, err := backend.ReceiveStartupMessage()
		if err != nil {
			return err
		}
		switch m := message.(type) {
		case *pgproto3.CancelRequest:
			s.cancelStatement(m)
			return nil
		case *pgproto3.StartupMessage:
			if linearizable {
				m.Parameters["ledger.read"] = "linearizable"
			}
			c, err := newSession(ctx, s, conn, backend, foreignRole, m.Parameters)
			if c != nil {
				defer c.close()
			}
			if err == nil {
				c.end = cancel
				err = s.add(c, conn.Conn)
			}
			if err != nil {
				return refuse(backend, err)
			}
			defer s.remove(c)
			c.greet()
			return c.run()
		}
		if _, err := conn.Write([]byte("N")); err != nil { // no encryption
			return err
		}
	}
}

// A privateConn is a view.Conn that belongs to no port, so it has no TLS and no limit of connections.
type privateConn struct{ net.Conn }

func (privateConn) Client() string               { return "" }
func (privateConn) TLS() *tls.ConnectionState    { return nil }
func (privateConn) StartTLS() (view.Conn, error) { return nil, errors.ErrUnsupported }
func (privateConn) Hold() error                  { return nil }
func (privateConn) Release()                     {}
