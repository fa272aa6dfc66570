package index

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
)

// A logScan reads the logs of one block after the other that match one of some queries. It decodes
// only those logs. That takes a tenth of the time of whole receipts, from which a search over many
// blocks would keep little.
type logScan struct {
	queries                   []LogQuery
	omit                      LogParts
	receipts, bodies, headers blockTable

	// The scan leaves out the logs before from. If room is not nil, the scan subtracts the
	// SizeOfLogs that it finds, and ends when nothing is left.
	from LogPlace
	room *int

	found  []*types.Log // of the last block
	memory logMemory
}

// scanLogs begins a scan, which the caller releases. All queries omit the same parts.
func (r *Reader) scanLogs(queries ...LogQuery) *logScan {
	s := &logScan{queries: queries, receipts: r.table(chaindb.Receipts), bodies: r.table(chaindb.Bodies), headers: r.table(chaindb.Headers)}
	if len(queries) > 0 {
		s.omit = queries[0].Omit
	}
	return s
}

func (s *logScan) release() {
	s.receipts.release()
	s.bodies.release()
	s.headers.release()
}

// ScanLogs calls f with the matching logs of each block that has some, ascending, until f returns
// false. It begins at the log with the index first in block q.From. It ends after about q.MaxBytes,
// but not before the first match. Unlike SearchLogs it may end within a block, so its memory does
// not depend on the size of blocks. It ignores q.Limit. The slice is valid only during the call.
func (r *Reader) ScanLogs(ctx context.Context, q LogQuery, first uint, f func(*types.Header, []*types.Log) bool) error {
	to := min(q.To, r.head())
	if err := r.searchable(q.From, to); err != nil || q.From > to {
		return err
	}
	scan, room := r.scanLogs(q), cmp.Or(q.MaxBytes, math.MaxInt)
	defer scan.release()
	scan.from, scan.room, scan.omit = LogPlace{q.From, first}, &room, q.Omit|LogTime
	return q.candidates(ctx, r.db, q.From, to, new(uint64), func(number uint64, h hint) (bool, error) {
		if _, err := scan.block(ctx, number, h); err != nil {
			return false, err
		}
		header := new(types.Header)
		err := scan.complete(ctx, &scan.headers, func(logs []*types.Log, stored []byte) error {
			return cmp.Or(rlp.DecodeBytes(stored, header), setTimes(logs, stored))
		})
		return err == nil && (len(scan.found) == 0 || f(header, scan.found)) && room > 0, err
	})
}

// block returns the matching logs of a block. The hint may be nil. The slice
// is valid until the next call.
func (s *logScan) block(ctx context.Context, number uint64, h hint) ([]*types.Log, error) {
	s.found = s.found[:0]
	hash, receipts, err := s.receipts.read(ctx, number)
	if receipts != nil {
		if err = s.search(number, hash, receipts, h); errors.Is(err, errNoRoom) {
			err = nil
		}
		err = malformed(err)
	}
	if err == nil && s.omit&LogTxHash == 0 {
		err = s.complete(ctx, &s.bodies, setTxHashes)
	}
	if err == nil && s.omit&LogTime == 0 {
		err = s.complete(ctx, &s.headers, setTimes)
	}
	if err != nil {
		return nil, fmt.Errorf("ledger: logs of block %d: %w", number, err)
	}
	return s.found, nil
}

func malformed(err error) error {
	if err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrCorrupt, err)
	}
	return nil
}

// errNoRoom ends the search of a block.
var errNoRoom = errors.New("no room for more logs")

// search finds the matching logs in a block's receipts.
func (s *logScan) search(number uint64, hash common.Hash, receipts []byte, h hint) error {
	match := func(stored *storedLog, at logSpot) error {
		if number == s.from.Block && at.index < uint64(s.from.Index) || !stored.matchesAny(s.queries) {
			return nil
		}
		if s.room != nil {
			if *s.room <= 0 {
				return errNoRoom
			}
			*s.room -= logOverhead + len(stored.topics) + len(stored.data)
		}
		l := &s.memory.logs.take(1, 63)[0]
		s.found = append(s.found, l)
		l.BlockNumber, l.BlockHash, l.TxIndex, l.Index = number, hash, uint(at.transaction), uint(at.index)
		if s.omit&LogContent != 0 {
			return nil
		}
		return stored.decode(l, &s.memory)
	}
	spots, hinted := bytes.CutPrefix(h, hash[:hintHashLen])
	if !hinted {
		return eachLog(receipts, match)
	}
	for len(spots) > 0 {
		at, rest, ok := cutSpot(spots)
		if spots = rest; !ok || at.offset >= uint64(len(receipts)) {
			return errors.New("the log index points outside of the receipts")
		}
		var stored storedLog
		if _, err := stored.split(receipts[at.offset:]); err != nil {
			return err
		}
		if err := match(&stored, at); err != nil {
			return err
		}
	}
	return nil
}

// A logSpot is the position of a log in its block. The offset is in bytes of the stored receipts.
type logSpot struct{ transaction, index, offset uint64 }

func (at logSpot) append(to []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(to, at.transaction), at.index), at.offset)
}

// cutSpot is the inverse of append.
func cutSpot(spots []byte) (at logSpot, rest []byte, ok bool) {
	var fields [3]uint64
	for i := range fields {
		value, n := binary.Uvarint(spots)
		if n <= 0 {
			return at, nil, false
		}
		fields[i], spots = value, spots[n:]
	}
	return logSpot{fields[0], fields[1], fields[2]}, spots, true
}

