package server

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/sql/dialect"
)

// A Result is the beginning of the answer to a statement.
type Result struct {
	Columns []string `json:"columns"`
	// Rows have PostgreSQL's text of each value; nil is NULL. A value is cut after 64 KiB, and then
	// ends with "…".
	Rows [][]*string `json:"rows"`
	More bool        `json:"more"` // further rows are left out
}

// Bounds of a Result.
const (
	maxResultRows  = 1000
	maxResultBytes = 4 << 20
	maxValueBytes  = 64 << 10
	maxRowBytes    = 8 << 20 // before its values are cut
	valueOverhead  = 32      // bytes of memory
)

// Query runs one statement in a session of its own, with the rights and limits of the access.Client in
// ctx. from is the client's access.Network. params are the texts of $1 and so on. The result has at
// most 1,000 rows and about 4 MiB, which Query reserves in the port.Reservation of ctx. A refusal of the
// statement is a *dialect.Error.
func (s *Server) Query(ctx context.Context, from, sql string, params []string) (result Result, err error) {
	if strings.ContainsRune(sql, 0) {
		return result, dialect.Errorf(dialect.SyntaxError, "the statement has a zero byte")
	}
	own, theirs := net.Pipe()
	client := pgproto3.NewFrontend(own, own)
	client.SetMaxBodyLen(maxRowBytes)
	values := make([][]byte, len(params))
	for i, p := range params {
		values[i] = []byte(p)
	}
	for _, m := range []pgproto3.FrontendMessage{
		&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "console", "database": ownDatabase}},
		&pgproto3.Parse{Query: sql}, &pgproto3.Bind{Parameters: values}, &pgproto3.Describe{ObjectType: 'P'},
		&pgproto3.Execute{MaxRows: maxResultRows + 1}, &pgproto3.Sync{},
	} {
		client.Send(m)
	}
	// A pipe has no buffer, so sending, serving and receiving run side by side.
	sent, received := make(chan struct{}), make(chan struct{})
	go func() { defer close(sent); _ = client.Flush() }() // receiveResult reports a failure
	go func() {
		defer close(received)
		defer own.Close()
		result, err = receiveResult(client, port.ReservationOf(ctx))
	}()
	defer func() { theirs.Close(); <-sent; <-received }()
	s.handle(ctx, pipedConn{privateConn{theirs}, from}, entrance{admitted: true})
	return // the deferred call waits for the results
}

// Connect returns a connection to the other databases, on which the access.Client in ctx is logged in as far
// as it could log in at the port. from is as in Query. The session ends with ctx or with the connection, and
// sessions counts it until then.
func (s *Server) Connect(ctx context.Context, gate *access.Gate, from string, sessions *sync.WaitGroup) net.Conn {
	own, theirs := net.Pipe()
	sessions.Go(func() {
		defer theirs.Close()
		s.handle(ctx, pipedConn{privateConn{theirs}, from}, entrance{gate: gate, admitted: true})
	})
	return own
}

// A pipedConn stands for a client of another port.
type pipedConn struct {
	privateConn
	from string
}

func (c pipedConn) Client() string { return c.from }

func receiveResult(from *pgproto3.Frontend, reservation *port.Reservation) (Result, error) {
	r := Result{Columns: []string{}, Rows: [][]*string{}}
	for size := 0; ; {
		message, err := from.Receive()
		if _, long := errors.AsType[*pgproto3.ExceededMaxBodyLenErr](err); long {
			return r, dialect.Errorf(dialect.LimitExceeded, "a row has more than %d MiB; select less of it", maxRowBytes>>20)
		} else if err != nil {
			return r, dialect.Errorf(dialect.QueryCanceled, "the session has ended: %v", err)
		}
		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			return r, &dialect.Error{Code: m.Code, Message: m.Message, Hint: m.Hint, Position: int(m.Position)}
		case *pgproto3.CopyOutResponse:
			return r, dialect.Errorf(dialect.NotSupported, "COPY needs a client of PostgreSQL")
		case *pgproto3.CommandComplete, *pgproto3.EmptyQueryResponse, *pgproto3.PortalSuspended:
			return r, nil
		case *pgproto3.RowDescription:
			for _, f := range m.Fields {
				r.Columns = append(r.Columns, string(f.Name))
			}
		case *pgproto3.DataRow:
			if r.More = len(r.Rows) == maxResultRows || size > maxResultBytes; r.More {
				return r, nil
			}
			row, bytes := textsOf(m.Values)
			if err := reservation.Reserve(bytes); err != nil {
				return r, err
			}
			r.Rows, size = append(r.Rows, row), size+bytes
		}
	}
}

// textsOf copies the values of a row, and returns the bytes that the copy takes.
func textsOf(values [][]byte) (row []*string, bytes int) {
	row = make([]*string, len(values))
	for i, v := range values {
		switch {
		case len(v) > maxValueBytes:
			row[i] = new(strings.ToValidUTF8(string(v[:maxValueBytes]), "") + "…")
		case v != nil:
			row[i] = new(string(v))
		}
		bytes += valueOverhead + min(len(v), maxValueBytes)
	}
	return row, bytes
}
