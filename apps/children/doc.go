// Package children lets private networks commit together with this one. It keeps the outcome of each such commit, and
// takes part in the atomic commit that has the child's writes to this network. Package apps/parent is the other side,
// and describes the protocol. docs/private-data.md is the guide, and ADR 052 has the reasons.
//
// The outcome of an id is a function of the state. The first line that fits counts:
//
//	a commit is stored                                    committed
//	the id is of another timeline                         forgotten
//	an abort is stored                                    aborted
//	a later commit of the same sender has been deleted    forgotten
//	the log's time has passed the deadline                aborted
//	otherwise                                             open
//
// # Invariants
//
//  1. Only an open id gets an outcome, so committed and aborted never turn into each other. That also holds across
//     all histories of the network, because only one timeline can decide an id.
//  2. A timeline is named by the log's digest at the application's first command after a recovery, a restore or a
//     skip. So even two equal restores differ.
//  3. Only the id's sender can commit, and only with the applications and the Ethereum transaction that the id names.
//     Only the sender can abort before the deadline.
//  4. A commit is deleted only after its sender has called it settled, and at least minAge after it was stored.
//  5. Nothing here waits for a child, and each organisation has its own limit.
//
// # State
//
// The values are JSON. CHILD has 32 bytes, KEY is an outcome.Key, and NUMBER has 8 bytes.
//
//	clock                 the struct clock
//	c/CHILD KEY           an outcome.Commit
//	x/CHILD KEY           an abort; empty
//	a/CHILD SENDER        an outcome.Account
//	p/PAYER               the struct queue, with the payer's commits in the order of their deletion; its aborts have another
//	q/PAYER 0 NUMBER      the struct item
package children
