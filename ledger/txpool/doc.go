// Package txpool holds the transactions that a node has accepted and the shared log has not ordered
// yet, and appends them to the log in batches. The pool is local: other nodes do not see it, and
// blocks do not depend on it.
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
// # Invariants
//
//  1. An accepted transaction stays in the pool until it is included or dropped. The bounded
//     history keeps the reason of a drop. A transaction is dropped only if its nonce is used, if it
//     is permanently invalid, if it was replaced, or if it was queued and was evicted or exceeded
//     the TTL. Executable transactions are never evicted.
//  2. A sender is in at most one append in flight, since the log may reorder two. Within a batch, a
//     sender's nonces are consecutive and start at its first pooled nonce, which is its nonce at
//     the head as far as the pool knows.
//  3. Transactions in flight are not replaced or evicted. When their append returns, with any
//     error, those still in the pool are executable again: an append with an unknown outcome may
//     have been ordered, and then the second copy is skipped.
//  4. The gas limits of a batch add up to at most the block gas limit, and the payload decodes
//     within the limits of package batch.
//  5. Memory is bounded: transactions by count and bytes, in total and per sender; senders by their
//     transactions or an append in flight; the history of drops by its size; a subscriber by its
//     channel.
//  6. Work under the lock is proportional to the operation: a transaction, a batch, the
//     transactions of a block, or the queued transactions of one expiring sender, but never the
//     whole pool. Content and Inspect are the exceptions, and take visits every sender with a long
//     backlog.
//
// # Locks
//
// Pool.mu guards everything except the subscribers. These have feed.mu, which is locked inside mu.
// No lock is held during calls out of the package: signature recovery, state reads and Propose
// happen before or after, and a counter of applied entries shows whether the head moved meanwhile.
// So Chain may take any lock, and Applied may be called under the ledger's lock.
package txpool
