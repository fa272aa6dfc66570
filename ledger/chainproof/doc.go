// Package chainproof proves a block, a transaction or an account to a verifier that trusts only the hash of a
// block. The notary's receipts supply such a hash, which is called a mark. The package imports only
// go-ethereum and the standard library.
//
//	proven, err := policy.Verify(receiptFile) // package apps/notary/receipt
//	facts, err := chainproof.Verify(common.Hash(proven.Leaf.Hash), proven.Evidence)
//
// # Format
//
// Numbers are big-endian. The format stays valid in all versions 1.x.
//
//	evidence   version = 1 | block number 8 | subject | preimage ...
//	subject    0                                           the block itself
//	           1 | index 4                                 a transaction of the block
//	           2 | address 20 | count 2 | slot 32 ...      an account after the block; the slots ascend
//	preimage   length 4 | bytes
//
// The preimages are headers and nodes of Merkle Patricia tries (Yellow Paper, appendix D), in RLP. They come
// in the order in which the verifier learns their Keccak-256 hashes:
//
//	mark ─► header ─► its parent ─► … ─► the block's header ┬─► path to the transaction, path to its receipt
//	                                                        └─► path to the account, path to each slot
//
// A path runs from the root to the key, or to the node that shows the key's absence. An empty trie has no
// nodes. The header of an imported block is in the form that its client has hashed, so without commit seals.
//
// # Invariants
//
//  1. Verify parses a preimage only after it has compared its hash with a trusted one.
//  2. A mark and a subject have exactly one evidence. Verify refuses every other sequence of bytes.
//  3. Facts are true of the marked chain. No hash covers the subject, because it is only the question.
//
// So a forger can replace the question with another one that the same nodes answer. The path that shows the
// absence of an account or a slot also shows the absence of its neighbours. A verifier must therefore compare
// the hash, the address and the slots in the Facts with the ones that it cares about.
//
// # What evidence reveals
//
// A header has the gas that its block has used, and a Bloom filter of the events. A path has the hashes of its
// siblings, but not their contents. A transaction's receipt has the gas that the block has used up to that
// transaction. A proof of absence may end in the leaf of another account or slot, with its value and a part of
// the hash of its key.
package chainproof
