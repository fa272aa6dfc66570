// Package offline has what an operator does with a stopped node. Each function locks the node's home,
// does its work, and closes everything again. If the node runs, the error is a home.ErrInUse.
//
//	what the operator wants                functions                       what they open
//
//	a snapshot                             MakeSnapshot                    log and applications
//	to compare the states with a replay    Verify                          log and applications
//	data from a snapshot or a backup       Restore, RestoreBackup          an empty home
//	to go on after the loss of a quorum    ExportSlots, RecoveryStatus,    the log's store
//	                                       Recover
//	to import a state before the genesis   WithApp                         one application
//	to examine the node                    StoredSegments, CheckHosted     the log's store
//
// Package node opens these parts, as a node.Locked or a node.Stopped. Package recovery has the files
// and the arithmetic of a recovery, and package consensus its rules.
//
// Invariants:
//
//  1. No engine runs and no port opens, so the node neither votes nor serves. It may ask other nodes,
//     from a loopback address that they cannot dial.
//  2. A restore gives the home all of its data or none.
//  3. A recovery can be repeated, also after a crash.
package offline
