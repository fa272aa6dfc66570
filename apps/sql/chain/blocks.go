package chain

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/apps/sql/functions"
)

// chainTables are the tables of the schema chain.
var chainTables = []*table{blocksTable, transactionsTable, receiptsTable, logsTable, transfersTable, accountsTable, codeTable}

// noRows is empty.
type noRows struct{}

func (noRows) next() (row, error) { return nil, nil }

// listed are rows in memory.
type listed []row

func (l *listed) next() (row, error) {
	if len(*l) == 0 {
		return nil, nil
	}
	first := (*l)[0]
	*l = (*l)[1:]
	return first, nil
}

// inBlocks returns the rows of the blocks that f selects, one block after the other.
func inBlocks(f *filter, expand func(number uint64) ([]row, error)) rows {
	first, last := f.blocks()
	return &paged{read: func() (page []row, more bool, err error) {
		switch err = f.ctx.Err(); {
		case err != nil || first > last:
		case f.newestFirst:
			page, err = expand(uint64(last))
			slices.Reverse(page)
			last--
		default:
			page, err = expand(uint64(first))
			first++
		}
		return page, first <= last, err
	}}
}

// A blockTime is the value of a column of times, in seconds since 1970.
type blockTime uint64

// timeOf converts the timestamp of a block. Imported blocks of GoQuorum's Raft have nanoseconds.
func timeOf(timestamp uint64) blockTime {
	if timestamp >= 1e18 {
		timestamp /= 1e9
	}
	return blockTime(timestamp)
}

// TimeOf returns the time of a block's timestamp.
func TimeOf(timestamp uint64) time.Time { return time.Unix(int64(timeOf(timestamp)), 0).UTC() }

func (t blockTime) appendText(out []byte) []byte {
	return functions.AppendTime(out, time.Unix(int64(t), 0))
}

const (
	blockNumber = iota
	blockHash
	blockParent
	blockMoment
	blockTransactions
	blockGasUsed
	blockGasLimit
	blockBaseFee
	blockMiner
	blockSize
	blockStateRoot
	blockLSN
	blockEpoch
)

var blocksTable = &table{
	schema: "chain", name: "blocks", order: []int{blockNumber}, rows: 1e6,
	columns: []column{
		{"number", whole, byPosition}, {"hash", hexa, byKey}, {"parent_hash", hexa, none}, {"time", moment, byTime},
		{"transactions", whole, none}, {"gas_used", whole, none}, {"gas_limit", whole, none}, {"base_fee", exact, none},
		{"miner", hexa, none}, {"size", whole, none}, {"state_root", hexa, none}, {"lsn", whole, none}, {"epoch", whole, none},
	},
	open: func(f *filter) (rows, error) {
		if hashes := wanted(f, blockHash, common.BytesToHash); hashes != nil {
			h := f.chain.Ledger.HeaderByHash(hashes[0])
			if h == nil || !f.selects(h.Number.Uint64()) {
				return noRows{}, nil
			}
			return &listed{&blockRow{view: f.View, number: h.Number.Uint64(), hash: hashes[0], time: h.Time, header: h}}, nil
		}
		if first, last := f.blocks(); first == last { // as in a join; pages would cost more
			found, err := f.block(f.from)
			return (*listed)(&found), err
		}
		return inBlocks(f, f.block), nil
	},
}

// A headerRun has the rows of consecutive blocks that were read ahead.
type headerRun struct {
	first uint64
	whole bool  // the rows have their headers in RLP
	rows  []row // nil for a block that the node does not have
}

// maxRun bounds the blocks of a headerRun.
const maxRun = 256

// block returns the row of a block, if the node has it. Scans and joins mostly ask for one block
// after the other, so the view reads further ahead while that lasts.
func (f *filter) block(number uint64) ([]row, error) {
	run := &f.snapshot.headers
	if needsHeader := f.used&^(1<<blockNumber|1<<blockHash|1<<blockMoment) != 0; needsHeader && !run.whole {
		*run = headerRun{whole: true}
	}
	if n := uint64(len(run.rows)); number < run.first || number >= run.first+n {
		const near = 4 // blocks; reading that many costs as much as a new search
		from, to, more := number, number, min(2*n, maxRun-1)
		switch {
		case number < run.first && run.first-number <= near:
			from -= min(from, more)
		case number > run.first && number < run.first+n+near:
			to = min(to+more, f.newest)
		}
		if err := run.read(f.View, from, to); err != nil {
			return nil, err
		}
	}
	if i := number - run.first; run.rows[i] != nil {
		return run.rows[i : i+1], nil
	}
	return nil, nil
}

func (run *headerRun) read(view *View, from, to uint64) error {
	rows, blocks := make([]row, to-from+1), make([]blockRow, to-from+1)
	err := view.chain.Ledger.ScanHeaders(from, to, func(number uint64, hash common.Hash, time uint64, header []byte) {
		b := &blocks[number-from]
		*b, rows[number-from] = blockRow{view: view, number: number, hash: hash, time: time}, b
		if run.whole {
			b.raw = slices.Clone(header)
		}
	})
	if err == nil {
		run.first, run.rows = from, rows
	}
	return err
}

// A blockRow decodes the header, and reads the body, only for columns that need them.
type blockRow struct {
	view         *View
	number, time uint64
	hash         common.Hash
	raw          []byte
	header       *types.Header
}

func (r *blockRow) value(column int) any {
	switch column {
	case blockNumber:
		return r.number
	case blockHash:
		return &r.hash
	case blockMoment:
		return timeOf(r.time)
	}
	if r.header == nil {
		if err := rlp.DecodeBytes(r.raw, &r.header); err != nil {
			return fmt.Errorf("header %d: %w", r.number, err)
		}
	}
	return r.decoded(column)
}

// ofBody returns a column that needs the block's transactions, or an error.
func (r *blockRow) ofBody(column int) any {
	switch b, err := r.view.chain.Ledger.BlockByNumber(r.view.ctx, r.number); {
	case b == nil:
		return cmp.Or(err, fmt.Errorf("block %d cannot be read", r.number))
	case column == blockSize:
		return b.Size()
	default:
		return len(b.Transactions())
	}
}

func (r *blockRow) decoded(column int) any {
	h := r.header
	switch column {
	case blockParent:
		return h.ParentHash
	case blockTransactions:
		if h.TxHash == types.EmptyTxsHash {
			return 0
		}
		return r.ofBody(column)
	case blockGasUsed:
		return h.GasUsed
	case blockGasLimit:
		return h.GasLimit
	case blockBaseFee:
		if h.BaseFee == nil {
			return nil
		}
		return h.BaseFee
	case blockMiner:
		return h.Coinbase
	case blockSize:
		return r.ofBody(column)
	case blockStateRoot:
		return h.Root
	}
	lsn, epoch, ok := r.view.chain.Ledger.Position(h)
	switch {
	case !ok:
		return nil
	case column == blockLSN:
		return uint64(lsn)
	}
	return uint64(epoch)
}
