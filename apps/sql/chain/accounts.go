package chain

import (
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
)

// ErrNeedsAddress means that a statement would list the accounts.
var ErrNeedsAddress = errors.New("this table needs a condition on address, such as WHERE address = '0x…'")

const (
	accountAddress = iota
	accountBalance
	accountNonce
	accountCodeHash
	accountContract
)

// accountsTable has the accounts at the statement's position, also within an open block. The state has only the
// hashes of addresses, so it cannot be listed.
var accountsTable = &table{
	schema: "chain", name: "accounts", key: []int{accountAddress}, rows: 1e6,
	columns: []column{{"address", hexa, required}, {"balance", exact, none}, {"nonce", whole, none}, {"code_hash", hexa, none}, {"contract", text, none}},
	open: func(f *filter) (rows, error) {
		return ofState(f, func(st *state.StateDB, a common.Address) row {
			hash := st.GetCodeHash(a)
			r := fixedRow{a, st.GetBalance(a).ToBig(), st.GetNonce(a), nil, nil}
			if hash != types.EmptyCodeHash && hash != (common.Hash{}) {
				r[accountCodeHash] = hash
				if name := f.chain.Ledger.Contract(hash, st.GetCode(a)); name != "" {
					r[accountContract] = name
				}
			}
			return r
		})
	},
}

var codeTable = &table{
	schema: "chain", name: "code", key: []int{accountAddress}, rows: 1e6,
	columns: []column{{"address", hexa, required}, {"code_hash", hexa, none}, {"size", whole, none}, {"code", hexa, none}},
	open: func(f *filter) (rows, error) {
		return ofState(f, func(st *state.StateDB, a common.Address) row {
			code := st.GetCode(a)
			if len(code) == 0 {
				return nil
			}
			return fixedRow{a, st.GetCodeHash(a), len(code), code}
		})
	},
}

// fixedRow has the values of all columns.
type fixedRow []any

func (r fixedRow) value(column int) any { return r[column] }

// ofState returns the row of the account that f names, if it exists.
func ofState(f *filter, read func(*state.StateDB, common.Address) row) (rows, error) {
	addresses := wanted(f, accountAddress, common.BytesToAddress)
	if f.nothing {
		return noRows{}, nil
	} else if addresses == nil {
		return nil, ErrNeedsAddress
	}
	var found listed
	moment, err := f.snapshot.state(f.ctx)
	if err != nil {
		return nil, err
	}
	err = moment.WithState(f.ctx, func(st *state.StateDB) error {
		found = nil
		if !st.Exist(addresses[0]) {
			return nil
		}
		if r := read(st, addresses[0]); r != nil {
			found = listed{r}
		}
		return nil
	})
	return &found, err
}
