// Package hosted is the engine of a log that another system orders and keeps: the backing store. Its
// drivers are the packages zookeeper, postgres and bucket. Delos began in the same way, on ZooKeeper
// (OSDI '20 §4.2). ADR 024 has the reasons, and docs/hosts.md is the guide.
//
// # Model
//
// The backing store keeps one Sequence of frames for each segment. A frame is written by a
// conditional put, so any one member can order alone.
//
//	Append ─► the writer ─► Put at the next position ─► apply, and send the frame to the peers
//	             ▲               │ taken                             │
//	other        │ forward       ▼                                   ▼
//	members ─────┘          Read, apply, put again       apply; or Read, after a gap or a pause
//
// The writer is the member that wrote the last frame. The others write by themselves if it is silent
// for 250 ms. Safety does not depend on who writes. Package leader forwards the appends, and runs the
// step function (member.go) with goroutines; package sim runs it by a seed.
//
// # Invariants, in addition to package consensus
//
//  1. A member applies a frame only after the backing store has acknowledged it, to this member or to
//     a peer.
//  2. A member applies a frame only if a member has signed it for this position and epoch, and the
//     frame continues this member's log. So others with access to the backing store can read and stop
//     the log, but cannot change it. A bad frame is never skipped, because a peer may have read the
//     good one.
//  3. A member promises nothing and stores no position. It finds its log on the backing store by
//     bisection (survey.go). So an empty disk, an old backup or a snapshot may go on.
//  4. A member does not write while it knows entries that the backing store lacks. It checks that on
//     each new connection, every ten seconds, and against the reports of its peers.
//  5. Only Prepare and a recovery create a sequence, or the first start of a disk that `init` has made.
//     A sequence keeps its last frame for ever. So an emptied backing store does not look like a new log.
//     Prepare creates it only where a majority of the members has written, so it exists in one place.
//  6. A frame is trimmed only after a majority of several members has synced its entries. A member
//     behind that point fetches the entries from its peers. A single member trims only behind its backup.
//  7. A writer stamps entries with its own clock, but at most two seconds after the backing store's.
//     It corrects a late clock only as far as the backing store and a peer agree. So no single clock
//     can move the log's time ahead.
//
// # Frame
//
// Numbers are big-endian.
//
//	0    1   version = 1
//	1    8   position
//	9    8   bytes of all frames before
//	17   40  next LSN and digest of the log before the frame
//	57   40  the same after the frame
//	97   8   id of the writer
//	105  .   groups (package leader), each after its length in 4 bytes; none in a fence
//	.    64  ed25519 signature of "ledgerd/frame/1" 0x00 | network id | epoch identity
//	         | SHA-256 of all bytes before
package hosted