// eachLog calls f for the logs in a block's receipts: [[status, gas, [log, …]], …].
func eachLog(receipts []byte, f func(*storedLog, logSpot) error) error {
	rest, _, err := rlp.SplitList(receipts)
	if err != nil {
		return err
	}
	var stored storedLog
	for at := (logSpot{}); len(rest) > 0; at.transaction++ {
		var logs []byte
		if _, logs, rest, err = splitReceipt(rest); err != nil {
			return err
		}
		for ; len(logs) > 0; at.index++ {
			at.offset = uint64(len(receipts) - len(rest) - len(logs))
			if logs, err = stored.split(logs); err != nil {
				return err
			}
			if err := f(&stored, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// logMemory allocates many logs at once.
type logMemory struct {
	logs   slab[types.Log]
	topics slab[common.Hash]
	data   slab[byte]
}

// A slab hands out parts of allocations, which grow with use.
type slab[T any] struct {
	free  []T
	taken int
}

// take returns n zero values. It allocates at most ahead further ones.
func (s *slab[T]) take(n, ahead int) (part []T) {
	if len(s.free) < n || s.free == nil {
		s.free = make([]T, n+min(s.taken, ahead))
	}
	part, s.free, s.taken = s.free[:n:n], s.free[n:], s.taken+n
	return part
}

// complete sets a part of the found logs from another table.
func (s *logScan) complete(ctx context.Context, from *blockTable, set func([]*types.Log, []byte) error) error {
	if len(s.found) == 0 {
		return nil
	}
	hash, value, err := from.read(ctx, s.found[0].BlockNumber)
	if err != nil || value == nil || hash != s.found[0].BlockHash { // a development chain has removed the block meanwhile
		s.found = nil
		return err
	}
	return malformed(set(s.found, value))
}

func setTimes(logs []*types.Log, header []byte) error {
	time, err := timeOf(header)
	for _, l := range logs {
		l.BlockTimestamp = time
	}
	return err
}

// setTxHashes hashes only the transactions of these logs.
func setTxHashes(logs []*types.Log, body []byte) error {
	txs, err := transactionsOf(body)
	if err != nil {
		return err
	}
	var hash common.Hash
	next := uint(0) // index of the first one in txs
	for _, l := range logs {
		if l.TxIndex >= next {
			if txs, err = skip(txs, l.TxIndex-next); err != nil {
				return err
			}
			tx, rest, err := splitTransaction(txs)
			if err != nil {
				return err
			}
			hash, txs, next = crypto.Keccak256Hash(tx), rest, l.TxIndex+1
		}
		l.TxHash = hash
	}
	return nil
}

// A storedLog has the fields of a log in RLP: [address, [topic, …], data].
type storedLog struct{ address, topics, data []byte }

// In RLP, one byte precedes an address or a topic.
const (
	storedAddressLen = 1 + common.AddressLength
	storedTopicLen   = 1 + common.HashLength
)

// split takes the first of some logs, and returns the others.
func (l *storedLog) split(logs []byte) (rest []byte, err error) {
	// Most logs have several topics and little data. Both lists then begin with 0xf8 and their
	// length, and package rlp would take most of a scan's time.
	const topics = 2 + storedAddressLen + 2
	if len(logs) >= topics && logs[0] == 0xf8 && logs[topics-2] == 0xf8 {
		if end, data := 2+int(logs[1]), topics+int(logs[topics-1]); data < end && end <= len(logs) {
			l.address, l.topics, l.data = logs[3:topics-2], logs[topics:data], logs[data:end]
			return logs[end:], nil
		}
	}
	fields, rest, err := rlp.SplitList(logs)
	if err != nil || len(fields) < storedAddressLen {
		return nil, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	l.address = fields[1:storedAddressLen]
	l.topics, l.data, err = rlp.SplitList(fields[storedAddressLen:])
	return rest, err
}

func (l *storedLog) topic(i int) *common.Hash { return (*common.Hash)(l.topics[i*storedTopicLen+1:]) }

// among is slices.Contains. It compares the last byte first, because topics often begin with zeros.
func among(wanted []common.Hash, topic *common.Hash) bool {
	const last = common.HashLength - 1
	for i := range wanted {
		if wanted[i][last] == topic[last] && wanted[i] == *topic {
			return true
		}
	}
	return false
}

func (l *storedLog) matchesAny(queries []LogQuery) bool {
	for i := range queries {
		if l.matches(&queries[i]) {
			return true
		}
	}
	return false
}

// matches is LogQuery.Matches.
func (l *storedLog) matches(q *LogQuery) bool {
	if !q.allows(len(l.topics) / storedTopicLen) {
		return false
	}
	for i, wanted := range q.Topics {
		if len(wanted) > 0 && !among(wanted, l.topic(i)) {
			return false
		}
	}
	return len(q.Addresses) == 0 || slices.Contains(q.Addresses, common.Address(l.address))
}

// decode copies the content into a log.
func (l *storedLog) decode(into *types.Log, memory *logMemory) error {
	data, _, err := rlp.SplitString(l.data)
	into.Address, into.Data = common.Address(l.address), memory.data.take(len(data), 2048)
	copy(into.Data, data)
	into.Topics = memory.topics.take(len(l.topics)/storedTopicLen, 189)
	for i := range into.Topics {
		into.Topics[i] = *l.topic(i)
	}
	return err
}
