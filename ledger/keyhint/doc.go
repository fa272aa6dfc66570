// Package keyhint finds the senders of many transactions faster than recovery, with the help of
// untrusted hints. docs/adr/026-sender-hints.md has the argument for soundness.
//
// The member that accepts a transaction recovers its public key P (Recorder), and adds P and the y of
// the signature's point R to the record. A hint is true if s·R = z·G + r·P. The other members check
// many hints with one multi-scalar multiplication, with a fresh random 128-bit a for each:
//
//	Σ a·(R - z/s·G - r/s·P) = infinity
//
// If there are too few hints or the check fails, the members recover the senders.
//
// The hints of a record, with big-endian numbers:
//
//	bytes   content
//	2       k, the number of keys
//	64 × k  x and y of each distinct public key
//	34 × n  for each transaction: the index of its key (2 bytes; k or more: no hint), and R's y
//
// The version of the batch covers this format.
//
// Invariants:
//
//  1. Whatever the hints are, types.Sender afterwards returns what the signer's recovery returns.
//     The randomness changes that with a probability of at most 2^-128 for each check.
//  2. Only the signer refuses a signature. This package never caches an error.
//  3. A check of true hints always passes, also with equal or opposite points.
//  4. A failed check costs at most half of the recovery that follows, and none is repeated.
package keyhint
