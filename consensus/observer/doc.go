// Package observer is the loglet of a node that follows a segment's log without ordering it.
// Observers scale out reads. New members also begin as observers: they first get the log, and then
// a reconfiguration makes them members.
//
// # Model
//
//	this node                                              the other nodes
//
//	Read, Follow ─► Replica ◄── Apply, synced ◄── verify ◄── follower ◄══ log service of one node
//	                  ▲                                         ▲
//	                  │ wait for the entry                      │ choose another node
//	                  │                                       watch ◄════ status of all nodes
//	Append, Seal ─────┤
//	Tail, consistent ─┴═════════════════════════════════════════════════► a member that orders
//
// The follower takes entries from one node at a time, and continues with the next node when that
// node fails or contradicts this node's log. Entries are verified against this node's own segment list,
// applied and synced, and only then visible to readers. A node that is cut off from its peers does
// not fail, but has no new entries. So the watch regularly asks all nodes for their tails. If the
// followed node sends nothing while another node is ahead, the follower switches to that node.
//
// An append is sent to a member of the segment. It returns when the entry has arrived on this node,
// so that the appender can read its own writes here. A consistent Tail asks a member, and returns
// when this node has reached the member's tail.
//
// # Invariants
//
//  1. This node applies only entries that continue its log. An entry must have the next LSN, this
//     epoch, the digest that follows from this node's own, and a time not before its predecessor's.
//     Its record must be valid by the rules that all engines share. Other entries are not applied,
//     however many nodes send them.
//  2. Entries are durable on this node before readers see them.
//  3. After a successful Append, this node's log has the record, by its key, at the returned
//     offset, whatever the other node answered.
//  4. After the Seal, the loglet applies nothing and asks no other node. It answers from the store.
//  5. An error of another node's log is never returned as an error of this loglet: its sentinels
//     are hidden. The exceptions concern an appended record (ErrInvalid, ErrTooLarge, ErrRefused,
//     ErrNoSpace).
//
// # What is verified, and what is trusted
//
// Digests are chained: a node that sends a fitting entry has the same log as this node up to that
// entry. Only a proof of the engine can show that the members ordered it (Options.Prove). If the
// engine has proofs, nothing is applied without one. Raft has none, so an observer trusts the node
// that it follows, which TLS has identified. If that node sends a false entry, this node's log
// differs from the members', and their entries do not fit it any more.
//
// A single node whose entries do not fit lies or is damaged, and the follower leaves it. But if
// more members contradict this node than may be faulty, this node's log is wrong: it stops with
// ErrDiverged. It never removes entries that it has applied.
//
// # When the others have trimmed
//
// If all nodes that are ahead have trimmed the next entry, this node cannot continue. Its state is
// then "trimmed", and Options.OnStuck gets errNeedsSnapshot. The loglet keeps asking, because a
// node that is away may still have the entries. The owner can instead close the log, and replace it
// by a log that is restored from a snapshot (store.Rejoin).
//
// # When the others have dropped payloads
//
// A node may have dropped the payload of an entry (consensus.Record.Dropped). The follower then
// asks the others. If no node has the payload, it takes the entry without it, unless this node
// needs the payload (Options.Needs). A slow node has Options.PayloadTimeout to answer.
//
// Honest nodes send an entry without a needed payload only if it has changed nothing. If they have
// dropped other such payloads, they report those entries as trimmed. The follower believes the former once
// more members have sent the entry without it than may lie. If too few do, and as many have trimmed the entry, the
// state is "trimmed" too.
//
// # What a switch does
//
// A recovered segment ends where the recovery says (store.Replica.Limit). Entries from there on
// are ignored.
//
// After the Seal the loglet has done its work, and the virtual.Log opens the next segment. There it
// repeats appends that were under way, with the same record, whether or not a member has ordered
// them already. This is safe however far this node is behind: the record's NotAfter voids every
// copy that the dedup window has forgotten (package consensus, "Expiry of records").
package observer
