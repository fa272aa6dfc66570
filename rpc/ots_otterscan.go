package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"sort"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/eth/tracers"

	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/vm/foreign"
)

// otsAPI is the ots_ namespace for the explorer Otterscan. The forms follow Otterscan's
// documentation (docs/custom-jsonrpc.md in otterscan/otterscan) and otherwise Erigon, for which
// Otterscan was written.
type otsAPI struct{ *node }

// erigonAPI has the only method of another namespace that Otterscan calls: it tests the connection.
type erigonAPI struct{ *node }

// GetHeaderByNumber returns a block without its body.
func (api *erigonAPI) GetHeaderByNumber(number plainNumber) *header {
	return (&blockAPI{api.node}).GetHeaderByNumber(number.rpc())
}

// otsLevel is the version of the namespace.
const otsLevel = 8

// maxPage bounds the transactions of a page. Otterscan requests 25.
const maxPage = 1000

// GetApiLevel returns the version of this namespace.
func (api *otsAPI) GetApiLevel() uint8 { return otsLevel }

// HasCode returns whether an account has code after a block, including a delegation (EIP-7702).
func (api *otsAPI) HasCode(ctx context.Context, account common.Address, ref *plainRef) (has bool, err error) {
	err = api.read(ctx, ref.rpc(), func(st *state.StateDB) { has = st.GetCodeSize(account) > 0 })
	return has, err
}

// otsBlock is a block without its bloom, and optionally without its transactions.
type otsBlock struct {
	*header
	LogsBloom        *types.Bloom        `json:"logsBloom"` // null
	Size             hexutil.Uint64      `json:"size"`
	TransactionCount int                 `json:"transactionCount"`
	Transactions     *[]*transaction     `json:"transactions,omitempty"`
	Uncles           []common.Hash       `json:"uncles"`
	Withdrawals      []*types.Withdrawal `json:"withdrawals,omitzero"`
}

func (n *node) otsBlock(b *types.Block) otsBlock {
	full := newBlock(b, false, nil, n.engines)
	return otsBlock{header: full.header, Size: full.Size, TransactionCount: len(b.Transactions()), Uncles: full.Uncles, Withdrawals: full.Withdrawals}
}

// otsBlockDetails is a block with its issuance and fees.
type otsBlockDetails struct {
	Block     otsBlock     `json:"block"`
	Issuance  *otsIssuance `json:"issuance"`
	TotalFees *hexutil.Big `json:"totalFees"`
}

// otsIssuance is the ether created by a block: none. It is empty for an imported block from before
// the merge, whose reward is not computed.
type otsIssuance struct {
	BlockReward *hexutil.Big `json:"blockReward,omitempty"`
	UncleReward *hexutil.Big `json:"uncleReward,omitempty"`
	Issuance    *hexutil.Big `json:"issuance,omitempty"`
}

// GetBlockDetails returns a block without its transactions, and their total fees.
func (api *otsAPI) GetBlockDetails(number plainNumber) *otsBlockDetails {
	return api.details(api.blockByNumber(number.rpc()))
}

// GetBlockDetailsByHash returns a block without its transactions, and their total fees.
func (api *otsAPI) GetBlockDetailsByHash(hash common.Hash) *otsBlockDetails {
	return api.details(api.backend.BlockByHash(hash))
}

func (api *otsAPI) details(b *types.Block) *otsBlockDetails {
	if b == nil {
		return nil
	}
	fees := new(big.Int)
	for _, r := range api.backend.ReceiptsByHash(b.Hash()) {
		if r.EffectiveGasPrice != nil {
			fees.Add(fees, new(big.Int).Mul(r.EffectiveGasPrice, new(big.Int).SetUint64(r.GasUsed)))
		}
	}
	details := &otsBlockDetails{Block: api.otsBlock(b), Issuance: new(otsIssuance), TotalFees: (*hexutil.Big)(fees)}
	if b.Difficulty().Sign() == 0 {
		none := new(hexutil.Big)
		*details.Issuance = otsIssuance{none, none, none}
	}
	return details
}

// otsBlockPage is a page of the transactions of a block.
type otsBlockPage struct {
	FullBlock otsBlock       `json:"fullblock"`
	Receipts  []*lessReceipt `json:"receipts"`
}

// lessReceipt is a receipt without its logs.
type lessReceipt struct {
	*receipt
	Logs      []*types.Log `json:"logs"`      // null
	LogsBloom *types.Bloom `json:"logsBloom"` // null
}

