// Package blockstore moves the transactions and receipts of old blocks from the ledger's database into closed
// files (package blockfile), and reads them from either place.
//
//	block   First                                                       head
//	        ├─ file ─┼─ file ─┼─ file ─┼ large ┼─ file ─┼─ in the database ─►
//	        └──── pruned ─────┘
//
// A file ends with the block that brings it to 8 MiB before compression or to blockfile.MaxBlocks, or before a
// block that would exceed blockfile.MaxBytes. A block that exceeds this bound alone stays in the database. The
// database has these keys, with integers in big endian:
//
//	f8 'f' first block 8   ─► last block 8, bytes of the file 8, its hash 32
//	f8 'r' block 8         ─► blockfile.RegistryLogs of a block in a file, if there are any
//
// # Invariants
//
//  1. The files' ranges follow from the chain alone, so all nodes have the same names. A node may lag in closing.
//  2. A file is durable before one batch names it and deletes its blocks from the database. After a crash between
//     the two, the same file is made again.
//  3. No application's Apply needs a file. The blocks that the ledger's execution reads are not closed
//     (Options.Needed), and the logs of the Registry contract stay in the database.
package blockstore
