// Package floodguard keeps unauthenticated connections from competing with known nodes for connections.
//
// # Model
//
// A listener that serves known keys only has to read from a connection before it can tell whose it
// is. Until then the connection is anonymous, and whoever reaches the port can open any number of them.
//
//	accept ─► anonymous ──── greeting of a known key ───► greeted ──── handshake ended ───► done
//	          MaxAnonymous in all                          MaxGreeted for each key
//	          MaxPerAddress from one address               one too many closes the oldest of that key
//	          one too many closes an older one
//
// A dialler sends a greeting, which is its key and a signature, with the first bytes of the
// connection. So a known node is anonymous for the time that its first packet needs after the
// kernel has accepted the connection, however slow the rest of the handshake is. The greeting only
// decides which connections make way for others. It does not replace the handshake, which proves
// the key again.
//
// A process with fewer than 8,192 file descriptors has a lower MaxAnonymous (New).
//
// # Invariants
//
//  1. A listener never waits for an anonymous connection before it accepts the next one.
//  2. A greeted connection is closed by the guard only if the same key opens MaxGreeted newer ones.
//  3. An anonymous connection makes way only if no other address has more anonymous connections
//     than its own. So it takes MaxAnonymous addresses to push out a client that has opened one
//     connection.
//
// # Greeting
//
//	key 32 | signature 64
//	  signed    "ledgerd/greet/1" 0x00 | realm 32 | key of the node that is dialled 32       (ed25519, the dialler's node key)
//
// The realm is what both sides are members of: the network id, or the identity of an epoch. A
// greeting has no nonce. Whoever can read the traffic between two nodes can repeat it, and compete
// with the handshakes of that one key at that one node. The same attacker can reset their
// connections anyway, because it sees the sequence numbers.
package floodguard
