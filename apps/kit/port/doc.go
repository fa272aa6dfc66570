// Package port has what an application needs to serve a protocol of its own: the Port at which its
// clients connect, and the Memory that the requests on all ports of a node share.
//
// The node opens the Port, and enforces its settings for TLS and for the number of connections. The
// application opens a Reservation for each request or connection, and reserves bytes before it
// allocates them. So no client can exhaust the node's memory. Package rpc/listen implements Port.
package port
