// Package store keeps one node's copy of the shared log on disk. Package consensus has the model, and
// the invariants that the comments here cite.
//
// A Store holds the entries and the segments. An engine writes to it through the Replica of its
// segment: the engine hands over the items that it has ordered, the sequencer decides which of them
// become entries, and one atomic batch stores these. An engine keeps its own data, such as votes, in
// an EngineArea of the same store, so that one fsync covers both. Applications do not import this
// package.
//
// # Keys
//
// One pebble instance holds the whole log, except for large payloads. A key is one byte, followed by
// an eight-byte number for the kinds that have one:
//
//	'f'            version = 10, or 11 with a fence | network id 32 | W 8
//	'g'            fence: epoch 8 | recovery count 8 | the engine's bound, 8 for each number
//	's' epoch      segment
//	'a' epoch      position: version = 2 | engine's position 8 | next lsn 8 | milliseconds 8 | digest 32
//	               | flags 1: 1 sealed, 2 started, 4 observed
//	'e' lsn        entry
//	'j' lsn        payload, if it has at least 1 KiB; the entry then has its hash and the flag 4
//	'l' lsn        instead of 'j', if the payload has at least 128 KiB: the number of its file 8
//	'h' number     hold on a file: number 8 | SHA-256 of the content 32 | key of an engine's value
//	'q' number     parity of a file with a hold (redundant.Parity)
//	'i' lsn        record key 16 | digest 32
//	               kept for the last W entries and for all that are not trimmed
//	't'            lsn 8 | digest 32: the trim point; absent if nothing was trimmed
//	'p' name       lsn 8: up to here the payloads of this application were dropped
//	'm' lsn        Record.App: the entry has changed nothing in its essential application
//	'o' lsn        replaces 'm' when the payload is dropped; the value does not matter
//	'w' lsn        bytes 8 | name: the size of this application's payloads since its last such key
//	'r'            signed recovery that ends the last segment at an LSN which this node has not
//	               reached yet; absent if there is none
//	'd'            name of this disk 16
//	               | state 1: 1 new, 2 admitted, 3 known to all members, 4 refused
//	'k' member     name of the disk 16 with which that member takes part in the first segment
//	'v'            epoch 8: the first in which this disk may begin to vote (AllowVoting); absent if none
//	'z' epoch      the segment's end
//	'x' epoch ...  what the engine of that epoch stores (EngineArea); each engine draws its own
//
// The record keys are apart from the entries so that the dedup window is loaded without reading
// payloads. Large payloads are apart so that an application that applies the log alone reads only its
// own. The digests lie with them so that a read can begin anywhere.
//
// Beside pebble's files lie their mirrors and parities (package redundant), and the SyncMarker `synced`:
//
//	version = 1 | next lsn 8 | digest before it 32 | CRC-32C of these 4
//
// # Payload files
//
// Pebble would copy and write a large payload several times. So such a payload is the file
// payloads/NUMBER, without a header (docs/adr/027-large-records.md). The entry's digest finds rot in
// it. An engine with a log of its own writes the file (EngineBatch.Refer), and the entry takes it over.
//
//	engine's write   file, directory synced ─► batch: value with a reference, hold 'h'
//	Apply            the same file, or a new one ─► batch: entry, 'l'
//	sweep            the value has lost the reference ─► the hold is deleted
//	Trim, DropPayloads, Recover ─► 'l' is deleted
//	neither is left  the store is synced ─► the file is removed
//
// So after any crash, each stored number has its file. Open notes a missing file as damage, and
// removes the files without a stored number. A file belongs to one entry at most.
//
// # Log state
//
// A LogState replaces the entries up to an LSN: in a node's snapshot, and on a node that joins from
// a snapshot. A store that is restored from it has its trim point at that LSN and continues like
// the original: the same records are duplicates, and new ones get the same LSNs, times and digests.
// A store that is restored for a lagging node also takes over that node's promises (Rejoin).
//
//	version = 5 | network id 32 | W 8 | lsn 8 | milliseconds at it 8
//	| segments: list of segment bytes, up to the one that lsn+1 falls into
//	| their ends: list of end bytes, one fewer
//	| list of (record key 16, digest 32), of the last min(W, lsn) entries, ascending
//
// The segment list in it is verified from the genesis on, by the administrators' signatures. The digests
// are as trustworthy as their source: see LogState.Verify.
//
// # Damage
//
// A disk may change a bit, and lose, tear or misdirect a write. The store finds that when it opens, on
// each read, and in a scrub (Store.Checks). It has three cures, and takes the first that helps
// (after Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST '18):
//
//	damage                                  cure                          the node's votes
//
//	one place in a file of pebble, or in    mirror or parity, at once     stay
//	a payload that an engine holds
//	more, but only entries and payloads     Repair, from other copies     stay
//	more, and other keys too                Reset, to an empty store      are lost: Fence
//
// For the last case, an engine tells the store a bound of its promises (Store.Promise). The bound goes
// into the mirror with each write, so it is known without pebble. After a Reset, it is the engine's
// fence: the node helps to elect no leader that lacks something up to the bound.
//
// # The end of the write-ahead log
//
// After a crash, the last write-ahead log may end in the middle of a batch. That batch was not
// acknowledged, and is dropped. Pebble would drop a damaged batch near the end in the same way, so the
// mirror repairs the file before pebble reads it.
//
// If the file and its mirror have both lost their ends, only a SyncMarker can tell: a file that says how
// far the log was synced. It is overwritten after each synced commit and never synced itself. If the log
// ends before the marker, the error is ErrCorrupt and names the first missing LSN. The bound of the
// promises is then lost too, so Damage reports nothing, and the node needs a new disk. After a power
// failure, the marker is as old as the kernel's last write-back (half a minute, by Linux's defaults).
package store
