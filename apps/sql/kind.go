package sql

import (
	"fmt"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/consensus/view"
)

// Kind declares the application to a program. Its Open returns an *App.
//
// functions registers the functions and collations that definitions of tables may use: in defaults,
// checks, indexes and generated columns. All nodes must have the same, and those for indexes and
// generated columns must be deterministic. It is called for every SQLite connection. Nil: only
// SQLite's own.
func Kind(functions func(*sqlite3.Conn) error) view.AppKind {
	return view.AppKind{
		Name: name, Rules: 2, Format: 1, ValidateParams: validateParams, Describe: describe,
		Open: func(s view.AppEnv) (view.App, error) {
			return open(s.FS, s.Dir, options{functions: functions, params: s.Params, fatal: s.Fatal})
		},
	}
}

// describe returns a line for people about a command.
func describe(command []byte) string {
	transactions, err := decodeCommand(command)
	if err != nil || len(transactions) == 0 {
		return "invalid command"
	}
	rows, statements := 0, 0
	for _, raw := range transactions {
		t, err := decodeTransaction(raw)
		if err != nil {
			return "invalid command"
		}
		for _, s := range t.steps {
			if s.statement != "" {
				statements++
			}
			for _, table := range s.tables {
				rows += len(table.changes)
			}
		}
	}
	return fmt.Sprintf("transactions: %d, changed rows: %d, changes of the schema: %d", len(transactions), rows, statements)
}
