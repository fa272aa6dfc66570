// Package explorer serves what block explorers need beyond Ethereum's standard methods:
//
//	ledger_            lists of transactions, contracts, tokens and events; search; names and ABIs
//	ots_, erigon_      the methods of Otterscan
//	/registry          uploads of a compiler's output
//	/sourcify/v2/      verification of sources, as `forge verify-contract` requests it
//
// The lists come from the ledger's indexes, and the names from package registry. The node itself
// serves the explorer's pages, because they also work without a chain. The tests that need a node are
// in package rpc.
//
// Invariants:
//
//  1. Nothing here changes the chain. The registry belongs to one node, and a change of it needs the
//     right ledger:admin.
//  2. Every list has a maximum page size. A list that reaches its time limit returns a shorter page,
//     and a cursor at which it continues.
package explorer
