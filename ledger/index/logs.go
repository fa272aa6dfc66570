package index

import (
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

// LogQuery selects event logs.
type LogQuery struct {
	From, To  uint64           // block numbers, inclusive; a To beyond the head means the head
	Addresses []common.Address // the log's emitter is one of these; empty: any
	Topics    [][]common.Hash  // topic i is in Topics[i]; an empty list matches any
	NoMore    bool             // the log has no topics beyond len(Topics)
	Limit     int              // largest number of logs; 0: no limit
	MaxBytes  int              // largest SizeOfLogs of a SearchLogs result; 0: no limit
	Omit      LogParts         // what the caller does not need, which makes a search faster
}

// LogParts is a set of the fields of a log that take time to read.
type LogParts uint8

// The parts of a log. Its position in the chain is always read.
const (
	LogContent LogParts = 1 << iota // Address, Topics and Data
	LogTxHash
	LogTime // BlockTimestamp
)

// logOverhead is the size of a log without topics and data, in bytes.
const logOverhead = 250

// SizeOfLogs returns the approximate size of logs in memory, in bytes. Their JSON is up to three
// times as large.
func SizeOfLogs(logs []*types.Log) (size int) {
	for _, l := range logs {
		size += logOverhead + len(l.Topics)*common.HashLength + len(l.Data)
	}
	return size
}

// Matches reports whether a log has one of q's addresses and matches its topics.
func (q *LogQuery) Matches(l *types.Log) bool {
	if len(q.Addresses) > 0 && !slices.Contains(q.Addresses, l.Address) {
		return false
	}
	if !q.allows(len(l.Topics)) {
		return false
	}
	for i, topics := range q.Topics {
		if len(topics) > 0 && !slices.Contains(topics, l.Topics[i]) {
			return false
		}
	}
	return true
}

// allows reports whether a log with a number of topics can match.
func (q *LogQuery) allows(topics int) bool {
	return topics == len(q.Topics) || topics > len(q.Topics) && !q.NoMore
}

// SearchLogs returns the matching logs of whole blocks, from q.From on, and the first block that
// was not searched. It ends with q.To or the head, or before a block whose logs would exceed
// q.Limit or q.MaxBytes; the first block with logs is always returned. If ctx ends, the error is
// ctx's, and found and next cover the search so far.
func (r *Reader) SearchLogs(ctx context.Context, q LogQuery) (found []*types.Log, next uint64, err error) {
	to := min(q.To, r.head())
	if err := r.searchable(q.From, to); err != nil || q.From > to {
		return nil, q.From, err
	}
	next, stopped, size := q.From, false, 0
	scan := r.scanLogs(q)
	defer scan.release()
	err = q.candidates(ctx, r.db, q.From, to, &next, func(number uint64, h hint) (bool, error) {
		logs, err := scan.block(ctx, number, h)
		if err != nil {
			return false, err
		}
		size += SizeOfLogs(logs)
		if len(found) > 0 && (q.Limit > 0 && len(found)+len(logs) > q.Limit || q.MaxBytes > 0 && size > q.MaxBytes) {
			stopped = true
			return false, nil
		}
		found, next = append(found, logs...), number+1
		return true, nil
	})
	if err == nil && !stopped {
		next = to + 1
	}
	return found, next, err
}
