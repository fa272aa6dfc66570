// Package listen is the front of all ports for clients: address, TLS, limits, and the checks of
// Host and Origin. It knows no protocol above HTTP.
//
// A connection is in one of three states:
//
//	accept ──► unauthenticated ── Hold ──► held ◄── Hold, Release ──► idle
//
// An unauthenticated connection has neither logged in nor sent a request; the metrics label it
// "stranger". Unauthenticated and established connections (held or idle) are counted apart. Each count
// has a limit for the client, for the port and for the process. At a limit, the port evicts the oldest
// unauthenticated or idle connection of the client that has the most.
//
// Invariants:
//
//  1. A new connection evicts only unauthenticated ones, and is never refused. So silent connections
//     neither shut out a new client nor disturb an established one.
//  2. A held connection is never evicted. An HTTP request holds it only after its body has arrived.
//  3. All ports of a Front together use at most 5/8 of the process's file descriptors. They leave
//     512 to the rest of the process, or 3/4 if that is less.
//  4. A port accepts connections until it is closed, whatever errors the system reports.
//  5. An HTTP request has a port.Reservation. Its body and its answer are reserved there, and all ports
//     share one port.Memory.
//  6. Only a proxy of Options.Proxies can name a client's address, and never a loopback address, because
//     an open network gives all rights to those.
//  7. A connection counts for the named client that has logged in on it last. Beyond that client's share,
//     a login evicts one of the client's idle connections, or fails.
package listen
