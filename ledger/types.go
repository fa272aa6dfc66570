package ledger

import (
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
)

// Position is the place of a block in the shared log: the LSN, epoch and time of the block's last
// entry. The position is in the header's extraData, so the block hash covers it.
type Position struct {
	LSN       consensus.LSN
	Epoch     consensus.Epoch
	UnixMilli uint64 // never decreases; the header's timestamp is the whole seconds, or less if Span is not 0

	// Span is the number of entries for which the block has been open. Its parentBeaconBlockRoot, its prevRandao
	// and its parameters belong to the entry at LSN - Span.
	Span consensus.LSN
}

// HeadEvent announces a new head, once per block, in chain order and without gaps. A development
// chain also returns to earlier blocks (Rewound), and announces idle blocks with the next one.
// Everything in it can already be queried. Receivers share its values and must not change them.
type HeadEvent struct {
	Block    *types.Block
	Receipts types.Receipts // in the order of the transactions, derived fields filled in
	Logs     []*types.Log   // in the order of their log index, derived fields filled in
	Position Position

	// Rewound means that a development chain has returned to Block. Later blocks no longer exist,
	// and only Block and Position are set.
	Rewound bool
}

// TransactionState is the state of a transaction on the node that is asked.
type TransactionState int

const (
	TransactionUnknown  TransactionState = iota // never seen here, or forgotten
	TransactionPending                          // in the pool
	TransactionInFlight                         // handed to the log, or in the open block
	TransactionIncluded                         // in a block
	TransactionDropped                          // left the pool without being included
)

// TransactionStatus is the answer of ledger_transactionStatus.
type TransactionStatus struct {
	State     TransactionState
	Reason    string      // why it was dropped, or what it waits for; else empty
	BlockHash common.Hash // of its block if included, else zero
}
