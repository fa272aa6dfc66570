// Package dev is the development chain: a ledger whose clock, accounts and head obey its clients, as
// in Anvil and Hardhat Network. A genesis with ledger.cheats asks for it.
//
//	client ──► Chain.Cheat ──► shared log ──► Ledger.Apply ──► development.Apply (apply.go)
//	                                                             │ batches          │ commands
//	                                                             ▼                  ▼
//	                                                       ledger.Core.Apply    cheats.go, mine.go, …
//
// Each change is a command in the log (package cheat). A command makes blocks (mine.go, idle.go),
// sets accounts or the clock (cheats.go), returns to an earlier state (rewind.go), continues
// another chain (fork.go, package fork), or loads a state file (load.go, dump.go). Package devvm
// has the rules in which the chain's EVM differs.
//
// The ledger imports nothing of this package. It calls a [ledger.Development], and this package
// reaches into the ledger through a [ledger.Core].
//
// Invariants:
//
//  1. The same log gives the same chain, with the same hashes. A fork also needs the same answers of
//     the other chain, and stores them.
//  2. The cheats are stored in the batch of the command or block that has changed them. A return to an
//     earlier state is stored as an order first, which the next start completes after a crash.
//  3. A command shares its block with no other entry.
//  4. A command that returns to an earlier state stays applied, so the applied LSN never goes back.
package dev
