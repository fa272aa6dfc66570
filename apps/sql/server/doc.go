// Package server serves the database "ledger" to clients of PostgreSQL: psql, Grafana, the drivers of
// most languages, and the node's own PostgreSQL (foreign.go). Each session has a SQLite with the
// tables of package chain. Clients of other databases are passed on after their login. The explorer
// runs single statements through Server.Query.
//
//	client ──► session     messages of the protocol, version 3    session.go, extended.go, portal.go
//	              ├──────► commands, which the session performs   commands.go, transaction.go,
//	              ▼                                               settings.go, cursors.go
//	           dialect     PostgreSQL's SQL → SQLite's            package dialect
//	              ▼
//	           SQLite      the chain and the catalogue            package chain, catalogue.go
//
// A statement has PostgreSQL's answer, or is refused with the SQLSTATE 0A000 (docs/sql.md).
//
// # Invariants
//
//  1. A statement sees the chain at one block. So does a transaction, except under READ
//     COMMITTED.
//  2. A statement ends on a cancel request, on a disconnect, at the time limit and at the memory
//     limit.
//  3. Without roles the server only accepts connections from this machine.
package server
