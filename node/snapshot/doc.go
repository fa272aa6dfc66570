// Package snapshot makes, keeps and restores snapshots of a node. A snapshot is one file that
// replaces all entries of the log up to an LSN. A new node starts from it, because the other nodes
// may have trimmed the beginning of the log.
//
//	log           Store.Snapshot ─┐                           ┌─► store.Restore
//	                              ├─► file ──► another node ──┤
//	applications  Source.Capture ─┘   (Manager) or a backup   └─► App.Restore
//
// A file has one application or several, at the same LSN. They continue while it is written. The log
// must still have the entry at this LSN, and the record keys of the dedup window before it. A
// trim keeps them.
//
// # File
//
//	0     24  "ledgerd node snapshot 5\n"     name and version
//	24    4   n
//	28    n   state of the log at the LSN     see package consensus, Log state
//	28+n  .   snapshots of the applications   each in a format of its own
//	      t   a table in JSON: each part's name, format, length, state hash and signatures
//	      4   t
//	end   32  SHA-256 of all that precedes
//
// A part may end with the list of the closed files that it names (package filestore):
//
//	next ID 8 | o 4 | c 4 | o × ID 8 of an open file | c × (ID 8 | hash 32 | size 8 | tier 1)
//
// A bundle is a snapshot that leaves its node. It is a tar file with the member ledgerd.snapshot, and a member
// files/APP/ID-HASH for each closed file.
//
// Integers are big endian. Members sign an Attestation with their node keys (ed25519):
//
//	"ledgerd/state/1" 0x00 | network id 32 | lsn 8 | digest of the log 32 | state hash 32 | name
//
// # Invariants
//
//  1. A file under its final name is complete, also after a power failure. It is written under
//     another name, synced and renamed.
//  2. A file is used only after its checksum has been verified. The restored data are used only
//     after all parts have been verified and belong to one network, genesis and LSN. The
//     administrators' signatures verify the segments from the genesis on. Each application
//     verifies its own part. Its last entry must match the log's state, if it is within the dedup
//     window.
//  3. A restored application has the state hash and the closed files that the file states. The state belongs to the
//     network only if that attestation is proven (Attestation.Proven). The caller checks this for a
//     file of another node.
//  4. A failed or interrupted restore leaves the old data (CleanUp). A restored node does not vote,
//     unless its new log takes over the votes of its old one (Target.MakeLog).
//  5. The newest snapshots of each application are kept, as many as configured. A snapshot may be
//     deleted while another node reads it. That node gets an error and starts again.
package snapshot
