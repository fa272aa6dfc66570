// Package txpool holds the transactions that the network has accepted and the shared log has not
// ordered yet, and appends them to the log in batches. Blocks do not depend on the pool.
//
//	Add ──► checks ──► Pool ──► take ──► Batcher ──► Propose ──► shared log
//	                    ▲                   │                        │
//	                    │◄──── release ─────┘ Propose returned       │
//	                    └◄──── Applied ─────────── ledger ◄──────────┘ every entry of every node
//
// For each sender, the pool knows the nonce at the head and keeps the transactions sorted by nonce:
//
//	nonce at the head = 7         transactions  7  8  9  10  11      13  14
//	                                            └─┬┘  └──┬───┘       └─┬─┘
//	                                        in flight  executable    queued
//	                                            └──────┬─────┘
//	                                                pending            pending nonce = 12
//
// A transaction is in flight while an append with it has not returned. It is executable if the pool
// has all earlier nonces, and queued otherwise. A sender is held if one of its transactions reached
// its turn without funds: its transactions stay queued, even without a gap, until the pool reads a
// changed state.
//
// # Order
//
// Senders with executable transactions wait in a line. A batch takes the next transaction of each
// sender, from the front of the line, round after round until the batch is full or nothing is left.
// When its append has returned, a sender joins the end of the line. So a sender with ten thousand
// transactions delays a sender with one by no more than the batches in flight. Within a sender,
// nonces are consecutive. Higher tips do not buy an earlier place: the base fee is fixed, so there
// is no fee market, and the members of a consortium expect first come, first served.
// Senders with a long backlog are spread over the batches in flight; see take.
//
// # Cached and current state
//
// The ledger reports nonces with every entry. Balances and permissions are read when a transaction
// is added, and then cached; they may change without notice. Hence one rule: the pool never refuses
// a transaction because of cached values. An Add that would fail reads the state first. Conversely,
// an outdated cache may let a transaction through. The executor checks every transaction at its
// turn and returns skipped ones with a reason, by which the pool keeps, holds or drops them.
// Therefore the pool also needs no limit of one transaction for accounts with an EIP-7702
// delegation, as in go-ethereum: sweeping such an account costs a few skipped transactions, but no
// gossip and no block space.
//
// # Promises and copies
//
// A node that gives a client a hash promises the transaction: it is the node's own, and is in its
// journal (journal.go). The other nodes hold copies, in memory. Each node has a link to each member
// (link.go), and members relay for the observers.
//
// The common transaction is executable, and its sender uses one node. It reaches the others only
// through the log, so nothing is sent or verified twice. A node shares a transaction in three cases:
//
//	at once        it follows a gap, fills one or replaces another, or its sender has copies here
//	               or is contested (rivals.go)
//	on a question  a client of another node asks for its sender, its hash or the whole pool (Sync)
//	in an outage   the node reaches no quorum, or may no longer append
//
// The node that owns a sender's first transaction appends all executable ones, copies included. So
// nonces that arrive at different nodes share a batch, and only one node appends it. If that node
// is gone for a second, or does nothing for 15, every node appends them; the log skips duplicates.
// Where nodes may lie, such takeovers have a bounded rate.
//
// docs/adr/016-one-pool.md has the alternatives, and the powers of a lying member.
//
// # Invariants
//
//  1. An own transaction stays in the pool, across restarts too, until it is included or dropped.
//     It is dropped only if its nonce is used, if it is permanently invalid, if its sender replaced
//     it or an operator dropped it, or if it was queued for the TTL. A full pool refuses new
//     transactions. It evicts only the queued transactions of a sender with a setback: an earlier
//     transaction was dropped, or reached its turn without funds. The bounded history keeps the
//     reason of a drop.
//  2. A sender is in at most one append in flight, since the log may reorder two. Within a batch, a
//     sender's nonces are consecutive and start at its first pooled nonce, which is its nonce at
//     the head as far as the pool knows.
//  3. Transactions in flight are not replaced or evicted. When their append returns, with any
//     error, those still in the pool are executable again: an append with an unknown outcome may
//     have been ordered, and then the second copy is skipped.
//  4. The gas limits of a batch add up to at most the block gas limit, and the payload decodes
//     within the limits of package batch.
//  5. Memory is bounded: transactions by count and bytes, per room and per sender; senders by their
//     transactions or an append in flight; the history of drops and each member's votes by their
//     size; a subscriber by its channel; a link by its queues.
//  6. Work under the lock is proportional to the operation: a transaction, a batch, the
//     transactions of a block, or the queued transactions of one expiring sender, but never the
//     whole pool. The exceptions are Content, Inspect, a new link, a question for all transactions
//     and a rewrite of the journal. Also, take visits every sender with a long backlog (all on a full disk, or
//     while only reserves of gas are left), and
//     takeOver every sender that has waited a second for another node.
//  7. Each other node has its own room for copies. So its flood displaces and blocks neither own
//     transactions nor the copies of a third node.
//  8. Among the transactions for a nonce, every node keeps the one with the highest fee cap, then
//     tip, then stamp, then hash. A transaction that any node may be appending is not replaced or
//     dropped for a client. No node appends a transaction while it must wait for gas.
//  9. A vote of another member drops a promised transaction only together with the votes of as many
//     members as may lie (votes.go).
//  10. After Sync, a node has every selected transaction that a linked node had accepted before the
//     call, or its block. The exceptions are a node that misses the deadline, and a full room.
//  11. The same price replaces only a stuck transaction. If clients have just read the same pending
//     nonce and use it at different nodes, all but one transaction are refused or Lost.
//
// # Locks
//
// Pool.mu guards everything except the subscribers and the journal's file. The order is journal.mu,
// Pool.mu, feed.mu.
// Pool.mu is not held during calls out of the package: signature recovery, state reads and Propose
// happen before or after, and a counter of applied entries shows whether the head moved meanwhile.
// So Chain may take any lock, and Applied may be called under the ledger's lock.
package txpool
