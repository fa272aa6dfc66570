package vm

import (
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
)

var (
	// transferTopic is the topic of the event Transfer(address,address,uint256).
	transferTopic = common.HexToHash("0xddf252ad1be2c89b69c2b068fc378daa952ba7f163c4a11628f55a4df523b3ef")
	// etherAddress is used instead of a token's address for ether (ERC-7528).
	etherAddress = common.HexToAddress("0xEeeeeEeeeEeEeeEeEeEeeEEEeeeeEeeeeeeeEEeE")
)

// A logCollector gathers the logs of the traced transactions of one block. With transfers set, it
// adds a log for each movement of ether. It drops the logs of reverted frames, so log indices have
// no gaps.
//
//	logs    a a b b b c          one list for all open frames, the outermost first
//	starts  0   2     5          the start of each frame: a revert cuts the list there
type logCollector struct {
	transfers    bool
	number, time uint64

	tx        common.Hash
	txIndex   int
	logs      []*types.Log
	starts    []int
	collected uint // logs of the previous transactions
}

// hooks returns the hooks for the EVM and its state.
func (c *logCollector) hooks() *tracing.Hooks {
	return &tracing.Hooks{OnEnter: c.enter, OnExit: c.exit, OnLog: c.log}
}

// begin must be called before each transaction.
func (c *logCollector) begin(tx common.Hash, index int) {
	c.tx, c.txIndex, c.logs, c.starts = tx, index, nil, nil
}

// end returns the logs of the transaction, without block hash.
func (c *logCollector) end() []*types.Log {
	c.collected += uint(len(c.logs))
	return c.logs
}

func (c *logCollector) enter(_ int, kind byte, from, to common.Address, _ []byte, _ uint64, value *big.Int) {
	c.starts = append(c.starts, len(c.logs))
	if op := gethvm.OpCode(kind); !c.transfers || op == gethvm.DELEGATECALL || op == gethvm.CALLCODE || value == nil || value.Sign() == 0 {
		return
	}
	c.add(&types.Log{
		Address: etherAddress,
		Topics:  []common.Hash{transferTopic, common.BytesToHash(from[:]), common.BytesToHash(to[:])},
		Data:    common.BigToHash(value).Bytes(),
	})
}

func (c *logCollector) exit(_ int, _ []byte, _ uint64, _ error, reverted bool) {
	last := len(c.starts) - 1
	if reverted {
		c.logs = c.logs[:c.starts[last]]
	}
	c.starts = c.starts[:last]
}

func (c *logCollector) log(l *types.Log) {
	c.add(&types.Log{Address: l.Address, Topics: l.Topics, Data: l.Data})
}

func (c *logCollector) add(l *types.Log) {
	l.BlockNumber, l.BlockTimestamp, l.TxHash, l.TxIndex = c.number, c.time, c.tx, uint(c.txIndex)
	l.Index = c.collected + uint(len(c.logs))
	c.logs = append(c.logs, l)
}
