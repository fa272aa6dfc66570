// Package virtual joins a list of segments to the one log that applications use (the VirtualLog of
// Delos, OSDI '20). A Log runs the engine of the last segment, repeats appends until their fate is
// known, carries out reconfigurations, and compares this node's history with the members'.
//
// Package consensus has the model, the formats, the errors and the numbered invariants that the
// comments here cite. Engines and applications do not import this package.
//
// The decisions are step functions without clock, goroutines or I/O: Switcher, Attempt, Reporter
// and Appending. A Log drives them in a node, and package sim in a simulation.
//
// # Reconfiguration
//
// Log.Reconfigure ends the last segment and begins the next. It runs on any node, and takes
// a Request signed by enough administrators of the last segment (Spec.Threshold). These are its
// steps, and what a crash after each of them leaves:
//
//	1 prepare    Each next member learns from a quorum that the epoch has not begun, and catches up.
//	             It connects to the other next members, at their addresses of the next epoch. Its
//	             disk may vote. It signs a Ready: its log and its application's state at one
//	             LSN, the same LSN for all members, and the nodes that it is connected to. A log
//	             server only connects to the members, and signs whom it reaches (Connect).
//	             After a crash: nothing has changed, except that the disk may still vote, which
//	             is harmless if the epoch never comes.
//	2 seal       The Seal is appended. It holds the request, the signatures, and the attestations of
//	             nodes that reach each other, and can elect and write (Spec.MayBegin). Without such
//	             nodes nothing is sealed (ErrUnreachable). The first valid Seal wins. The record's
//	             key is made of the request, so any node may append the Seal again.
//	             After a crash: either nothing has changed, or the segment has ended on every
//	             replica that reaches the Seal.
//	3 base       Each member that has applied the Seal opens the next engine, which orders the SegmentStart
//	             first. A replica whose log differs from the SegmentStart stops (ErrDiverged). The new
//	             segment then orders records ("switched").
//	4 complete   Enough of the next members are known to have stored the Seal, and so everything
//	             before it (Spec.HoldsHistory).
//
// An Attempt performs these steps as a step function. A second Attempt for the same request, on any
// node, continues where the first one stopped.
//
// On each node, the Switcher decides what serves the last segment: the engine, or the observer
// (Options.Observe). A sealed engine keeps running until all its members have reported the Seal, or
// for 30 s. Unless a member has just ordered the previous segment, it asks its peers whether the
// segment has ended (SegmentEnd) before it starts the engine. It asks again while the engine finds
// no leader. If the segment has ended, the member follows the log service up to the Seal instead. A
// Seal reported by a peer must verify as the next entry of this node's log, or lie after it. The
// entries up to the Seal are verified against its digest when they arrive.
//
// The network can still fail between the attestations and the new segment's first item. Then the
// segment does not begin. After Options.BeginTimeout, every member and observer reports this, with
// the addresses that cannot be reached. The segment begins as soon as a quorum of its members reach
// each other. A Recovery abandons it.
//
// # New disks
//
// A member that lost its disk does not know its earlier votes, so it must not vote with a new disk.
// Before a later segment, a quorum confirms during the preparation that the segment has not begun.
// The first segment has no preparation. Its members ask each other instead (admission.go). Each log
// store has a random name, its Disk.
//
//	member with a new disk D                each other member
//
//	question D         ───────────────►     Have I stored another disk of this member?
//	w others say no?   ◄───────────────
//	bind D             ───────────────►     Store and sync the name D for this member,
//	                                        unless another name is stored.
//	w others have?     ◄───────────────
//	vote
//	bind D             ───────────────►     Members that were away do the same when they return.
//
// Let n be the number of members, f how many of them may lie, and w = ⌊(n-1+f)/2⌋ + 1. So w is
// ⌊(n-1)/2⌋ + 1 where members only crash, and 2f+1 of n = 3f+1 members of which f may lie.
//
// Log servers answer like members, and count in n. So a single member with servers cannot vote
// again with an empty disk. A server needs no admission itself, because its key is lost with its
// disk.
//
// At most one disk of a member ever votes in the first segment. Before the first vote with D, w of
// the n-1 others have stored D. A second disk E would need w others that store E. The two sets
// share at least 2w-(n-1) > f members. At least one of these is honest, and stores only one name.
//
// A member that answers must remember the whole segment. A member that lost its own disk has
// forgotten the segment. But its answers count until another member knows its old disk and refuses
// the new one. So an admitted member keeps asking until all others have stored its disk.
// After that, a second disk could be admitted only if w of the others lost their disks together
// with this member.
//
// A question stores nothing. So until enough members are up for the network to begin, a member's
// disk can be made anew without harm. Only a disk that `init` has marked as new is admitted
// (Store.MarkNew), so that a volume which is not mounted does not begin an empty log. A member
// without others votes by the word of `init` alone (Store.AllowVoting).
package virtual
