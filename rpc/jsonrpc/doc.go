// Package jsonrpc is a server and a small client of JSON-RPC 2.0. The server speaks HTTP and
// websocket on one port, with batches, notifications and subscriptions. Other packages register the
// methods. For every request, valid or not, the server answers like go-ethereum's server, because
// clients match its codes and texts. The tests compare the two.
//
//	port (package listen): TLS, connection limits, Host, Origin
//	   ├── /healthz, /readyz, /session
//	   ├── files (Handle "/")
//	   └── token or session ─┬── other paths (Handle)
//	                         ├── POST / ─────┬─► parse ─► Hook ─► method ─► answer
//	                         └── websocket ──┘                      └─► Subscription
//
// An HTTP request runs on the goroutine of its connection, and the messages of a websocket run
// concurrently. The calls of a batch run one after the other.
//
// Invariants:
//
//  1. A message gets at most one answer. A subscription's first notification follows the answer
//     with the subscription's id.
//  2. A panic in a method is a -32603 for that call. The server keeps running.
//  3. The cost of a request is bounded: its bytes, its calls, its time and the size of its answer.
//     So is the work in progress: HTTP requests, unanswered messages of a websocket, subscriptions
//     and heavy calls. Each request and each subscription has a port.Reservation for its memory.
//  4. The context of a call ends when the client disconnects.
//  5. If a secret is set, clients without a token or a session get only the files and the node's
//     health. A session is only good for pages of the node's own origin.
package jsonrpc
