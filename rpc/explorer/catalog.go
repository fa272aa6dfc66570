package explorer

import (
	"context"
	"encoding/binary"
	"errors"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"

	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/vm/foreign"
)

// catalogAPI has the ledger_ methods that list contracts, tokens, transfers and events, newest
// first, and sum up time.
type catalogAPI struct{ *explorer }

const (
	defaultPage = 25
	maxListed   = 100  // items of a page
	maxSamples  = 1500 // of a series
)

// listPage is a page of a list.
type listPage[T any] struct {
	Items []T `json:"items"`
	// The cursor for the following page; null if this one is the last.
	Next *hexutil.Bytes `json:"next"`
}

func newPage[T any](items []T, next []byte) *listPage[T] {
	p := &listPage[T]{Items: ethjson.NotNil(items)}
	if next != nil {
		p.Next = (*hexutil.Bytes)(&next)
	}
	return p
}

// pageSize returns the number of items that a client wants.
func pageSize(limit *ethjson.PlainUint) (int, error) {
	switch {
	case limit == nil:
		return defaultPage, nil
	case *limit == 0 || *limit > maxListed:
		return 0, ethjson.InvalidParams("limit %d, between 1 and %d", *limit, maxListed)
	}
	return int(*limit), nil
}

// cursorBytes returns a cursor that must have a length, or nil for the first page.
func cursorBytes(cursor *hexutil.Bytes, length int) ([]byte, error) {
	switch {
	case cursor == nil:
		return nil, nil
	case len(*cursor) != length:
		return nil, ethjson.InvalidParams("this list has no cursor %v", cursor)
	}
	return *cursor, nil
}

// listedContract is a contract in the list of all.
type listedContract struct {
	Address         common.Address `json:"address"`
	Name            string         `json:"name,omitempty"` // from the registry
	Creator         common.Address `json:"creator"`        // the account or contract that executed the creation
	TransactionHash common.Hash    `json:"transactionHash"`
	BlockNumber     hexutil.Uint64 `json:"blockNumber"`
	Timestamp       hexutil.Uint64 `json:"timestamp"`
}

// Contracts returns the contracts that were created after the genesis block, also by other
// contracts, newest first. The limit is at most 100 (default: 25).
func (api *catalogAPI) Contracts(ctx context.Context, cursor *hexutil.Bytes, limit *ethjson.PlainUint) (*listPage[listedContract], error) {
	size, err := pageSize(limit)
	if err != nil {
		return nil, err
	}
	after, err := cursorBytes(cursor, 12)
	if err != nil {
		return nil, err
	}
	places, next, err := api.Index.Contracts(after, size)
	if err != nil {
		return nil, err
	}
	list := make([]listedContract, len(places))
	for i, p := range places {
		in, err := api.transactionAt(ctx, p.Block, p.Transaction)
		if i > 0 && index.Absent(err) { // the next page has the error
			return api.Contracts(ctx, cursor, new(ethjson.PlainUint(i)))
		} else if err != nil {
			return nil, err
		}
		list[i] = listedContract{p.Contract, "", p.Creator, in.Tx.Hash(), hexutil.Uint64(p.Block), hexutil.Uint64(foreign.Seconds(in.Header))}
	}
	err = api.chain.Read(ctx, nil, func(st *state.StateDB) {
		for i, p := range places {
			list[i].Name = api.contractName(st, p.Contract)
		}
	})
	return newPage(list, next), err
}

// Events returns the logs that match a filter without a range of blocks, newest first. The limit is
// at most 100 (default: 25). A page may be shorter if the search takes long; it continues at the
// cursor.
func (api *catalogAPI) Events(ctx context.Context, filter filters.FilterCriteria, cursor *hexutil.Bytes, limit *ethjson.PlainUint) (*listPage[*types.Log], error) {
	if err := api.chain.CheckCriteria(filter); err != nil {
		return nil, err
	}
	if filter.BlockHash != nil || filter.FromBlock != nil || filter.ToBlock != nil {
		return nil, ethjson.InvalidParams("the filter has a range of blocks; use eth_getLogs")
	}
	logs, next, err := api.newestLogs(ctx, []index.LogQuery{{Addresses: filter.Addresses, Topics: filter.Topics}}, cursor, limit)
	if err != nil {
		return nil, err
	}
	return newPage(logs, next), nil
}

