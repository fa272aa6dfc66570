// Package indexer copies the chain into real tables of PostgreSQL, exactly once. docs/indexer.md is the guide,
// and ADR 050 has the reasons.
//
// An index is a schema of its owner. It has a table for each event, its definition, and its cursors, so a dump
// has all of it. Only the node's own table atomic.indexes says which indexes the writer fills.
//
//	chain.index ── asks for a script ──► plan                    definition.go
//	chain.follow ── a row in atomic.indexes ──► review           indexer.go
//	                                              │ one for each index
//	                                              ▼
//	         ledger ── read ──► batch ── commit ──► fill's session   batch.go, fill.go, session.go
//
// Blocks are final, so there are no forks to undo. In place of the ledger, an index may read the chain of the parent
// network through JSON-RPC (network.go, parent.go). It then polls for new blocks, and writes nothing to the parent.
//
// # Invariants
//
//  1. A transaction of a fill has the rows of whole blocks, and moves the cursor from the value that the fill has
//     read. So a repeated or doubtful commit adds no row twice, and fires no trigger twice.
//  2. Only a session of the schema's owner touches the objects of an index, and only while that role owns all of them.
//     The node's superuser and the functions for other roles use only atomic.indexes.
//  3. Each change of a row in atomic.indexes by the owner gives it a new version, and no transaction of an older
//     version commits afterwards.
//  4. The tables that one call of chain.index adds are a generation. A cursor serves its own generation and the later
//     ones up to the next cursor. It never passes the cursor before it, and is deleted when it arrives there.
//  5. Triggers fire in the order of the chain, among the tables of one cursor.
//  6. A fill reserves memory under its owner's name: for a batch in the node's budget, and for its definition and children,
//     which last, in a budget of their own. The reading that comes before a reservation runs once at a time for each owner.
//  7. A batch continues the block of its cursor, and counts only if the chain still has the head from before the reading.
//     So a restore of the parent, or a revert of a development chain, never mixes two histories in an index.
package indexer
