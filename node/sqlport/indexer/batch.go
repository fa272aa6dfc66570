package indexer

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps/sql/chain"
	"ledgerd/ledger/index"
)

// A source makes the rows of an index from the chain.
type source struct {
	definition
	network  network
	first    uint64                    // the block with the first rows; the children of a factory count from block 0
	children map[common.Address]uint64 // the block of each one's event
	skips    []skip
	bytes    int // of the definition in memory

	byTopic   map[common.Hash][]*table
	anonymous []*table
}

const (
	definitionGrowth, childBytes = 16, 64 // the bytes of memory for each byte of a definition's JSON, and for each child
	// An ordinary source is free, so that it never waits for the large ones of other roles. Those share sourcesBytes.
	freeSourceBytes, sourcesBytes = 512 << 10, 128 << 20
)

// memory returns the bytes that the source must reserve.
func (s *source) memory() int { return max(s.bytes+childBytes*len(s.children)-freeSourceBytes, 0) }

// A skip sends a log to the rejects, or without Log all logs of a block.
type skip struct {
	Block  uint64
	Log    *uint
	Reason string
}

func newSource(d definition, n network, first uint64, skips []skip) *source {
	s := &source{definition: d, network: n, first: first, skips: skips, children: make(map[common.Address]uint64), byTopic: make(map[common.Hash][]*table)}
	for _, t := range d.Tables {
		if t.Event != nil && t.Event.Anonymous {
			s.anonymous = append(s.anonymous, t)
		} else if t.Event != nil {
			s.byTopic[t.Event.Topic] = append(s.byTopic[t.Event.Topic], t)
		}
	}
	return s
}

// The two tables that are not in a definition, and what stands for the deletion of a reject.
var (
	rejects, children = &table{Name: rejectsTable}, &table{Name: childrenTable}
	accepted          = &table{Name: rejectsTable}
)

// A row is an argument for session.statementFor.
type row struct {
	table  *table
	values [][]byte // texts; nil is NULL
	block  uint64
	log    *uint      // nil: it comes from no log
	later  *types.Log // if it is set, cut makes the values
}

// A batch has the rows of the blocks in [from, beyond) for some generations.
type batch struct {
	from, beyond uint64
	generations  [2]int // the first one, and the one after the last
	rows         []row
	bytes        int // that the rows hold
	largest      int // the bytes of the largest row's values
}

const (
	maxBatchBytes  = 4 << 20
	rowBytes       = 64      // without its values
	maxBatchBlocks = 100_000 // so that a search without results shows its progress too
)

func (b *batch) wants(t *table) bool {
	return t.Generation >= b.generations[0] && t.Generation < b.generations[1]
}

// catchesUp reports whether an earlier cursor has passed the blocks.
func (b *batch) catchesUp() bool { return b.generations[0] > 0 }

func (b *batch) add(t *table, block uint64, log *uint, values ...[]byte) {
	size := sizeOf(values)
	b.rows, b.bytes, b.largest = append(b.rows, row{t, values, block, log, nil}), b.bytes+rowBytes+size, max(b.largest, size)
}

// addLog is add for a log's own row. Beyond maxBatchBytes it keeps the log, whose values may be far larger (invariant 6).
func (b *batch) addLog(t *table, l *types.Log, values [][]byte) {
	if b.bytes <= maxBatchBytes {
		b.add(t, l.BlockNumber, new(l.Index), values...)
		return
	}
	b.rows = append(b.rows, row{t, nil, l.BlockNumber, &l.Index, l})
	b.bytes, b.largest = b.bytes+rowBytes+index.SizeOfLogs([]*types.Log{l}), max(b.largest, sizeOf(values))
}

func sizeOf(values [][]byte) (bytes int) {
	for _, v := range values {
		bytes += len(v) + 24
	}
	return bytes
}

// memory returns the bytes that a batch needs until its commit. A piece is in its rows, in a text and in messages.
func (b *batch) memory() int { return b.bytes + 3*(min(b.bytes, maxBatchBytes)+b.largest) }

// cut returns about maxBatchBytes of the first rows with their values, and the other rows.
func (s *source) cut(rows []row) (piece, rest []row) {
	for bytes := 0; len(rows) > 0 && bytes <= maxBatchBytes; rows = rows[1:] {
		r := rows[0]
		if r.later != nil {
			_, r.values, _ = s.rowOf(r.later, timeText(r.later.BlockTimestamp))
		}
		piece, bytes = append(piece, r), bytes+rowBytes+sizeOf(r.values)
	}
	return piece, rows
}

