package explorer

import (
	"cmp"
	"context"
	"fmt"
	"math/big"
	"slices"
	"sort"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/rpc/trace"
	"ledgerd/vm/foreign"
)

// otsAPI is the ots_ namespace for the explorer Otterscan. The forms follow Otterscan's
// documentation (custom-jsonrpc.md in otterscan/otterscan) and otherwise Erigon, for which
// Otterscan was written.
type otsAPI struct{ *explorer }

// erigonAPI has the only method of another namespace that Otterscan calls: it tests the connection.
type erigonAPI struct{ *explorer }

// GetHeaderByNumber returns a block without its body.
func (api *erigonAPI) GetHeaderByNumber(number ethjson.PlainNumber) *ethjson.Header {
	if number.Number() == gethrpc.PendingBlockNumber {
		return nil
	}
	return api.chain.Forms.Header(api.chain.HeaderByNumber(api.chain.Number(number.Number())))
}

// otsLevel is the version of the namespace.
const otsLevel = 8

// maxPage bounds the transactions of a page. Otterscan requests 25.
const maxPage = 1000

// GetApiLevel returns the version of this namespace.
func (api *otsAPI) GetApiLevel() uint8 { return otsLevel }

// HasCode returns whether an account has code after a block, including a delegation (EIP-7702).
func (api *otsAPI) HasCode(ctx context.Context, account common.Address, ref *ethjson.PlainRef) (has bool, err error) {
	err = api.chain.Read(ctx, ref.Ref(), func(st *state.StateDB) { has = st.GetCodeSize(account) > 0 })
	return has, err
}

// otsBlock is a block without its bloom, and optionally without its transactions.
type otsBlock struct {
	*ethjson.Header
	LogsBloom        *types.Bloom            `json:"logsBloom"` // null
	Size             hexutil.Uint64          `json:"size"`
	TransactionCount int                     `json:"transactionCount"`
	Transactions     *[]*ethjson.Transaction `json:"transactions,omitempty"`
	Uncles           []common.Hash           `json:"uncles"`
	Withdrawals      []*types.Withdrawal     `json:"withdrawals,omitzero"`
}