// newestLogs returns a page of logs, and the cursor after it. If the time for a search is over, the
// page ends where the search is.
func (api *catalogAPI) newestLogs(ctx context.Context, queries []index.LogQuery, cursor *hexutil.Bytes, limit *ethjson.PlainUint) (logs []*types.Log, next []byte, err error) {
	size, err := pageSize(limit)
	if err != nil {
		return nil, nil, err
	}
	raw, err := cursorBytes(cursor, 16)
	if err != nil {
		return nil, nil, err
	}
	before := index.LogPlace{Block: api.chain.CurrentHeader().Number.Uint64() + 1}
	if raw != nil {
		before = index.LogPlace{Block: binary.BigEndian.Uint64(raw), Index: uint(binary.BigEndian.Uint64(raw[8:]))}
	}
	ctx, release, err := api.chain.AcquireReading(ctx)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	bounded, cancel := context.WithTimeout(ctx, api.chain.Limits.LogTimeout)
	defer cancel()
	logs, place, err := api.Index.NewestLogs(bounded, queries, before, size)
	late := ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) && *place != before
	if err != nil && !late && (len(logs) == 0 || !index.Absent(err)) { // otherwise the next page has the error
		return nil, nil, err
	}
	if place != nil {
		next = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, place.Block), uint64(place.Index))
	}
	return logs, next, nil
}

// transferFilter selects transfers. Both fields are optional.
type transferFilter struct {
	Token   *common.Address `json:"token"`
	Account *common.Address `json:"account"` // sender or recipient
}

// queries returns the events of a selection.
func (f transferFilter) queries() []index.LogQuery {
	fungible, multi := []common.Hash{index.TransferTopic}, []common.Hash{index.TransferSingleTopic, index.TransferBatchTopic}
	var tokens []common.Address
	if f.Token != nil {
		tokens = []common.Address{*f.Token}
	}
	if f.Account == nil {
		return []index.LogQuery{{Addresses: tokens, Topics: [][]common.Hash{append(fungible, multi...)}}}
	}
	account := []common.Hash{common.BytesToHash(f.Account[:])}
	return []index.LogQuery{
		{Addresses: tokens, Topics: [][]common.Hash{fungible, account}}, {Addresses: tokens, Topics: [][]common.Hash{fungible, nil, account}},
		{Addresses: tokens, Topics: [][]common.Hash{multi, nil, account}}, {Addresses: tokens, Topics: [][]common.Hash{multi, nil, nil, account}},
	}
}

// tokenTransfer is a transfer of a token.
type tokenTransfer struct {
	Token           common.Address `json:"token"`
	Kind            string         `json:"kind"` // "ERC-20", "ERC-721" or "ERC-1155"
	From            common.Address `json:"from"` // 0x0…0: created
	To              common.Address `json:"to"`   // 0x0…0: destroyed
	ID              *hexutil.Big   `json:"id"`   // null for ERC-20
	Amount          *hexutil.Big   `json:"amount"`
	BlockNumber     hexutil.Uint64 `json:"blockNumber"`
	Timestamp       hexutil.Uint64 `json:"timestamp"`
	TransactionHash common.Hash    `json:"transactionHash"`
	LogIndex        hexutil.Uint64 `json:"logIndex"`
}

// Transfers returns the transfers of a token, of an account, or both, newest first. The limit is at
// most 100 events (default: 25); an event of ERC-1155 can have several transfers. A page may be
// shorter; the list continues at the cursor.
func (api *catalogAPI) Transfers(ctx context.Context, filter transferFilter, cursor *hexutil.Bytes, limit *ethjson.PlainUint) (*listPage[tokenTransfer], error) {
	logs, next, err := api.newestLogs(ctx, filter.queries(), cursor, limit)
	if err != nil {
		return nil, err
	}
	var all []tokenTransfer
	for _, l := range logs {
		all = append(all, transfersIn(l)...)
	}
	return newPage(all, next), nil
}

