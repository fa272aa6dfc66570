// Package dev serves a development chain to the tools that are written for Anvil or Hardhat Network.
// New makes an rpc.Service, and changes it in three ways:
//
//   - It adds methods: anvil_, hardhat_, evm_, and some of eth_, debug_ and ledger_. It replaces a few,
//     such as eth_sendTransaction, which here also sends for impersonated accounts.
//   - Its rpc.Mode decides how the standard methods treat "pending", new transactions and idle blocks.
//   - Its jsonrpc.Hook sends requests about the older blocks of a fork to the upstream (fork.go), and
//     gives errors the form that the client expects (errors.go).
//
// The chain answers in one of two manners, Anvil's (anvil.go) or Hardhat Network's (hardhat.go).
// Unless Options.Manner fixes one, Hardhat gets its own and every other client gets Anvil's. The manner
// also decides how the chain makes blocks. So a request that may change the chain first orders its
// manner, if the chain has the other one (ADR 018).
//
// Invariants:
//
//  1. Every change of the chain goes through Cheats, and so through the log.
//  2. No other package below rpc imports this one; test/architecture checks that.
//
// The tests run the command `ledgerd dev`, and are in cmd/ledgerd.
package dev
