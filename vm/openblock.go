package vm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
)

// An OpenBlock is a block that gets its transactions in several steps. The outcome of a transaction is final
// when Offer returns. Only one goroutine at a time may use the block and its state.
type OpenBlock struct {
	run   *blockRun
	spent []Spent
}

// Spent is the gas that a transaction has taken: in its receipt, and as in Budget.Waste.
type Spent struct {
	Used, Wasted uint64
	Included     bool
	// Computed is the gas that has paid for time and not for space. It has all of Wasted, and Used before its refund,
	// without the price of the transaction and of the slots, logs and code that it has written.
	Computed uint64
}

// A Budget bounds the gas of transactions over time. Like a Referee, it only decides whether a transaction is
// skipped (invariant 3).
type Budget interface {
	// Admit returns a reason to skip a transaction with a gas limit, or nil.
	Admit(sender common.Address, gasLimit uint64) error
	// Charge gets the gas that an included transaction has used.
	Charge(sender common.Address, gas uint64)
	// Waste gets the gas of work that no receipt shows: the run of a transaction that the permissions have then
	// refused, and the judge's gas beyond its free part.
	Waste(tx common.Hash, sender common.Address, gas uint64)
}

// An Observer learns which accounts and slots the transactions of a block may have changed.
type Observer interface {
	TouchAccount(common.Address)
	TouchSlot(common.Address, common.Hash)
}

// Begin is the first part of [Executor.Execute], and has its errors. It makes the changes that precede the
// transactions. It ignores Env.AllowEmpty and Env.Referee. The caller must Release the block.
func (x *Executor) Begin(st *state.StateDB, parent *types.Header, env Env) (*OpenBlock, error) {
	x = x.at(env.Number)
	header, err := x.newHeader(parent, env)
	if err != nil {
		return nil, err
	}
	run := newBlockRun(x, st, header, env.Limits)
	if run.accounts.observer = env.Observer; env.RecordWrites {
		run.accounts.written = &run.Written
	}
	run.begin(parent)
	if err := cmp.Or(st.Error(), run.applyChanges(env.Changes)); err != nil {
		run.release()
		return nil, fmt.Errorf("block %d: pre-execution: %w", env.Number, err)
	}
	return &OpenBlock{run: run}, nil
}

// Offer includes or skips each of txs, as [Executor.Execute] does, and returns the skipped ones. Their work
// counts only against the rest of txs, so the included transactions alone give the same block again. referee
// and budget may be nil.
func (b *OpenBlock) Offer(txs []*types.Transaction, referee Referee, budget Budget) ([]Skipped, error) {
	r := b.run
	r.Skipped, r.wasted, r.budget = nil, 0, budget
	b.spent = make([]Spent, len(txs))
	for i, tx := range txs {
		used, wasted, included := r.gas.Used(), r.wasted, len(r.txs)
		if err := r.offer(i, tx, referee); err != nil {
			return nil, fmt.Errorf("block %d: transaction %d (%s): %w", r.header.Number, i, tx.Hash(), err)
		}
		b.spent[i] = Spent{r.gas.Used() - used, r.wasted - wasted, len(r.txs) > included, r.wasted - wasted}
		if b.spent[i].Included {
			b.spent[i].Computed += r.computed(tx)
		}
	}
	return r.Skipped, nil
}

// computed returns the part of Spent.Computed that the run of the last included transaction has caused.
func (r *blockRun) computed(tx *types.Transaction) uint64 {
	zeros := bytes.Count(tx.Data(), []byte{0})
	space := params.TxGas + uint64(zeros)*params.TxDataZeroGas + uint64(len(tx.Data())-zeros)*params.TxDataNonZeroGasEIP2028 + r.accounts.storedGas
	if r.last.MaxUsedGas <= space {
		return 0
	}
	if to := tx.To(); to != nil && tx.Type() != types.SetCodeTxType && len(tx.AccessList()) == 0 &&
		r.st.GetCodeSize(*to) == 0 && !slices.Contains(gethvm.ActivePrecompiles(r.rules), *to) {
		return 0 // no code has run, so the rest is the floor price of the data (EIP-7623)
	}
	return r.last.MaxUsedGas - space
}

// Spent returns the gas of each transaction of the last Offer. A Referee sees that of the earlier transactions.
func (b *OpenBlock) Spent() []Spent { return b.spent }

// Included returns the transactions so far, with their part of Result.Touched. The elements never change.
func (b *OpenBlock) Included() ([]*types.Transaction, [][]common.Address) {
	return b.run.txs, b.run.Touched
}

// GasUsed returns the gas of the included transactions.
func (b *OpenBlock) GasUsed() uint64 { return b.run.gas.Used() }

// Finish ends the block. extra replaces Env.Extra, which no contract can read. Result.Skipped is from the last
// Offer. The error is the state database's.
func (b *OpenBlock) Finish(extra []byte) (*Result, error) {
	r := b.run
	r.header.Extra = extra
	if err := r.finish(&types.Body{Transactions: r.txs, Withdrawals: types.Withdrawals{}}); err != nil {
		return nil, fmt.Errorf("block %d: %w", r.header.Number, err)
	}
	return new(r.Result), nil
}

// Release frees the block's EVM.
func (b *OpenBlock) Release() { b.run.release() }
