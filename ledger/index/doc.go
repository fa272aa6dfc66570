// Package index finds things in the ledger's chain without reading every block: logs by their
// address and topics, the transactions of an account, contracts, tokens and time series.
//
//	log index       the blocks with a log of an address or a topic      postings.go, logscan.go
//	lookups         the block of a transaction                          packed.go
//	account index   the transactions that involve an account            accounts.go
//	catalog         contracts, tokens, holders, and sums over blocks    catalog.go, series.go
//
// The indexes are keys in the ledger's store, beside the blocks. The ledger adds each block with a
// [Writer], and answers queries with a [Reader]. Only the catalog is optional. [StoredBody] and
// [StoredReceipts] find single transactions and receipts within a block.
//
// Invariants:
//
//  1. No hash covers an index, and execution reads none. So the indexes of two nodes may differ.
//  2. A block's postings are in the block's own batch, so they always match the head. After a
//     snapshot with closed files, a [Backfill] adds the earlier blocks, and searches there fail with [ErrNotIndexed].
//  3. The catalog has all blocks up to some block. It follows the head in the same way, or else
//     [Writer.BuildCatalog] adds the missing blocks, and queries fail with [ErrCatalogBuilding].
//  4. A search by block numbers ends at the published head, also if later blocks are stored.
package index
