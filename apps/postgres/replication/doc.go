// Package replication has the parts with which PostgreSQL's own replication follows the writer.
//
// A logical slot is a file on one server, and is not in the WAL. So the writer's node appends the
// slots' files to the shared log whenever they change, and the next writer's node gives them to its
// server, with the WAL that they need. Neon does the like within the server. ADR 047 has the reasons.
//
//	pg_replslot ── Read ──► Set ── the shared log ──► the next writer's pg_replslot    slots.go
//	                         │ catalog_xmin                                            mappings.go
//	                         ▼
//	Standbys ─── xmin ───► Guard ──► a physical slot, which holds VACUUM back          guard.go
//	    └─── replayed ───► commits with remote_apply                                   standbys.go
//
//	the server ──► Gate ──► a consumer of changes                                      gate.go
//
// # Invariants
//
//  1. A consumer gets bytes only after the log has the WAL and the slots that the server had when it
//     sent them.
//  2. The log gets a Set only after the WAL that its slots have read.
//  3. A slot in the log is older than the server's. The Guard keeps the rows of the catalogue that it
//     needs, from before the Set is appended and from before each promotion.
//  4. A slot that cannot go on keeps its name as a physical slot without WAL. So its consumer gets an
//     error, and cannot make a new slot and miss the changes in between.
package replication
