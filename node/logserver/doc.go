// Package logserver runs a log server: a process without applications that stores an engine's slots
// (engine.Kind.Serve). It has no copy of the log, so it learns the segments from the
// members.
//
// A part is the server's role in one segment. Each part has its own area in the store, named by the
// segment's identity.
//
//	            Prepare, or a segment          the members have             enough members hold
//	            names this server              left the segment             the segment's entries
//	unknown ──────────────────────► connected ─────────────────► offline ─────────────────────► removed
//
// The part of a request that was never sealed has no slots, and is removed when another segment has
// taken its epoch.
//
// Invariants:
//
//  1. A key votes with one store only. The store holds the public key, and is made before the key
//     gets the name server.key. A server whose store is missing, empty or incomplete does not start.
//     Only store.Reset may replace the store, because the new one has a fence.
//  2. Each segment in its history is authorised by the administrators of the segment before it. A
//     recovery never replaces a segment that the server knows to be final: see "Recoveries of
//     finished segments" in package consensus.
//  3. A part is stored before it is connected. So a server remembers every segment in which it may
//     have voted.
//  4. Slots are removed only when the members of the last segment store their entries as often as
//     that segment stores a write. With fewer members than copies, they stay.
//  5. A removed part is never opened again, because it has forgotten its votes.
//  6. The slots of a recovered segment stay while the recovery can be repeated. They stay for good if
//     the recovery has gone on without this server, because they may be the only copies of writes.
//
// # Store
//
// The server's own state is the area of epoch 0 in a store.Store:
//
//	'k'            version = 2 | public key 32
//	'n'            number of writes 8; the file `synced-server` is its store.SyncMarker
//	'z' epoch 8    the segment's end
//	'p' identity   segment of a part, as it was requested
//	'r' identity   empty: the part was removed
package logserver
