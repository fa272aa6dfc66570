// Package redundant is a file system for one pebble instance, which stores enough beside pebble's
// files to repair a damaged place in any of them. The log store runs on it, so an engine's votes and
// acknowledgements outlast a changed bit, and a lost, torn or misdirected write. Pebble's own files do
// not change. docs/adr/037-damage.md has the reasons.
//
//	pebble's file                  beside it            repairs
//
//	write-ahead log, manifest      NAME.SALT.mirror     any damage to one of the two, also its loss
//	table                          NAME.parity          16 adjacent pages of 4 KiB in every 2 MiB
//
// # Invariants
//
//  1. When the sync of a mirrored file returns, both copies are on the disk. So a last write that is
//     incomplete in both copies was torn by a crash, and was never acknowledged. A write that is
//     complete in one copy is kept.
//  2. If both copies lack a write, and a later frame says that the write was synced, pebble cannot open
//     the file, and the error is consensus.ErrCorrupt.
//  3. A table's parity is on the disk before pebble's manifest names the table.
//  4. A repair writes only bytes that have the checksum of the original ones.
//  5. The note that Recover returns was set no earlier than the note of the last synced write.
//
// # Mirror
//
// A mirror has one frame for each write. The salt is random, so the reader finds the frames after a
// damaged place, and takes neither a client's payload nor the old content of a reused file for one.
// Checksums are CRC-32C, and integers are big endian.
//
//	salt 8 | offset of the write 8 | its length 4 | length of the file that was synced before it 8
//	| checksum of the file before the write 4 | and after it 4 | length of the note 1 | note
//	| checksum of all these 4 | the written bytes
//
// # Parity
//
// A table is cut into stripes of 2 MiB. The last stripe is shorter, and may be empty. Page i of a stripe
// belongs to column i mod 16, and a column's parity is the XOR of its pages, as in RAID 4. For each
// stripe, the file has:
//
//	length of the stripe 4 | checksum of each page 4 | parity of each column, or a shorter stripe itself
//	| checksum of the table's name, the stripe's number and all these 4
//
// Another format of either file gets another suffix. Version 1.0 ignores both.
package redundant
