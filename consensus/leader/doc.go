// Package leader has what engines with one leader and crash faults have in common: packages raft,
// paxos and hosted. Such an engine supplies a Driver, which decides the order. This package brings records
// and reads to the leader, gives them their time, and runs the Driver as an engine.Loglet.
//
// # Model
//
//	Append ─► own appends ─┐ on the leader: propose                 ┌─► every member: Replica.Apply,
//	                       ├───────────────► the engine ─► decided ─┤
//	peers ─► forwarded ────┘ elsewhere: forward to the leader       └─► answer its own appends
//
// A member answers an append once it has applied the record itself, so the leader need not return
// a result. The member forwards the same record again after a while, or to the next leader. Copies
// that are ordered twice are void (package consensus, sequencer). So the fate of an append is
// unknown only to a caller that does not wait for it.
//
// A Driver is a step function. It has no clock, no goroutine and no lock. Each Driver is built
// around a Node, which holds the appends, the reads and the knowledge of the peers. A Runner steps
// the Driver in one goroutine, and has two more for the disk:
//
//	frames, appends, reads, ticks
//	     │
//	     ▼           Write                     Apply
//	  Driver ─────────────────► writer (fsync)   ·
//	   ▲ │ ▲ ◄──────────────── written           ·
//	   │ │ └──────────────────────────────── applied ◄── applier (Replica.Apply)
//	   │ ▼
//	frames, answers
//
// A lone append is proposed at once; no timer delays it. While a write is in progress, new appends
// gather, and the next proposal takes them all. So one fsync, one message to each follower and one
// batch serve all appends that arrived during the last fsync. A busy application may ask for larger
// groups still (gather.go).
//
// # Invariants, in addition to package consensus
//
//  1. A frame is refused before its messages are decoded, unless it has this epoch's identity and
//     comes from another node of the spec to this one.
//  2. Every queue is bounded: appends by MaxQueueBytes (further ones wait), forwarded appends by
//     MaxForwardedBytes (further ones are refused, and sent again later), frames by MaxInboxBytes
//     (further ones are dropped, as by a network), reads by MaxReads (further ones get an error).
//  3. A leader stamps entries by its monotonic clock, but stays within the span of a majority's wall
//     clocks, if it hears that many (clock.go). So a minority of wrong clocks, the leader's
//     included, cannot move the log's time ahead or back. Ordering never waits for a clock. Where a
//     minority may elect and write, one right clock among those nodes is enough.
//  4. A Write with Sync is durable when Persist returns. If a later start finds an older write as
//     the last one, the disk has rotted, and the node does not take part (Disk.Resume).
//
// # Group
//
// The engines order groups: records that the leader proposed together. The time is the leader's, and
// may be before the previous group's. The SegmentStart is a group of its own.
//
//	0   1   version = 2
//	1   8   milliseconds since 1970 UTC
//	9   .   at least one record (package consensus), each after its length in 4 bytes
//
// On a member's disk, references to files replace the large payloads of a group (StoreGroup):
//
//	0   1   130
//	1   4   number n of references
//	5   4n  their records' places in the group
//	.   .   the group, with the references as payloads
//
// # Frame
//
// A frame carries messages from one node to another. It may be lost, doubled or reordered.
//
//	0   1   version = 2
//	1   32  epoch identity
//	33  8   sender
//	41  8   receiver
//	49  8   sender's wall clock, milliseconds since 1970 UTC
//	57  8   sender's monotonic clock in nanoseconds, plus a random number of its process
//	65  8   echo of field 57 in the last frame from the receiver; 0: none
//	73  8   nanoseconds since the sender got that frame
//	81  8   engine's position up to which the sender has applied
//	89  8   number of entries by which the sender's application lags
//	97  1   1 if a write of the sender hangs, else 0
//	98  .   messages, each: kind 1 | length 4 | body
//
//	kind 1  engine  the engine's own message
//	kind 2  append  record, forwarded to the leader
//	kind 3  refuse  record key 16: a forwarded append was refused; it may be sent again
package leader
