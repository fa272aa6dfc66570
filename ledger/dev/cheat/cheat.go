// Package cheat encodes the commands that only a development chain obeys: to make a block, to set
// the clock or an account, to take a snapshot, and to return to it. A command is a record of the
// shared log, like a batch of transactions (package batch). So a node that replays the log gets
// the same chain.
//
// A payload is the byte 0x02, which no batch begins with, and the JSON of a Command.
package cheat

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/vm"
)

const version byte = 0x02

// MaxTxBytes is the size of the largest transaction that fits into a command.
const MaxTxBytes = vm.MaxTxBytes

// A Command has one of these fields.
type Command struct {
	Mine     *Mine                      `json:"mine,omitempty"`
	Change   *Settings                  `json:"change,omitempty"`
	Set      map[common.Address]Account `json:"set,omitempty"`
	Snapshot bool                       `json:"snapshot,omitempty"`
	Revert   *uint64                    `json:"revert,omitempty"`   // to a snapshot, which is then gone
	RollBack *uint64                    `json:"rollBack,omitempty"` // to a block
	Reset    bool                       `json:"reset,omitempty"`    // to the genesis
	Fork     *Fork                      `json:"fork,omitempty"`
	Load     []Block                    `json:"load,omitempty"` // ascending
}

// A Manner is the program that a development chain imitates where the two differ.
type Manner string

// The manners. A new chain has Anvil's.
const (
	Anvil   Manner = "anvil"
	Hardhat Manner = "hardhat"
)

// A Block is a block of a state file. A chain without blocks of its own stores such blocks, and does
// not execute them.
type Block struct {
	Block    []byte `json:"block"`    // RLP
	Receipts []byte `json:"receipts"` // RLP, as go-ethereum stores them
}

// Fork returns to the genesis, and then continues another chain after one of its blocks.
type Fork struct {
	Header  hexutil.Bytes `json:"header"` // of that block, as RLP
	BaseFee *hexutil.Big  `json:"baseFee"`
	// Accounts are the genesis accounts that differ on the other chain.
	Accounts map[common.Address]Account `json:"accounts,omitempty"`
}

// Block returns the header of the other chain's last block.
func (f *Fork) Block() (*types.Header, error) {
	h := new(types.Header)
	if err := rlp.DecodeBytes(f.Header, h); err != nil || f.BaseFee == nil {
		return nil, fmt.Errorf("command of a development chain: fork: %w", errors.Join(err, errors.New("it has no header or base fee")))
	}
	return h, nil
}

// Mine makes blocks. Only the first one has transactions, and most of the others are idle (package
// dev).
type Mine struct {
	Blocks       uint64   `json:"blocks,omitempty"` // 0: one
	Later        uint64   `json:"later,omitempty"`  // seconds by which the clock is advanced before each block
	Time         uint64   `json:"time,omitempty"`   // of the first block, seconds since 1970; 0: by the clock
	Step         uint64   `json:"step,omitempty"`   // seconds from each block to the next one; 0: by the clock
	Transactions [][]byte `json:"transactions,omitempty"`
}

// Settings are changes of what the next blocks have in common. A nil field changes nothing.
type Settings struct {
	Manner  *Manner `json:"manner,omitempty"`
	ChainID *uint64 `json:"chainId,omitempty"`

	Later      uint64       `json:"later,omitempty"`      // seconds by which the clock is advanced
	Clock      *uint64      `json:"clock,omitempty"`      // seconds since 1970
	NotBefore  uint64       `json:"notBefore,omitempty"`  // the clock is advanced to this time, if it is earlier
	NextTime   *uint64      `json:"nextTime,omitempty"`   // of the next block
	Interval   *uint64      `json:"interval,omitempty"`   // seconds between two blocks, whatever the clock says; 0: by the clock
	PrevRandao *common.Hash `json:"prevRandao,omitempty"` // of the next block

	GasLimit *uint64         `json:"gasLimit,omitempty"`
	BaseFee  *hexutil.Big    `json:"baseFee,omitempty"` // wei
	Coinbase *common.Address `json:"coinbase,omitempty"`

	// Without Automine, transactions wait for a Mine. MineEvery is the time between two of them
	// that the node orders by itself, in milliseconds; 0: none. Each such time is longer by a random
	// part of Jitter, which is set together with MineEvery.
	Automine  *bool   `json:"automine,omitempty"`
	MineEvery *uint64 `json:"mineEvery,omitempty"`
	Jitter    uint64  `json:"jitter,omitempty"`
	// ByArrival orders waiting transactions by their arrival, not by their fees. MaxTransactions
	// bounds the blocks of Automine; 0: no bound.
	ByArrival       *bool   `json:"byArrival,omitempty"`
	MaxTransactions *uint64 `json:"maxTransactions,omitempty"`

	// The node sends transactions of impersonated accounts without their keys.
	Impersonate       *common.Address `json:"impersonate,omitempty"`
	StopImpersonating *common.Address `json:"stopImpersonating,omitempty"`
	ImpersonateAll    *bool           `json:"impersonateAll,omitempty"`
}

