// Package topics keeps topics with the semantics of Apache Kafka on the shared log. Package kafka
// serves Kafka's clients, and package topicshttp serves HTTP. See docs/topics.md and ADR 023.
//
// # Model
//
//	client ──► Request.Do(operations) ──► command in the log ──► Apply, on every node
//	                                                               │
//	           ┌───────────────────────────────────────────────────┤
//	           ▼                                                   ▼
//	segment files with the batches            the state in memory: topics, partitions, segments,
//	           │                              producers, transactions, groups and offsets.
//	           ▼                              Package diskstate stores each object as a pair.
//	client ◄── Partition.Read
//
// The log orders everything, so any node takes any request. No node leads a partition or a group.
//
// # Invariants
//
//  1. A segment file has the producers' batches unchanged, except for the base offset, the leader
//     epoch, and the timestamp under LogAppendTime. The segment's pair has the file's length and
//     hash. So the digest covers every message, and replicas have equal files.
//  2. An operation, such as the end of a transaction, is atomic: the meter is charged first. No
//     bytes of a command make Apply fail.
//  3. The state reaches the disk only after the files named in the state. A file is deleted only
//     after the stored state has dropped the file (package diskstate).
//  4. Apply never decompresses. The accepting node inspects a batch. For compaction, a single node
//     reads the segments and proposes the edits.
//  5. A lagging node catches up before reporting an unknown topic, offset or member, or an unavailable file.
//  6. Sessions and transactions time out on the apps.Clock, and so survive an outage and a change
//     of the engine. Retention follows the time of the entries.
//  7. Without clients, the only commands delete expired segments, close idle ones and finish compaction.
//  8. No offset, window or transactional id goes before its retention time, except a window that its
//     transaction has fenced. A client gets room only from its own dead objects.
//  9. In a group with the protocol "consumer", a partition has at most one owner, whatever the
//     nodes propose. Assignors and patterns run only on the node that takes a heartbeat.
//  10. The state says which segments are closed, but not where a node has them (package filestore). Apply reads
//     only segments of compacted topics, and these topics were never remote.
//
// # Files
//
//	command.go, codec.go             what is in the log
//	store.go, state.go               the state machine and its objects
//	limits.go                        parameters, and how dead producers make room
//	topic.go, config.go              topics and their options
//	partition.go, files.go           segments and retention
//	tiers.go                         when segments close, and remote topics
//	produce.go, transaction.go       idempotent producers and transactions
//	part.go                          messages as a part of an atomic commit
//	group.go, offsets.go             consumer groups; heartbeat.go has the node's part
//	consumer.go, coordinator.go      the group protocol of KIP-848 in Apply, and on the node
//	compaction.go, cleaner.go        compaction in Apply, and on the node that plans it
//	batch.go, compression.go         Kafka's message format
//	request.go, read.go              what the network interfaces call
//	policy.go                        what an organisation's nodes may do
//	shares.go                        whose share of the quota a segment counts for
//	source.go                        topics without a producer
//	work.go, tables.go, metrics.go   background work, SQL and metrics
package topics