// read fills a batch, and lowers its end once it has about limit rows. It takes one block at least.
func (s *source) read(ctx context.Context, b *batch, limit int) error {
	b.beyond = min(b.beyond, b.from+maxBatchBlocks)
	from, q := b.from, index.LogQuery{Addresses: s.Addresses, Limit: limit, MaxBytes: maxBatchBytes}
	if oldest := s.network.oldest(); oldest > 0 { // of a fork or a state dump, the ledger has only that header
		from = max(from, oldest+1)
	}
	early := from < s.first
	if early {
		if b.beyond = min(b.beyond, s.first); s.Factory == nil || b.catchesUp() {
			return nil
		}
		q.Addresses = []common.Address{*s.Factory}
	} else if slices.ContainsFunc(s.Tables, func(t *table) bool { return t.Event == nil && b.wants(t) }) {
		return s.readBlocks(ctx, b, from, limit)
	} else if s.watchesAll() {
		q.Topics = make([][]common.Hash, 1)
		for topic := range s.byTopic {
			q.Topics[0] = append(q.Topics[0], topic)
		}
	}
	if from >= b.beyond {
		return nil
	}
	q.From, q.To = from, b.beyond-1
	logs, next, err := s.network.logs(ctx, q)
	if err != nil && len(logs) > 0 { // the next batch meets the error
		next, err = logs[len(logs)-1].BlockNumber+1, nil
	}
	for b.beyond = next; len(logs) > 0; {
		n, number := 1, logs[0].BlockNumber
		for n < len(logs) && logs[n].BlockNumber == number {
			n++
		}
		if s.adopt(b, logs[:n]); !early {
			s.addLogs(b, logs[:n], timeText(logs[0].BlockTimestamp))
		}
		if logs = logs[n:]; b.bytes > maxBatchBytes {
			b.beyond = number + 1
			break
		}
	}
	return err
}

// readBlocks is read for the tables of blocks and of transactions, which only the node's own chain has (checkNetwork).
func (s *source) readBlocks(ctx context.Context, b *batch, from uint64, limit int) error {
	l := s.network.(ownChain).Ledger
	for number := from; number < b.beyond; number++ {
		var receipts types.Receipts
		block, err := l.BlockByNumber(ctx, number)
		if block != nil && len(block.Transactions()) > 0 {
			receipts, err = l.ReceiptsByHash(ctx, block.Hash())
		}
		if block == nil || len(receipts) != len(block.Transactions()) {
			if b.beyond = number; number > from { // the next batch meets the error
				return nil
			}
			return cmp.Or(err, fmt.Errorf("block %d cannot be read", number))
		} else if err := s.addBlock(b, block, receipts, l.Executor().SignerOf(block.Number(), block.Time())); err != nil {
			return err
		} else if len(b.rows) >= limit || b.bytes > maxBatchBytes {
			b.beyond = number + 1
		}
	}
	return ctx.Err()
}

func (s *source) addBlock(b *batch, block *types.Block, receipts types.Receipts, signer types.Signer) error {
	h, number, when := block.Header(), block.NumberU64(), timeText(block.Time())
	var logs []*types.Log
	for _, r := range receipts {
		logs = append(logs, r.Logs...)
	}
	s.adopt(b, logs)
	wanted := func(name string) *table {
		i := slices.IndexFunc(s.Tables, func(t *table) bool { return t.Name == name && b.wants(t) })
		if i < 0 || s.skipped(number, nil) != nil {
			return nil
		}
		return s.Tables[i]
	}
	if t := wanted(blocksTable); t != nil {
		b.add(t, number, nil, decimal(number), hexText(block.Hash().Bytes()), hexText(h.ParentHash[:]), when, decimal(uint64(len(receipts))),
			decimal(h.GasUsed), decimal(h.GasLimit), bigText(h.BaseFee), hexText(h.Coinbase[:]))
	}
	t := wanted(transactionsTable)
	for i, tx := range block.Transactions() {
		r, recipient := receipts[i], recipientOf(tx, receipts[i])
		if t != nil && (s.watchesAll() || s.watches(recipient, number) || slices.ContainsFunc(r.Logs, func(l *types.Log) bool { return s.watches(l.Address, number) })) {
			from, err := types.Sender(signer, tx)
			if err != nil {
				return fmt.Errorf("the sender of transaction %v: %w", tx.Hash(), err)
			}
			to, created := hexText(recipient[:]), []byte(nil)
			if tx.To() == nil {
				to, created = nil, to
			}
			b.add(t, number, nil, decimal(number), decimal(uint64(i)), hexText(tx.Hash().Bytes()), when, hexText(from[:]), to, bigText(tx.Value()), decimal(tx.Nonce()),
				hexText(tx.Data()), strconv.AppendBool(nil, r.Status == types.ReceiptStatusSuccessful), decimal(r.GasUsed), bigText(r.EffectiveGasPrice), created)
		}
		s.addLogs(b, r.Logs, when)
	}
	return nil
}

