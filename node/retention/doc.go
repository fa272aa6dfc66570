// Package retention decides how much of the log a node keeps, and where. Each node decides for itself.
//
//	lsn 1             trimmed                  dropped, per application              tail
//	├── only in the backup ─┼── entries without payloads ──────┼── whole entries ───────┤
//
// A [Keeper] makes the snapshots that are due, trims the log (trim.go), drops the old payloads of
// single applications (payloads.go), and writes the backup. It also deletes ended segments from their
// backing stores (hosted.go). An [Archive] is the log for readers that also want what only the backup
// still has.
//
// Invariants:
//
//  1. The log is trimmed only below the oldest kept snapshot, and only where no application needs the
//     entries after a power failure. The same holds for the dropped payloads of each application.
//     An essential application loses the payloads that its closed files replace, below a snapshot of all
//     applications. Its payloads that have changed nothing go without a snapshot.
//  2. Neither runs ahead of the node's backup, nor of what the engine needs for other members.
//  3. The applications never read through the Archive, so they never wait for the backup.
//  4. An essential application takes an entry without a payload for one that has changed nothing. So to
//     other nodes and to a replay, the log is trimmed as far as that may be false.
//
// The package has no locks. Each chore has its own goroutine, so a slow one holds up no other.
package retention
