// Package filter keeps the filters that clients poll with eth_getFilterChanges. Blocks are final, so
// a filter is a query and a cursor. The node that has made a filter is its keeper, and the filter's id
// names this node. Any node answers a poll:
//
//	client ── poll ──► node ── Read ─────► keeper ──► a file for each filter
//	                    │ searches its own chain
//	                    └───── Advance ──► keeper
//
// Invariants:
//
//  1. Of several polls that have read the same cursor, only one advances it.
//  2. A keeper sends no blocks and no logs, and searches nothing for another node. So a lying keeper
//     can choose what its own filters select, but cannot forge a log. The node that a client has
//     called checks the client's rights.
//  3. A cursor is written before the poll is answered, but is not synced. So a filter survives the end
//     of the process. After a power failure it may repeat changes or be gone, but it skips none.
//  4. Filters, messages and the connections between two nodes are bounded.
package filter
