package server

import (
	"context"
	"crypto/tls"
	"errors"
	"math"
	"net"
	"time"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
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
	Columns      []apps.Column
}

// Tables returns the tables, without the catalogue.
func (s *Server) Tables() (all []Table) {
	tables, _ := s.opts.Chain.Tables()
	for _, t := range tables {
		one := Table{Schema: t.Schema, Name: t.Name}
		for _, c := range t.Columns {
			one.Columns = append(one.Columns, apps.Column{Name: c.Name, Type: c.Type().Title})
		}
		all = append(all, one)
	}
	return all
}

// ServeForeign serves a connection of postgres_fdw until the session or ctx ends, and closes the
// connection. There is no password, so only the node's PostgreSQL may reach the socket.
// The session has the rights of the access.Client in ctx. linearizable chooses that
// value of ledger.read.
func (s *Server) ServeForeign(ctx context.Context, conn net.Conn, linearizable bool) {
	defer conn.Close()
	s.handle(ctx, privateConn{conn}, entrance{foreign: true, linearizable: linearizable})
}

// ServeRelayed is ServeForeign for a client of the other databases, which another node has passed on.
// The client logs in at gate. authenticated is as in access.Proof, or "" to ask for the password.
func (s *Server) ServeRelayed(ctx context.Context, conn net.Conn, gate *access.Gate, node, authenticated string) {
	defer conn.Close()
	relayed := relayedConn{privateConn{conn}, time.AfterFunc(loginTime, func() { conn.Close() })}
	defer relayed.unauthenticated.Stop()
	s.handle(ctx, relayed, entrance{gate: gate, relayed: true, node: node, authenticated: authenticated})
}

// loginTime bounds the login of a relayed client, as a port does for its own.
const loginTime = 10 * time.Second

type relayedConn struct {
	privateConn
	unauthenticated *time.Timer
}

func (c relayedConn) Hold() error { c.unauthenticated.Stop(); return nil }

// A privateConn is a port.Conn that belongs to no port, so it has no TLS and no limit of connections.
type privateConn struct{ net.Conn }

func (privateConn) Client() string                { return "" }
func (privateConn) TLS() *tls.ConnectionState     { return nil }
func (privateConn) StartTLS() (port.Conn, error)  { return nil, errors.ErrUnsupported }
func (privateConn) Hold() error                   { return nil }
func (privateConn) Release()                      {}
func (privateConn) CountFor(*access.Client) error { return nil }
func (privateConn) CountsFor() string             { return "" }
