// Package postgres runs real PostgreSQL on the shared log.
//
// Each node supervises a server. One server writes, and its node appends the write-ahead log (WAL)
// to the shared log. The writer takes its node for a synchronous standby, so COMMIT returns when the
// log has the transaction. The other servers are standbys, which their nodes feed from the log.
// Neon has the same shape. ADRs 013 and 045 have the reasons, and docs/postgres.md is the guide.
//
//	client ─► any node ─ tunnel ─► the writer's node ─► its server        client.go
//	                                      ▲                  │ WAL
//	                          hold answers│                  ▼            ship.go
//	                                      └─────────── shared log
//	                                                         │ Apply      state.go, wal.go
//	                                                         ▼
//	                                 each node's store ─► its standby     store.go, feed.go
//
// The replicated state is small: who writes in which term, the timelines, and the end of the WAL.
// A server's data directory is a cache of the WAL, and supervise.go keeps it usable:
//
//	no directory ── image or copy ──► standby ── the writer is gone: take over, promote ──► writer
//	     ▲                               ▲                                                │
//	     └─── pg_rewind fails ───────────┴─────── pg_rewind, or a clean stop ◄────────────┘
//
// A copy and pg_rewind need a writer. Without one, the node rebuilds the whole application (repair.go).
//
// The owner of a database asks for the node's tables and functions (optin.go, foreign.go).
//
// A transaction may have parts for other applications (atomic.sql). The writer's node then turns its
// COMMIT (session.go) into PREPARE and an atomic record (commit.go), on which all nodes vote (parts.go).
// If PostgreSQL cannot prepare the transaction, its messages and keys follow it (outbox.go).
//
// With the WAL of a commit, the writer appends who has changed which tables (package witness).
// The node probes its server (health.go), and ends the work of a role that exhausts it (package sentry).
//
// Logical slots are in the log too, so they follow the writer. Consumers of changes and the publishers
// of subscriptions hear only of WAL that the log has (slots.go, package replication).
//
// # Invariants
//
//  1. Apply accepts WAL only from the author of the last takeover, in its term, at the end of the WAL.
//     So a takeover fences the former writer. A piece that comes early waits, until a takeover drops it.
//  2. Apply accepts only records with a valid checksum. A new timeline begins after the last whole
//     record, so a takeover drops half a record at most.
//  3. Apply never waits for a server, and a failing server stops the application only for a rebuild.
//  4. A standby gets only whole records, and only after the store has synced them. So a standby is
//     never ahead of the store, also after a power failure.
//  5. The writer's node confirms WAL after it is applied. It passes an answer to a client only while
//     it holds a lease, and only if the log has every commit that the server has made visible
//     (writer.hold). The exception is a commit with synchronous_commit = off or local.
//  6. A new writer appends no WAL and admits no client before the former writer's lease has ended.
//     A writer ends its lease early when it resigns or hands over (election.go).
//  7. A directory that a writer has used is marked with its term. It may be ahead of the log, so it
//     becomes a standby only after a clean stop or pg_rewind.
//  8. A copy of the writer's directory is used only after the log has all WAL that the copy needs.
//  9. Apply votes yes on a part only if the writer of the last takeover has sent it, for the first time,
//     and the log has the WAL of its PREPARE. So every later writer has the prepared transaction.
//  10. A transaction with parts ends only through the node. The node commits it if the log's outcome
//     is yes, and rolls it back only if no record can still commit it. A new writer commits
//     such transactions before it admits clients. While the log has the record of an unfinished one, the
//     writer passes on no new statement in its database (writer.awaitVisible).
//  11. A transaction is pending until the log has the WAL that finishes it. The store and its
//     snapshots keep the outcomes of pending transactions.
//  12. Every program that reads a data directory is confined (confine.go), or the node reports why
//     not. A node that has confined one server runs no unconfined server until it restarts.
//  13. A server starts, is promoted and is copied only if its files match their checksums (package sums).
//  14. A standby gets clients only after it has replayed what the store had at its start. The server itself would
//     admit them at its last checkpoint, and show them rows and passwords that were replaced long ago.
//
// Replicas cannot check that the WAL is the result of any transaction. They trust the writer.
package postgres
