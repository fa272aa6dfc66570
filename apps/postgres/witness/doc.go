// Package witness finds out, at the writer's node, which client has changed which tables of PostgreSQL. The
// node puts these notes into the command with the WAL of the commit, and every node's audit trail reads them
// there. ADR 043 has the alternatives.
//
// The witness installs nothing in a database, and reads neither statements nor settings. So a role has nothing
// to turn off or to forge, and a function or a DO block hides nothing:
//
//	what    the records of the WAL, by transaction                                   records.go
//	names   a copy of pg_class, which still has a table after its DROP               names.go
//	who     the node's own list of sessions, and the server's list of processes      witness.go
//
// # Invariants
//
//  1. The notes of a transaction are in the same command as the end of its COMMIT or PREPARE record.
//     The drop of a database is noted earlier, with the record that makes the database invalid.
//  2. A note names a client as certain only if the server shows the transaction in that client's process, or
//     if no other client had a session in the database that could have ended it.
//  3. A commit waits for the node, and may hold any lock meanwhile. So each query has a timeout, and a failed
//     query only makes notes less exact.
package witness
