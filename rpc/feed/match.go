package feed

import (
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger/index"
	"ledgerd/rpc/feed/protocol"
)

// matcher has the filters of one subscription, by kind.
type matcher struct {
	signer   types.Signer
	segments bool
	blocks   bool
	txs      []condition // of transactions
	receipts []condition
	logs     []condition
}

// condition is the condition of one filter.
type condition struct {
	query    index.LogQuery // addresses and topics
	from, to []common.Address
}

func newMatcher(signer types.Signer, filters []protocol.Filter) *matcher {
	m := &matcher{signer: signer}
	for _, f := range filters {
		c := condition{query: index.LogQuery{Addresses: f.Address, Topics: f.Topics}, from: f.From, to: f.To}
		switch f.Kind {
		case protocol.KindSegment:
			m.segments = true
		case protocol.KindBlock:
			m.blocks = true
		case protocol.KindTransaction:
			m.txs = append(m.txs, c)
		case protocol.KindReceipt:
			m.receipts = append(m.receipts, c)
		case protocol.KindLog:
			m.logs = append(m.logs, c)
		}
	}
	return m
}

// everyBlock reports whether the indexes cannot exclude any block.
func (m *matcher) everyBlock() bool {
	return m.blocks || slices.ContainsFunc(slices.Concat(m.txs, m.receipts), func(c condition) bool { return len(c.from)+len(c.to) == 0 })
}

// match returns the indices of b's matching events, from index from on, ascending.
func (m *matcher) match(ctx context.Context, b *block, from uint32) (found []uint32, err error) {
	add := func(index uint32) {
		if index >= from {
			found = append(found, index)
		}
	}
	if m.segments {
		for i := range b.segments {
			add(i)
		}
	}
	base := b.segments
	if m.blocks {
		add(base)
	}
	base++
	if len(m.txs)+len(m.receipts)+len(m.logs) == 0 {
		return found, nil
	}
	body, err := b.body(ctx)
	if err != nil {
		return nil, err
	}
	txs := body.Transactions()
	for _, conditions := range [][]condition{m.txs, m.receipts} {
		if len(conditions) > 0 {
			for i, tx := range txs {
				if slices.ContainsFunc(conditions, func(c condition) bool { return c.selects(m.signer, tx) }) {
					add(base + uint32(i))
				}
			}
		}
		base += uint32(len(txs))
	}
	if len(m.logs) == 0 {
		return found, nil
	}
	logs, err := b.logs(ctx)
	if err != nil {
		return nil, err
	}
	for i, l := range logs {
		if slices.ContainsFunc(m.logs, func(c condition) bool { return c.query.Matches(l.Log) && c.selects(m.signer, txs[l.tx]) }) {
			add(base + uint32(i))
		}
	}
	return found, nil
}

// selects reports whether tx meets from and to. It checks the recipient first, because recovering a
// sender takes 50 µs if it is not cached.
func (c *condition) selects(signer types.Signer, tx *types.Transaction) bool {
	if len(c.to) > 0 && (tx.To() == nil || !slices.Contains(c.to, *tx.To())) {
		return false
	}
	if len(c.from) == 0 {
		return true
	}
	from, err := types.Sender(signer, tx)
	return err == nil && slices.Contains(c.from, from)
}
