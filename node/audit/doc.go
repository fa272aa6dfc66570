// Package audit keeps a node's audit trail: who has written what, at which LSN, and with which outcome.
// docs/audit.md is the guide, and ADR 043 has the reasons.
//
// Each node derives its trail from the commands that it applies (apps.Kind.Audit). The trail is no part of
// the replicated state, of a snapshot or of a backup. Each application has a directory of numbered files,
// and a file is a sequence of frames (frame.go):
//
//	Apply ─► stream.Record ─► open frame ─ every second ─► file ─► Trail.Find, newest first
//
// # Invariants
//
//  1. A frame names a range of LSNs, and has all of the application's actions in that range. So each gap
//     shows as a range that no sound frame names, whether a snapshot, damage or the retention has caused it.
//  2. An entry that is applied again is not recorded again. A recovery gives LSNs to new entries; the
//     actions of the old entries stay, and are shown as abandoned.
//  3. Apply waits for the trail's disk only while rows come faster than it writes them, so a flood leaves no
//     gap. No error of the trail stops an application.
//  4. The node of an action comes from the record's signature and the entry's segment, never from a payload.
//  5. The limit of size takes rows only from the organisation whose nodes have signed the most bytes. The
//     other rows stay, inside a gap.
package audit
