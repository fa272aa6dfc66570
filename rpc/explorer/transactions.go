package explorer

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/vm/foreign"
)

// maxListedInput is the number of bytes to which the list of transactions cuts the input of a call.
const maxListedInput = 4096

// transactionFilter selects transactions.
type transactionFilter struct {
	Kind transactionKind `json:"kind"`
}

// transactionKind is "failed", "creation", "call" or "payment" (without input). "" is all.
type transactionKind string

func (k transactionKind) matches(tx *types.Transaction, r *types.Receipt) bool {
	switch k {
	case "failed":
		return r.Status == types.ReceiptStatusFailed
	case "creation":
		return tx.To() == nil
	case "call":
		return tx.To() != nil && len(tx.Data()) > 0
	case "payment":
		return tx.To() != nil && len(tx.Data()) == 0
	}
	return true
}

func (k transactionKind) validate() error {
	switch k {
	case "", "failed", "creation", "call", "payment":
		return nil
	}
	return ethjson.InvalidParams("kind %q; the kinds are failed, creation, call and payment", string(k))
}

// listedTransaction is a transaction with its receipt without logs.
type listedTransaction struct {
	Transaction *ethjson.Transaction `json:"transaction"`
	Receipt     *lessReceipt         `json:"receipt"`
	Timestamp   hexutil.Uint64       `json:"timestamp"` // of the block, in seconds
}

// A transactionPlace is a position among the transactions of the chain.
type transactionPlace struct {
	block uint64
	index uint32
}

func (p transactionPlace) bytes() []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, p.block), p.index)
}

// Transactions returns the transactions of a kind, newest first. The limit is at most 100 (default:
// 25). The input of a call is cut to 4096 bytes, and a creation's input is left out. A page may be
// shorter if the search takes long; it continues at the cursor. The cursor is a block's number in 8
// bytes and an index in 4, and the page begins with the transaction before it.
func (api *catalogAPI) Transactions(ctx context.Context, filter *transactionFilter, cursor *hexutil.Bytes, limit *ethjson.PlainUint) (*listPage[listedTransaction], error) {
	filter = cmp.Or(filter, new(transactionFilter))
	size, err := pageSize(limit)
	if err != nil {
		return nil, err
	}
	if err := filter.Kind.validate(); err != nil {
		return nil, err
	}
	raw, err := cursorBytes(cursor, 12)
	if err != nil {
		return nil, err
	}
	head := api.chain.CurrentHeader().Number.Uint64()
	at := transactionPlace{block: head + 1}
	if raw != nil {
		at = transactionPlace{binary.BigEndian.Uint64(raw), binary.BigEndian.Uint32(raw[8:])}
	}
	if at.block > head {
		at = transactionPlace{block: head + 1}
	}
	ctx, release, err := api.chain.AcquireReading(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	bounded, cancel := context.WithTimeout(ctx, api.chain.Limits.LogTimeout)
	defer cancel()
	var list []listedTransaction
	for at.block > 0 {
		if at.index == 0 {
			number, err := api.Index.LastWithTransactions(bounded, at.block-1)
			if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
				break
			}
			if err != nil {
				return nil, err
			}
			if at = (transactionPlace{block: number}); number == 0 {
				break
			}
			at.index = math.MaxUint32
		}
		more, err := api.transactionsBefore(ctx, &at, filter.Kind, size-len(list))
		if err != nil && (len(list) == 0 || !index.Absent(err)) { // otherwise the next page has the error
			return nil, err
		}
		if list = append(list, more...); err != nil || len(list) == size && at.index > 0 || bounded.Err() != nil {
			break
		}
	}
	if at.block == 0 {
		return newPage(list, nil), nil
	}
	return newPage(list, at.bytes()), nil
}

// transactionsBefore returns up to limit transactions of a kind in the block of at, newest first,
// beginning before at. Then at is the place where the next page begins.
func (api *catalogAPI) transactionsBefore(ctx context.Context, at *transactionPlace, kind transactionKind, limit int) (list []listedTransaction, err error) {
	b, err := api.chain.Body(ctx, api.chain.HeaderByNumber(at.block))
	if err != nil {
		return nil, err
	}
	receipts, err := api.chain.Receipts(ctx, b)
	if err != nil {
		return nil, err
	}
	txs := b.Transactions()
	for at.index = min(at.index, uint32(len(txs))); at.index > 0 && len(list) < limit; {
		at.index--
		tx, r := txs[at.index], receipts[at.index]
		if !kind.matches(tx, r) {
			continue
		}
		one := api.chain.Forms.Transaction(tx, b.Header(), b.Hash(), uint64(at.index))
		if one.Input = one.Input[:min(len(one.Input), maxListedInput)]; tx.To() == nil {
			one.Input = nil
		}
		list = append(list, listedTransaction{one, &lessReceipt{Receipt: api.chain.Forms.Receipt(r, tx)}, hexutil.Uint64(foreign.Seconds(b.Header()))})
	}
	return list, nil
}
