// Package receipt has the formats of the notary, and verifies its receipts without a node.
//
// A receipt proves that a leaf is in the notary's Merkle tree (RFC 6962), and that a majority of the network's
// members have signed this tree. A policy names these members. An outsider gets the policy once from a
// source that it trusts, and may then take receipts from anybody:
//
//	policy, err := receipt.ParsePolicy(policyFile)
//	proven, err := policy.Verify(receiptFile)
//	err = proven.CheckDocument(document)
//
// Receipts, checkpoints, signatures and policies have the formats of C2SP (c2sp.org/tlog-proof,
// tlog-checkpoint, signed-note, tlog-cosignature and tlog-policy), so other verifiers accept them too.
// Those verifiers need the leaf, which is in the receipt's line "extra".
//
// # Formats
//
// Numbers are big-endian. Both formats stay valid in all versions 1.x.
//
//	leaf    version = 1 | kind 1 | LSN 8 | Unix milliseconds 8 | the log's digest 32 | author 8 | hash 32
//	extra   leaf 90                          the leaf alone
//	        leaf 90 | 1 | salt 32            a statement whose hash is SHA-256(salt | document)
//	        leaf 90 | 2 | evidence           a mark, with the evidence of package ledger/chainproof
//
// The names of keys begin with ledgerd/NETWORK, where NETWORK is the first 16 hexadecimal digits of the
// network's id:
//
//	ledgerd/NETWORK/SEGMENT-DIGEST   the origin, and the name of each node's key as a key of the log
//	ledgerd/NETWORK/member/NAME      a member's key as a cosigner
//
// SEGMENT identifies the genesis, the recovery or the change that has begun the history, and DIGEST its first mark.
package receipt
