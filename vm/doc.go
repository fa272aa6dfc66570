// Package vm executes transactions. Its input is a pre-state, a block environment and a list of
// transactions; its output is a block, receipts, logs and the skipped transactions. It wraps
// go-ethereum's EVM and state transition, at the Osaka rules, in a small interface.
//
//	parent header ─┐
//	Env (from log) ┼─► Executor.Execute ─► Result{Block, Receipts, Logs, Skipped}
//	StateDB        │        │              the caller commits the state
//	transactions  ─┘        │
//	                        └─ per transaction: included (receipt, gas) or skipped (no trace)
//
// The ledger orders transactions before it executes them. A transaction that is not valid at its
// turn is skipped, so it cannot make a block invalid. The result is an ordinary Ethereum block.
// [Executor.Replay] runs such a block as any Ethereum client would, without skips or permissions,
// and must get the same header.
//
// Invariants:
//
//  1. Execute is a function of its arguments and of the headers it can reach by parent hash. It
//     uses no clock, no randomness, no floats, no configuration of the node, and no order of map
//     iteration. The same arguments give the same header hash on every node.
//  2. A skipped transaction leaves no trace: no state change, no gas, no log, no refund, no
//     access-list entry, no index. A block is, byte for byte, the same as without the skipped
//     transactions in the input, provided that the input's gas limits fit into the block.
//  3. A block replays under the plain EVM rules. All further decisions (permissions, limits)
//     leave a transaction out, but never change its execution. Only a ledger that has raised
//     [Limits] above EIP-7825's cap has blocks that Ethereum would refuse. The one addition
//     is the system transaction of a [Change].
//  4. Permissions are read at the transaction's turn, so changes by earlier transactions of the
//     same block count.
//  5. An error of the state database is never a reason to skip. It ends Execute, because another
//     node's database may work.
//  6. A header is a complete types.Header of its fork: its hash is keccak(RLP), and it has every
//     field that Osaka requires and none of a later fork.
//
// A chain may begin with the blocks of another client (prefix.go). These replay under their own
// rules, and the next block begins by creating the contracts that a ledger needs.
//
// A chain may raise the limits for new code (codesize.go). That is the one parameter that changes
// execution, so replays and traces follow it too.
//
// A development chain changes a few rules through a [Variant].
//
// [Executor.Rerun] executes a finished block again, transaction by transaction, for tracers. By
// invariant 3 tracers see the original execution. Result.Touched lists the accounts that each
// transaction involved. It feeds an index for explorers and does not influence the chain.
//
// [Executor.Call], [Executor.EstimateGas], [Executor.AccessList] and [Executor.Simulate] run
// messages for RPC that are not transactions. They read the wall clock (a timeout) and may be
// cancelled. Their results go to one client and never into a block, so invariants 1 to 4 do not
// apply to them.
package vm
