// Package raft is the engine of a log with several members that trust each other but may crash: a
// loglet on go.etcd.io/raft.
//
// # Model
//
// Package leader forwards appends and reads, gives entries their time, and runs the protocol. This
// package supplies the leader.Driver: it feeds the raft library, and stores raft's log.
//
//	group ─► raft log ─► committed ─► Replica.Apply ─► the raft entry becomes a reference to the log's
//
// # Invariants, in addition to packages consensus and leader
//
//  1. A vote, or the acknowledgement of an entry, leaves a node only after the promised state has
//     been synced. (Messages wait for their Write.)
//  2. A node takes part in a segment only if its store holds the segment's identity. The identity
//     is written once, while the disk may vote (store.Store.AllowVoting), so a wiped disk does
//     not vote with an empty past. A node that has followed the segment as an observer never takes
//     part in it again, because its raft log lacks the observed entries.
//  3. Members are static: raft's log holds no configuration changes, and a message with one is
//     refused.
//  4. An entry is applied only after it is synced here. A crash may take later entries from the
//     raft log, but the position never leads it.
//  5. After it was applied, a raft entry is replaced by a reference to the log's entries, in a
//     later write. So payloads are stored once. A raft entry with a void record is kept as it is,
//     until the store drops payloads up to there; then the raft log is compacted.
//  6. A node does not follow a leader that begins the segment from another log than the node's. So a
//     SegmentStart is committed only if a quorum has the same log; members with a different log then
//     stop (ErrDiverged). A single diverged member stops only itself, even if it leads first.
//  7. A leader hands the lead over if its disk hangs or its application lags, and another member
//     is fitter (lead.go). The disk hangs if a write has been in progress for two election
//     timeouts; a quorum must then have working disks. The application lags if it is more than
//     MaxLag entries behind.
//  8. While a snapshot is being installed, only fetched entries are applied, in the order of the
//     log. The pending snapshot is stored, so this holds across a restart. Meanwhile the node
//     votes and acknowledges according to its raft log. It leads only to pass that log on.
//  9. A consistent read waits for the commit index of a leader that has committed in its term. A
//     quorum was still in that term after the read had begun (reads.go).
//  10. A member whose store was lost votes only for a candidate whose log is as up to date as its own
//     was, and does not campaign, until it has such a log again (fence.go).
//
// # Entries and messages
//
// The data of a raft entry is empty (the first entry of a new leader), or a group of package leader.
// The engine's messages in a frame are raftpb.Messages in protobuf. In a MsgReadIndex, LogTerm is
// the sender's term.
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
// entries, which are applied from there. If some were fetched already, and the peers have trimmed the
// rest, the member asks the leader for a newer snapshot.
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
//	'm'         version = 2 | identity 32 | member 8      see store.Replica.Enter
//	'h'         term 8 | vote 8 | commit 8 | number 8     hard state, and the number of its write
//	'c'         index 8 | term 8                          raft entries up to this index are removed
//	'p'         index 8 | term 8 | snapshot's data        a snapshot that is being installed, and
//	            | lsn 8                                   the next lsn when that began
//	'l' index   term 8 | kind 1 | .                       raft entry; kind 0: data, 1: lsn 8 | count 4
//	                                                      (data as from leader.StoreGroup)
//
// An engine's data is removed when the engine of a sealed segment is closed, or, after a crash,
// when the engine of a later segment is opened. Several engines may have data at the same time,
// because an engine runs until its members have heard of its end, even if later epochs have begun.
//
// The hard state's commit index may be old, because it is only written together with other changes.
// The segment's position says what was committed and applied.
package raft
