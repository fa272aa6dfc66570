// Package comet is the engine of a log whose members need not trust each other: a loglet on
// CometBFT. It tolerates lying members as long as they are fewer than a third.
//
// # Model
//
// Each epoch is a CometBFT chain of its own, in this process. Its chain id is made of the epoch's
// identity. The consensus, the block executor, the evidence pool and the p2p switch are CometBFT's;
// the mempool, the signer and the databases are ours.
//
//	Append ─► pool ══ gossip ══► the other members' pools     a transaction: a record, or a barrier
//	           │                        │
//	           └───────────┬────────────┘
//	                       ▼  the proposer of the height
//	            PrepareProposal    head | SegmentStart? | records, by turns of their senders | barriers
//	                       │
//	                       ▼  every member
//	            ProcessProposal    could an honest proposer have made this block?
//	                       │
//	               votes of > ⅔ of the members, twice
//	                       │
//	                       ▼  every member
//	            FinalizeBlock, Commit ─► Replica.Apply ─► answer this node's appends in the block
//
// A node answers an append after it has applied the record itself, like package raft. A member
// sends its transactions again until they are in a block, because a starting member drops them, and
// a proposal may fail.
//
// An idle chain makes no blocks. The pool wakes it (TxsAvailable). The app hash is constant,
// because CometBFT adds an empty block after each change.
//
// # The head
//
// CometBFT takes a block's time from the previous height, so it is as old as the last append.
// Therefore the proposer begins each block with a head: its clock, and the LSN and digest of the
// log that the block continues. ProcessProposal compares the head with this node's own log. So a
// block with its commit proves its entries, and the digest of the whole log before it, to a reader
// without the log. Such a block is a proof (Attest, Verify).
//
// # Tail
//
// A consistent Tail orders a barrier, a transaction that takes no LSN, and returns once this node
// has applied the barrier's block. Every record that was acknowledged before the call is in that
// block or an earlier one. Calls that arrive while a barrier is in flight share the next one.
//
// # Preparation, and the end
//
// Prepare starts everything but the consensus. So the members of a possible next epoch are
// connected before its place in the log is known. A segment is sealed only if a quorum of the next
// members is connected (Reach). Open then starts the consensus, whose first block holds the SegmentStart.
// Nothing is signed before that. If the epoch does not begin, the next Prepare or a timeout takes
// it down.
//
// Two successive epochs run side by side during a switch. Each member therefore has two addresses
// for CometBFT, for even and for odd epochs. A sealed epoch may linger until an epoch after the
// next needs its port, or begins.
//
// # Invariants, in addition to package consensus
//
//  1. A member signs nothing that contradicts its earlier signatures, across restarts too: each
//     signed message is stored and synced before the signature leaves the signer. Each epoch has
//     its own signer state. The signer also keeps the lock, which the replay of CometBFT's write-ahead log can lose.
//     A member whose store was lost (store.Reset) signs nothing up to the height of its last signature.
//  2. A node takes part in an epoch only if its store holds the epoch's identity. The identity is
//     written once, while the disk may vote (store.Store.AllowVoting).
//  3. The segment's position never leads CometBFT's block store, and is at most one block behind it.
//     The block is stored and synced before Commit, and everything is in one write-ahead log, so a
//     crash leaves a prefix of the writes. CometBFT replays the block that the position lacks.
//  4. ProcessProposal is a pure function of the block and the log before it, except for the wall
//     clock. The wall clock bounds the head's clock from above only (max_clock_ahead, or the log's own
//     clock if that is later). So a block on which members are locked cannot become invalid later.
//     A member also refuses a valid block that exceeds an author's budget (package usage), but only
//     as often as members may lie.
//  5. A block that honest members vote for holds a head, the SegmentStart if and only if the segment has
//     none yet, and records that all become entries, in their order. So the block alone determines
//     its digests. Honest members reject void records, duplicates, records after a Seal, and more
//     bytes than one record of the largest size needs.
//  6. If a committed block does not continue this node's log, this node has diverged. It stops
//     (ErrDiverged).
//  7. Only the epoch's other members get a connection; CometBFT identifies them by their node keys.
//     There is no peer exchange. Before CometBFT's handshake, a connection begins with the greeting
//     of package floodguard, for the epoch's identity. So unknown nodes cannot displace members'
//     connections.
//  8. The pool has separate room for each other member's transactions (MaxForeignBytes, and a few
//     barriers). So a flood displaces no other sender's records, and no honest proposer makes a
//     block that is too large for CometBFT. Waiting senders get equal shares, in bytes, of the
//     blocks of an honest proposer. A message that no honest member sends ends the connection; the
//     sender may reconnect. Pending evidence is bounded for each member, too.
//  9. If all other members have dropped the next block that a member needs, as far as their reports
//     can be believed, the member reports that it is trimmed. It does not stop.
//  10. If CometBFT's consensus ends by itself, the loglet stops with ErrEngineFailed. CometBFT ends
//     its consensus after a panic, and keeps the other parts running.
//  11. Each message is charged to its member's account (package budget, and guard.go). Beyond the
//     budget, or beyond a round's quota of votes and block parts, only that member's connection waits,
//     and its records are dropped. A member is blamed for each invalid message that ends its
//     connection, and for each proposal that ProcessProposal refuses.
//  12. CometBFT keeps a proposed block only if its time is right and no other valid block can have its hash,
//     or if a quorum has voted for exactly its bytes (screen.go).
//
// # Transactions
//
//	head      0 | version = 1 | milliseconds since 1970 UTC 8 | next lsn 8 | digest before it 32
//	record    1 | record (package consensus), to the end
//	barrier   2 | nonce 16
//
// On the same channel, members also send reports:
//
//	report    3 | height applied 8 | height of the first block stored 8 | 1 if sealed, else 0
//
// # Proof
//
//	version = 1 | header in CometBFT's protobuf, with its length in four bytes | commit, likewise
//	| number of transactions 4 | the block's transactions, each with its length in four bytes
//
// An anchor replaces pruned blocks. It is a later block without its records, and proves the log before
// that block. The entries from the proven one to the anchor follow, without their payloads.
//
//	version = 2 | header | commit | 1 | the head | its Merkle path, in protobuf | entries, each with
//	its length in four bytes
//
// # Store
//
// In the engine's area of the node's log store (package consensus, EngineArea):
//
//	'm'          version = 1 | identity 32 | member 8       see store.Replica.Enter
//	'v'          version = 1 | height 8 | round 4 | step 1 | signature 64 | the signed message
//	'k'          height 8 | round 4 | hash of the block     the lock: the last precommit for a block
//	'n' lsn      height 8       the log's next LSN after the block at that height
//	'o'          version = 1 | pieces of evidence 8 | height of the last block with evidence 8
//	             | description of the last piece, to the end
//	'a' lsn      an anchor, whose head has this next LSN
//	'w'          height 8       below it, the headers of pruned blocks are gone too
//	'b' ...      CometBFT's block store
//	's' ...      CometBFT's state
//	'e' ...      CometBFT's evidence
//
// Old blocks are pruned (prune.go), and the whole area goes when the segment is trimmed.
// CometBFT's own write-ahead log holds the messages of the current height. It consists of files in
// Options.Dir: one directory for each epoch, named by the epoch's number and the beginning of its
// identity. The version in 'm' covers the directory too.
//
// # Leaks in CometBFT
//
// A stopped chain leaks two goroutines and a ticker (autofile); other goroutines go on reading for
// half a second. A consensus that could not be started leaks two more goroutines. An abandoned dial
// keeps its goroutine until the dial ends.
package comet
