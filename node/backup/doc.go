// Package backup copies the log and snapshots of a node to a directory or a bucket, and reads them back.
// docs/backup.md is the guide, and ADR 030 has the reasons.
//
//	node ── Writer ──► chunks of entries, snapshots, ends of segments ──► Timeline ──► Point ──► restore
//	                                                                         └──► old entries, Verify
//
// A timeline is one sequence of segments. Each restore or recovery begins another one, which shares the log
// up to the recovery's base with the abandoned timeline.
//
// # Objects
//
//	networks/NETWORK                                             the genesis
//	NETWORK/SEGMENT/segment                                      the SEGMENT before, "\n", and its end
//	NETWORK/SEGMENT/recovery                                     the same, before a node has run the segment
//	NETWORK/SEGMENT/voter-KEY                                    empty: this node key has a disk that votes
//	NETWORK/SEGMENT/entries-FIRST-LAST-TIME-DIGEST               a chunk
//	NETWORK/SEGMENT/partial-FIRST-LAST-TIME-DIGEST               a chunk that lacks a payload
//	NETWORK/SEGMENT/snapshot-LSN-TIME-DIGEST-SHA256-PART-PARTS   a part of a snapshot file
//	files/NETWORK/APP/ID-HASH                                    a closed file (package filestore)
//	retention/NETWORK/NANOSECONDS-KEEP-ADDONLY                   empty: a Retention
//	keys/NETWORK/KEY-HASH                                        a keyring: the key file, whose newest key is KEY
//	copies/N/NAME                                                read if NAME and its lower copies are bad
//
// Nodes of 1.0 do not see the last four kinds. The genesis, each keyring and each segment always have a copy.
//
// SEGMENT is the epoch and the beginning of its consensus.Checkpoint. TIME, in milliseconds, and DIGEST
// belong to the last entry. A chunk has the digest before its first entry, and then each entry after
// its length in 4 bytes, big-endian. Each object has this form, which age encrypts if there is a key:
//
//	0    17  "ledgerd backup 1\n"    name and version
//	17   32  node key of the writer
//	49   64  its ed25519 signature of "ledgerd/backup/1" 0x00 | SHA-256 of the content | object's name
//	113  .   content
//
// # Invariants
//
//  1. No sound object is ever changed, and its name determines its content. So several nodes may write to
//     one place, and no timeline replaces another. A Writer replaces a bad object. Under Retention.addOnly
//     it adds a copy instead, and deletes nothing.
//  2. A reader uses a segment only if its predecessor's administrators have signed it. It uses a chunk or
//     a snapshot only if a member or an observer of its segment, or of a later one, has signed the object
//     under this name. It refuses a chunk that another sound chunk contradicts. In a network without
//     node keys, any key may sign.
//  3. A chunk has whole groups of one segment, except that it may begin at a trim point. Chunks may
//     overlap.
//  4. A Writer continues a chunk only if the chunk's last digest is in the node's log. Otherwise it takes no closed file.
//  5. A snapshot has all applications of its segment, and exists once its last part does.
//  6. A Writer deletes a chunk only after it has read back a larger one with the same entries, or if the
//     chunk is older than the oldest snapshot that the place's retention needs. The Writer downloads and
//     verifies that snapshot first. An idle log deletes nothing, and a jump of the clocks counts at most
//     as the time between two snapshots. A bad snapshot is deleted once it lies between two sound ones,
//     unless it is merely unreadable.
//  7. A Writer reads the last chunk and the last part of each snapshot before it believes their names. It
//     reports a bad object, and works as if the object were missing.
//  8. A position is proven if this node has read a whole snapshot and chunks with all entries since from
//     the place, if the last reading of each was sound, and if no listing since has lacked one of them.
//  9. Each object is encrypted for the key that is first in the key file at that moment. Only a keyring is also
//     encrypted for the offline recipients. A key file that lacks the KEY of a listed keyring writes nothing.
//     No key takes the place of a signature of invariant 2.
//  10. A closed file is verified by its name, so it has no signature. A Writer stores the files of a snapshot
//     before the snapshot, unless its node lacks them. Health counts those as damaged. If such a file can no
//     longer be stored, because it is retired, the Writer makes a new snapshot.
//  11. A Writer deletes a closed file only if both the oldest snapshot and its node's state have retired it. No
//     later state names such a file, so a deletion cannot race with another node's eviction.
//  12. A Writer begins no new backup at a URL into which its node has evicted files. So an empty mount point never
//     takes the only copy of a file.
package backup
