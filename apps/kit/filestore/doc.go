// Package filestore keeps the closed files of an application: bulk data that never change again, such as a
// full segment of a topic. The state and the snapshots only name such a file. So a node has it once, its
// backup has it once, and the node may evict it from its disk. ADR 049 has the reasons.
//
//	application ── Add, Link ──► disk ──► the node's backup ──► evicted
//	     ▲                        │              │ or another node
//	     └─────── Read, Load ─────┴─── cache ◄───┘ whole, and verified
//
// An application declares a [Format] in its Kind, and gets a [Store] in its Env. The application and its
// snapshots implement [Lister]. The node does the rest (package node/tiering).
//
// # Invariants
//
//  1. The replicated state does not know where a file is. Each node decides that alone.
//  2. A state proves the Name of each of its files, and the Name proves the content. So a file may come from
//     anywhere, and the Store verifies it before anybody reads a byte of it. See also Format.Chained.
//  3. A file under its Name is complete, also after a power failure. The application adds a file before its
//     List names it.
//  4. Only the node removes files. A file is garbage once the application's List has Retired it, and no kept
//     snapshot names it.
//  5. A damaged file is replaced alone, and stays until then. A read that no source can serve fails with
//     ErrUnavailable, and stops nothing.
package filestore
