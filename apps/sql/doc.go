// Package sql has no code. The packages below it are the database "ledger": the chain, the log and
// the applications' states as tables, for clients of PostgreSQL. The database is embedded in the
// node, stores nothing, and only reads. Tables that clients can change are in package apps/postgres.
//
//	client ──► server      PostgreSQL's protocol: logins, sessions, settings, the catalogue
//	             │
//	             ▼
//	           dialect     translates PostgreSQL's SQL into SQLite's, or refuses it
//	             │
//	             ▼
//	           SQLite      with PostgreSQL's functions from package functions
//	             │
//	             ▼
//	           chain       virtual tables over the node's own indexes
//
// # The dialect is frozen
//
// These packages get no new function, type or syntax, because real PostgreSQL runs beside them and can
// read the same tables (docs/postgres.md). Corrections and new tables are welcome. TestFrozen in package
// dialect and the ceilings in test/architecture enforce this.
package sql
