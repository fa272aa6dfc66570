// Package paxos is an engine for nodes that trust each other but may crash: Multi-Paxos with
// flexible quorums and log servers. After Lamport, "Paxos Made Simple" (2001), and Howard, Malkhi
// and Spiegelman, "Flexible Paxos" (OPODIS '16). docs/adr/019-paxos.md compares it with LogDevice.
//
// # Model
//
// The log of a segment is an array of slots, from 1. A slot's value is a group of records (package
// leader), or empty: a no-op. Slots are chosen in any order, and applied in order.
//
//	            proposer    acceptor    learner
//	member      may be      yes (*)     yes         (*) no with acceptors=servers
//	log server  never       yes         no
//
// A set of acceptors may write if it has `copies` acceptors in `zones` zones. A set may elect if the
// other acceptors may not write. So the two kinds of set always meet, but two sets of one kind
// need not.
//
//	proposer with a new ballot b                         acceptor
//
//	1  prepare(b, first unapplied slot)   ────────►      promise to refuse lower ballots; fsync
//	                                      ◄────────      promise(b, dropped, a page of votes)
//	   for each slot that a set which may elect
//	   has reported on:
//	     dropped by one of them    skip it, and fetch its entries from a member
//	     has votes                 propose the value with the highest ballot
//	     has none                  propose a no-op; after the last vote, new groups
//
//	2  accept(b, slot, value)             ────────►      store the vote; fsync
//	                                      ◄────────      accepted(b, slot)
//	   a set that may write has accepted: chosen
//	   commit(b, end of the chosen prefix) ───────►      members apply the values that b gave them
//
//	   heartbeat(b, number, stable)       ────────►      log servers drop the slots up to stable
//	                                      ◄────────      confirm(b, number, synced)
//
// Members get every value. A log server gets a value only if the members that answer may not write
// without it. An acceptor answers a ballot below its promise with a reject, which ends the proposer.
//
// # Files
//
//	safety     protocol.go    the step function: it passes each message to one of the three roles
//	           acceptor.go, proposer.go, learner.go, fence.go
//	progress   driver.go      frames, writes and ticks around the step function
//	           election.go    when a member campaigns
//	           lead.go        to which acceptors a leader sends, and when it sends again
//	           catchup.go     how a lagging member gets entries
//	formats    messages.go, storage.go, recover.go
//
// The first group knows no time. TestExplore runs it through all orders of events in a small
// network, and Spin checks the model in testdata/slot.pml.
//
// # Invariants, in addition to packages consensus and leader
//
//  1. A proposer proposes for a slot only after a set that may elect has promised its ballot, and
//     has reported on that slot. It proposes the reported value with the highest ballot.
//  2. A dropped slot never looks empty. An acceptor reports up to where it has dropped slots, and
//     a proposer proposes nothing for them.
//  3. An acceptor never forgets. A member votes only with a disk that may vote
//     (store.Replica.Enter). A log server's key lies on the disk with its votes. After damage, an
//     acceptor reports on no slot for which it may have lost a vote (fence.go).
//  4. No ballot is used twice. A ballot contains a random number of its process, because the
//     acceptors that elect a restarted member may never have heard of its earlier ballot.
//  5. A promise or an acceptance leaves an acceptor only after an fsync.
//  6. A leader answers a consistent read only after a set that may write has confirmed its ballot,
//     later than the read began, and after all slots of earlier leaders are chosen.
//  7. A member drops a slot after it has applied the slot. A log server drops a slot after `copies`
//     members in `zones` zones have synced its entries. Until then, members keep the entries
//     and their payloads. So dropping never lowers the number of copies. With fewer members than
//     `copies`, a server drops a slot after all members and the leader's backup have its entries.
//  8. Only members propose. A log server's prepare, accept, commit or heartbeat is refused.
//  9. A member campaigns only if a set that may elect and write has no working leader, or if the
//     member is fitter than the leader. Members that continue another log do not support it.
//
// # Store
//
// In the engine's area of the log store. A number is a varint; a ballot is round, member's place in
// the spec, nonce; a flag is the number 0 or 1; bytes follow their length.
//
//	'm'         version = 1 | identity 32 | member 8      only on members: store.Replica.Enter
//	'h'         version = 1 | identity 32 | number of the write | promised ballot | dropped
//	            | highest slot with a vote | number of votes | bytes of their values
//	'v' slot 8  ballot | value bytes                      a vote; the value as from leader.StoreGroup
//	'i' slot 8  slot | next lsn                           index: the log's position after the slot
//	'a'         slot | next lsn                           anchor: see missingBefore
//
// A message begins with one byte for the kind. The method code lists the fields that follow.
package paxos
