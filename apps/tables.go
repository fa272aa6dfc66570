package apps

import (
	"context"
	"errors"
	"iter"

	"ledgerd/consensus"
)

var (
	// ErrPassed means that the tables at an LSN are gone, because a later entry has changed them.
	ErrPassed = errors.New("the tables have changed since")
	// ErrRestricted means that SQL clients have no right to an application's tables.
	ErrRestricted = errors.New("permission denied")
)

// A TableSource is an application that shows its state to SQL clients, as tables in a schema with its name:
//
//	SELECT value FROM counter.counters WHERE name = 'orders'
//
// The SQL port checks the client's right to read the application. An application with rules of its
// own, or with Kind.Resources, applies them in TableReader.Rows.
type TableSource interface {
	App
	// Tables describes the tables. The result never changes.
	Tables() []Table
	// ReadTables returns the tables at Applied. It must be quick. Apply goes on while clients read.
	ReadTables(ctx context.Context) (TableReader, error)
}

// A Table describes a table.
type Table struct {
	Name    string
	Columns []Column
	// KeyColumns is the number of leading columns that identify a row. They are never NULL.
	// Default 1.
	KeyColumns int
	// Public means that the table holds nothing that clients have written. An application with only
	// such tables need not be exposed.
	Public bool
}

// A Column describes a column. Its type is text, bytea, bigint, boolean or timestamptz, as in
// PostgreSQL. The values are of type string, []byte, int64, bool and time.Time, or nil for NULL.
type Column struct{ Name, Type string }

// A TableReader has the rows of all tables at one moment. Only one goroutine uses it.
type TableReader interface {
	// Changed returns the LSN of the last entry that has changed a row. From there to Applied, the
	// tables are the same.
	Changed() consensus.LSN
	// Rows returns the rows of a table whose first column is in a range. It may return others too,
	// because SQL checks all conditions again. An error ends the rows.
	//
	// access.ClientOf(ctx) is the client. Rows leaves out the names and values that the application
	// hides from that client, or returns ErrRestricted.
	Rows(ctx context.Context, table string, in KeyRange) iter.Seq2[[]any, error]
	Release()
}

// A KeyRange has values from From to To, with both of them. Nil means that there is no limit.
type KeyRange struct {
	From, To any
	Next     *KeyRange // of the next key column; nil: the later columns have no limits
}
