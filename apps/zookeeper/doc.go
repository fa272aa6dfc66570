// Package zookeeper is a tree of nodes with the semantics of Apache ZooKeeper 3.9, on the shared
// log. Package server is its network interface, for clients of ZooKeeper.
//
// # Model
//
//	client ──► session ──► request ──► command in the log ──► transaction on the tree, on every node
//	   ▲                      │                                    │
//	   └── answers, events ◄──┴── reads of this node's tree ◄──────┘
//
// The tree is in memory, and pebble has a copy of it for the next start. A command has requests of
// one session, which are applied in their order.
//
// # Invariants
//
//  1. Zxids are dense from 1, or from an import on. Each request in the log takes one, even if the
//     request fails, and so do the opening, closing and expiry of a session. A recovery of the log
//     skips apps.RecoveryGap zxids, and ends all sessions.
//  2. A session belongs to the connection that the log has named last. Requests of any other
//     connection are refused.
//  3. A session expires at the same entry on every replica, by the log's clock, with all its
//     ephemeral nodes, unless the parameter write_budget cannot pay for them: then the next entries
//     delete the rest. While the log orders nothing, no session expires.
//  4. A client gets the event of a watch before any answer that shows the change. View and Apply
//     exclude each other, and both hand over what they send before they return.
//  5. Passwords are not in the log, only their hashes.
//  6. A request that exceeds its budget or the quota, or that panics, is undone and refused.
//     Before that, a request beyond apps.Budget gets a second command, with write_budget. Only
//     that command takes a zxid.
//
// # Sessions
//
// A node renews all sessions of its clients with one command, four times in their shortest timeout.
// The command lists only the clients that have become quiet, or are back; these are reported within a
// second. If a node stops renewing, all of its clients count as quiet since its next renewal was due.
// So idle sessions cost the log almost nothing.
//
// # Files
//
//	command.go       what is in the log
//	store.go         the state machine, as the dispatcher sees it
//	rules.go         the parameters
//	transaction.go   what a request does
//	part.go          a multi request as a part of an atomic commit
//	cost.go          limits, what a request costs, and what a node refuses before it proposes
//	tree.go, set.go  the nodes
//	sessions.go      who lives, and for how long
//	acl.go, path.go  ZooKeeper's rules for permissions and names
//	policy.go        organisations and clients that may write only a part of the tree
//	watch.go         events for the clients of this node
//	view.go          reads; lists.go for operators
//	persist.go       the copy on disk, in package diskstate
//	import*.go       ZooKeeper's files: read, replayed, checked and installed
//	tables.go        the tree for SQL clients
//	quota.go         how large a part of the tree is
package zookeeper