func (e *explorer) otsBlock(b *types.Block) otsBlock {
	full := e.chain.Forms.Block(b, false)
	return otsBlock{Header: full.Header, Size: full.Size, TransactionCount: len(b.Transactions()), Uncles: full.Uncles, Withdrawals: full.Withdrawals}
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
func (api *otsAPI) GetBlockDetails(ctx context.Context, number ethjson.PlainNumber) (*otsBlockDetails, error) {
	b, err := api.chain.BlockAt(ctx, number.Number())
	if b == nil {
		return nil, err
	}
	return api.details(ctx, b)
}

// GetBlockDetailsByHash returns a block without its transactions, and their total fees.
func (api *otsAPI) GetBlockDetailsByHash(ctx context.Context, hash common.Hash) (*otsBlockDetails, error) {
	b, err := api.chain.BlockByHash(ctx, hash)
	if b == nil {
		return nil, err
	}
	return api.details(ctx, b)
}

func (api *otsAPI) details(ctx context.Context, b *types.Block) (*otsBlockDetails, error) {
	receipts, err := api.chain.Receipts(ctx, b)
	if err != nil {
		return nil, err
	}
	fees := new(big.Int)
	for _, r := range receipts {
		if r.EffectiveGasPrice != nil {
			fees.Add(fees, new(big.Int).Mul(r.EffectiveGasPrice, new(big.Int).SetUint64(r.GasUsed)))
		}
	}
	details := &otsBlockDetails{Block: api.otsBlock(b), Issuance: new(otsIssuance), TotalFees: (*hexutil.Big)(fees)}
	if b.Difficulty().Sign() == 0 {
		none := new(hexutil.Big)
		*details.Issuance = otsIssuance{none, none, none}
	}
	return details, nil
}

// otsBlockPage is a page of the transactions of a block.
type otsBlockPage struct {
	FullBlock otsBlock       `json:"fullblock"`
	Receipts  []*lessReceipt `json:"receipts"`
}

// lessReceipt is a receipt without its logs.
type lessReceipt struct {
	*ethjson.Receipt
	Logs      []*types.Log `json:"logs"`      // null
	LogsBloom *types.Bloom `json:"logsBloom"` // null
}

// GetBlockTransactions returns a page of a block's transactions with their receipts. Page 0 has the
// last ones. The input of each transaction is cut to the selector.
func (api *otsAPI) GetBlockTransactions(ctx context.Context, number ethjson.PlainNumber, page, size ethjson.PlainUint) (*otsBlockPage, error) {
	if size > maxPage {
		return nil, ethjson.InvalidParams("page size %d, at most %d", size, maxPage)
	}
	b, err := api.chain.BlockAt(ctx, number.Number())
	if b == nil {
		return nil, err
	}
	if err := api.chain.CheckBody(b.NumberU64()); err != nil {
		return nil, err
	}
	receipts, err := api.chain.Receipts(ctx, b)
	if err != nil {
		return nil, err
	}
	count := uint64(len(b.Transactions()))
	end := count - min(count, uint64(min(page, ethjson.PlainUint(count)))*uint64(size))
	start := end - min(end, uint64(size))

	result := &otsBlockPage{FullBlock: api.otsBlock(b), Receipts: []*lessReceipt{}}
	txs := []*ethjson.Transaction{}
	for i, r := range api.chain.Forms.Receipts(receipts, b.Transactions())[start:end] {
		index := start + uint64(i)
		tx := api.chain.Forms.Transaction(b.Transactions()[index], b.Header(), b.Hash(), index)
		tx.Input = tx.Input[:min(4, len(tx.Input))]
		txs = append(txs, tx)
		result.Receipts = append(result.Receipts, &lessReceipt{Receipt: r})
	}
	result.FullBlock.Transactions = &txs
	return result, nil
}

// otsSearch is a page of the transactions of an account, newest first.
type otsSearch struct {
	Txs       []*ethjson.Transaction `json:"txs"`
	Receipts  []*timeReceipt         `json:"receipts"`
	FirstPage bool                   `json:"firstPage"` // there are no newer ones
	LastPage  bool                   `json:"lastPage"`  // there are no older ones
}

// timeReceipt is a receipt with the time of its block.
type timeReceipt struct {
	*ethjson.Receipt
	Timestamp uint64 `json:"timestamp"` // seconds
}

// SearchTransactionsBefore returns the newest transactions of an account before a block, or of all
// blocks if the number is 0. It returns size transactions or more, because it does not split
// blocks.
func (api *otsAPI) SearchTransactionsBefore(ctx context.Context, account common.Address, number, size ethjson.PlainUint) (*otsSearch, error) {
	to := api.chain.CurrentHeader().Number.Uint64()
	if number > 0 {
		to = min(to, uint64(number)-1)
	}
	found, more, err := api.searchAccount(ctx, account, 0, to, true, size)
	if err != nil {
		return nil, err
	}
	return api.marshalSearch(ctx, found, number == 0, !more)
}

// SearchTransactionsAfter returns the oldest transactions of an account after a block, newest
// first. It returns size transactions or more, because it does not split blocks.
func (api *otsAPI) SearchTransactionsAfter(ctx context.Context, account common.Address, number, size ethjson.PlainUint) (*otsSearch, error) {
	if uint64(number) >= api.chain.CurrentHeader().Number.Uint64() {
		return api.marshalSearch(ctx, nil, true, number == 0)
	}
	found, more, err := api.searchAccount(ctx, account, uint64(number)+1, api.chain.CurrentHeader().Number.Uint64(), false, size)
	if err != nil {
		return nil, err
	}
	slices.Reverse(found)
	return api.marshalSearch(ctx, found, !more, number == 0)
}

func (api *otsAPI) searchAccount(ctx context.Context, account common.Address, from, to uint64, newestFirst bool, size ethjson.PlainUint) ([]index.TransactionPlace, bool, error) {
	if size == 0 || size > maxPage {
		return nil, false, ethjson.InvalidParams("page size %d, between 1 and %d", size, maxPage)
	}
	ctx, release, err := api.chain.AcquireLong(ctx)
	if err != nil {
		return nil, false, err
	}
	defer release()
	found, more, err := api.Index.AccountTransactions(ctx, account, from, to, newestFirst, int(size))
	return found, more, query.TimedOut(ctx, err)
}

func (api *otsAPI) marshalSearch(ctx context.Context, found []index.TransactionPlace, first, last bool) (*otsSearch, error) {
	result := &otsSearch{Txs: []*ethjson.Transaction{}, Receipts: []*timeReceipt{}, FirstPage: first, LastPage: last}
	for _, at := range found {
		in, err := api.transactionAt(ctx, at.Block, at.Index)
		if err != nil {
			return nil, err
		}
		r, err := api.chain.ReceiptAt(ctx, in.BlockHash, in.Index)
		if r == nil {
			return nil, cmp.Or(err, ethjson.ErrUnknownBlock)
		}
		result.Txs = append(result.Txs, api.chain.Forms.Transaction(in.Tx, in.Header, in.BlockHash, in.Index))
		result.Receipts = append(result.Receipts, &timeReceipt{api.chain.Forms.Receipt(r, in.Tx), foreign.Seconds(in.Header)})
	}
	return result, nil
}

// transactionAt returns a transaction that an index has named, or an error.
func (e *explorer) transactionAt(ctx context.Context, block uint64, i int) (*index.Included, error) {
	in, err := e.chain.TransactionIn(ctx, e.chain.HeaderByNumber(block), uint64(i))
	if in == nil {
		return nil, cmp.Or(err, ethjson.ErrUnknownBlock)
	}
	return in, nil
}

// GetTransactionBySenderAndNonce returns the hash of the included transaction with this sender and
// nonce.
func (api *otsAPI) GetTransactionBySenderAndNonce(ctx context.Context, sender common.Address, nonce ethjson.PlainUint) (*common.Hash, error) {
	at, ok, err := api.Index.TransactionBySenderAndNonce(ctx, sender, uint64(nonce))
	if err != nil || !ok {
		return nil, err
	}
	in, err := api.transactionAt(ctx, at.Block, at.Index)
	if err != nil {
		return nil, err
	}
	return new(in.Tx.Hash()), nil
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
	head, oldest := api.chain.CurrentHeader().Number.Uint64(), api.chain.OldestState()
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
		return nil, &jsonrpc.Error{Code: jsonrpc.CodePruned, Message: fmt.Sprintf("the contract was created before block %d, where the states of this node begin", oldest+1)}
	}
	b, err := api.chain.Body(ctx, api.chain.HeaderByNumber(number))
	if err != nil {
		return nil, err
	}
	return api.creatorIn(ctx, b, contract)
}

