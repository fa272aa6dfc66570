// Package diskstate keeps the state of an application in pebble, as pairs of a key and a value.
//
// An application embeds a DB and adds one method, Apply, which calls DB.ApplyBatch. The DB supplies the
// other methods of apps.App: position, state hash, syncs, snapshots and restore. With a method Waiting,
// the application is also apps.Timed. Package apps/counter is an example. For a small state,
// package memstate is simpler.
//
// # Invariants
//
//  1. The changes of a batch are stored together with its position, completely or not at all.
//  2. The state hash covers all pairs, the metadata and the clock. Restore computes it from the content
//     of the snapshot, so a forged snapshot has another state hash than the honest replicas.
//  3. Durable lags Applied by less than 256 LSNs, also if the application gets no commands. With
//     files it lags twice as far, because the DB syncs in the background.
//  4. Pebble is closed only after its last reader has finished.
//  5. Tx.Run charges the meter for reads and writes. It undoes a command that exceeds its budget or
//     the quota, or that panics.
//  6. With Options.HashFile, no pair reaches the disk before the File that it describes. A file is
//     deleted only after the stored pairs have dropped it. Restore checks each file against its pair.
//  7. With Options.Files, a closed file moves to that store after the stored pairs have called it closed, and
//     before a snapshot names it. Open and Restore need no such file. The DB is a filestore.Lister.
//
// # Formats
//
// Numbers are big-endian. Pebble has these keys:
//
//	'a'       position: version = 2 | applied 8 | last entry 8 | the log's digest 32 | apps.Clock 16
//	          | metadata
//	'f'       state hash of the pairs, a statehash.Set | their size 8; absent with Options.NewImage
//	'p' key   value
//
// A snapshot has the position, and then the pairs by ascending key:
//
//	length 4 | position
//	length 4 | 'p' key | length 4 | value     for each pair
//	0 4 | SHA-256 of all bytes before
//
// The files of a state precede that. With Options.Files, the closed ones are left out:
//
//	ID 8 | length 8 | bytes                   for each file
//	0 8 | 0 8
package diskstate
