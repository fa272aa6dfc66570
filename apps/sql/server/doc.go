// Package server serves the database "ledger" to clients of PostgreSQL: psql, Grafana, the drivers of
// most languages, and the node's own PostgreSQL (foreign.go). Each session has a SQLite with the
// tables of package chain. Clients of other databases are passed on after their login.
//
//	client ──► session     messages of the protocol, version 3    session.go, extended.go, portal.go
//	              ├──────► commands, which the session performs   commands.go, transaction.go,
//	              ▼                                               settings.go, cursors.go
//	           dialect     PostgreSQL's SQL → SQLite's            package dialect
//	              ▼
//	           SQLite      the chain and the catalogue            package chain, catalogue.go
//
// A feature that the dialect knows to be missing is refused with SQLSTATE 0A000 and its name. Other
// statements go to SQLite, whose answer may differ from PostgreSQL's (docs/sql.md).
//
// # Invariants
//
//  1. A statement sees the chain at one block. So does a transaction, except under READ
//     COMMITTED.
//  2. A statement ends when its client cancels it or disconnects, after the time limit, and when it
//     needs more memory than its session may have. Parsing, and the memory that functions take
//     from Go's heap, are outside these limits.
//  3. Without roles the server only accepts connections from this machine.
package server
