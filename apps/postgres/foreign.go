package postgres

import (
	"context"
	"net"

	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/consensus/view"
)

// Embedded is the database that the node serves by itself.
type Embedded interface {
	ForeignTables() []ForeignTable
	ServeForeign(ctx context.Context, conn net.Conn)
}

// A ForeignTable is a table of the embedded database.
type ForeignTable struct {
	Schema, Name string
	Columns      []view.Column
}

func importTables(context.Context, *pgconn.PgConn, []ForeignTable) error { return nil }
