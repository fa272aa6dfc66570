// Package topicsources has the topics without a producer. Applications import neither the ledger
// nor each other, so this service reads them for package topics. It stores nothing, and does no
// work while nobody reads.
//
//	topic               offset                    key               value
//	chain.blocks        block                     block hash        as eth_getBlockByNumber
//	chain.transactions  block × 2²⁴ + index       sender            as eth_getTransactionByHash
//	chain.logs          block × 2²⁴ + log index   contract address  as eth_getLogs
//	events.NAME         block × 2²⁴ + log index   contract address  a row of SQL's events.NAME
//	changes.kv          revision × 2²⁴ + index    key               Debezium's envelope
//
// Invariants:
//
//  1. An offset depends only on the message's place in its source, so it is the same on all nodes.
//  2. The end of a topic is the last message's offset + 1, because consumers must reach the end.
//  3. A client may read a topic only if it may read all of the topic's data through another port.
//  4. A source that cannot answer now returns an error after which Kafka's clients try again. It does
//     not return kerr.OffsetOutOfRange then, because consumers would jump.
package topicsources
