// Package tiering decides where a node has the closed files of its applications (package filestore), and moves
// them there. docs/history.md is the guide, and ADR 049 has the reasons.
//
//	                  ┌─ survey:  list the files, count their bytes, remove the garbage
//	each application ─┤
//	                  └─ mover:   copy or repair ──► store in the backup ──► read back ──► evict
//
// Both loops compare the application's list with the disk and the backup. They keep no plan, so a crash at any
// step needs no recovery. A read that misses the disk asks the backup, and then the other nodes (peers.go).
//
// # Invariants
//
//  1. The node evicts a file only right after it has read the file from its own backup, and has verified it.
//     So no other node's word, and no listing, can make it lose data.
//  2. A file counts as stored only if this node has once verified the object, and no read or listing has
//     missed the object since (record.go).
//  3. The node removes no file of an application that is not running well, unless the network has removed
//     the application.
//  4. The node serves other nodes from its disk and its backup, and never asks a third node for them.
//  5. Data that the operator has moved out of the home lose no file of the disk.
//  6. A file counts as evicted only after a successful listing of the backup that began in the log's last segment,
//     and while no later listing has failed. So a reconfiguration releases no member on old evidence.
//
// No lock of this package is held during I/O, or while another is taken.
package tiering
