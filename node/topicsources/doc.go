// Package topicsources has the topics without a producer. Applications import neither the ledger
// nor each other, so this service reads the data for package topics. The service stores nothing,
// and is idle without readers.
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
//  1. An offset depends only on the message's place in the source, and so is equal on all nodes.
//  2. The end of a topic is the last message's offset + 1, because consumers must reach the end.
//  3. A client may read a topic only with the right to read all its data through a different port.
//  4. An unavailable source returns a retriable error. The error is never kerr.OffsetOutOfRange,
//     because consumers would reset their offsets.
package topicsources
