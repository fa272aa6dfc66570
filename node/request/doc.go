// Package request makes requests for the next segment of the log. It applies changes to the last
// segment, describes a request in words, and reads and writes the files that administrators sign
// without a node.
//
//	the log's segments
//	       │ Change.Apply
//	       ▼
//	consensus.Spec ──► consensus.Request ── Encode ──► request file ── Decode ──► Describe, sign
//	                          │                                                        │
//	                          ▼ Compare                                                ▼
//	                   the changes in words                                     signature file
//
// A request file has the request twice: as readable JSON, and as the bytes that administrators
// sign.
//
// Invariants:
//
//  1. Administrators see what they sign, because the description comes from the signed bytes.
//     Decode refuses a file whose readable part differs from these bytes. The one exception is
//     AskedRecovery.Loss, which the description quotes as the proposer's word.
//  2. A new member gets an id that has never voted. To an engine, an id stands for a disk. A
//     replaced disk has forgotten its votes, so it must not use the old id. Only Update gives an id
//     another node key.
//  3. The result of Apply differs from the last segment only in the requested changes. If the
//     engine changes, the engine's parameters start empty. If the next engine has no log servers,
//     the servers leave. An organisation joins or leaves with its nodes and administrators, and the
//     threshold and the writers of applications follow. The description of the request lists all that.
package request
