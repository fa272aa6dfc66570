// Package server serves SQL to clients of PostgreSQL: psql, Grafana, and the drivers of most
// languages. Below it is SQLite, whose connections have the tables of package chain.
//
//	client ──► session     messages of the protocol, version 3        session.go, extended.go,
//	              │                                                   portal.go, cursors.go
//	              ▼
//	           dialect     PostgreSQL's SQL → SQLite's                package dialect
//	              │
//	              ▼
//	           SQLite      with the tables of the chain, pg_catalog (catalogue.go) and information_schema
//
// A feature that the dialect knows to be missing is refused with SQLSTATE 0A000 and its name. Other
// statements go to SQLite, whose answer may differ from PostgreSQL's (docs/sql.md).
//
// # Invariants
//
//  1. A statement sees the chain at one block. So does a transaction.
//  2. A statement ends when its client cancels it or disconnects, after the time limit, and when it
//     needs more memory than its session may have. Parsing, and the memory that functions take
//     from Go's heap, are outside these limits.
//  3. Without roles the server only accepts connections from this machine.
package server
