package chain

import (
	"cmp"
	"context"
	"fmt"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

const (
	txBlock = iota
	txIndex
	txHash
	txMoment
	txFrom
	txTo
	txValue
	txNonce
	txGas
	txGasPrice
	txInput
	txSelector
	txType
)

var transactionsTable = &table{
	schema: "chain", name: "transactions", order: []int{txBlock, txIndex}, rows: 1e7,
	columns: []column{
		{"block_number", whole, byPosition}, {"transaction_index", whole, none}, {"hash", hexa, byKey}, {"time", moment, byTime},
		{"from", hexa, byValue}, {"to", hexa, byValue}, {"value", exact, none}, {"nonce", whole, none}, {"gas", whole, none},
		{"gas_price", exact, none}, {"input", hexa, none}, {"selector", hexa, none}, {"type", whole, none},
	},
	open: func(f *filter) (rows, error) {
		return openTransactions(f, txHash, []int{txFrom, txTo}, rowSource[types.Transaction]{
			one: f.chain.Ledger.TransactionAt,
			all: func(b *types.Block) ([]*types.Transaction, error) { return b.Transactions(), nil },
			row: func(h *types.Header, i int, tx *types.Transaction) row { return &transactionRow{f.View, h, tx, i} },
		})
	},
}

// A rowSource reads a table with one row for each transaction. one and all return nil if the block is gone.
type rowSource[T any] struct {
	one func(ctx context.Context, block common.Hash, index uint64) (*T, error)
	all func(block *types.Block) ([]*T, error)
	row func(block *types.Header, index int, value *T) row
}

// inBlock returns all rows of a block.
func (s rowSource[T]) inBlock(f *filter, number uint64) (all []row, err error) {
	block, err := f.chain.Ledger.BlockByNumber(f.ctx, number)
	if block == nil || len(block.Transactions()) == 0 {
		return nil, err
	}
	h := block.Header()
	values, err := s.all(block)
	if len(values) != len(block.Transactions()) {
		return nil, cmp.Or(err, fmt.Errorf("block %d cannot be read", number))
	}
	for i, value := range values {
		all = append(all, s.row(h, i, value))
	}
	return all, nil
}

// manyRows is the number of rows from which it is cheaper to decode their whole block.
const manyRows = 256

// at returns the rows at some places that an index has named. The places of a block are adjacent.
func (s rowSource[T]) at(f *filter, places ...Place) (found []row, err error) {
	var h *types.Header
	var hash common.Hash
	var all []row
	for i, p := range places {
		if h == nil || h.Number.Uint64() != p.Block {
			if h = f.chain.Ledger.HeaderByNumber(p.Block); h == nil {
				return nil, fmt.Errorf("block %d cannot be read", p.Block)
			}
			hash, all = h.Hash(), nil
			if i+manyRows < len(places) && places[i+manyRows].Block == p.Block {
				if all, err = s.inBlock(f, p.Block); err != nil {
					return nil, err
				}
			}
		}
		if p.Index < len(all) {
			found = append(found, all[p.Index])
		} else if value, err := s.one(f.ctx, hash, uint64(p.Index)); value != nil {
			found = append(found, s.row(h, p.Index, value))
		} else {
			return nil, cmp.Or(err, fmt.Errorf("transaction %d of block %d cannot be read", p.Index, p.Block))
		}
	}
	return found, nil
}

// openTransactions returns a row for each transaction that f selects. The search uses a condition
// on the column hash, or else on a column in accounts.
func openTransactions[T any](f *filter, hash int, accounts []int, source rowSource[T]) (rows, error) {
	if hashes := wanted(f, hash, common.BytesToHash); hashes != nil {
		place, found, err := f.locate(hashes[0])
		if !found {
			return noRows{}, err
		}
		page, err := source.at(f, place)
		return new(listed(page)), err
	}
	for _, column := range accounts {
		if addresses := wanted(f, column, common.BytesToAddress); addresses != nil {
			return ofAccount(f, addresses[0], source), nil
		}
	}
	return inBlocks(f, func(number uint64) ([]row, error) { return source.inBlock(f, number) }), nil
}

// locate returns the place of a transaction, if f selects its block. If the snapshot has the transaction in its
// open block, locate waits for the end of that block, so that a client finds the receipt of its own commit.
func (f *filter) locate(hash common.Hash) (p Place, found bool, err error) {
	ledger := f.chain.Ledger
	p, found, unreadable := ledger.Locate(f.ctx, hash)
	if found && p.Block <= f.newest {
		return p, f.selects(p.Block), nil
	}
	moment, err := f.snapshot.state(f.ctx)
	if err != nil || !slices.ContainsFunc(moment.Open(), func(tx *types.Transaction) bool { return tx.Hash() == hash }) {
		return p, false, cmp.Or(err, unreadable)
	}
	if err := ledger.AwaitBlockOf(f.ctx, hash); err != nil {
		return p, false, err
	}
	p, found, err = ledger.Locate(f.ctx, hash)
	f.newest = max(f.newest, p.Block)
	return p, found && f.selects(p.Block), err
}

// paged returns the rows of one page after the other.
type paged struct {
	read func() (page []row, more bool, err error) // nil after the last page
	now  listed
}

func (p *paged) next() (row, error) {
	for len(p.now) == 0 && p.read != nil {
		page, more, err := p.read()
		if err != nil {
			return nil, err
		}
		if p.now = page; !more {
			p.read = nil
		}
	}
	return p.now.next()
}

// pageSize is the number of rows in a page. The first one is small, because a query with a limit
// needs no more.
const (
	firstPage = 32
	pageSize  = 1024
)

// ofAccount returns the transactions that involve an account.
func ofAccount[T any](f *filter, account common.Address, source rowSource[T]) rows {
	first, last := f.blocks()
	limit := firstPage
	return &paged{read: func() (page []row, more bool, err error) {
		if first > last {
			return nil, false, nil
		}
		places, more, err := f.chain.Ledger.AccountTransactions(f.ctx, account, uint64(first), uint64(last), f.newestFirst, limit)
		if err != nil || len(places) == 0 {
			return nil, false, err
		}
		limit = pageSize
		page, err = source.at(f, places...)
		if end := int64(places[len(places)-1].Block); f.newestFirst {
			last = end - 1
		} else {
			first = end + 1
		}
		return page, more, err
	}}
}

type transactionRow struct {
	view  *View
	block *types.Header
	tx    *types.Transaction
	index int
}

func (r *transactionRow) value(column int) any {
	switch column {
	case txBlock:
		return r.block.Number.Uint64()
	case txIndex:
		return r.index
	case txHash:
		return r.tx.Hash()
	case txMoment:
		return timeOf(r.block.Time)
	case txFrom:
		return senderOf(r.view, r.block, r.tx)
	case txTo:
		if r.tx.To() == nil {
			return nil
		}
		return *r.tx.To()
	case txValue:
		return r.tx.Value()
	case txNonce:
		return r.tx.Nonce()
	case txGas:
		return r.tx.Gas()
	case txGasPrice:
		return effectivePrice(r.block, r.tx)
	case txInput:
		return r.tx.Data()
	case txSelector:
		if len(r.tx.Data()) < 4 {
			return nil
		}
		return r.tx.Data()[:4]
	}
	return int(r.tx.Type())
}

func senderOf(v *View, h *types.Header, tx *types.Transaction) any {
	from, err := types.Sender(v.chain.Ledger.SignerOf(h), tx)
	if err != nil {
		return err
	}
	return from
}

// effectivePrice returns what the transaction paid for a unit of gas, in wei.
func effectivePrice(h *types.Header, tx *types.Transaction) *big.Int {
	if h.BaseFee == nil {
		return tx.GasPrice()
	}
	tip, _ := tx.EffectiveGasTip(h.BaseFee) // an included transaction pays at least the base fee
	return tip.Add(tip, h.BaseFee)
}

const (
	receiptBlock = iota
	receiptIndex
	receiptHash
	receiptStatus
	receiptGasUsed
	receiptCumulative
	receiptFee
	receiptContract
	receiptLogs
)

var receiptsTable = &table{
	schema: "chain", name: "receipts", order: []int{receiptBlock, receiptIndex}, rows: 1e7,
	columns: []column{
		{"block_number", whole, byPosition}, {"transaction_index", whole, none}, {"transaction_hash", hexa, byKey}, {"success", truth, none},
		{"gas_used", whole, none}, {"cumulative_gas_used", whole, none}, {"fee", exact, none}, {"contract_address", hexa, none}, {"logs", whole, none},
	},
	open: func(f *filter) (rows, error) {
		return openTransactions(f, receiptHash, nil, rowSource[types.Receipt]{
			one: f.chain.Ledger.ReceiptAt,
			all: func(b *types.Block) ([]*types.Receipt, error) { return f.chain.Ledger.ReceiptsByHash(f.ctx, b.Hash()) },
			row: func(_ *types.Header, _ int, r *types.Receipt) row { return receiptRow{r} },
		})
	},
}

type receiptRow struct{ *types.Receipt }

func (r receiptRow) value(column int) any {
	switch column {
	case receiptBlock:
		return r.BlockNumber.Uint64()
	case receiptIndex:
		return int(r.TransactionIndex)
	case receiptHash:
		return r.TxHash
	case receiptStatus:
		return r.Status == types.ReceiptStatusSuccessful
	case receiptGasUsed:
		return r.GasUsed
	case receiptCumulative:
		return r.CumulativeGasUsed
	case receiptFee:
		return new(big.Int).Mul(r.EffectiveGasPrice, new(big.Int).SetUint64(r.GasUsed))
	case receiptContract:
		if r.ContractAddress == (common.Address{}) {
			return nil
		}
		return r.ContractAddress
	}
	return len(r.Logs)
}
