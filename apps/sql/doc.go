// Package sql keeps SQL tables with serializable transactions on the shared log. Every node has all
// tables in SQLite, and every node runs transactions.
//
// # The life of a transaction
//
//	client         BEGIN; UPDATE accounts SET balance = balance - 1 WHERE id = 7; COMMIT
//	   │
//	   ▼
//	Connection     The statements run on a private copy of the tables. SQLite reports which rows
//	   │           change, and the file which pages were read.
//	   │ COMMIT
//	   ▼
//	transaction    seen:     schema 4c1e…, accounts 90ab… rows 1 to 60
//	   │           changed:  accounts: key 7 ─► (7, 99)       rows as they are afterwards
//	   ▼
//	shared log     gives the transaction its position
//	   │
//	   ├──────────────────────────┬───────────────────────┐   each node plays the same transactions
//	   ▼                          ▼                       ▼   in the same order
//	Apply          Has no transaction after 90ab… changed the rows 1 to 60 of accounts?
//	   │             yes: set the rows; this transaction is the new version
//	   │             no:  conflict; nothing changes
//	   ▼
//	client         COMMIT, or the error 40001 (then the client repeats the transaction)
//
// The log has effects, not statements. So random(), now(), triggers and foreign keys run once, on
// the client's node, and another release of SQLite may choose other plans. Only CREATE, DROP and
// ALTER are in the log as text.
//
// # Versions
//
// The version of a table is the SHA-256 of the last transaction that changed the table. A
// transaction names the versions of the tables that it has read, with the ranges of rows, and of
// the schema. If nobody has changed these rows since, the transaction could have run at its
// position in the log as a whole: transactions are serializable. Every replica remembers which rows
// the last transactions have changed (history.go).
//
// The ranges come from the pages that SQLite has read (reads.go). So rows that are neighbours have
// conflicts, and whoever reads an index depends on the whole table. The same holds for tables
// without rowids.
//
// # Transactions of one node
//
// Writing transactions of a node take turns, to avoid conflicts between neighbours. A turn ends
// with COMMIT, before the log has answered. The next transaction sees the changes of the pending
// ones (pending.go). If the log refuses a pending transaction, it refuses the next one too, because
// that one has seen a version that never was.
//
//	turn     │ 1: UPDATE, COMMIT │ 2: UPDATE, COMMIT │ 3: UPDATE, COMMIT │
//	log                          └──── command with 1 ────┘└── command with 2 and 3 ──┘
//
// Reading transactions take no turns. They see the tables as this node has applied them.
//
// # Copies of the tables
//
// Each connection has a SQLite database in memory. The pages are in an immutable tree (pages.go),
// so the copy for a transaction is a pointer, and only changed pages take memory. Every 1,024
// entries, the application writes the changed pages to the disk (store.go). After a crash, the host
// plays the log from there.
//
// # Members that lie
//
// A lying member can put any transaction into the log, in its own name. It can break constraints,
// because only the writer's node checks them. It can also stop SQL on every replica, with a schema
// that clients cannot open or an ALTER TABLE that takes very long. It cannot make replicas differ:
//
//  1. Apply refuses rows that SQLite would store in another way.
//  2. Apply runs no triggers, no foreign keys and no queries. SQLite refuses other statements than
//     CREATE, DROP and ALTER.
//  3. The size limit counts values, which are the same everywhere, and not pages.
//  4. Digest covers all rows. A snapshot has rows, not pages, and its receiver computes the digest.
//
// # Files
//
//	connection.go   what a client does: Begin, Prepare, Commit
//	branch.go       an open transaction: which tables it has read, and which rows it has changed
//	pending.go      transactions on their way through the log
//	transaction.go  the bytes of a transaction; value.go: those of a row
//	tables.go       Apply for one transaction
//	app.go          the state machine, as the log's host sees it
//	moment.go       the tables after a transaction
//	history.go      which transactions have changed which rows, and how that finds conflicts
//	reads.go        which rows a transaction has read
//	schema.go       tables with their columns
//	database.go     a connection to SQLite; file.go: its file; pages.go: the pages in it
//	store.go        the pages on disk; snapshot.go: copies for other nodes
package sql
