package chainproof

import (
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
)

// Facts are what evidence has proven. At most one of Transaction and Account is set.
type Facts struct {
	Block       Block        `json:"block"`
	Transaction *Transaction `json:"transaction,omitempty"`
	Account     *Account     `json:"account,omitempty"`
}

// A Block is the marked block or one of its ancestors.
type Block struct {
	Number    uint64      `json:"number"`
	Hash      common.Hash `json:"hash"`
	Time      time.Time   `json:"time"` // in UTC
	StateRoot common.Hash `json:"stateRoot"`
}

// A Transaction is a transaction of the block, with its outcome. It lacks the gas that it has used, because
// only the receipt of the previous transaction would prove that.
type Transaction struct {
	Hash      common.Hash     `json:"hash"`
	Index     uint32          `json:"index"`
	From      common.Address  `json:"from"`  // recovered from the signature
	To        *common.Address `json:"to"`    // nil: it creates a contract
	Value     *hexutil.Big    `json:"value"` // wei; transferred only if Succeeded
	Nonce     uint64          `json:"nonce"`
	Input     hexutil.Bytes   `json:"input"`
	Succeeded bool            `json:"succeeded"`
	Created   *common.Address `json:"createdContract,omitempty"` // set if To is nil and Succeeded
	Events    []Event         `json:"events"`
}

// An Event is an EVM log of a transaction.
type Event struct {
	Address common.Address `json:"address"`
	Topics  []common.Hash  `json:"topics"`
	Data    hexutil.Bytes  `json:"data"`
}

// An Account is the state of an address after the block. An absent account has only zeros.
type Account struct {
	Address  common.Address `json:"address"`
	Exists   bool           `json:"exists"`
	Balance  *hexutil.Big   `json:"balance"` // wei
	Nonce    uint64         `json:"nonce"`
	CodeHash common.Hash    `json:"codeHash"`
	Slots    []Slot         `json:"slots"` // by ascending key
}

// A Slot is a word of an account's storage.
type Slot struct {
	Key   common.Hash `json:"key"`
	Value common.Hash `json:"value"`
}
