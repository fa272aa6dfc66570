package rpc

import (
	"bytes"
	"context"
	"encoding/json"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger"
)

// Explorer is the part of the ledger that only the namespaces debug, trace and ots use. Its methods
// may be called concurrently.
type Explorer interface {
	// Code returns the contract code with this hash, nil if there is none.
	Code(hash common.Hash) []byte
	// AccountTransactions returns the transactions in the blocks [from, to] that involve an
	// account; see ledger.AccountTransactions.
	AccountTransactions(ctx context.Context, account common.Address, from, to uint64, newestFirst bool, limit int) (found []ledger.TransactionPlace, more bool, err error)
	// AccountBlocks calls f with the blocks in [from, to] that may hold a transaction involving an
	// account of each list; see ledger.AccountBlocks.
	AccountBlocks(ctx context.Context, lists [][]common.Address, from, to uint64, f func(number uint64) (bool, error)) error
	// TransactionBySenderAndNonce returns the place of the included transaction with this sender
	// and nonce.
	TransactionBySenderAndNonce(ctx context.Context, sender common.Address, nonce uint64) (place ledger.TransactionPlace, ok bool, err error)
	// NewestLogs returns the newest logs before a place that match one of the queries; see
	// ledger.NewestLogs.
	NewestLogs(ctx context.Context, queries []ledger.LogQuery, before ledger.LogPlace, limit int) (found []*types.Log, next *ledger.LogPlace, err error)
	// LastWithTransactions returns the newest block up to number that has transactions, or 0.
	LastWithTransactions(ctx context.Context, number uint64) (uint64, error)
	// Hashes returns the blocks and the transactions whose hashes have a prefix, at most most of
	// each.
	Hashes(p ledger.Prefix, most int) (blocks, transactions []common.Hash, err error)

	// The catalog of the ledger. The errors are ledger.ErrNoCatalog and ledger.ErrCatalogBuilding.

	// Contracts and Tokens return the newest ones after a position, which next continues.
	Contracts(after []byte, limit int) (found []ledger.ContractPlace, next []byte, err error)
	Tokens(after []byte, limit int) (found []ledger.TokenPlace, next []byte, err error)
	Token(account common.Address) (t ledger.TokenPlace, ok bool, err error)
	// Transfers returns how many transfers a token had logged before each of the times.
	Transfers(ctx context.Context, token common.Address, times []uint64) (counts []uint64, err error)
	// Holders returns accounts that have received a token, at most most.
	Holders(token common.Address, most int) ([]common.Address, error)
	ContractsWith(p ledger.Prefix, most int) ([]common.Address, error)
	// Series returns a sample for each step with blocks; see ledger.Series.
	Series(ctx context.Context, from, to, step uint64) ([]ledger.Sample, error)
}

// Otterscan sends JSON numbers, but other clients of the same methods send hexadecimal strings. The
// types below accept both.

// plainUint is a number.
type plainUint uint64

// UnmarshalJSON accepts 12, "12" and "0xc".
func (u *plainUint) UnmarshalJSON(raw []byte) error {
	if text, ok := bytes.CutPrefix(bytes.Trim(raw, `"`), []byte("0x")); ok {
		var h hexutil.Uint64
		if err := h.UnmarshalText(append([]byte("0x"), text...)); err != nil {
			return err
		}
		*u = plainUint(h)
		return nil
	}
	return json.Unmarshal(bytes.Trim(raw, `"`), (*uint64)(u))
}

// plainNumber is a block number or tag.
type plainNumber gethrpc.BlockNumber

// UnmarshalJSON also accepts numbers.
func (n *plainNumber) UnmarshalJSON(raw []byte) error {
	return (*gethrpc.BlockNumber)(n).UnmarshalJSON(quoted(raw))
}

// plainRef is a block number, tag or hash.
type plainRef gethrpc.BlockNumberOrHash

// UnmarshalJSON also accepts numbers.
func (r *plainRef) UnmarshalJSON(raw []byte) error {
	return (*gethrpc.BlockNumberOrHash)(r).UnmarshalJSON(quoted(raw))
}

func (n plainNumber) rpc() gethrpc.BlockNumber { return gethrpc.BlockNumber(n) }

func (r *plainRef) rpc() *gethrpc.BlockNumberOrHash { return (*gethrpc.BlockNumberOrHash)(r) }

// quoted converts a JSON number to the hexadecimal string that go-ethereum's types need. It does
// not change other values.
func quoted(raw []byte) []byte {
	var number uint64
	if json.Unmarshal(raw, &number) != nil {
		return raw
	}
	return []byte(`"` + hexutil.EncodeUint64(number) + `"`)
}
