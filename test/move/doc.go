// Package move tests the move of another client's chain into a ledger, with real processes.
//
// The chains in testdata are from other programs. Each has the token Votes.sol as the first contract
// of Hardhat's first account:
//
//	clique           go-ethereum 1.13   cd testdata/generator; go run . ../votes.hex ../clique
//	bft, paid, raft  GoQuorum 24.4      testdata/goquorum.sh PROGRAM
//
// `node testdata/compile.mjs` prints votes.hex. No program of Besu is at hand, so besu_test.go seals
// chains as Besu's source does, and package vm/foreign checks headers that Besu has made.
package move
