// Package sim runs whole networks one event at a time, decided by one seed: three to five nodes and
// up to four log servers with their disks and clocks, the network between them, a backing store,
// clients, an operator, and a nemesis that breaks things. It tests the engines and the rules of a
// reconfiguration, which only rare orders of events can break.
//
// # Model
//
//	   clients            operator               nemesis
//	 append, read    reconfigure, recover,   crash, cut, wipe, hang,
//	      │              forge Seals          fill, set clocks, lie
//	      ▼                   ▼                      ▼
//	┌──────────────────────── node ────────────────────────┐      ┌─────────┐
//	│ append, tail, prepare, attempts (log.go)             │ ◄──► │ network │ ◄──► other nodes
//	│ Appending · Switcher · Attempt · Reporter     app    │      └─────────┘
//	│ leader.Driver per epoch    │ observer        (toy)   │      ┌──────┐
//	│ store.Store over pebble                          │ ◄──► │ host │
//	└───────────────┬──────────────────────────────────────┘      └──────┘
//	                ▼            every entry that a store takes, every answer that a client gets
//	     disk: what is synced, what is not  ─────────────────────────────────────────────► checker
//
// The world is a queue of events, ordered by a simulated clock. Each request of a step function in
// package virtual or an engine (a write, a batch to apply, a frame to send, an engine to open, a peer
// to ask) becomes an event at a time that the seed picks. The report of its completion is another
// event. Any node may crash between two events. A run has faults for some seconds of simulated
// time. Then all faults end, and the network must come to rest: all nodes with one tail and one
// segment list, every append answered, every attempt over. Then an append through each node must succeed.
//
// Each seed draws the rate of each kind of fault (mix), so some runs have many faults of one kind
// and none of another. It also draws each segment's engine: Raft, Paxos or the hosted engine. For
// Paxos it draws the log servers, the zones and all parameters. A seed gives the same run each time,
// to the byte of its trace.
//
// The backing store is a hostedtest.Memory. A leader.Call runs as a coroutine that is suspended
// during each request. So the arrival of each request and of each answer is an event of its own
// (host.go).
//
// # What is real
//
// Real are the Store on pebble, Replica and sequencer, the drivers of the three engines with
// their storage and frames, the engines' part in a recovery,
// Switcher, Attempt, Appending and Reporter, the encodings of messages between nodes, and all
// signatures. virtual.Log, leader.Runner and package observer run these with goroutines and channels.
// Here callbacks do the same, under the same names. (TestBubble in package raft runs the real ones
// with all their goroutines; there a seed decides the faults, but not every order of events.)
//
// Not simulated: package peer (connections, identities, rights, relays), package local, the admission
// to the first segment, how a log server verifies and stores the segment list, the transfer and
// confirmation of snapshots, the repair of single entries, and the drivers for real backing stores. CometBFT
// is not a step function. It has a simulation of its own, with all its goroutines:
// TestByzantineBubble of package comet.
//
// # Faults
//
//	crash       keeps the synced data, and of the rest all (the process was killed), nothing, or
//	            some blocks (the power failed); also in the middle of a write
//	wipe        the disk is lost. The node joins again with an empty log or by a snapshot. A log
//	            server returns with another key.
//	damage      after a crash, one place in a file of one node or of all is bad: a changed bit, or a
//	            lost, torn or misdirected write
//	ruin        a store is damaged beyond repair, and is reset. Often another node has lagged, and all
//	            nodes but these two are down for a while.
//	hang        writes take no effect for up to a minute. After 8 s the watchdog ends the process.
//	fsync       fails. The process must acknowledge nothing more; it ends, and starts again.
//	full disk   the same, and each start fails until there is room
//	clock       one wall clock jumps by up to a year, for some seconds
//	cut         the network is cut, in one direction or both. It also loses, doubles,
//	            delays and reorders messages.
//	trim        nodes drop entries that others still need. The others rejoin by a snapshot.
//	disaster    a quorum loses its disks. The operator recovers the log (log recover) from the
//	            survivors within reach; the others learn of it when they start.
//	Byzantine member        one member reports states that it does not have
//	stray       one application diverges. Its node must find out by the members' reports, and stop.
//	host        is away, for all nodes or for one. It loses and delays requests and answers, and
//	            stores a put after the writer's error or crash, also after a trim.
//	backup      a node returns with an old copy of its disk, within a hosted segment
//	lost host   the disaster of a hosted segment: the backing store loses its last frames or all, or is
//	            gone; some members lose their disks too. The recovery reads and fences the backing store.
//
// Unsynced data lies partly in pebble's buffers, and pebble's own goroutines write it at times that
// no seed decides. But right before an fsync, everything is written, and the caller waits. So a
// crash that keeps unsynced data happens there: in the current write, or in an extra one. Old
// write-ahead logs are not reused, but created anew.
//
// The nemesis wipes a disk only if the other nodes of the last segment may still order, apart from
// one disaster in a run. It sets only one clock wrong at a time, because nobody can tell the time
// if most clocks are wrong.
//
// After a backing store has lost frames, a member that does not know of them may fork the log. The
// checker knows one history. So the backing store stores that member's frame, but then answers only
// the members that know. These must neither apply the frame nor continue it.
//
// # Checks
//
//  1. One order: all stores hold equal entries at equal LSNs, in segments with equal bases. Each
//     digest follows from its predecessor's. A store holds whole groups, and no group
//     continues in the next segment.
//  2. Every record was appended by somebody, and none is in the log twice within the dedup window.
//     One run in five has a window of 16 to 128 entries.
//  3. An acknowledged record is at its LSN on the node that acknowledged it, and in the log at the
//     end. A record that is reported as surely not in the log is not there. No client's record is
//     refused as invalid.
//  4. Linearizability: some order of all appends and consistent reads, within their times, is that
//     of a single log (porcupine).
//  5. The segment list has only segments that enough administrators asked for, sealed while the request
//     was good. A forged Seal (unsigned, under-signed, signed by others, expired, for another epoch
//     or network, without attestations, with stale, future or contradicting ones, or from nodes that
//     cannot elect and write) seals nothing.
//  6. A node does not vote in an epoch with two disks, unless the epoch is hosted. A stored segment
//     list does not get shorter.
//  7. An attempt is complete only if enough of the next members hold what lies below the base.
//  8. The application has the same state on all nodes. After a crash it replays the entries that
//     its saved state lacks. After a recovery it goes back, if the recovery has removed entries
//     that it had applied.
//  9. The log's time is never more than two seconds ahead of the true time. It is behind only for a
//     moment after an outage, or while fewer clocks than a quorum are right. A backing store's clock is
//     always right, but a writer with a wrong clock may add a second of drift.
//  10. A recovery loses nothing that a reachable survivor holds. If the lost disks are too few for
//     all copies of a write, a recovery from all survivors loses nothing at all. Neither does a
//     recovery from a backing store that is well, and has not trimmed the survivors' next entries.
//  11. A node whose application has diverged stops, and no other node does.
//  12. While clients wait, and nodes that may order the last segment are up with disks and links that
//     work, the log does not stand still for five seconds, or 20 s where a network loses more than 5%
//     of the messages or applications lag. In a hosted segment, the backing store and the client's
//     member are enough.
//  13. The network comes to rest within a bound after the faults. No assertion of the code fails,
//     nor one of the raft library.
//  14. Each frame that a backing store stores continues the frame before, so a member that knows of
//     lost frames does not write. A backing store is trimmed only behind what a majority of several
//     members has synced. A segment gets one fence at most.
//
// The checks are tested too: TestPlanted plants a Fault in the simulation's own code, and the
// checks must find it.
package sim
