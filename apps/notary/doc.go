// Package notary gives proofs to people who run no node. It keeps a Merkle tree (RFC 6962) of hashes, the
// network's members sign the tree's root, and a receipt shows the path from one leaf to such a signed root.
// Package receipt has the formats and the verifier. docs/receipts.md is the guide, and ADR 051 has the reasons.
//
//	client ── statements ──────────────────────────► leaves ─┐
//	member on duty ── "mark" ──► a leaf for each new block ──┤
//	                                                         ▼
//	member on duty ◄── signatures of the other members ── the root
//	      └── "checkpoint" ──► every node has the signed root, and can make receipts
//	                                  │ once a minute: "flag"
//	a member ──► its outside witness ─┴─► "cosignature"
//
// The words in quotes are commands in the log. The member on duty is the author of the last checkpoint. It
// works at most once a second, and the others stand in after two seconds.
//
// # Invariants
//
//  1. The tree is a function of the log. Apply takes the hashes of marks from this node's ledger, so a
//     member's signature also vouches for the execution of the marked blocks.
//  2. A member signs only a root that it has computed itself, and none older than the last checkpoint.
//  3. Apply stores a checkpoint only if a majority of the members have signed it, and verifies each
//     signature that it stores. A replica whose tree has another root stops with consensus.ErrDiverged.
//  4. All checkpoints of one origin are consistent. The origin changes with each recovery, restore and skip,
//     because these may remove leaves. Only old copies of the homes can break this, and witnesses notice that.
//  5. Only the entries of other applications and a new segment cause a mark. So an idle network appends nothing.
//  6. No write waits for a signature or a witness, and a node without Env.NoteKey signs nothing.
//  7. No organisation can use the quota that another has at its own nodes. A mark is free if it has a new block, or follows a pause.
//
// # Files
//
//	notary.go     the declaration, the parameters and the metrics
//	commands.go   what each command does
//	tree.go       the Merkle tree
//	store.go      the state on disk
//	signers.go    the origin, the members' keys and the policy
//	duty.go       marks, and the exchange of signatures
//	witness.go    outside witnesses
//	receipts.go   searches, receipts and tiles
//	tables.go     the leaves as a table, for SQL
package notary