// GetBlockTransactions returns a page of a block's transactions with their receipts. Page 0 has the
// last ones. The input of each transaction is cut to the selector.
func (api *otsAPI) GetBlockTransactions(number plainNumber, page, size plainUint) (*otsBlockPage, error) {
	if size > maxPage {
		return nil, invalidParams("page size %d, at most %d", size, maxPage)
	}
	b := api.blockByNumber(number.rpc())
	if b == nil {
		return nil, nil
	}
	if err := api.checkBody(b.NumberU64()); err != nil {
		return nil, err
	}
	count := uint64(len(b.Transactions()))
	end := count - min(count, uint64(min(page, plainUint(count)))*uint64(size))
	start := end - min(end, uint64(size))

	result := &otsBlockPage{FullBlock: api.otsBlock(b), Receipts: []*lessReceipt{}}
	txs := []*transaction{}
	for i, r := range api.newReceipts(api.backend.ReceiptsByHash(b.Hash()), b.Transactions())[start:end] {
		index := start + uint64(i)
		tx := newTransaction(b.Transactions()[index], api.signer, &place{b.Header(), b.Hash(), index})
		tx.Input = tx.Input[:min(4, len(tx.Input))]
		txs = append(txs, tx)
		result.Receipts = append(result.Receipts, &lessReceipt{receipt: r})
	}
	result.FullBlock.Transactions = &txs
	return result, nil
}

// otsSearch is a page of the transactions of an account, newest first.
type otsSearch struct {
	Txs       []*transaction `json:"txs"`
	Receipts  []*timeReceipt `json:"receipts"`
	FirstPage bool           `json:"firstPage"` // there are no newer ones
	LastPage  bool           `json:"lastPage"`  // there are no older ones
}

// timeReceipt is a receipt with the time of its block.
type timeReceipt struct {
	*receipt
	Timestamp uint64 `json:"timestamp"` // seconds
}

// SearchTransactionsBefore returns the newest transactions of an account before a block, or of all
// blocks if the number is 0. It returns size transactions or more, because it does not split
// blocks.
func (api *otsAPI) SearchTransactionsBefore(ctx context.Context, account common.Address, number, size plainUint) (*otsSearch, error) {
	to := api.backend.CurrentHeader().Number.Uint64()
	if number > 0 {
		to = min(to, uint64(number)-1)
	}
	found, more, err := api.searchAccount(ctx, account, 0, to, true, size)
	if err != nil {
		return nil, err
	}
	return api.marshalSearch(found, number == 0, !more), nil
}

// SearchTransactionsAfter returns the oldest transactions of an account after a block, newest
// first. It returns size transactions or more, because it does not split blocks.
func (api *otsAPI) SearchTransactionsAfter(ctx context.Context, account common.Address, number, size plainUint) (*otsSearch, error) {
	if uint64(number) >= api.backend.CurrentHeader().Number.Uint64() {
		return api.marshalSearch(nil, true, number == 0), nil
	}
	found, more, err := api.searchAccount(ctx, account, uint64(number)+1, api.backend.CurrentHeader().Number.Uint64(), false, size)
	if err != nil {
		return nil, err
	}
	slices.Reverse(found)
	return api.marshalSearch(found, !more, number == 0), nil
}

func (api *otsAPI) searchAccount(ctx context.Context, account common.Address, from, to uint64, newestFirst bool, size plainUint) ([]ledger.TransactionPlace, bool, error) {
	if size == 0 || size > maxPage {
		return nil, false, invalidParams("page size %d, between 1 and %d", size, maxPage)
	}
	ctx, release, err := api.acquireLong(ctx)
	if err != nil {
		return nil, false, err
	}
	defer release()
	found, more, err := api.backend.AccountTransactions(ctx, account, from, to, newestFirst, int(size))
	return found, more, timedOut(ctx, err)
}

func (api *otsAPI) marshalSearch(found []ledger.TransactionPlace, first, last bool) *otsSearch {
	result := &otsSearch{Txs: []*transaction{}, Receipts: []*timeReceipt{}, FirstPage: first, LastPage: last}
	for _, at := range found {
		b := api.backend.BlockByNumber(at.Block)
		tx := b.Transactions()[at.Index]
		result.Txs = append(result.Txs, newTransaction(tx, api.signer, &place{b.Header(), b.Hash(), uint64(at.Index)}))
		r := api.newReceipt(api.backend.ReceiptsByHash(b.Hash())[at.Index], tx)
		result.Receipts = append(result.Receipts, &timeReceipt{r, foreign.Seconds(b.Header())})
	}
	return result
}

// GetTransactionBySenderAndNonce returns the hash of the included transaction with this sender and
// nonce.
func (api *otsAPI) GetTransactionBySenderAndNonce(ctx context.Context, sender common.Address, nonce plainUint) (*common.Hash, error) {
	at, ok, err := api.backend.TransactionBySenderAndNonce(ctx, sender, uint64(nonce))
	if err != nil || !ok {
		return nil, err
	}
	hash := api.backend.BlockByNumber(at.Block).Transactions()[at.Index].Hash()
	return &hash, nil
}

