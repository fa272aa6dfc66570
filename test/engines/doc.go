// Package engines tests that the results of the EVM do not depend on the engine that orders the
// transactions.
//
// # Model
//
// Each engine orders its own log with one member, on a disk in memory, and a ledger applies it. All
// logs have the same network id and genesis; only the specs of their first segments differ.
//
//	                     ┌─► local ─► ledger ─┐
//	records, a clock ────┼─► raft  ─► ledger ─┼─► compared
//	                     ├─► paxos ─► ledger ─┤
//	                     └─► comet ─► ledger ─┘
//
// The tests check:
//
//  1. The same records, appended in the same order and at the same times, give the same entries
//     with the same digests, and the same headers. This also holds after a restart, for a ledger
//     that replays the whole log, and at an observer.
//  2. Several senders send the same signed transactions to the pools of all ledgers at the same
//     time. The blocks differ, but the receipts are the same except for their positions. The states
//     are the same except for the accounts of EIP-4788 and EIP-2935, which store data of the
//     blocks.
//
// The second promise holds only for contracts that depend neither on the block nor on other
// senders, because each engine chooses the order of the senders. The contracts in work_test.go are
// such.
package engines
