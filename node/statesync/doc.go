// Package statesync makes, fetches, proves and installs the snapshots of a node. Package snapshot has
// their file format. This package decides when a node needs a snapshot, and whether it may trust one.
//
// An [Installer] works on a home whose log is not open. A [Syncer] works beside an open log.
//
//	situation                              who acts                          file
//
//	a new node has no data                 Installer.LearnSegments, Join     checkpoint.go, join.go
//	the others have trimmed its next entry Syncer.Run, then Installer.Rejoin rejoin.go
//	an application has failed              Syncer.VerifyOwn, FetchApp        repair.go
//	the operator has a file                Installer.Prove, Restore          installer.go
//	an application may have diverged       Syncer.Run                        attest.go
//	the log may have diverged              Syncer.History, WatchHistory      history.go
//	the log is damaged                     Syncer.RepairLog, then ResetLog   damage.go
//
// They share one fetcher (fetch.go), and one way to ask the members for attestations (proof.go). An
// attestation is a member's signature of a state hash at an LSN (snapshot.Attestation).
//
// Invariants:
//
//  1. A node uses a state of another node only if one more member than may be Byzantine has attested
//     its state hash, and the names of the closed files that this hash does not prove.
//  2. A snapshot replaces the data of a home completely or not at all. It replaces data with log
//     entries only if it is ahead of them, and if the new log takes over the node's votes.
//  3. A node that has offered an unusable, slow or outsized snapshot is asked last, so a Byzantine
//     member cannot hide the good snapshots.
//  4. With node.join = "full", a new node replaces the log by a snapshot only if it has a [Chain] that
//     executes all blocks of the snapshot again.
//
// The package has no locks. Each fetcher belongs to one goroutine.
package statesync