// otsCreator is the origin of a contract.
type otsCreator struct {
	Hash    common.Hash    `json:"hash"`    // of the transaction
	Creator common.Address `json:"creator"` // the account or contract that executed the creation
}

// GetContractCreator returns the creator of a contract. It is null if the account is no contract or
// exists since genesis. If the contract is older than the states of this node, the error is 4444.
// The search bisects the states for the first block with the code, because code cannot disappear
// under the rules of this ledger (EIP-6780).
func (api *otsAPI) GetContractCreator(ctx context.Context, contract common.Address) (*otsCreator, error) {
	head, oldest := api.backend.CurrentHeader().Number.Uint64(), api.backend.OldestState()
	if has, err := api.isContract(ctx, contract, head); err != nil || !has {
		return nil, err
	}
	var failed error
	number := oldest + uint64(sort.Search(int(head-oldest), func(i int) bool {
		if failed != nil {
			return true
		}
		has, err := api.isContract(ctx, contract, oldest+uint64(i))
		failed = err
		return has
	}))
	switch {
	case failed != nil || number == 0:
		return nil, failed
	case number == oldest:
		return nil, &jsonrpc.Error{Code: codePruned, Message: fmt.Sprintf("the contract was created before block %d, where the states of this node begin", oldest+1)}
	}
	return api.creatorIn(ctx, api.backend.BlockByNumber(number), contract)
}

// isContract reports whether an account is a contract after a block.
func (api *otsAPI) isContract(ctx context.Context, account common.Address, number uint64) (is bool, err error) {
	return is, api.backend.WithState(ctx, api.backend.HeaderByNumber(number), func(st *state.StateDB) error {
		is = isContract(st, account)
		return nil
	})
}

// isContract reports whether an account has code and does not delegate to another one.
func isContract(st *state.StateDB, account common.Address) bool {
	_, delegates := types.ParseDelegation(st.GetCode(account))
	return st.GetCodeSize(account) > 0 && !delegates
}

// creatorIn searches a block for the creation of a contract.
func (api *otsAPI) creatorIn(ctx context.Context, b *types.Block, contract common.Address) (creator *otsCreator, err error) {
	for i, r := range api.backend.ReceiptsByHash(b.Hash()) {
		tx := b.Transactions()[i]
		if from, err := types.Sender(api.signer, tx); err == nil && tx.To() == nil && r.ContractAddress == contract && r.Status == types.ReceiptStatusSuccessful {
			return &otsCreator{tx.Hash(), from}, nil
		}
	}
	err = api.replay(ctx, b, func(ctx context.Context, r *replay) error {
		creator = nil
		for _, tx := range b.Transactions() {
			// from is the creator in the last attempt, the only one that can have succeeded.
			var from common.Address
			_, err := r.next(ctx, &tracing.Hooks{OnEnter: func(_ int, op byte, creator, created common.Address, _ []byte, _ uint64, _ *big.Int) {
				if op := gethvm.OpCode(op); created == contract && (op == gethvm.CREATE || op == gethvm.CREATE2) {
					from = creator
				}
			}})
			if err != nil {
				return err
			}
			if r.State().GetCodeSize(contract) > 0 {
				creator = &otsCreator{tx.Hash(), from}
				return nil
			}
		}
		return fmt.Errorf("the creation of %v was not found in block %d, although its state has the contract", contract, b.Number())
	})
	return creator, err
}

// GetTransactionError returns the revert data of a transaction, "0x" if it did not revert, null if
// it is unknown.
func (api *otsAPI) GetTransactionError(ctx context.Context, hash common.Hash) (*hexutil.Bytes, error) {
	frames, err := api.framesOf(ctx, hash)
	if err != nil || frames == nil {
		return nil, err
	}
	var data hexutil.Bytes
	if frames[0].reverted {
		data = frames[0].output
	}
	return &data, nil
}

// otsEntry is a call frame of a transaction.
type otsEntry struct {
	Type   string         `json:"type"`
	Depth  int            `json:"depth"`
	From   common.Address `json:"from"`
	To     common.Address `json:"to"`
	Value  *hexutil.Big   `json:"value"` // null if the kind of call cannot send ether
	Input  hexutil.Bytes  `json:"input"`
	Output hexutil.Bytes  `json:"output"`
}

// TraceTransaction returns the call frames of a transaction in the order of their start, without
// calls of precompiles. It is null if the transaction is unknown.
func (api *otsAPI) TraceTransaction(ctx context.Context, hash common.Hash) ([]otsEntry, error) {
	frames, err := api.framesOf(ctx, hash)
	if err != nil || frames == nil {
		return nil, err
	}
	entries := []otsEntry{}
	for _, f := range frames {
		entries = append(entries, otsEntry{f.op.String(), f.depth, f.from, f.to, (*hexutil.Big)(f.value), f.input, f.output})
	}
	return entries, nil
}

