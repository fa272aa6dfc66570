// Package kv is a key-value store on the shared log, for clients of etcd. Package etcd, below it,
// is the network interface.
//
// The state machine consists of etcd's own packages: storage/mvcc keeps the keys and their history,
// etcdserver/apply performs the operations, auth keeps users and roles. What etcd's server adds to
// them with Raft comes from the shared log here. A command in the log is an
// etcdserverpb.InternalRaftRequest, as in etcd's own log.
//
// # What differs from etcd
//
//   - A lease expires at a position of the log (lessor), so it expires on all replicas at once. No
//     node owns it. The time of a lease is apps.Clock, which stands still while nothing is ordered.
//   - A keep-alive is a command. A client that has an answer knows that a quorum has the new
//     deadline.
//   - Each replica checks each command again (Check), because a faulty member may have put anything
//     into the log.
//   - A command pays in advance (apps.Meter), and one beyond the budget is refused and sent again as a large
//     one. Only a deletion without a guard that exceeds Limits.WriteKeys takes several commands.
//     The quota counts the versions of the keys and not the file, so all replicas refuse alike.
//
// # Storage
//
// All data are in one bbolt file. etcd commits it every few hundred milliseconds, also between two
// commands of a batch. So each commit also stores a position: up to where the log is applied, and
// how many commands of the next batch (database). After a crash, Apply continues at that command.
// The position also names the last block of the ledger that is shown below /evm/.
//
// # Files
//
//	store.go      the state machine, as the dispatcher sees it
//	check.go      which commands are valid
//	params.go     the parameters in the log
//	import*.go    a snapshot of etcd: read, checked and installed
//	recovery.go   the gap in the revisions after a recovery of the log
//	part.go       a Txn as a part of an atomic commit
//	cost.go       what a command costs
//	rights.go     who may send a command, and what users cost
//	access.go     named clients as users, and members that may not administer
//	policy.go     organisations and clients that may write only some keys
//	notes.go      the times and the holders of the versions
//	history.go    the ages of the revisions, and which of them are compacted
//	keys.go       ranges without tombstones, and the changes for watches
//	index.go      the sizes of the keys, for the meter and the quota
//	evm.go        entries of the ledger's Registry contract, as keys
//	lessor.go     leases
//	directory.go  where clients reach each member
//	database.go   the bbolt file and the position
//	tx.go         its transactions
//	checksum.go   its checksums
//	pages.go      its verification
//	health.go     what follows from damage
//	contents.go   the digest of the state
//	shrink.go     a smaller file after a compaction
//	snapshot.go   copies of the state for other nodes
//	tables.go     the keys as tables, for SQL
//	changes.go    the history as a stream, for topics
package kv
