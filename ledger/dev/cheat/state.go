package cheat

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethmath "github.com/ethereum/go-ethereum/common/math"
	"github.com/ethereum/go-ethereum/core/types"
)

// A State is a chain in the format of Anvil's state files: all accounts after the newest block, and
// the blocks with their receipts.
type State struct {
	Block           StateBlock                      `json:"block"`
	Accounts        map[common.Address]StateAccount `json:"accounts"`
	BestBlockNumber uint64                          `json:"best_block_number"`
	Blocks          []fileBlock                     `json:"blocks"`
	Transactions    []fileOutcome                   `json:"transactions"`
}

type number = gethmath.HexOrDecimal64

// StateBlock is the environment of the newest block.
type StateBlock struct {
	Number      number         `json:"number"`
	Beneficiary common.Address `json:"beneficiary"`
	Timestamp   number         `json:"timestamp"`
	GasLimit    uint64         `json:"gas_limit"`
	BaseFee     uint64         `json:"basefee"`
	Difficulty  string         `json:"difficulty"`
	PrevRandao  common.Hash    `json:"prevrandao"`
	BlobGas     stateBlobGas   `json:"blob_excess_gas_and_price"`
}

type stateBlobGas struct {
	Excess uint64 `json:"excess_blob_gas"`
	Price  uint64 `json:"blob_gasprice"`
}

// StateAccount is an account.
type StateAccount struct {
	Nonce   uint64                      `json:"nonce"`
	Balance *hexutil.Big                `json:"balance"`
	Code    hexutil.Bytes               `json:"code"`
	Storage map[common.Hash]common.Hash `json:"storage"`
}

// NewState returns the state after a block, without blocks. Each account has all its values.
func NewState(h *types.Header, accounts map[common.Address]Account) *State {
	s := &State{
		Block: StateBlock{
			Number: number(h.Number.Uint64()), Beneficiary: h.Coinbase, Timestamp: number(h.Time), GasLimit: h.GasLimit, BaseFee: h.BaseFee.Uint64(),
			Difficulty: "0x0", PrevRandao: h.MixDigest, BlobGas: stateBlobGas{Price: 1},
		},
		Accounts: make(map[common.Address]StateAccount, len(accounts)),
		Blocks:   []fileBlock{}, Transactions: []fileOutcome{}, BestBlockNumber: h.Number.Uint64(),
	}
	for address, a := range accounts {
		s.Accounts[address] = StateAccount{*a.Nonce, a.Balance, *a.Code, a.Storage}
	}
	return s
}

// maxSetBytes bounds the values of one command, so that it fits into a record.
const maxSetBytes = 256 << 10

// SetAccounts returns commands that set all accounts of the state.
func (s *State) SetAccounts() (all []Command) {
	set, size := make(map[common.Address]Account), 0
	flush := func() {
		if len(set) > 0 {
			all = append(all, Command{Set: set})
		}
		set, size = make(map[common.Address]Account), 0
	}
	for _, address := range slices.SortedFunc(maps.Keys(s.Accounts), common.Address.Cmp) {
		a := s.Accounts[address]
		size += 2*len(a.Code) + 200
		set[address] = Account{Balance: a.Balance, Nonce: &a.Nonce, Code: &a.Code, Storage: make(map[common.Hash]common.Hash)}
		for _, slot := range slices.SortedFunc(maps.Keys(a.Storage), common.Hash.Cmp) {
			if size >= maxSetBytes {
				flush()
				set[address] = Account{Storage: make(map[common.Hash]common.Hash)}
			}
			set[address].Storage[slot], size = a.Storage[slot], size+140
		}
		if size >= maxSetBytes {
			flush()
		}
	}
	flush()
	return all
}

// Zip returns the compressed JSON of the state.
func (s *State) Zip() ([]byte, error) {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	if err := json.NewEncoder(w).Encode(s); err != nil {
		return nil, err
	}
	err := w.Close()
	return out.Bytes(), err
}

// maxStateBytes bounds the JSON of a state, which may be compressed a thousand times.
const maxStateBytes = 1 << 30

// ParseState reads the JSON of a state, compressed or not.
func ParseState(raw []byte) (*State, error) {
	var in io.Reader = bytes.NewReader(raw)
	if bytes.HasPrefix(raw, []byte{0x1f, 0x8b}) {
		zipped, err := gzip.NewReader(in)
		if err != nil {
			return nil, fmt.Errorf("state: %w", err)
		}
		in = io.LimitReader(zipped, maxStateBytes)
	}
	s := new(State)
	if err := json.NewDecoder(in).Decode(s); err != nil {
		return nil, fmt.Errorf("state: %w", err)
	}
	if s.Accounts == nil {
		return nil, errors.New("state: it has no accounts")
	}
	return s, nil
}
