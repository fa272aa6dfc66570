package feed

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/gorilla/websocket"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/rpc/feed/protocol"
)

// block has the events of one block, in the order of protocol.Position:
//
//	0 … | segments | 1 | block | transactions | receipts | logs |
//
// The block's data is read at the first use. In a shared block, the first subscription that sends
// an event encodes it for all.
type block struct {
	feed     *Feed
	number   uint64
	hash     common.Hash
	parent   common.Hash
	header   *types.Header
	first    consensus.Epoch // epoch of the first segment event
	segments uint32
	shared   bool // with other subscriptions

	body     func(context.Context) (*types.Block, error)
	receipts func(context.Context) (types.Receipts, error)
	logs     func(context.Context) ([]logEvent, error)

	encoded sync.Map // index → *message, if shared
}

// logEvent is a log with the index of its transaction.
type logEvent struct {
	*types.Log
	tx int
}

// message is an encoded event. The websocket frame is also made once and shared.
type message struct {
	kind     protocol.Kind
	cursor   string
	text     []byte
	prepared atomic.Pointer[websocket.PreparedMessage]
}

// epochOf returns the epoch of a block, or 1 for a block that is not from the log.
func epochOf(h *types.Header) consensus.Epoch {
	if p, ok := ledger.PositionOf(h); ok {
		return p.Epoch
	}
	return 1
}

// load reads block number, which must not be beyond the head. If the block or its parent is
// missing, the error is filestore.ErrPruned: without the parent, the first event of the block is unknown.
func (f *Feed) load(number uint64) (*block, error) {
	header := f.backend.HeaderByNumber(number)
	if header == nil {
		return nil, filestore.ErrPruned
	}
	b := &block{feed: f, number: number, hash: header.Hash(), header: header}
	if number > 0 {
		parent := f.backend.HeaderByNumber(number - 1)
		if parent == nil {
			return nil, filestore.ErrPruned
		}
		b.parent, b.first = parent.Hash(), epochOf(parent)+1
		b.segments = uint32(epochOf(header) - epochOf(parent))
	} else {
		b.parent = b.hash
	}
	b.body, b.receipts, b.logs = keep(b.readBody), keep(b.readReceipts), keep(b.readLogs)
	return b, nil
}

// keep returns a function that calls read until it has succeeded once. No caller waits for another one.
func keep[T any](read func(context.Context) (T, error)) func(context.Context) (T, error) {
	var kept atomic.Pointer[T]
	return func(ctx context.Context) (T, error) {
		if value := kept.Load(); value != nil {
			return *value, nil
		}
		value, err := read(ctx)
		if err == nil {
			kept.Store(&value)
		}
		return value, err
	}
}

func (b *block) readBody(ctx context.Context) (*types.Block, error) {
	body, err := b.feed.backend.BlockByHash(ctx, b.hash)
	if body == nil {
		return nil, cmp.Or(err, filestore.ErrPruned)
	}
	return body, nil
}

func (b *block) readReceipts(ctx context.Context) (types.Receipts, error) {
	body, err := b.body(ctx)
	if err != nil {
		return nil, err
	}
	receipts, err := b.feed.backend.ReceiptsByHash(ctx, b.hash)
	if err != nil {
		return nil, err
	}
	if len(receipts) != len(body.Transactions()) {
		return nil, filestore.ErrPruned
	}
	return receipts, nil
}

func (b *block) readLogs(ctx context.Context) ([]logEvent, error) {
	receipts, err := b.receipts(ctx)
	if err != nil {
		return nil, err
	}
	var logs []logEvent
	for i, r := range receipts {
		for _, l := range r.Logs {
			logs = append(logs, logEvent{l, i})
		}
	}
	return logs, nil
}

// cursor returns the cursor of the event at index, which need not exist.
func (b *block) cursor(index uint32) protocol.Cursor {
	hash := b.parent
	if index > b.segments {
		hash = b.hash
	}
	return b.feed.cursor(b.number, index, hash)
}

// message returns the event at index, which must exist.
func (b *block) message(ctx context.Context, index uint32) (*message, error) {
	if m, ok := b.encoded.Load(index); ok {
		return m.(*message), nil
	}
	kind, data, err := b.event(ctx, index)
	if err != nil {
		return nil, err
	}
	m, err := newMessage(kind, data, b.cursor(index+1))
	if err != nil {
		return nil, fmt.Errorf("block %d, event %d: %w", b.number, index, err)
	}
	if !b.shared {
		return m, nil
	}
	first, _ := b.encoded.LoadOrStore(index, m)
	return first.(*message), nil
}

// event returns the kind and the data of the event at index.
func (b *block) event(ctx context.Context, index uint32) (kind protocol.Kind, data any, err error) {
	forms := b.feed.forms
	if index < b.segments {
		return protocol.KindSegment, b.feed.segment(b.first + consensus.Epoch(index)), nil
	}
	i := int(index - b.segments)
	if i == 0 {
		return protocol.KindBlock, forms.Header(b.header), nil
	}
	body, err := b.body(ctx)
	if err != nil {
		return "", nil, err
	}
	i--
	txs := body.Transactions()
	if i < len(txs) {
		return protocol.KindTransaction, forms.Transaction(txs[i], b.header, b.hash, uint64(i)), nil
	}
	i -= len(txs)
	receipts, err := b.receipts(ctx)
	if err != nil {
		return "", nil, err
	}
	if i < len(receipts) {
		return protocol.KindReceipt, forms.Receipt(receipts[i], txs[i]), nil
	}
	i -= len(receipts)
	logs, err := b.logs(ctx)
	if err != nil {
		return "", nil, err
	}
	return protocol.KindLog, logs[i].Log, nil
}

func newMessage(kind protocol.Kind, data any, next protocol.Cursor) (*message, error) {
	raw, err := json.Marshal(data)
	if err != nil {
		return nil, err
	}
	m := &message{kind: kind, cursor: next.String()}
	m.text, err = json.Marshal(protocol.Message{Type: protocol.TypeEvent, Kind: kind, Cursor: m.cursor, Data: raw})
	return m, err
}

// frame returns the message as a websocket frame.
func (m *message) frame() (*websocket.PreparedMessage, error) {
	if p := m.prepared.Load(); p != nil {
		return p, nil
	}
	p, err := websocket.NewPreparedMessage(websocket.TextMessage, m.text)
	if err != nil {
		return nil, err
	}
	m.prepared.Store(p)
	return p, nil
}
