// Package stewards derives from the organisations of two consecutive specs what changes in a chain's
// permissions. A steward is an account in consensus.Organisation.Accounts. The ledger executes the
// result, and a request shows it to the signers, so the two cannot differ (ADR 035).
//
// Invariants:
//
//  1. The results are part of the ledger's rules. Other results need new rules.
//  2. Any two specs give a Step that a chain can execute, because a sealed spec cannot be refused.
//     An account that Of reports as invalid counts as absent.
package stewards