// transfersIn returns the transfers that a log reports; none if it only looks similar.
func transfersIn(l *types.Log) (all []tokenTransfer) {
	kind, to, ok := index.TransferOf(l)
	if !ok {
		return nil
	}
	one := tokenTransfer{
		Token: l.Address, Kind: kind.String(), To: to, BlockNumber: hexutil.Uint64(l.BlockNumber), Timestamp: hexutil.Uint64(foreign.SecondsOf(l.BlockTimestamp)),
		TransactionHash: l.TxHash, LogIndex: hexutil.Uint64(l.Index), Amount: (*hexutil.Big)(big.NewInt(1)),
	}
	number := func(raw []byte) *hexutil.Big { return (*hexutil.Big)(new(big.Int).SetBytes(raw)) }
	switch {
	case kind == index.ERC20:
		one.From, one.Amount = common.BytesToAddress(l.Topics[1][:]), number(l.Data)
		return []tokenTransfer{one}
	case kind == index.ERC721:
		one.From, one.ID = common.BytesToAddress(l.Topics[1][:]), number(l.Topics[3][:])
		return []tokenTransfer{one}
	}
	one.From = common.BytesToAddress(l.Topics[2][:])
	var ids, amounts [][]byte
	switch {
	case l.Topics[0] == index.TransferBatchTopic:
		ids, amounts = wordsAt(l.Data, 0), wordsAt(l.Data, 1)
	case len(l.Data) == 64:
		ids, amounts = [][]byte{l.Data[:32]}, [][]byte{l.Data[32:]}
	}
	if len(ids) != len(amounts) {
		return nil
	}
	for i := range ids {
		one.ID, one.Amount = number(ids[i]), number(amounts[i])
		all = append(all, one)
	}
	return all
}

// wordsAt returns the words of the list that argument i of ABI-encoded data is; nil if the data are
// damaged.
func wordsAt(data []byte, i int) (words [][]byte) {
	const word = 32
	position := func(at int) (int, bool) { // a number that can be a length or an offset in data
		if at < 0 || at+word > len(data) {
			return 0, false
		}
		n := new(big.Int).SetBytes(data[at : at+word])
		return int(n.Int64()), n.IsInt64() && n.Int64() <= int64(len(data))
	}
	offset, ok := position(i * word)
	count, counted := position(offset)
	if !ok || !counted || offset+word+count*word > len(data) {
		return nil
	}
	for at := offset + word; len(words) < count; at += word {
		words = append(words, data[at:at+word])
	}
	return words
}

// seriesSample sums up the blocks of one step.
type seriesSample struct {
	Time         uint64         `json:"time"` // begin of the step, in seconds since 1970
	Blocks       uint64         `json:"blocks"`
	Transactions uint64         `json:"transactions"`
	Gas          hexutil.Uint64 `json:"gas"`
	// Milliseconds from a transaction's arrival at this node to its execution: the median, the 95th
	// and the 99th percentile. Null if none arrived here.
	Latency []float64 `json:"latency"`
}

// Series sums up the blocks of each second, minute or hour (step) in [from, to), at most 1500
// steps. Times are seconds since 1970. Steps without blocks are left out.
func (api *catalogAPI) Series(ctx context.Context, step string, from, to ethjson.PlainUint) ([]seriesSample, error) {
	length := map[string]uint64{"second": 1, "minute": 60, "hour": 3600}[step]
	switch {
	case length == 0:
		return nil, ethjson.InvalidParams(`step is %q, want "second", "minute" or "hour"`, step)
	case from > to:
		return nil, ethjson.InvalidParams("from is after to")
	case uint64(to-from)/length > maxSamples:
		return nil, ethjson.InvalidParams("%d steps, at most %d", uint64(to-from)/length, maxSamples)
	}
	release, err := api.chain.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	samples, err := api.Index.Series(ctx, uint64(from)/length*length, uint64(to), length)
	if err != nil {
		return nil, err
	}
	list := make([]seriesSample, len(samples))
	for i, s := range samples {
		list[i] = seriesSample{Time: s.Time, Blocks: s.Blocks, Transactions: s.Transactions, Gas: hexutil.Uint64(s.Gas)}
		if s.Latencies[0] > 0 {
			for _, d := range s.Latencies {
				list[i].Latency = append(list[i].Latency, float64(d)/float64(time.Millisecond))
			}
		}
	}
	return list, nil
}
