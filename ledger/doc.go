// Package ledger is the EVM ledger: an application of the shared log whose entries are batches of
// signed transactions. Its state is an Ethereum chain.
//
//	eth_sendRawTransaction                                  eth_call, eth_getLogs, …
//	        │                                                        ▲
//	        ▼                                                        │ published head
//	  txpool.Pool ──► txpool.Batcher ──► shared log                  │
//	        ▲                               │ entry                  │
//	        │                               ▼                        │
//	        │         Prefetch: decode, check hints or recover senders (in parallel, ahead)
//	        │                               ▼
//	        │         Apply:    execute, state root, commit (serial)
//	        │                               ▼ bounded queue
//	        └─────── writer:    block, receipts, indexes, state, applied LSN in one batch; publish
//
// Transactions are ordered first and executed afterwards. A transaction that is not valid at its
// turn is skipped and leaves no trace, so a duplicate is harmless and no block is invalid. Without a
// block period, entries that were ordered together make one block, or several if they exceed its gas limit.
// With a period, a block stays open for the entries of that time (openblock.go), and transactions beyond its
// gas wait for a later one (gas.go). Entries without an included transaction begin no block.
//
// The chain may begin with a prefix that another client has made (prefix.go). The transactions and receipts of
// old blocks move into closed files (package blockstore), which may leave the disk. Headers and indexes stay.
//
// Invariants:
//
//  1. The same entries give the same header hashes on every replica, engine and machine. Nothing in
//     a header is local.
//  2. A block, its receipts, its indexes (package index) and the applied LSN reach
//     the store in one atomic batch, in block order. The head is published after its batch has been
//     written, so everything in a published block can be queried.
//  3. The state is in the same batch (package statestore). After a crash, the store therefore ends
//     with a whole block and its state, and the log has the rest.
//  4. If the state does not have the root in the head's header, the ledger does not open
//     (apply.ErrDivergence).
//  5. No block is synced on its own, because the log is the write-ahead log. The store is synced
//     every few seconds; Durable() then advances and bounds how far the log may be trimmed.
//  6. A read never mixes states, and never waits for the writer. go-ethereum records errors aside,
//     so WithState checks them.
//  7. A block has the ledger parameters (gas limit, base fee, coinbase) of its parent, changed by
//     the log segments that began between the beginnings of the two. The header stores them, so no block needs the
//     log's segments twice. The pool and RPC use the parameters of the next block, which
//     may be known before that block exists.
//  8. Every block after the prefix comes from entries that the log holds or has trimmed. If a recovery of the log
//     cut off entries, the ledger removes their blocks before it applies new entries (rollback.go).
//  9. Only a heartbeat that is due by the log's clock makes an empty block (heartbeat.go), or the
//     first entry after a change of the parameters or of the organisations' accounts.
//  10. A block ends at least a block period after its parent, by the log's clock.
//  11. The state at an LSN is the newest block with the open block's transactions up to there. The
//     state hash, the snapshots and the stored applied LSN all cover both (span.go).
//  12. The first state and the blocks give all later states, without the log. So the ledger executes
//     the blocks of a snapshot again, for the states before it (package history).
//  13. Apply, Restore and RegistryBlock read no closed file.
//
// The log of a development chain also has commands. They may make empty blocks, change the state
// without a block, and remove the newest blocks. Package dev has their code. The ledger knows it
// only as a [Development], to which Apply gives each group in one call, and lends it a [Core].
package ledger
