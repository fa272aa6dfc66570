// Package parent lets a private network, the child, commit together with a shared network, its parent. The child is
// an ordinary network, and this is one of its applications. The parent runs package apps/children. docs/private-data.md
// is the guide, ADR 052 has the reasons, and testdata/commit.pml is a model of the protocol for Spin.
//
// A part of this application holds requests for the parent. The application votes last (apps.LastAgent), and its vote is
// the outcome of one atomic commit in the parent:
//
//	child    entry n: kv+parent+postgres ──► the others vote yes ──┐           ┌──► all keep or drop their parts
//	parent                                   entry m: children+ledger ──► outcome, written once
//
// The node at which the client waits is the sender. Every other replica derives the commit's outcome.ID from the entry,
// and asks its own node in the parent for the outcome. If the sender fails, the commit aborts at its deadline.
//
// # Invariants
//
//  1. A commit is sent at most once, by the process that has appended it, and only after all other votes are yes. So no
//     party can make another one send a copied part, and no replay or restore sends anything.
//  2. A replica votes yes only for outcome.Committed. It votes no only for outcome.Aborted, for a part that nobody sends,
//     or if it is the sender and has not even connected. It waits for ever rather than guess.
//  3. The parent gets the ID and the requests. It gets no other byte of the child's log.
//  4. An idle child only reads from the parent.
//  5. A node asks only the nodes in its own settings, and only if they belong to the network in the parameter network.
//  6. A node sends only the commits of its own organisation's clients, because it writes in that organisation's name.
//
// # State
//
// The state serves only Link.Compare. It has the newest commits in JSON, as an outcome.Commit under the bytes of its key.
// The key "kept" has the struct kept.
package parent
