package index

import (
	"context"
	"slices"

	"github.com/ethereum/go-ethereum/core/types"
)

// A LogPlace is the position of a log in the chain.
type LogPlace struct {
	Block uint64
	Index uint // in the block
}

// NewestLogs returns the newest logs before a place that match one of the queries, newest first, at
// most limit. next continues after them; nil if there are no others. The queries' ranges and limits
// do not apply. After an error, such as ctx's, found and next cover the search so far.
//
// The index of logs is read forwards, so the search goes through windows of blocks, the newest one
// first. A window without enough matches is followed by a larger one.
func (r *Reader) NewestLogs(ctx context.Context, queries []LogQuery, before LogPlace, limit int) (found []*types.Log, next *LogPlace, err error) {
	if head := r.head(); before.Block > head {
		before = LogPlace{Block: head + 1}
	}
	last := before.Block // which has older logs, if Index is not 0
	if before.Index == 0 {
		if last == 0 {
			return nil, nil, nil
		}
		last--
	}
	at := func(number uint64) *LogPlace { // continues with the logs of this block
		if number == before.Block {
			return &before
		}
		return &LogPlace{Block: number + 1}
	}
	scan := r.scanLogs(queries...)
	defer scan.release()
	for window := uint64(256); ; {
		first := last - min(last, window-1)
		if oldest := r.chain.PrunedBefore(); oldest <= last {
			first = max(first, oldest)
		}
		if err := r.searchable(first, last); err != nil {
			return found, at(last), err
		}
		blocks, full, err := r.blocksWith(ctx, queries, first, last, 8*limit)
		if err != nil {
			return found, at(last), err
		}
		if full && first < last {
			window = max(1, (last-first+1)/4)
			continue
		}
		for _, number := range slices.Backward(blocks) {
			if err := ctx.Err(); err != nil {
				return found, at(number), err
			}
			logs, err := scan.block(ctx, number, nil)
			if err != nil {
				return found, at(number), err
			}
			for _, one := range slices.Backward(logs) {
				if number == before.Block && one.Index >= before.Index {
					continue
				}
				if len(found) == limit {
					newest := found[limit-1]
					return found, &LogPlace{newest.BlockNumber, newest.Index}, nil
				}
				found = append(found, one)
			}
		}
		if first == 0 {
			return found, nil, nil
		}
		last, window = first-1, 4*window
	}
}

// blocksWith returns the blocks in [from, to] that may have a match, ascending. full means that
// there are more than most of them.
func (r *Reader) blocksWith(ctx context.Context, queries []LogQuery, from, to uint64, most int) (blocks []uint64, full bool, err error) {
	for _, q := range queries {
		var reached uint64
		err := q.candidates(ctx, r.db, from, to, &reached, func(number uint64, _ hint) (bool, error) {
			blocks = append(blocks, number)
			return len(blocks) <= most*len(queries), nil
		})
		if err != nil {
			return nil, false, err
		}
	}
	slices.Sort(blocks)
	return slices.Compact(blocks), len(blocks) > most*len(queries), nil
}
