// Package query reads the chain for a JSON-RPC request. It is the common base of the packages rpc,
// trace, explorer and dev. A Chain resolves the block that a client names, opens the state after it,
// searches logs, and hands out the slots for expensive requests.
//
// Invariants:
//
//  1. A block reference has the same meaning, and the same errors, in every method. Package rpc
//     defines the tags.
//  2. A search that would lack results, because the node has no older transactions or because it
//     reaches a limit, returns an error. Only SomeLogs returns a part, and it says where the part ends.
package query
