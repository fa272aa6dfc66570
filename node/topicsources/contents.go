package topicsources

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/index"
	"ledgerd/node/ethrpc"
)

// missing returns the error for a block that the ledger cannot read. Without a cause, a development chain has
// removed the block. The reader must not continue after the gap.
func missing(number uint64, cause error) error {
	return cmp.Or(cause, fmt.Errorf("%w: block %d is missing", errUnavailable, number))
}

// retriable gives a failed read of the ledger a code that clients repeat. After a block is pruned, the repetition
// meets the new start of the topic.
func retriable(err error) error {
	if errors.Is(err, filestore.ErrUnavailable) { // the ports treat it like a segment that is away
		return fmt.Errorf("%w: %w", errUnavailable, err)
	} else if index.Pruned(err) || errors.Is(err, consensus.ErrCorrupt) {
		return fmt.Errorf("%w: %v", errUnavailable, err)
	}
	return err
}

// blocks is the content of chain.blocks.
type blocks struct{ eth *ethrpc.Server }

func (blocks) probe(_ context.Context, from, _ uint64) (int64, error) { return int64(from) + 1, nil }

func (c blocks) read(ctx context.Context, from, _, to uint64, p *page) error {
	for number := from; number <= to && ctx.Err() == nil; number++ {
		b, err := c.eth.Ledger.BlockByNumber(ctx, number)
		if b == nil {
			return missing(number, err)
		}
		m := messageOf(b.Header())
		m.Offset, m.Key, m.Value = int64(number), appendHex(nil, b.Hash().Bytes()), c.eth.Methods.BlockJSON(b)
		if !p.add(m) {
			break
		}
	}
	return ctx.Err()
}

// transactions is the content of chain.transactions.
type transactions struct{ eth *ethrpc.Server }

func (c transactions) probe(ctx context.Context, from, to uint64) (end int64, err error) {
	failed := c.eth.Ledger.ScanUsedBlocks(ctx, from, to, func(number uint64) bool {
		if b, unreadable := c.eth.Ledger.BlockByNumber(ctx, number); b != nil {
			end, err = offsetOf(number, uint64(len(b.Transactions())))
		} else {
			err = missing(number, unreadable)
		}
		return false
	})
	return end, cmp.Or(failed, err)
}

func (c transactions) read(ctx context.Context, from, index, to uint64, p *page) error {
	return c.eth.Ledger.ScanUsedBlocks(ctx, from, to, func(number uint64) bool {
		if number > from {
			index = 0
		}
		var receipts types.Receipts
		b, err := c.eth.Ledger.BlockByNumber(ctx, number)
		if b != nil {
			receipts, err = c.eth.Ledger.ReceiptsByHash(ctx, b.Hash())
		}
		if b == nil || len(receipts) != len(b.Transactions()) {
			p.err = missing(number, err)
			return false
		}
		header := b.Header()
		for m := messageOf(header); index < uint64(len(receipts)); index++ {
			value, sender := c.eth.Methods.TransactionJSON(b.Transactions()[index], header, receipts[index])
			m.Key, m.Value = appendHex(nil, sender[:]), value
			if m.Offset, p.err = offsetOf(number, index); p.err != nil || !p.add(m) {
				return false
			}
		}
		return true
	})
}

// logs is the content of chain.logs, or of one event.
type logs struct {
	ledger *ledger.Ledger
	topics [][]common.Hash // all topics of the event; nil: any log
	encode func(out []byte, l *types.Log) ([]byte, error)
}

func (c logs) query(from, to uint64) index.LogQuery {
	return index.LogQuery{From: from, To: to, Topics: c.topics, NoMore: c.topics != nil}
}

func (c logs) probe(ctx context.Context, from, to uint64) (end int64, err error) {
	q := c.query(from, to)
	q.Omit = index.LogContent | index.LogTxHash
	failed := c.ledger.ScanLogs(ctx, q, 0, func(h *types.Header, found []*types.Log) bool {
		end, err = offsetOf(h.Number.Uint64(), uint64(found[len(found)-1].Index)+1)
		return false
	})
	return end, cmp.Or(failed, err)
}

func (c logs) read(ctx context.Context, from, index, to uint64, p *page) error {
	q := c.query(from, to)
	q.MaxBytes = max(p.room/3*2, 1) // the JSON of a log is larger than the ledger's measure
	var buffer []byte               // has the keys and values of many messages
	return c.ledger.ScanLogs(ctx, q, uint(index), func(h *types.Header, found []*types.Log) bool {
		m := messageOf(h)
		for _, l := range found {
			if need := 1024 + 2*len(l.Data); cap(buffer) < need {
				buffer = make([]byte, 0, need+min(1024*len(p.messages), 64<<10))
			}
			key := appendHex(buffer, l.Address[:])
			if m.Value, p.err = c.encode(key[len(key):], l); p.err != nil {
				return false
			}
			buffer = m.Value[len(m.Value):]
			m.Key, m.Value = slices.Clip(key), slices.Clip(m.Value)
			if m.Offset, p.err = offsetOf(l.BlockNumber, uint64(l.Index)); p.err != nil || !p.add(m) {
				return false
			}
		}
		return true
	})
}

// appendLog appends the same bytes as types.Log.MarshalJSON, which eth_getLogs uses, without
// reflection and allocations.
func appendLog(out []byte, l *types.Log) ([]byte, error) {
	out = append(appendHex(append(out, `{"address":"`...), l.Address[:]), `","topics":[`...)
	for i := range l.Topics {
		if i > 0 {
			out = append(out, ',')
		}
		out = append(appendHex(append(out, '"'), l.Topics[i][:]), '"')
	}
	out = appendHex(append(out, `],"data":"`...), l.Data)
	out = strconv.AppendUint(append(out, `","blockNumber":"0x`...), l.BlockNumber, 16)
	out = appendHex(append(out, `","transactionHash":"`...), l.TxHash[:])
	out = strconv.AppendUint(append(out, `","transactionIndex":"0x`...), uint64(l.TxIndex), 16)
	out = appendHex(append(out, `","blockHash":"`...), l.BlockHash[:])
	out = strconv.AppendUint(append(out, `","blockTimestamp":"0x`...), l.BlockTimestamp, 16)
	out = strconv.AppendUint(append(out, `","logIndex":"0x`...), uint64(l.Index), 16)
	return append(out, `","removed":false}`...), nil
}

func appendHex(out, raw []byte) []byte { return hex.AppendEncode(append(out, "0x"...), raw) }
