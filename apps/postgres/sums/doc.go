// Package sums adds checksums to the files of PostgreSQL that have none.
//
// The commit status in pg_xact, and the lockers and updaters of rows in pg_multixact, decide which rows
// exist. With one changed bit, a server shows other rows without an error. As the writer, it then removes
// rows on all nodes. A table's file that has lost its end has the same effect.
//
// An entry of these files never changes once it is final, and a checkpoint says which entries are final
// and on the disk. So [Record] takes a checksum of each page without its other entries, and [Check] can
// repeat that at any time: while the server runs, after a clean stop, and after a crash. The WAL has the
// later entries, and the server writes them again when it recovers.
//
// # Invariants
//
//  1. A checksum is replaced only by the checksum of bytes that have just matched it.
//  2. A checksum covers only entries that are synced, and that no replay changes.
//  3. The sizes of the tables' files count only while pg_control is as a stopped server has left it.
//
// Damage between the server's write of an entry and the next Record is not found.
package sums
