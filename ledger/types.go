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
	UnixMilli uint64 // never decreases; the header's timestamp is the whole seconds
}

// HeadEvent announces a new head, once per block, in chain order and without gaps. A development
// chain also returns to earlier blocks (Rewound), and announces idle blocks with the next one. Everything in it can already be queried. Receivers share its values and must not change
// them.
type HeadEvent struct {
	Block    *types.Block
	Receipts types.Receipts // in the order of the transactions, derived fields filled in
	Logs     []*types.Log   // in the order of their log index, derived fields filled in
	Position Position

	// Rewound means that a development chain has returned to Block. Later blocks no longer exist,
	// and only Block and Position are set.
	Rewound bool
}

// LogQuery selects event logs.
type LogQuery struct {
	From, To  uint64           // block numbers, inclusive; a To beyond the head means the head
	Addresses []common.Address // the log's emitter is one of these; empty: any
	Topics    [][]common.Hash  // topic i is in Topics[i]; an empty list matches any
	NoMore    bool             // the log has no topics beyond len(Topics)
	Limit     int              // largest number of logs; 0: no limit
	MaxBytes  int              // largest SizeOfLogs of a SearchLogs result; 0: no limit
	Omit      LogParts         // what the caller does not need, which makes a search faster
}

// LogParts is a set of the fields of a log that take time to read.
type LogParts uint8

// The parts of a log. Its position in the chain is always read.
const (
	LogContent LogParts = 1 << iota // Address, Topics and Data
	LogTxHash
	LogTime // BlockTimestamp
)

// logOverhead is the size of a log without topics and data, in bytes.
const logOverhead = 250

// SizeOfLogs returns the approximate size of logs in memory, in bytes. Their JSON is up to three
// times as large.
func SizeOfLogs(logs []*types.Log) (size int) {
	for _, l := range logs {
		size += logOverhead + len(l.Topics)*common.HashLength + len(l.Data)
	}
	return size
}

// TransactionState is the state of a transaction on the node that is asked.
type TransactionState int

const (
	TransactionUnknown  TransactionState = iota // never seen here, or forgotten
	TransactionPending                          // in the pool
	TransactionInFlight                         // handed to the log, outcome unknown
	TransactionIncluded                         // in a block
	TransactionDropped                          // left the pool without being included
)

// TransactionStatus is the answer of ledger_transactionStatus.
type TransactionStatus struct {
	State     TransactionState
	Reason    string      // why it was dropped, or what it waits for; else empty
	BlockHash common.Hash // of its block if included, else zero
}
