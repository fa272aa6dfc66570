package chain

import (
	"errors"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

const (
	logBlock = iota
	logIndex
	logTransaction
	logHash
	logMoment
	logAddress
	logTopic0
	logData = logTopic0 + 4
)

// logColumns are the columns that the tables of logs and of events begin with.
var logColumns = []column{
	{"block_number", whole, byPosition}, {"log_index", whole, none}, {"transaction_index", whole, none}, {"transaction_hash", hexa, byKey},
	{"time", moment, byTime}, {"address", hexa, exactly},
}

var logsTable = &table{
	schema: "chain", name: "logs", order: []int{logBlock, logIndex}, rows: 1e7,
	columns: append(logColumns[:len(logColumns):len(logColumns)], []column{
		{"topic0", hexa, exactly}, {"topic1", hexa, exactly}, {"topic2", hexa, exactly}, {"topic3", hexa, exactly}, {"data", hexa, none},
	}...),
	open: func(f *filter) (rows, error) {
		topics := make([][]common.Hash, 4)
		used := 0
		for i := range topics {
			if topics[i] = wanted(f, logTopic0+i, common.BytesToHash); topics[i] != nil {
				used = i + 1
			}
		}
		return openLogs(f, topics[:used], nil)
	},
}

// openLogs returns the rows of the logs with these topics that f selects by the columns of
// logColumns. expand returns the rows of a log; nil: it is the only one.
func openLogs(f *filter, topics [][]common.Hash, expand func(*logRow) []row) (rows, error) {
	first, last := f.blocks()
	q := LogQuery{
		From: uint64(first), To: uint64(max(last, 0)), Addresses: wanted(f, logAddress, common.BytesToAddress), Topics: topics,
		Content: expand != nil || f.used>>logAddress != 0, TxHash: f.used&(1<<logHash) != 0, Time: f.used&(1<<logMoment) != 0,
	}
	if hashes := wanted(f, logHash, common.BytesToHash); hashes != nil {
		place, found, err := f.locate(hashes[0])
		if !found {
			return noRows{}, err
		}
		q.From, q.To = place.Block, place.Block
	} else if first > last {
		return noRows{}, nil
	}
	search := forwards(f, q)
	if f.newestFirst {
		search = backwards(f, q)
	}
	return &paged{read: func() (page []row, more bool, err error) {
		found, more, err := search()
		page = make([]row, 0, len(found))
		for _, l := range found {
			if expand == nil {
				page = append(page, (*logRow)(l))
			} else {
				page = append(page, expand((*logRow)(l))...)
			}
		}
		return page, more, err
	}}, nil
}

func forwards(f *filter, q LogQuery) func() ([]*types.Log, bool, error) {
	limit := firstPage
	return func() (found []*types.Log, more bool, err error) {
		found, q.From, err = f.chain.Ledger.Logs(f.ctx, q, limit)
		limit = pageSize
		return found, q.From <= q.To, err
	}
}

func backwards(f *filter, q LogQuery) func() ([]*types.Log, bool, error) {
	limit, before := firstPage, Place{Block: q.To + 1}
	return func() (found []*types.Log, more bool, err error) {
		found, more, err = f.chain.Ledger.NewestLogs(f.ctx, q, before, limit)
		if n := len(found); n > 0 {
			before, limit = Place{found[n-1].BlockNumber, int(found[n-1].Index)}, pageSize
		}
		found = slices.DeleteFunc(found, func(l *types.Log) bool { return l.BlockNumber < q.From })
		return found, more && before.Block >= q.From, err
	}
}

// logRow is a log.
type logRow types.Log

func (r *logRow) value(column int) any {
	switch column {
	case logBlock:
		return r.BlockNumber
	case logIndex:
		return int(r.Index)
	case logTransaction:
		return int(r.TxIndex)
	case logHash:
		return &r.TxHash
	case logMoment:
		return timeOf(r.BlockTimestamp)
	case logAddress:
		return &r.Address
	case logData:
		return r.Data
	}
	if i := column - logTopic0; i < len(r.Topics) {
		return &r.Topics[i]
	}
	return nil
}

// The events of transfers: Transfer(address,address,uint256) of ERC-20 and ERC-721, and
// TransferSingle and TransferBatch of ERC-1155.
var (
	transferTopic       = common.HexToHash("0xddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef")
	transferSingleTopic = common.HexToHash("0xc3d58168c5ae7397731d063d5bbf3d657854427343f4c083240f7aacaa2d0f62")
	transferBatchTopic  = common.HexToHash("0x4a39dc06d4c0dbc64b70af90fd698a233a518aa5d07e595d983b8c0526c8f7fb")
)

const (
	transferStandard = logAddress + 1 + iota
	transferFrom
	transferTo
	transferID
	transferAmount
	transferItem
)

var transfersTable = &table{
	schema: "chain", name: "token_transfers", order: []int{logBlock, logIndex}, key: []int{logBlock, logIndex, transferItem}, rows: 1e7,
	columns: append(logColumns[:len(logColumns):len(logColumns)], []column{
		{"standard", text, none}, {"from", hexa, byList}, {"to", hexa, byList}, {"token_id", exact, none}, {"amount", exact, none},
		{"batch item", hidden, none},
	}...),
	open: openTransfers,
}

// openTransfers searches twice if it looks for an account, because ERC-1155 has one more topic
// before the accounts.
func openTransfers(f *filter) (rows, error) {
	parties := make([][]common.Hash, 2)
	used := 0
	for i, column := range []int{transferFrom, transferTo} {
		for _, a := range wanted(f, column, common.BytesToAddress) {
			parties[i], used = append(parties[i], common.BytesToHash(a[:])), i+1
		}
	}
	if used == 0 {
		return openLogs(f, [][]common.Hash{{transferTopic, transferSingleTopic, transferBatchTopic}}, transfersOf)
	}
	one, err := openLogs(f, append([][]common.Hash{{transferTopic}}, parties[:used]...), transfersOf)
	if err != nil {
		return nil, err
	}
	other, err := openLogs(f, append([][]common.Hash{{transferSingleTopic, transferBatchTopic}, nil}, parties[:used]...), transfersOf)
	return &merged{streams: [2]rows{one, other}, newestFirst: f.newestFirst}, err
}

// merged returns the transfers of two streams in the order of the chain.
type merged struct {
	streams     [2]rows
	heads       [2]*transferRow
	newestFirst bool
	begun       bool
}

func (m *merged) next() (row, error) {
	if !m.begun {
		m.begun = true
		if err := errors.Join(m.advance(0), m.advance(1)); err != nil {
			return nil, err
		}
	}
	first := 0
	if m.heads[0] == nil || m.heads[1] != nil && m.heads[1].before(m.heads[0]) != m.newestFirst {
		first = 1
	}
	head := m.heads[first]
	if head == nil {
		return nil, nil
	}
	return head, m.advance(first)
}

func (m *merged) advance(stream int) error {
	next, err := m.streams[stream].next()
	m.heads[stream], _ = next.(*transferRow)
	return err
}

func (r *transferRow) before(other *transferRow) bool {
	return r.BlockNumber < other.BlockNumber || r.BlockNumber == other.BlockNumber && r.Index < other.Index
}

// transferRow is a token that changed hands.
type transferRow struct {
	*logRow
	standard   string
	from, to   common.Hash
	id, amount *big.Int // nil: the standard has none
	item       int      // position in a TransferBatch
}

func (r *transferRow) value(column int) any {
	switch column {
	case transferStandard:
		return r.standard
	case transferFrom:
		return addressOrNull(r.from)
	case transferTo:
		return addressOrNull(r.to)
	case transferID:
		return orNull(r.id)
	case transferAmount:
		return orNull(r.amount)
	case transferItem:
		return r.item
	}
	return r.logRow.value(column)
}

// addressOrNull returns the address in a topic. A search for the address would not find a topic with
// other bytes before it.
func addressOrNull(topic common.Hash) any {
	if len(common.TrimLeftZeroes(topic[:])) > common.AddressLength {
		return nil
	}
	return common.BytesToAddress(topic[:])
}

// orNull returns an untyped nil for a missing number.
func orNull(n *big.Int) any {
	if n == nil {
		return nil
	}
	return n
}

// transfersOf returns the transfers in a log. One of ERC-1155 may have many.
func transfersOf(l *logRow) []row {
	word := func(i int) *big.Int { return new(big.Int).SetBytes(l.Data[32*i : 32*(i+1)]) }
	one := func(standard string, from int, id, amount *big.Int) *transferRow {
		return &transferRow{l, standard, l.Topics[from], l.Topics[from+1], id, amount, 0}
	}
	switch {
	case l.Topics[0] == transferTopic && len(l.Topics) == 3 && len(l.Data) == 32:
		return []row{one("ERC-20", 1, nil, word(0))}
	case l.Topics[0] == transferTopic && len(l.Topics) == 4 && len(l.Data) == 0:
		return []row{one("ERC-721", 1, l.Topics[3].Big(), big.NewInt(1))}
	case l.Topics[0] == transferSingleTopic && len(l.Topics) == 4 && len(l.Data) == 64:
		return []row{one("ERC-1155", 2, word(0), word(1))}
	case l.Topics[0] == transferBatchTopic && len(l.Topics) == 4:
		return batchOf(l, one)
	}
	return nil
}

// batchOf decodes the two lists of TransferBatch.
func batchOf(l *logRow, one func(string, int, *big.Int, *big.Int) *transferRow) (all []row) {
	values, err := batchArguments.Unpack(l.Data)
	if err != nil || len(values) != 2 {
		return nil
	}
	ids, amounts := values[0].([]*big.Int), values[1].([]*big.Int)
	for i := range min(len(ids), len(amounts)) {
		r := one("ERC-1155", 2, ids[i], amounts[i])
		r.item = i
		all = append(all, r)
	}
	return all
}