// Account has new values of an account. A nil field changes nothing.
type Account struct {
	Balance *hexutil.Big                `json:"balance,omitempty"` // wei
	Nonce   *uint64                     `json:"nonce,omitempty"`
	Code    *hexutil.Bytes              `json:"code,omitempty"`
	Storage map[common.Hash]common.Hash `json:"storage,omitempty"`
}

// Encode returns the payload of a record.
func (c *Command) Encode() []byte {
	text, err := json.Marshal(c)
	if err != nil {
		panic(fmt.Sprintf("cheat: %v", err)) // no field can fail
	}
	return append([]byte{version}, text...)
}

// Is reports whether a payload is meant to be a command.
func Is(payload []byte) bool { return len(payload) > 0 && payload[0] == version }

// Decode returns the command of a payload.
func Decode(payload []byte) (*Command, error) {
	if !Is(payload) {
		return nil, errors.New("not a command of a development chain")
	}
	decoder := json.NewDecoder(bytes.NewReader(payload[1:]))
	decoder.DisallowUnknownFields()
	c := new(Command)
	if err := decoder.Decode(c); err != nil {
		return nil, fmt.Errorf("command of a development chain: %w", err)
	}
	if err := c.validate(); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *Command) validate() error {
	fields := 0
	for _, there := range []bool{c.Mine != nil, c.Change != nil, c.Set != nil, c.Snapshot, c.Revert != nil, c.RollBack != nil, c.Reset, c.Fork != nil, len(c.Load) > 0} {
		if there {
			fields++
		}
	}
	if fields != 1 {
		return fmt.Errorf("command of a development chain: it has %d fields, want 1", fields)
	}
	return nil
}

// Transactions returns the transactions of the block that the command makes; nil: it makes none.
func (c *Command) Transactions() [][]byte {
	if c.Mine == nil {
		return nil
	}
	return append([][]byte{}, c.Mine.Transactions...)
}

// String describes the command for the people who read the log.
func (c *Command) String() string {
	switch {
	case c.Mine != nil && c.Mine.Blocks > 1:
		return fmt.Sprintf("make %d blocks, the first one of %d transactions", c.Mine.Blocks, len(c.Mine.Transactions))
	case c.Mine != nil:
		return fmt.Sprintf("make a block of %d transactions", len(c.Mine.Transactions))
	case c.Change != nil:
		text, _ := json.Marshal(c.Change)
		return "change " + string(text)
	case c.Set != nil:
		return fmt.Sprintf("set %d accounts", len(c.Set))
	case len(c.Load) > 0:
		return fmt.Sprintf("load %d blocks of a state file", len(c.Load))
	case c.Snapshot:
		return "take a snapshot"
	case c.Revert != nil:
		return fmt.Sprintf("return to snapshot %d", *c.Revert)
	case c.RollBack != nil:
		return fmt.Sprintf("return to block %d", *c.RollBack)
	case c.Fork != nil:
		if h, err := c.Fork.Block(); err == nil {
			return fmt.Sprintf("continue another chain after its block %d, %v", h.Number, h.Hash())
		}
		return "continue another chain"
	}
	return "return to the genesis"
}
