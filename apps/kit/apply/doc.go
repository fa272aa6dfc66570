// Package apply runs the applications of one node on the shared log. It implements the node's side of
// the contract in package apps. The author of an application rarely needs it.
//
// A Dispatcher reads the log once for all applications. Each application has an Applier, which calls its
// Apply in a goroutine of its own, and which the application sees as an apps.Log:
//
//	client ──► Propose(command)                         client ──► Sync()
//	               │ waiting commands share a record                  │ calls share a barrier
//	               ▼                                                  ▼
//	┌────────────────────────────── the shared log ───────────────────────────────┐
//	               │ the dispatcher reads each entry once
//	      ┌────────┴─────────┬──────────────────┐
//	      ▼                  ▼                  ▼
//	   inbox              inbox              inbox          bounded; Prefetch runs ahead of Apply
//	      ▼                  ▼                  ▼
//	   ledger.Apply       kv.Apply         postgres.Apply   one goroutine for each application
//	      │
//	      └──► the result of each command ──► its proposer
//
// An application that falls behind reads the log by itself until it has caught up with the dispatcher's
// reader. It never holds up the others, also not during a snapshot, except at an atomic entry.
//
// # Invariants
//
//  1. Apply is called for every entry of the application, in the order of the log, from
//     App.Applied()+1 on, by one goroutine.
//  2. Apply is a function of the state and of the batch. It sees no clock, no randomness and no
//     network; time arrives in the batch.
//  3. A proposer learns the result after its command was applied here, so its next read contains
//     its own write. A command is applied at most once, however often its record was sent.
//  4. An application that fails (an error or a panic in any of its methods, or a log that does not
//     match its state) stops alone. Its applier names the entry, answers nothing and appends
//     nothing more. The log and the other applications go on. A watchdog names an entry that takes
//     too long (Applier.Problem). The dispatcher does not catch a panic in another goroutine.
//  5. Durable() never passes Applied(). The log may be trimmed up to the least Durable() of all
//     applications, and no further.
//  6. A batch holds one entry, so a failure names the right one. For an Unbatched application, it
//     holds all of its entries that were ordered together. Batches are the same on all replicas.
//  7. A command names the member that accepted it (Command.Author), unless the application is
//     Unbatched. A record without an author is void, except in a segment without authors. So a lying
//     member can propose only in its own name. A record is void too unless its author, and the origin
//     of a forwarded record, are writers of the application (WritersParam), and their policies have a
//     right to it (Command.Policy).
//  8. An application never sees an entry whose payload was dropped. It stops before the entry, and
//     can continue from a snapshot after it. The exception is an entry that an Essential application
//     has called ineffective (apps.Cost). The node never replays the other dropped payloads of a Recorder.
//  9. An entry is applied under the rules that its segment names (Batch.Rules), by every later program.
//     An application stops before an entry whose rules the program lacks (rules.go).
//
// # Atomic commits
//
// A record may name several applications, and hold transactions with one part for each (Tango §4.1,
// ADR 025). There is no second append, and no lock between entries:
//
//	Dispatcher.Commit   appends the record                                            commit.go
//	each applier        waits until the other participants have reached the entry     round.go
//	each Apply          tries its part, votes, and keeps the part if all votes are yes
//	each member         appends the votes afterwards, as the application atomic       decisions.go
//	an applier          reads them there, if a participant is absent on this node     votereader.go
//
// The participants vote by rank: first the ordinary applications, then the ledger, then an apps.LastAgent (agent.go).
// A vote depends only on earlier transactions and lower ranks, so the waits have no cycle.
// If an application stops on all nodes, the other participants wait at their next common entry (Applier.Waits). That is
// the exception to invariant 4. Package votes has the rules that make a vote survive a crash.
//
// # Limits
//
// Each command has a Meter, which refuses it when its steps and bytes exceed the Budget. The commands
// of an entry share a limit too, and the dispatcher proposes again what an entry had no room for. Two
// parameters bound an application as a whole: "rate" the bytes that a node proposes in a second, and
// "quota" the bytes of the state. The author of an entry pays for what its meters have counted (usage.go).
//
// # Time
//
// The time of an application is a function of the log (Clock), so a lease expires at the same
// position on every replica. Time stands still while nothing is ordered, so leases survive an outage
// and a change of the engine. While applications wait for a deadline, one dispatcher appends ticks
// for all of them: records of consensus.AppClock, which name the applications. Commands move the
// clock too, so a lease that is renewed in time needs few ticks or none.
//
// claims.go puts the names of the clients into a record, and trail.go feeds the audit trail.
// optional.go has the interfaces that only the ledger or PostgreSQL implements.
package apply
