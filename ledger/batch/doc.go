// Package batch encodes the payload of the ledger's records in the shared log: a list of signed
// transactions in their senders' encoding. It checks bytes and limits, but does not interpret
// transactions.
//
// A payload, version 1:
//
//	offset  bytes  content
//	0       1      version, 0x01
//	1       1..9   RLP list header of the batch
//	.       1..9   RLP list header of the batch's only field, the transactions
//	.       n      one RLP string per transaction, in execution order: the EIP-2718 encoding
//	               that eth_sendRawTransaction takes (type byte ++ RLP; legacy: RLP alone)
//
// For example, a batch of the two (much too short) transactions 0xaabb and 0x02cc:
//
//	01 c7 c6 82 aa bb 82 02 cc
//	│  │  │  │        └ string of 2
//	│  │  │  └ string of 2
//	│  │  └ list of 6: the transactions
//	│  └ list of 7: the batch
//	└ version
//
// A batch without transactions, 01 c1 c0, is a heartbeat: a request for an empty block on an idle
// chain.
//
// The outer list lets a later version add fields after the transactions. Decode refuses such a
// batch, because it could not execute the new fields.
//
// A payload of version 3 begins with 0x03, and has hints after the batch, up to its end (package
// keyhint). Any bytes are allowed there, and the limits do not count them. The hints of a full batch
// have at most 96 KiB, so the record stays far below the log's limit.
//
// Invariants:
//
//  1. Decoding is a pure function of the payload, so every replica accepts a payload or finds the
//     same fault. A record that does not decode is void: it keeps its place in the log and changes
//     nothing.
//  2. Every batch has exactly one encoding: Encode reproduces byte for byte what Decode accepts,
//     except for the version and the hints.
//  3. The payload's length bounds the allocations of Decode.
//  4. Hints never change the result of Decode.
package batch
