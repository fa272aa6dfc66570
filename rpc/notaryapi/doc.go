// Package notaryapi puts the notary on the JSON-RPC port: the namespace notary_, and the files of
// c2sp.org/tlog-tiles below /notary/. docs/json-rpc.md describes both.
//
// A call for a receipt has three steps:
//
//	find the subject, and prove it     with a slot of the server; after a miss, catch up and look again
//	wait for the block's mark          without a slot
//	wait for the signatures            without a slot
//
// # Invariants
//
//  1. A receipt that is already signed needs no quorum. "Not found" needs one, because this node may lag.
//  2. Evidence shows a client only what the methods of eth_ would show it.
//  3. The node verifies evidence before it serves it.
//  4. In a network without the application access, a public port publishes only the chain. So only local
//     clients may add or read statements there.
package notaryapi
