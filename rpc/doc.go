// Package rpc serves the ledger to Ethereum's tools: it adds the standard methods, subscriptions,
// filters and the feed to a server of package jsonrpc. It has no rules of its own. The packages
// ledger and vm decide what a transaction may do. Their errors reach the client with unchanged
// text, because tools match it.
//
//	jsonrpc.Server ─┬─► namespaces ─────────────────────────┬─► Backend
//	      ▲         └─► /feed, /feed/sse (package feed) ────┘      │
//	      │                                                        │ heads, transactions
//	      └── bounded queue ◄── one dispatcher (hub) ◄── bounded intake
//
// Other packages add further methods to the same server. This package imports none of the first three.
//
//	trace     tracers: trace_, and the debug_ methods that execute blocks again
//	explorer  lists, search and the registry of contracts: ots_, and most of ledger_
//	dev       the methods of Anvil and Hardhat; it changes this package's behaviour through Mode
//	logapi    log_, which also works without a chain
//
// The methods read the chain through package query, and use the JSON forms of package ethjson.
//
// A namespace is one or more receiver types whose exported methods are the RPC methods. Each
// receiver embeds *node, which holds the shared fields and has no exported methods. A new exported
// method is a new RPC method. A file with methods is named after their namespace.
//
// The chain never reorganises, so latest, safe and finalized all mean the head. earliest is block
// 0. "pending" is the block that would follow if it were ordered now. It has the open block's state and
// lists no transactions, since only the log decides which come next, but it has the next block's
// number, time and fees. Calls on "pending" run in that block, and so do estimates on the head. A
// pending nonce includes the pool. In a network, a call first fetches what it needs from the other
// nodes (catchup.go).
//
// Invariants, which the packages trace, explorer and dev keep too:
//
//  1. Everything announced (newHeads, logs, receipts, filters) can already be queried.
//     Announcements come in chain order, each exactly once. Heads that the intake had to drop are
//     read from the store.
//  2. No client makes the ledger wait. Every queue has a bound. A subscriber with a full queue
//     loses its connection with a reason (close code 1013) and is counted, so it never misses an
//     announcement silently. Pending transactions are the exception: they are only hints, and their
//     intake drops the oldest.
//  3. A block has the same JSON form in all methods and subscriptions. So have transactions,
//     receipts and logs (package ethjson).
//  4. An unknown object is null, not an error. Invalid arguments are -32602.
//  5. Only this package and the packages below its directory assign error codes, except the code of
//     vm.RevertError. The texts of the ledger's errors stay unchanged.
//  6. A panic in a method is a -32603 for that request. The node keeps running.
//  7. The cost of each request is bounded: gas, time, logs, traces. Expensive requests share a few
//     slots (query.Chain.Acquire), so that they cannot starve cheap ones. Package jsonrpc bounds the
//     rest.
package rpc
