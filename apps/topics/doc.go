// Package topics keeps topics with the semantics of Apache Kafka on the shared log. Package kafka
// serves them to Kafka's clients, and package topicshttp over HTTP. docs/topics.md is the guide, and
// ADR 023 has the reasons.
//
// # Model
//
//	client ──► Request.Do(operations) ──► command in the log ──► Apply, on every node
//	                                                               │
//	           ┌───────────────────────────────────────────────────┤
//	           ▼                                                   ▼
//	segment files with the batches            the state in memory: topics, partitions, segments,
//	           │                              producers, transactions, groups and offsets.
//	           ▼                              Package viewdb stores each object as a pair.
//	client ◄── Partition.Read
//
// The log orders everything, so no node leads a partition or coordinates a group. Every node takes
// every request.
//
// # Invariants
//
//  1. A segment file has the producers' batches unchanged, except for the base offset and the leader
//     epoch, and the time under LogAppendTime. The segment's pair has their length and their hash. So
//     the digest covers every message, and replicas have equal files.
//  2. An operation has its whole effect or none. It pays the meter first, and no bytes of a command
//     make Apply fail. So the end of a transaction is atomic.
//  3. The state reaches the disk only after the files that it names, and a file is deleted only after
//     the stored state has dropped it (package viewdb).
//  4. Apply never decompresses. The accepting node inspects a batch. For compaction, one node reads
//     the segments and proposes their changes.
//  5. A node that lags catches up before it says that a topic, an offset or a member does not exist.
//  6. Sessions and transactions time out on the view.Clock, so they survive an outage and a change of
//     the engine. Retention follows the time of the entries.
//  7. Without clients, the only commands delete expired segments and finish compaction.
//
// # Files
//
//	command.go, codec.go             what is in the log
//	store.go, state.go               the state machine, its objects and their limits
//	topic.go, config.go              topics and their options
//	partition.go, files.go           segments and retention
//	produce.go, transaction.go       idempotent producers and transactions
//	group.go, offsets.go             consumer groups; heartbeat.go has the node's part
//	compaction.go, cleaner.go        compaction in Apply, and on the node that plans it
//	batch.go, compression.go         Kafka's message format
//	request.go, read.go              what the network interfaces call
//	source.go                        topics without a producer
//	work.go, tables.go, metrics.go   background work, SQL and metrics
package topics
