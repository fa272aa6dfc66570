// Package server is the network interface of the ZooKeeper tree: the client protocol of Apache
// ZooKeeper 3.9, over TCP or TLS, and its four-letter words.
//
// One goroutine serves a connection. It answers reads from the tree in memory. Writes that the
// client has sent one after the other become one command in the log, and the next request waits for
// their answers. So the requests of a session take effect and are answered in their order.
//
// # Files
//
//	app.go         the application as a node sees it
//	server.go      connections, and the heartbeat that keeps their sessions
//	conn.go        one connection
//	handshake.go   sessions: new ones, and those that come from another connection
//	promise.go     sessions of clients that have yet to log in
//	login.go       who the client is, and its rights; sasl.go for DIGEST-MD5
//	observer.go    sessions at a node that only reads
//	requests.go    requests that go through the log
//	reads.go       requests that this node answers by itself
//	watches.go     requests about watches, and their memory
//	events.go      the order of events and answers
//	stream.go      frames from and to a client
//	words.go       four-letter words; lists.go for those that show paths
//	admin.go       the commands of ZooKeeper's admin server, over HTTP
//	stats.go       numbers for monitoring
//	ensemble.go    the leader, its followers, and /zookeeper/config
package server
