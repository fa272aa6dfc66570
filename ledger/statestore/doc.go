// Package statestore stores the state of a chain that never forks: accounts, storage slots and the
// tries above them. It implements go-ethereum's state.Database, so StateDB, the EVM and the tries
// are go-ethereum's.
//
//	    execution                                                      readers of a block
//	        │ Reader, OpenTrie                                                 │ Read
//	        ▼                                                                  ▼
//	unwritten blocks ─► cache of newest values ─► newest values ◄──── earlier values, by block
//	        │                                          ▲                       ▲
//	        │ Commit                                   │  one batch for each block, not synced
//	        └─────────────► Write, Written ────────────┴───────────────────────┘
//
//	open tries ─ a checkpoint, once a second ─► the changed trie nodes, in the batch of their block
//
// go-ethereum's path database keeps 128 versions of the newest states in memory because a chain may
// change its mind. This one cannot, so there is one newest value of everything.
//
// # Values
//
// The newest value of an account or slot lies under its hash, with the block that set it. When a
// block changes a value, the batch of the block also moves the previous one to the earlier values:
//
//	newest    account                        ─► block, value
//	earlier   account, block that ended it   ─► block, value; empty if there was none
//
// So the state after block b is the first earlier value that ended after b, or the newest value if
// there is none. Most reads are of the head and need one lookup. A state that is restored from a
// snapshot, and one that was pruned, consist of newest values alone. Pruning and rolling back
// delete earlier values of whole blocks, which the journal of each block lists.
//
// # Tries
//
// Execution keeps the tries open from block to block, so a state root costs only the changed paths.
// Once a second, a checkpoint stores the nodes that have changed since the last one. The tries of
// another block are made on demand, from the checkpoint's tries and the values that differ. This
// serves proofs for the newest 128 blocks, rolling back, and a start after a crash. Nothing is
// executed again, and the resulting root must match the block's header. With Options.Proofs, every
// block is a checkpoint, and the earlier nodes are kept like earlier values.
//
// On a fast chain, 128 blocks last a second. For Options.ProofWindow, the store therefore pins a
// checkpoint about every ten seconds, with a snapshot of the database (pins.go). The tries of an older
// block are made from the next pin, so their cost does not grow with the block's age.
//
// A large block updates the open tries on all cores (opentrie.go). The leaves that it replaces are
// encoded from the values that it has read, and so need no disk read (leaves.go).
//
// # Invariants
//
//  1. The newest values on disk are those after the newest block on disk, because both are written
//     in one batch. The checkpoint on disk is at that block or before it.
//  2. Execution alone sees blocks that are not written. Readers of values only need the disk and
//     the cache, and take no lock that is held during I/O. They wait only for a batch of RollBack.
//     Readers of tries may also wait for a checkpoint, and for other readers of the same block's tries.
//  3. The cache has no value that is older than the newest one on disk. Readers fill it only if no
//     batch was written meanwhile. Execution always may: it knows what those batches change.
//  4. A trie node is compared with its hash. So the tries of two checkpoints cannot be
//     mixed: the read fails, and Store.Read repeats it.
//
// # Base
//
// A development chain may continue another chain, whose state is the Base below this one. The store
// then has only what blocks have set.
//
// # Keys
//
// Blocks take 8 bytes, big endian. An owner is the hash of an account's address, 0 for the trie of
// the accounts. Paths have one nibble in a byte. A record is the block that set it as a uvarint,
// followed by the account in go-ethereum's slim RLP, or the slot without leading zeros, or nothing
// if a block has removed a value of the base.
//
//	e0 owner                  ─► record of an account
//	e1 owner, hash of a slot  ─► record of a slot
//	e2 owner, path, ff        ─► RLP of a trie node
//	e8, e9, ea                   earlier values of e0, e1 and e2: the same keys, and the block
//	ec                           a second store: all of these keys, and its codes (TableHistory)
//	ef 'h'                    ─► newest block, its state root
//	ef 'm'                    ─► block of the checkpoint, its state root
//	ef 'o'                    ─► oldest block whose state can be read
//	ef 'p'                    ─► oldest block whose trie nodes are kept (Options.Proofs)
//	ef 'j' block              ─► journal: state root before the block, then the changed keys, each
//	                             after its length in one byte
package statestore