// The kinds of otsOperation.
const (
	otsTransfer = iota
	otsSelfDestruct
	otsCreate
	otsCreate2
)

// otsOperation is an operation on accounts within a transaction.
type otsOperation struct {
	Type  int            `json:"type"`
	From  common.Address `json:"from"`
	To    common.Address `json:"to"`
	Value *hexutil.Big   `json:"value"`
}

// GetInternalOperations returns the transfers, creations and self-destructions by calls within a
// transaction, in order and without reverted ones. It is null if the transaction is unknown.
func (api *otsAPI) GetInternalOperations(ctx context.Context, hash common.Hash) ([]otsOperation, error) {
	frames, err := api.framesOf(ctx, hash)
	if err != nil || frames == nil {
		return nil, err
	}
	operations := []otsOperation{}
	for _, f := range frames[1:] {
		var kind int
		switch {
		case f.undone:
			continue
		case f.op == gethvm.CALL && f.value.Sign() > 0:
			kind = otsTransfer
		case f.op == gethvm.SELFDESTRUCT:
			kind = otsSelfDestruct
		case f.op == gethvm.CREATE:
			kind = otsCreate
		case f.op == gethvm.CREATE2:
			kind = otsCreate2
		default:
			continue
		}
		operations = append(operations, otsOperation{kind, f.from, f.to, (*hexutil.Big)(f.value)})
	}
	return operations, nil
}

// callFrame is a call, a creation or a self-destruction.
type callFrame struct {
	op            gethvm.OpCode
	depth         int
	from, to      common.Address
	value         *big.Int // nil if the kind of call cannot send ether
	input, output []byte
	reverted      bool // ended with REVERT; output is the reason
	undone        bool // this frame or an outer one failed
}

// frameRecorder is a tracer that records the call frames of a transaction.
type frameRecorder struct {
	frames      []callFrame
	open        []int // indices into frames; -1: an omitted precompile
	precompiles []common.Address
	stopped     atomic.Bool
}

func (f *frameRecorder) tracer() *tracers.Tracer {
	return &tracers.Tracer{
		Hooks:     &tracing.Hooks{OnEnter: f.enter, OnExit: f.exit},
		GetResult: func() (json.RawMessage, error) { return nil, nil },
		Stop:      func(error) { f.stopped.Store(true) },
	}
}

func (f *frameRecorder) enter(depth int, code byte, from, to common.Address, input []byte, _ uint64, value *big.Int) {
	if f.stopped.Load() {
		return
	}
	op := gethvm.OpCode(code)
	if depth > 0 && op != gethvm.SELFDESTRUCT && slices.Contains(f.precompiles, to) {
		f.open = append(f.open, -1)
		return
	}
	if op == gethvm.STATICCALL || op == gethvm.DELEGATECALL {
		value = nil
	}
	f.open = append(f.open, len(f.frames))
	f.frames = append(f.frames, callFrame{op: op, depth: depth, from: from, to: to, value: value, input: slices.Clone(input)})
}

func (f *frameRecorder) exit(_ int, output []byte, _ uint64, err error, _ bool) {
	if f.stopped.Load() {
		return
	}
	i := f.open[len(f.open)-1]
	f.open = f.open[:len(f.open)-1]
	if i < 0 {
		return
	}
	f.frames[i].output = slices.Clone(output)
	if err != nil {
		f.frames[i].reverted = errors.Is(err, gethvm.ErrExecutionReverted)
		for j := range f.frames[i:] {
			f.frames[i+j].undone = true
		}
	}
}

// framesOf executes a transaction again and returns its call frames, the outermost first; nil if
// the transaction is unknown.
func (n *node) framesOf(ctx context.Context, hash common.Hash) (frames []callFrame, err error) {
	_, blockHash, _, index, ok := n.backend.Transaction(hash)
	if !ok {
		return nil, nil
	}
	b := n.backend.BlockByHash(blockHash)
	rules := n.backend.ChainConfig().Rules(b.Number(), b.Difficulty().Sign() == 0, b.Time())
	err = n.replay(ctx, b, func(ctx context.Context, r *replay) error {
		if err := r.skipTo(ctx, int(index)); err != nil {
			return err
		}
		recorder := &frameRecorder{precompiles: gethvm.ActivePrecompiles(rules)}
		_, err := r.watch(ctx, n.opts.TraceTimeout, func(tooLarge func(error)) (*tracer, error) {
			t := &tracer{Tracer: recorder.tracer(), max: n.opts.MaxTraceBytes, copies: 1}
			t.Hooks = t.metered(ctx, tooLarge)
			return t, nil
		})
		frames = recorder.frames
		return err
	})
	return frames, err
}
