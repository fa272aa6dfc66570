// Package etcd is the network interface of the key-value store: etcd's v3 API, as gRPC and as JSON,
// on one port.
//
// Errors have etcd's codes and texts, because clients compare them. The calls that change the
// members of an etcd cluster, or its leader, fail. Their errors name the ledgerd command to use.
// docs/kv.md lists the other differences.
//
// A write is a command in the log. A read waits until this node has applied what was acknowledged
// before it, unless it is serializable: then it may be old, and needs no quorum.
//
// # Files
//
//	app.go           the application as a node sees it
//	conn.go          what gRPC learns about a connection
//	server.go        what all services need: proposals, users, headers
//	access.go        the right that each method needs; ticket.go for logins with a password
//	errors.go        etcd's errors
//	keys.go, watch.go, leases.go, users.go, cluster.go, maintenance.go    the services
//	locks.go         locks and elections, on the services above
//	interceptor.go   clients that need a leader
//	limits.go        streams and watches of each client
//	memory.go        reservations for ranges and answers; intake.go for incomplete requests
//	feed.go          new revisions for the watches
//	history.go       watches that are far behind
//	metrics.go       under etcd's names
//	import.go        snapshots of etcd
//	observer.go      logins at a node that only reads
//	announce.go      where clients reach this node
//	gateway.go       the gRPC server, and JSON over HTTP
package etcd
