// Package raft is the engine of a log with several members that trust each other but may crash: a
// loglet on go.etcd.io/raft.
//
// # Model
//
//	Append ─► own appends ─┐ on the leader: propose                ┌─► every node: Replica.Apply,
//	                       ├───────────────► raft log ─► committed ┤   answer its own appends
//	peers ─► forwarded ────┘ elsewhere: forward to the leader      └─► the raft entry becomes
//	                                                                   a reference to the log's
//
// A node answers an append once it has applied the record itself, so the leader need not return a
// result. The node forwards the same record again after a while, or to the next leader. Copies that
// are ordered twice are void by the rule that all engines share (package consensus, sequencer). So
// the fate of an append is unknown only to a caller that does not wait for it.
//
// The protocol is the Driver: a step function that takes messages and completed writes, and returns
// messages and writes. It has no clock, no goroutine and no lock. The Loglet runs it with three
// goroutines: one steps the Driver, one writes and syncs the raft log, one applies entries.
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
// batch serve all appends that arrived during the last fsync.
//
// # Invariants, in addition to package consensus
//
//  1. A vote, or the acknowledgement of an entry, leaves a node only after the promised state has
//     been synced. (Messages wait for their Write.)
//  2. A node takes part in a segment only if its store holds the segment's identity. The identity
//     is written once, while the disk is vouched for (consensus.Store.Vouch), so a wiped disk does
//     not vote with an empty past. A node that has followed the segment as an observer never takes
//     part in it again, because its raft log lacks the observed entries.
//  3. A frame is refused before its messages are decoded, unless it has this epoch's identity and
//     comes from another member to this one.
//  4. Members are static: raft's log holds no configuration changes, and a message with one is
//     refused.
//  5. An entry is applied only after it is synced here. A crash may take later entries from the
//     raft log, but the mark never leads it.
//  6. After it was applied, a raft entry is replaced by a reference to the log's entries, in a
//     later write. So payloads are stored once. A raft entry with a void record is kept as it is,
//     until the store drops payloads up to there; then the raft log is compacted.
//  7. Every queue is bounded: appends by MaxQueueBytes (further ones wait), forwarded appends by
//     MaxForwardedBytes (further ones are refused, and sent again later), frames by MaxInboxBytes
//     (further ones are dropped, as by a network), reads by MaxReads (further ones get
//     errOverloaded).
//  8. A leader stamps entries by its monotonic clock, but stays within the span of a quorum's wall
//     clocks, if it hears that many (clock.go). So a minority of wrong clocks, the leader's
//     included, cannot move the log's time ahead or back. Ordering never waits for a clock.
//  9. A node does not follow a leader that begins the segment from another log than the node's. So
//     a Base is committed only if a quorum has the same log; members with a different log then stop
//     (ErrDiverged). A single diverged member stops only itself, even if it leads first.
//  10. A leader hands the lead over if its disk hangs or its application lags, and another member
//     is fitter (lead.go). The disk hangs if a write has been in progress for two election
//     timeouts; a quorum must then have working disks. The application lags if it is more than
//     MaxLag entries behind.
//  11. While a snapshot is being installed, only fetched entries are applied, in the order of the
//     log. The pending snapshot is stored, so this holds across a restart. Meanwhile the node
//     votes and acknowledges according to its raft log, but does not campaign.
//  12. A consistent read waits for the commit index of a leader that has committed in its term. A
//     quorum was still in that term after the read had begun (reads.go).
//
// # Raft entry
//
// The data of a raft entry is empty (the first entry of a new leader) or an envelope, which
// holds a group: records that the leader proposed together. The time is the leader's, and may be
// before the previous entry's. The Base is a group of its own.
//
//	0   1   version = 2
//	1   8   milliseconds since 1970 UTC
//	9   .   at least one record (package consensus), each after its length in 4 bytes
//
// # Frame
//
// A frame carries messages from one member to another. It may be lost, doubled or reordered.
//
//	0   1   version = 2
//	1   32  epoch identity
//	33  8   sender
//	41  8   receiver
//	49  8   sender's wall clock, milliseconds since 1970 UTC
//	57  8   sender's monotonic clock in nanoseconds, plus a random number of its process
//	65  8   echo of field 57 in the last frame from the receiver; 0: none
//	73  8   nanoseconds since the sender got that frame
//	81  8   raft index up to which the sender has applied
//	89  8   number of entries by which the sender's application lags
//	97  1   1 if a write of the sender hangs, else 0
//	98  .   messages, each: kind 1 | length 4 | body
//
//	kind 1  raft    a raftpb.Message in protobuf; in a MsgReadIndex, LogTerm is the sender's term
//	kind 2  append  record, forwarded to the leader
//	kind 3  refuse  record key 16: a forwarded append was refused; it may be sent again
//
// # Snapshot
//
// The data of a raft snapshot is the position in the log that belongs to the snapshot's raft index.
// The entries below it are not in the snapshot: a Fetcher gets them from a peer's log service, and
// they are verified against the digest.
//
//	MsgSnap ─► pending, synced ─► fetch ─► … ─► last entry ─► raft's log goes on, or begins anew
//	           └── nothing else is applied, across restarts ──┘
//
// The last entry is applied under the snapshot's raft index. If raft's log begins anew, it does so
// after that index.
//
// Raft learns of the snapshot only at the end. Until then it is as if the message had not arrived.
// So the member still votes, and acknowledges entries, even if no peer can serve the fetch. That
// happens if the leader that sent the snapshot is lost, and no other member had applied as much.
// The member's votes and acknowledgements then let a new leader commit the missing entries. The new
// leader may send a snapshot, too. If that snapshot ends below the pending one, and this node holds
// the log up to there, raft's log begins anew after it, and the pending snapshot stays. A newer
// snapshot replaces a pending one that no peer serves. Or the new leader has more in its raft log,
// and sends entries instead. The install then ends as soon as this node's raft log has all missing
// entries, which are applied from there.
//
//	0   1   version = 1
//	1   8   next lsn
//	9   32  digest at next lsn - 1
//
// # Store
//
// In the engine's area of the node's log store (package consensus, EngineArea), so in the same
// write-ahead log as the entries:
//
//	'm'         version = 2 | identity 32 | member 8      see consensus.Replica.Enter
//	'h'         term 8 | vote 8 | commit 8 | number 8     hard state, and the number of its write
//	'c'         index 8 | term 8                          raft entries up to this index are removed
//	'p'         index 8 | term 8 | snapshot's data        a snapshot that is being installed, and
//	            | lsn 8                                   the next lsn when that began
//	'l' index   term 8 | kind 1 | .                       raft entry; kind 0: data, 1: lsn 8 | count 4
//
// The file synced-raft-EPOCH is a consensus.SyncMarker with the number of the last synced write and
// the epoch's identity. A member whose stored number is lower has forgotten votes or
// acknowledgements, and does not take part.
//
// An engine's data is removed when the engine of a sealed segment is closed, or, after a crash,
// when the engine of a later segment is opened. Several engines may have data at the same time,
// because an engine runs until its members have heard of its end, even if later epochs have begun.
//
// The hard state's commit index may be old, because it is only written together with other changes.
// The segment's mark says what was committed and applied.
package raft
