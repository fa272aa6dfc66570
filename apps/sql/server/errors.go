package server

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus/view"
)

// sqliteCodes are the SQLSTATEs of SQLite's messages, by how the messages begin.
var sqliteCodes = []struct{ prefix, code string }{
	{"no such table", dialect.UndefinedTable}, {"no such column", dialect.UndefinedColumn}, {"no such function", dialect.UndefinedFunction},
	{"ambiguous column name", dialect.AmbiguousColumn}, {"wrong number of arguments", dialect.UndefinedFunction}, {"unknown database", dialect.UndefinedTable},
	{"invalid input syntax for type timestamp", "22007"}, {"invalid input syntax for type interval", "22007"},
	{"invalid input syntax", dialect.InvalidText}, {"division by zero", "22012"}, {"value overflows", "22003"}, {"numeric field overflow", "22003"}, {"integer overflow", "22003"},
	{"datatype mismatch", "42804"}, {"not authorized", dialect.InsufficientRights}, {"string or blob too big", dialect.LimitExceeded},
	{"too many", dialect.LimitExceeded}, {"Expression tree is too large", dialect.LimitExceeded}, {"out of memory", dialect.OutOfMemory},
}

// asError returns the error that a client sees.
func asError(err error) *dialect.Error {
	var known *dialect.Error
	var lite *sqlite3.Error
	switch {
	case errors.As(err, &known):
		return known
	case errors.Is(err, context.DeadlineExceeded):
		return &dialect.Error{Code: dialect.QueryCanceled, Message: "canceling statement due to statement timeout"}
	case errors.Is(err, context.Canceled), errors.Is(err, sqlite3.INTERRUPT):
		return &dialect.Error{Code: dialect.QueryCanceled, Message: "canceling statement due to user request"}
	case errors.Is(err, view.ErrPassed):
		return &dialect.Error{Code: dialect.SerializationFailure, Message: err.Error(), Hint: "Read the tables of other applications with the first statement of a transaction."}
	case errors.Is(err, view.ErrRestricted):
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

func fromSQLite(err *sqlite3.Error) *dialect.Error {
	message := err.Error()
	if _, rest, ok := strings.Cut(message, "sqlite3: "); ok {
		message = rest
	}
	if _, rest, ok := strings.Cut(message, "SQL logic error: "); ok {
		message = rest
	}
	for _, c := range sqliteCodes {
		at := strings.Index(message, c.prefix)
		if at < 0 {
			continue
		}
		message = message[at:]
		if what, subject, ok := strings.Cut(message, ": "); ok && missingThings[what] != "" {
			subject, _, _ = strings.Cut(subject, " - should this be") // SQLite's advice on quotes
			message = fmt.Sprintf(missingThings[what], strings.Trim(subject, `"`))
		}
		return &dialect.Error{Code: c.code, Message: message}
	}
	if strings.Contains(message, "syntax error") || strings.Contains(message, "incomplete input") {
		return &dialect.Error{Code: dialect.SyntaxError, Message: message}
	}
	return &dialect.Error{Code: dialect.DataException, Message: message}
}

// missingThings are PostgreSQL's messages for some of SQLite's.
var missingThings = map[string]string{
	"no such table": "relation %q does not exist", "no such column": "column %q does not exist", "no such function": "function %s does not exist",
	"ambiguous column name": "column reference %q is ambiguous",
}
