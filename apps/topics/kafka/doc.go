// Package kafka serves topics to the clients of Apache Kafka, by the protocol of Kafka 4.1
// (https://kafka.apache.org/protocol). Package kmsg of franz-go encodes the messages. apis.go lists
// the requests and their versions, and layout.go checks a request before kmsg decodes it.
//
//	socket ──► reader ──► frames ──► handler ──► topics.Request ──► answer ──► socket
//	           reads a few           one at a time, in their order; Produce
//	           frames ahead          requests that wait share one command
//
// # Invariants
//
//  1. A connection has at most one command in flight, because the dispatcher may reorder records. This
//     keeps the order of a producer's batches.
//  2. A non-Kafka error or the loss of the quorum closes the connection. Every client then retries
//     in order, at any node.
//  3. A client without any right to topics gets only the versions and the login.
//  4. A request reserves memory before the frame, the items and the response grow (port.Reservation).
package kafka