// adopt adds the children in the logs of one block. It comes first, because a constructor's events precede the factory's.
func (s *source) adopt(b *batch, logs []*types.Log) {
	for _, l := range logs {
		if s.Factory == nil || l.Address != *s.Factory || b.catchesUp() {
			continue
		}
		if t, values, _ := s.decode(nil, l); t != nil && t.Child != nil {
			child := common.HexToAddress(string(values[*t.Child]))
			if known, ok := s.children[child]; !ok || known >= l.BlockNumber { // a smaller batch may read it again
				s.children[child] = l.BlockNumber
				b.add(children, l.BlockNumber, nil, values[*t.Child], decimal(l.BlockNumber))
			}
		}
	}
}

// watches reports whether an address is one of the definition's, or a child, in a block.
func (s *source) watches(a common.Address, block uint64) bool {
	born, isChild := s.children[a]
	_, listed := slices.BinarySearchFunc(s.Addresses, a, common.Address.Cmp)
	return listed || isChild && born <= block
}

var (
	errNoEvent   = errors.New("the ABI has no event with this topic")
	errAmbiguous = errors.New("it fits several anonymous events")
)

// decode returns the table of a log, and appends its arguments to values. Without a table, the error says why the log
// is a reject, or is nil for a log that does not concern the index.
func (s *source) decode(values [][]byte, l *types.Log) (found *table, _ [][]byte, misfit error) {
	watched := s.watches(l.Address, l.BlockNumber)
	if watched && len(s.byTopic)+len(s.anonymous) > 0 {
		misfit = errNoEvent
	}
	var named []*table
	if len(l.Topics) > 0 {
		named = s.byTopic[l.Topics[0]]
	}
	for _, t := range named {
		if t.Child == nil && (watched || s.watchesAll()) || t.Child != nil && s.Factory != nil && l.Address == *s.Factory {
			all, err := t.Event.Decode(values, l.Topics, l.Data)
			if err == nil {
				return t, all, nil
			}
			misfit = fmt.Errorf("it does not fit the event %s: %w", t.Event.Name, err)
		}
	}
	if !errors.Is(misfit, errNoEvent) {
		return nil, nil, misfit
	}
	var all [][]byte
	for _, t := range s.anonymous {
		if fitting, err := t.Event.Decode(slices.Clip(values), l.Topics, l.Data); err == nil && found != nil {
			return nil, nil, errAmbiguous
		} else if err == nil {
			found, all, misfit = t, fitting, nil
		}
	}
	return found, all, misfit
}

func (s *source) addLogs(b *batch, logs []*types.Log, when []byte) {
	for _, l := range logs {
		t, values, own := s.rowOf(l, when)
		if t == nil || own != nil && !b.wants(own) {
			continue
		} else if t != rejects && b.catchesUp() {
			b.add(accepted, l.BlockNumber, new(l.Index), decimal(l.BlockNumber), decimal(uint64(l.Index)))
		}
		b.addLog(t, l, values)
	}
}

// rowOf returns the table and the values for a log, or nil if it does not concern the index. own is the table of its event,
// also if the owner has skipped it.
func (s *source) rowOf(l *types.Log, when []byte) (t *table, values [][]byte, own *table) {
	place := append(make([][]byte, 0, len(logColumns)+4),
		decimal(l.BlockNumber), decimal(uint64(l.Index)), decimal(uint64(l.TxIndex)), hexText(l.TxHash[:]), when, hexText(l.Address[:]))
	own, values, misfit := s.decode(place, l)
	if skip := s.skipped(l.BlockNumber, &l.Index); skip != nil && own != nil {
		misfit = errors.New("the owner has skipped it after an error: " + skip.Reason)
	} else if misfit == nil {
		return own, values, own
	}
	topics := make([]string, len(l.Topics))
	for i, topic := range l.Topics {
		topics[i] = topic.Hex()
	}
	return rejects, append(place, []byte("{"+strings.Join(topics, ",")+"}"), hexText(l.Data), []byte(misfit.Error())), own
}

// skipped returns the skip for a log, or for a whole block, or nil.
func (s *source) skipped(block uint64, log *uint) *skip {
	for i, skip := range s.skips {
		if skip.Block == block && (skip.Log == nil || log != nil && *skip.Log == *log) {
			return &s.skips[i]
		}
	}
	return nil
}

func decimal(n uint64) []byte { return strconv.AppendUint(nil, n, 10) }
func hexText(raw []byte) []byte {
	return hex.AppendEncode(append(make([]byte, 0, 2+2*len(raw)), "0x"...), raw)
}
func timeText(at uint64) []byte { return chain.TimeOf(at).AppendFormat(nil, time.DateTime+"-07") }

func bigText(n *big.Int) []byte {
	if n == nil {
		return nil
	}
	return n.Append(nil, 10)
}
