package rpc

import (
	"math"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/query"
)

// logMatcher matches the logs of a subscription or a filter. A log has several places to match:
// first its address, then its topics.
type logMatcher struct {
	from, to uint64
	depth    int                                // smallest number of topics
	places   [1 + query.MaxTopics][]common.Hash // accepted values by place, sorted; empty: any
}

// newLogMatcher returns the matcher for new logs of a subscription or filter. A range that only
// covers past blocks is an error.
func (n *node) newLogMatcher(crit filters.FilterCriteria) (*logMatcher, error) {
	if err := n.chain.CheckCriteria(crit); err != nil {
		return nil, err
	}
	if crit.BlockHash != nil {
		return nil, ethjson.ErrInvalidBlockRange
	}
	from, to := uint64(0), uint64(math.MaxUint64)
	if crit.FromBlock != nil {
		switch tag := crit.FromBlock.Int64(); {
		case tag == gethrpc.PendingBlockNumber.Int64():
			return nil, ethjson.ErrPendingLogs
		case tag >= 0:
			from = uint64(tag)
		}
	}
	if crit.ToBlock != nil {
		switch tag := crit.ToBlock.Int64(); {
		case tag == gethrpc.PendingBlockNumber.Int64():
			return nil, ethjson.ErrPendingLogs
		case tag == gethrpc.EarliestBlockNumber.Int64():
			return nil, ethjson.ErrInvalidBlockRange
		case tag >= 0:
			to = uint64(tag)
		}
	}
	if from > to {
		return nil, ethjson.ErrInvalidBlockRange
	}
	return newLogMatcher(from, to, crit.Addresses, crit.Topics), nil
}

func newLogMatcher(from, to uint64, addresses []common.Address, topics [][]common.Hash) *logMatcher {
	m := &logMatcher{from: from, to: to, depth: len(topics)}
	for _, a := range addresses {
		m.places[0] = append(m.places[0], addressPlace(a))
	}
	for i, alternatives := range topics {
		m.places[1+i] = slices.Clone(alternatives)
	}
	for i := range m.places {
		slices.SortFunc(m.places[i], common.Hash.Cmp)
		m.places[i] = slices.Compact(m.places[i])
	}
	return m
}

func addressPlace(a common.Address) common.Hash { return common.BytesToHash(a[:]) }

// placeOf returns the value of a log at a place, if there is one.
func placeOf(l *types.Log, place int) (value common.Hash, ok bool) {
	switch {
	case place == 0:
		return addressPlace(l.Address), true
	case place <= len(l.Topics):
		return l.Topics[place-1], true
	}
	return common.Hash{}, false
}

func (m *logMatcher) matches(l *types.Log) bool {
	if l.BlockNumber < m.from || l.BlockNumber > m.to || len(l.Topics) < m.depth {
		return false
	}
	for place, wanted := range m.places {
		if len(wanted) == 0 {
			continue
		}
		value, ok := placeOf(l, place)
		if _, among := slices.BinarySearchFunc(wanted, value, common.Hash.Cmp); !ok || !among {
			return false
		}
	}
	return true
}

// logIndex finds the logs of a block by the value at a place. Each place is indexed at its first
// use. The cost of a matcher then only depends on its matches, which matters for thousands of
// matchers.
type logIndex struct {
	logs   []*types.Log
	places [1 + query.MaxTopics]map[common.Hash][]int // indices of logs by value, ascending
}

func (x *logIndex) at(place int) map[common.Hash][]int {
	if x.places[place] == nil {
		found := make(map[common.Hash][]int)
		for i, l := range x.logs {
			if value, ok := placeOf(l, place); ok {
				found[value] = append(found[value], i)
			}
		}
		x.places[place] = found
	}
	return x.places[place]
}

// find returns the indices of the logs that match, ascending.
func (x *logIndex) find(m *logMatcher) (found []int) {
	place := slices.IndexFunc(m.places[:], func(wanted []common.Hash) bool { return len(wanted) > 0 })
	if place < 0 {
		for i, l := range x.logs {
			if m.matches(l) {
				found = append(found, i)
			}
		}
		return found
	}
	take := func(candidates []int) {
		for _, i := range candidates {
			if m.matches(x.logs[i]) {
				found = append(found, i)
			}
		}
	}
	values, wanted := x.at(place), m.places[place]
	if len(wanted) <= len(values) {
		for _, value := range wanted {
			take(values[value])
		}
	} else {
		for value, candidates := range values {
			if _, ok := slices.BinarySearchFunc(wanted, value, common.Hash.Cmp); ok {
				take(candidates)
			}
		}
	}
	slices.Sort(found)
	return found
}
