// Package viewmem replicates a state machine that lives in memory.
//
// The Machine supplies Apply, Save and Load. Kind makes it an application with an HTTP interface, and
// supplies position, digest, checkpoints and snapshots. The example shows a whole application. The
// machine pauses while it is saved, so a large state belongs in package viewdb.
//
// # Invariants
//
//  1. The methods of the machine, and the functions that read it, never run concurrently.
//  2. The digest is a hash chain over each command, its author and its result. So a machine that is
//     not deterministic has different digests from the first result that differs. The digest does not
//     cover the state itself: a wrong state, also one from a forged snapshot, shows only in results.
//  3. A checkpoint replaces the previous one atomically, and Durable advances after it is synced.
//  4. A checkpoint is due after 256 LSNs, once the log has grown by the size of the previous one.
//     Each LSN of any application counts as 256 bytes, plus the machine's commands. So the cost for
//     each entry does not grow with the state, and an idle machine lets the log be trimmed.
//  5. After a panic in Apply the machine may hold a part of a batch, and is never saved or read again.
//
// # Format
//
// The file "checkpoint" and a snapshot have the same bytes. Numbers are big-endian.
//
//	version = 1 | applied 8 | anchor 8 | the log's digest 32 | digest 32 | what Save wrote
//	| SHA-256 of all bytes before
package viewmem
