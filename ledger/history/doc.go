// Package history executes old blocks again, for the states that the ledger's state store lacks. A
// snapshot has or names all blocks, but only the newest state (ADR 039).
//
//	block   First                     End                      head
//	        ├──── executed ────►······┼── the ledger's state ───►
//
// The old states are a second statestore.Store in the ledger's database, under statestore.TableHistory.
//
// Invariants:
//
//  1. A state is written only after the execution has given its block's header, with the state root.
//     Nothing is taken from the snapshot's state.
//  2. Each block is one batch. After a crash, the execution continues after the last written block.
//  3. The execution takes no lock of the ledger, and rests for as long as it works.
//  4. A block that fails ends only the history. Otherwise one old block would stop all restored nodes.
//  5. The second store is deleted once statestore.Options.History asks for none of its states, but not
//     before a full join has executed all blocks (Options.Settle).
package history
