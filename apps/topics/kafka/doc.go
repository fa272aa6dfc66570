// Package kafka serves topics to the clients of Apache Kafka, by the protocol of Kafka 4.1
// (https://kafka.apache.org/protocol). Package kmsg of franz-go encodes the messages. apis.go lists
// the requests and their versions.
//
//	socket ──► reader ──► frames ──► handler ──► topics.Request ──► answer ──► socket
//	           reads a few           one at a time, in their order; Produce
//	           frames ahead          requests that wait share one command
//
// # Invariants
//
//  1. A connection has at most one command in the log at a time. The host may reorder records, so this
//     keeps the order of a producer's batches.
//  2. An error that is not Kafka's closes the connection, and so does the loss of the quorum. Every
//     client then retries in order, at this node or at another.
//  3. A client without any right to topics gets only the versions and the login.
//  4. A request reserves memory before its frame, its items and its answer grow (view.Account).
package kafka
