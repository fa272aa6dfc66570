// Package fork reads another chain, so that a development chain can continue it.
//
//	state of the development chain            requests about earlier blocks
//	        │ what it has not set itself              │
//	        ▼                                         ▼
//	      Chain: memory ─► pebble ─► JSON-RPC of the other chain (the upstream)
//
// A Chain is the other chain up to a block. The hash of the block identifies it, and is part of each
// question (EIP-1898). So an upstream that has another chain, or that has dropped the block, gives
// an error and never another value.
//
// Invariants:
//
//  1. An account or slot that was read once never changes, because it is stored before it is
//     returned. The ledger calls Sync before it orders a transaction and before it stores a block. So
//     a replay of the log reads the same values, and needs no upstream for them.
//  2. If the upstream does not answer, the error is ErrUpstream. There are no default values.
package fork