// isContract reports whether an account is a contract after a block.
func (api *otsAPI) isContract(ctx context.Context, account common.Address, number uint64) (is bool, err error) {
	return is, api.chain.WithState(ctx, api.chain.HeaderByNumber(number), func(st *state.StateDB) error {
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
func (api *otsAPI) creatorIn(ctx context.Context, b *types.Block, contract common.Address) (*otsCreator, error) {
	receipts, err := api.chain.Receipts(ctx, b)
	if err != nil {
		return nil, err
	}
	for i, r := range receipts {
		tx := b.Transactions()[i]
		if from, err := types.Sender(api.chain.Signer, tx); err == nil && tx.To() == nil && r.ContractAddress == contract && r.Status == types.ReceiptStatusSuccessful {
			return &otsCreator{tx.Hash(), from}, nil
		}
	}
	hash, from, err := trace.Creator(ctx, api.chain, b, contract)
	if err != nil {
		return nil, err
	}
	return &otsCreator{hash, from}, nil
}

// GetTransactionError returns the revert data of a transaction, "0x" if it did not revert, null if
// it is unknown.
func (api *otsAPI) GetTransactionError(ctx context.Context, hash common.Hash) (*hexutil.Bytes, error) {
	frames, err := trace.Frames(ctx, api.chain, hash)
	if err != nil || frames == nil {
		return nil, err
	}
	var data hexutil.Bytes
	if frames[0].Reverted {
		data = frames[0].Output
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
	frames, err := trace.Frames(ctx, api.chain, hash)
	if err != nil || frames == nil {
		return nil, err
	}
	entries := []otsEntry{}
	for _, f := range frames {
		entries = append(entries, otsEntry{f.Op.String(), f.Depth, f.From, f.To, (*hexutil.Big)(f.Value), f.Input, f.Output})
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
	frames, err := trace.Frames(ctx, api.chain, hash)
	if err != nil || frames == nil {
		return nil, err
	}
	operations := []otsOperation{}
	for _, f := range frames[1:] {
		var kind int
		switch {
		case f.Undone:
			continue
		case f.Op == gethvm.CALL && f.Value.Sign() > 0:
			kind = otsTransfer
		case f.Op == gethvm.SELFDESTRUCT:
			kind = otsSelfDestruct
		case f.Op == gethvm.CREATE:
			kind = otsCreate
		case f.Op == gethvm.CREATE2:
			kind = otsCreate2
		default:
			continue
		}
		operations = append(operations, otsOperation{kind, f.From, f.To, (*hexutil.Big)(f.Value)})
	}
	return operations, nil
}
