// Package peer connects the nodes of one network. It decides who may connect, carries frames
// between the members of an ordering engine, and serves the log to nodes that follow it.
//
// # Model
//
//	this node                                              another node
//
//	engine of an epoch                                     engine of the same epoch
//	   │ Send                                                 ▲ deliver
//	   ▼                                                      │ is the epoch joined, the sender
//	queue, bounded                                            │ that member, and may it order?
//	   │ (full: dropped)                                      │
//	   ▼                                                      │
//	link ════════ one stream of frames, all epochs ═══════► guard
//
//	LogClient ═══ Log.Append, Read, Follow, Tail, … ══════► guard ───► Log (virtual.Log)
//	and Peers                                                          SnapshotSource
//
// The guard checks the rights of the caller's key, again after each change of the Roster. All
// connections use mutual TLS 1.3 and reach one listener. Both ends consult their Roster, which maps
// keys to rights. A reconfiguration or a new list of observers changes it.
//
// A Node listens and dials. It has one link to each other node of its epochs, except that two log
// servers have none. A link carries frames in one direction (stream.go), for all epochs. So two
// engines that run side by side during a switch share it. The log service has connections of its
// own, so that a bulk read does not delay a vote. It uses HTTP/2 and the Connect protocol, so gRPC
// clients can call it, and so can curl with the right certificate. peerpb/peer.proto defines the
// messages. A tunnel connects two replicas of an application, for nodes that may read (tunnel.go).
//
// # Identity
//
// A node is identified by its Ed25519 key. When it starts, it makes a certificate that carries the
// key through TLS. The certificate itself proves nothing: there is no authority and no expiry. Both
// ends check, before the first message:
//
//	the key        TLS 1.3's CertificateVerify proves it. A dialler accepts only the key of the
//	               member that it dials, a listener only keys that the Roster knows.
//	the version    Both certificates have the protocol version as their subject's serial number.
//	               Nodes of different versions refuse each other, and log both versions once. A
//	               node stops only if a quorum of the members refuses it (Peers.SegmentEnds).
//	the network    Both certificates contain it, and the dialler asks for it, in a name:
//	               <key>.<network id>.ledgerd, in base32.
//	TLS            1.3, without session tickets: each connection proves its key anew.
//
// Every other node is an unknown node and fails the handshake. When the Roster changes, a node closes
// the connections to and from keys that have lost all rights, and ends calls that the caller no
// longer has a right to.
//
// # Rights
//
//	member of the last segment     reads, appends, orders
//	former member                  reads; a member of the segment before the last also stays
//	                               connected to that segment's engine until it has ended
//	member of a prepared request   reads, and connects its engine to the others'
//	log server                     orders wherever a member would; reads the status and the segment list
//	                               of segments, but no entry, snapshot or tunnel; appends nothing
//	observer                       reads, appends (of the last segment, or View.Observers)
//	bootstrap node                 reads
//	banned node                    nothing, even if another line applies (Spec.Banned, which
//	                               administrators sign)
//
// A node that has not applied a Seal yet still uses the segment before. So a right ends on each
// node when that node learns of the change.
//
// # Invariants
//
//  1. A node exchanges no message with a node of another network, or with one whose key the
//     Roster does not know.
//  2. A frame reaches an engine only under four conditions. Its epoch identity (which binds
//     network, epoch, request and recovery count) is joined here. Its sender is the member of that
//     epoch with the connection's key. Its receiver is this node's member. The Roster lets the key
//     order in the epoch. The frame is not parsed before.
//  3. The size of a message is checked before the message is read. Nothing is compressed.
//  4. Send never blocks. At most MaxQueueBytes wait for one peer. Frames may be dropped, but one
//     connection never misdelivers, duplicates or reorders them.
//  5. After Channel.Close, nothing is delivered. After Node.Serve(nil), no call uses the log.
//     After Node.Close, nothing of the node runs.
//  6. An error of the other node's log satisfies errors.Is for the same sentinels here. A
//     LogClient's Append returns ErrUnknownFate whenever it may have sent a record without getting
//     an answer. It only ever repeats the same record.
//  7. The entries that a LogClient returns are dense and begin at the requested LSN. The caller
//     must verify their digests. Peers, however, returns only ends of segments and ready attestations
//     that carry valid signatures.
//  8. A record is forwarded over one hop at most, to a node that orders. An observing node does not
//     accept records from others.
//  9. A fetched snapshot is a file with the SHA-256 that a node offered. Its bytes may come from
//     several nodes.
//  10. A connection has at most one relay, and TLS runs from end to end. So invariants 1 and 2 hold
//     on a circuit too. A relay connects only two nodes of one epoch with crash faults, at an
//     address from that epoch's spec.
//  11. Each accepted connection counts for the gate until it has proved its key, and then for that
//     key's account (package budget). Each call and each tunnel is charged to the account. A call
//     beyond the budget waits, except that a large request gets ErrNotServing.
//  12. No answer and no message of frames is decoded that has more than maxFields fields, and no
//     error of more than maxErrorBytes. Requests have no lists.
//
// # Threats
//
// Raft trusts its members, and TLS proves only their identity: this package does not protect
// against a member that lies. Such a member can send any frame to an engine in its own name, claim
// any tail, serve any entries (a caller that knows a digest detects false ones), and append any
// record. It cannot speak for another member, or in an epoch of which it is not a member. A
// sentinel in a peer's error describes that peer's log, not this node's: ErrCorrupt from a peer is
// no reason to stop.
//
// A relay can drop or delay a circuit's bytes, and can attract circuits by false reports. It can
// neither read nor forge the bytes, so a log server that relays learns no application data. Nothing
// detects a relay that is slow on purpose, so epochs whose nodes may lie have no relays.
// Reports are not verified: a node can make Cuts name its own links falsely.
//
// An unknown node gets no further than the TLS handshake, whose time (DialTimeout) and number are
// bounded. A dialler greets in the first message of TLS (package floodguard, in the list of protocols).
// So the handshakes of known nodes never make way for unknown nodes' connections, not even for those
// from the same address. A client without a greeting, such as curl, is served too, but a flood may
// push it out. The names in a ClientHello are readable on the wire, so node keys and the network id
// are no secrets.
//
// A known node has a budget of connections, memory and work (meter.go). A new unary call is within
// the budget without further code, and a new stream sends through sendMetered. Frames are bounded
// in size, and are delayed only if their sender is a member of no joined epoch. The budget does not see
// the work of HTTP/2 itself, or the memory that an application uses for a tunnel.
//
// Two processes with the same key refuse each other, and log this.
//
// # Preparing the next segment
//
// Every node that may read may ask another node to prepare for an epoch. The request carries the
// signatures of the administrators, and the log verifies them; the caller needs no right of its
// own.
//
// The caller is a member of a segment, or an observer. From the preparation until the
// Seal, the members of the request may read and connect to each other (View.Prepared). So the signed
// request alone lets a new member catch up. A node never dials an unknown node, and returns
// consensus.ErrUnknownNode at once.
//
// # Coming back after a long time
//
// A node knows the other nodes from its own copy of the segment list. If that copy is old, the current
// members may be unknown nodes to the node. It then asks the members of the last segment that it knows.
// They still hold the log, and they recognise the node as a past member. Each Seal that the node
// applies tells it the next members.
//
// This fails if all members that the node knows have been turned off, or if it has only the
// genesis. Then it asks the nodes in its configuration (View.Bootstrap: keys with addresses). These
// nodes must know it too, as a past member or from their lists of observers. Their answers are
// verified like a member's: entries must continue the node's own segment list, and Seals must be signed.
//
// # What a partition does
//
// A node closes a connection when a ping is not answered (Options), and dials again after a pause.
// The pause doubles up to a second, with jitter. It ends early if the other node connects first.
// Frames that have waited longer than MaxQueueAge are dropped, because the engine has sent newer
// ones since.
//
// # Cut links
//
// Two nodes may lose each other while a third node reaches both. In an epoch with crash faults, the
// third node relays (relay.go, ADR 020):
//
//	report   Each node tells its peers which nodes it reaches directly, in its answers to pings.
//	         It sends the list only after a change.
//	cut      A link is cut after three ping intervals without an answer. The node keeps trying
//	         the direct connection.
//	relay    The node asks a peer that reports the far end for a circuit, and makes its usual TLS
//	         connection through it. Frames, new calls and new tunnels now take that way.
//	hang up  When the direct stream times out too, the node closes its direct calls and tunnels to
//	         the far end, so that their users dial again.
//	heal     The first direct answer brings the frames back. Open tunnels keep their way.
//
// No node reports a dead peer, so no circuit is tried for it. Observers have no links, and so no
// relays: they ask another member.
package peer
