package feed

import (
	"cmp"
	"context"
	"slices"
	"sort"

	"github.com/ethereum/go-ethereum/common"

	"ledgerd/ledger/index"
)

// window bounds one read of an index.
type window struct {
	blocks uint64
	finds  int // number of logs, or of blocks
}

var defaultWindow = window{blocks: 1 << 16, finds: 256}

// near is the number of blocks below the head that are checked one by one, since they are in
// memory.
const near = 32

// search finds the blocks that may have events of a subscription. Skipping blocks costs as much as
// reading the matching postings; for segments it is logarithmic in the length of the chain.
type search struct {
	feed     *Feed
	every    bool
	segments bool
	lists    []listSearch
}

// listSearch is the search of one filter in an index: the searched part of the chain and the blocks
// found there.
type listSearch struct {
	find  find
	found []uint64 // ascending
	done  uint64   // all blocks below this are searched
}

// find returns the first blocks in [from, to] from an index, ascending. It returns all of them
// below next.
type find func(ctx context.Context, from, to uint64, limit int) (found []uint64, next uint64, err error)

func newSearch(f *Feed, m *matcher) *search {
	s := &search{feed: f, every: m.everyBlock(), segments: m.segments}
	for _, c := range m.logs {
		s.lists = append(s.lists, listSearch{find: f.findLogs(c.query)})
	}
	for _, c := range slices.Concat(m.txs, m.receipts) {
		s.lists = append(s.lists, listSearch{find: f.findAccounts([][]common.Address{c.from, c.to})})
	}
	return s
}

// findLogs searches for logs.
func (f *Feed) findLogs(q index.LogQuery) find {
	return func(ctx context.Context, from, to uint64, limit int) (found []uint64, next uint64, err error) {
		q.From, q.To, q.Limit = from, to, limit
		logs, next, err := f.backend.SearchLogs(ctx, q)
		for _, entry := range logs {
			if n := len(found); n == 0 || found[n-1] != entry.BlockNumber {
				found = append(found, entry.BlockNumber)
			}
		}
		if err != nil && len(found) > 0 { // these blocks are readable, and the next search meets the error
			return found, found[len(found)-1] + 1, nil
		}
		return found, next, err
	}
}

// findAccounts searches for transactions that involve an account of each list. The matcher then
// checks sender and recipient.
func (f *Feed) findAccounts(lists [][]common.Address) find {
	return func(ctx context.Context, from, to uint64, limit int) (found []uint64, next uint64, err error) {
		next = to + 1
		err = f.backend.AccountBlocks(ctx, lists, from, to, func(number uint64) (bool, error) {
			if found = append(found, number); len(found) == limit {
				next = number + 1
				return false, nil
			}
			return true, nil
		})
		return found, next, err
	}
}

// next returns the first block in [from, head] that may have a match. Otherwise it returns false
// and a number up to which there is no match, usually one window further.
func (s *search) next(ctx context.Context, from, head uint64) (number uint64, found bool, err error) {
	if s.every || from+near > head {
		return from, true, nil
	}
	end := head - near + 1 // blocks near the head are checked one by one
	first, any := end, false
	if s.segments {
		if n, ok := s.feed.nextSegment(from, end-1); ok {
			first, any = n, true
		}
	}
	for i := range s.lists {
		n, ok, err := s.lists[i].next(ctx, s.feed.window, from, end-1)
		if err != nil {
			return 0, false, err
		}
		switch {
		case n < first:
			first, any = n, ok
		case n == first:
			any = any || ok
		}
	}
	return first, any, nil
}

// next is search.next for one filter. from never decreases.
func (l *listSearch) next(ctx context.Context, w window, from, to uint64) (number uint64, found bool, err error) {
	for len(l.found) > 0 && l.found[0] < from {
		l.found = l.found[1:]
	}
	if len(l.found) > 0 {
		return l.found[0], true, nil
	}
	l.done = max(l.done, from)
	if l.done > to {
		return l.done, false, nil
	}
	if l.found, l.done, err = l.find(ctx, l.done, min(to, l.done+w.blocks-1), w.finds); err != nil {
		return 0, false, err
	}
	if len(l.found) == 0 {
		return l.done, false, nil
	}
	return l.found[0], true, nil
}

// nextSegment returns the first block in [from, to] whose epoch differs from its parent's. It is a
// binary search, since epochs do not decrease. A missing block counts as found, and the reader then
// reports the error.
func (f *Feed) nextSegment(from, to uint64) (number uint64, ok bool) {
	from = cmp.Or(from, 1)
	before := f.backend.HeaderByNumber(from - 1)
	if before == nil {
		return from, true
	}
	epoch := epochOf(before)
	n := sort.Search(int(to-from+1), func(i int) bool {
		h := f.backend.HeaderByNumber(from + uint64(i))
		return h == nil || epochOf(h) > epoch
	})
	number = from + uint64(n)
	return number, number <= to
}
