// Package snapshot makes, keeps and restores snapshots of a node. A snapshot is one file that
// replaces all entries of the log up to an LSN. A new node starts from it, because the other nodes
// may have trimmed the beginning of the log.
//
//	log           Store.Snapshot ─┐                           ┌─► consensus.RestoreStore
//	                              ├─► file ──► another node ──┤
//	applications  Host.Capture ───┘   (Manager) or a backup   └─► App.Restore
//
// The host captures all applications at the same LSN. They continue while the file is written. The
// log must still have the entry at this LSN, and the record keys of the dedup window before it. A
// trim keeps them.
//
// # File
//
//	0     24  "ledgerd node snapshot 3\n"     name and version
//	24    4   n
//	28    n   state of the log at the LSN     see package consensus, Log state
//	28+n  .   snapshots of the applications   each in a format of its own
//	      t   for each: length of its name (1), name, version of its format (4), length (8)
//	      4   t
//	end   32  SHA-256 of all that precedes
//
// Integers are big endian.
//
// # Invariants
//
//  1. A file under its final name is complete, also after a power failure. It is written under
//     another name, synced and renamed.
//  2. A file is used only after its checksum has been verified. The restored data are used only
//     after all parts have been verified and belong to one network, genesis and LSN. The
//     administrators' signatures verify the chain of segments from the genesis on. Each application
//     verifies its own part. Its anchor must match the log's state, if it is within the dedup
//     window.
//  3. These checks do not prove that the state belongs to the network, because the author of the
//     file could have invented a history with its state. A joining node notices this at the next
//     entry of the members, which does not match an invented digest.
//  4. A failed or interrupted restore leaves the old data (CleanUp). A restored node does not vote,
//     unless its new log takes over the votes of its old one (Target.MakeLog).
//  5. The newest snapshots are kept: the configured number, and at least one. A snapshot may be
//     deleted while another node reads it. That node gets an error and starts again.
package snapshot
