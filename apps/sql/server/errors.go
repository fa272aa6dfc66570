package server

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/filestore"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
)

// asError returns the error that a client sees.
func asError(err error) *dialect.Error {
	var known *dialect.Error
	var state interface{ SQLState() string }
	var lite *sqlite3.Error
	switch {
	case errors.As(err, &known):
		return known
	case errors.As(err, &state):
		return &dialect.Error{Code: state.SQLState(), Message: err.Error()}
	case errors.Is(err, context.DeadlineExceeded):
		return &dialect.Error{Code: dialect.QueryCanceled, Message: "canceling statement due to statement timeout"}
	case errors.Is(err, context.Canceled), errors.Is(err, sqlite3.INTERRUPT):
		return &dialect.Error{Code: dialect.QueryCanceled, Message: "canceling statement due to user request"}
	case errors.Is(err, apps.ErrPassed):
		return &dialect.Error{Code: dialect.SerializationFailure, Message: err.Error(), Hint: "Read the tables of other applications with the first statement of a transaction."}
	case errors.Is(err, filestore.ErrUnavailable): // the one class that drivers and frameworks repeat
		return &dialect.Error{Code: dialect.SerializationFailure, Message: err.Error()}
	case errors.Is(err, filestore.ErrPruned):
		return &dialect.Error{Code: notInState, Message: err.Error(), Hint: "Add a condition on the block's number, or ask a node that has the whole history."}
	case errors.Is(err, port.ErrNoMemory):
		return &dialect.Error{Code: dialect.OutOfMemory, Message: err.Error()}
	case errors.Is(err, access.ErrLogin):
		return &dialect.Error{Code: dialect.InvalidAuthorization, Message: err.Error()}
	case errors.As(err, new(access.ConnectionsError)):
		return &dialect.Error{Code: dialect.TooManyConnections, Message: err.Error()}
	case errors.Is(err, access.ErrUnavailable):
		return &dialect.Error{Code: "57P03", Message: err.Error()}
	case errors.Is(err, apps.ErrRestricted), errors.Is(err, access.ErrDenied):
		return &dialect.Error{Code: dialect.InsufficientRights, Message: err.Error()}
	case errors.Is(err, chain.ErrUnknownBlock):
		return &dialect.Error{Code: dialect.InvalidParameter, Message: err.Error()}
	case errors.Is(err, chain.ErrNeedsAddress):
		return &dialect.Error{Code: dialect.DataException, Message: err.Error(), Hint: "For the addresses of another table, use a subquery: SELECT (SELECT balance FROM chain.accounts WHERE address = t.address) FROM t."}
	case !errors.As(err, &lite):
		return &dialect.Error{Code: dialect.InternalError, Message: err.Error()}
	}
	return fromSQLite(lite)
}

// fromSQLite returns the error for a query that the translator has accepted, and SQLite has not.
func fromSQLite(err *sqlite3.Error) *dialect.Error {
	message := strings.TrimPrefix(strings.TrimPrefix(err.Error(), "sqlite3: "), "SQL logic error: ")
	if err.Code() != sqlite3.ERROR && err.Code() != sqlite3.TOOBIG {
		return &dialect.Error{Code: dialect.InternalError, Message: message}
	}
	return dialect.Errorf(dialect.NotSupported, "this form of query is not supported (%s)", message)
}

// explained adds the hints that depend on the session.
func (c *session) explained(err error) *dialect.Error {
	e := *asError(err)
	switch {
	case e.Hint != "":
	case e.Code == dialect.NotSupported:
		e.Hint = "The database " + ownDatabase + " answers a part of SQL. The PostgreSQL databases of this port, such as postgres, have the same tables."
	case e.Code == dialect.OutOfMemory:
		e.Hint = fmt.Sprintf("A session may use %d MiB (%s).", c.server.opts.MaxMemory>>20, c.role.setting("max_memory", c.role.limits.memory))
	}
	return &e
}

var errOutOfMemory = dialect.Errorf(dialect.OutOfMemory, "out of memory")
