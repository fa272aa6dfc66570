// Package supervisor runs the applications of a node. It starts, stops, repairs, skips and upgrades
// them as the log's segments demand, and reports how far they are. An apply.Dispatcher feeds them
// the entries.
//
// The spec of each segment lists the applications. So every node starts a new application at the
// same LSN, the base of the segment that added it. On one node, an application goes through these
// states:
//
//	             a segment adds it                 it stops, diverges or is damaged
//	absent ───────────────────────────► running ───────────────────────────────────► failed
//	   ▲                                  │  ▲                                         │
//	   └──────────────────────────────────┘  └─────────────────────────────────────────┘
//	      a segment omits it; its state         repair.go has replaced its state, or a
//	      is deleted (but see atomic.go)        segment has skipped the entry (skip.go)
//
// Read supervisor.go first, then lifecycle.go, which has these transitions. [States] has the
// directories of the states. fit.go decides whether this node can run a segment, and [DryRuns] tries
// new rules before an upgrade.
//
// Invariants:
//
//  1. Each application of the last segment is either running or failed, except while it is opened.
//  2. An essential application is never repaired. If it cannot be opened or stops, the node ends.
//     Any other application fails alone.
//  3. The name of a state's directory says which log the state comes from (apply.StateName), so a
//     state of another log is never continued.
//  4. A replaced state stays on the disk until its successor has caught up, and keeps running while
//     the log may lack its votes on atomic entries.
//  5. The engines call Applied and App often, so neither waits for an application.
//
// # Locks
//
// Supervisor.changing is locked before Supervisor.mu. The first is held while an application is
// opened or closed, which may take long. The second is never held during a call of an application or
// of the log. DryRuns.mu is held alone. A snapshot.Manager calls Capture, which locks changing, so
// no holder of changing may make a snapshot.
package supervisor
