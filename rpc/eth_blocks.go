package rpc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger/index"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// blockAPI has the eth_ methods that read blocks, transactions and receipts. Unknown ones are null
// (invariant 4).
type blockAPI struct{ *node }

// blockOrPending is query.Chain.BlockAt, except that "pending" is the next block.
func (n *node) blockOrPending(ctx context.Context, bn gethrpc.BlockNumber) (*types.Block, error) {
	if bn != gethrpc.PendingBlockNumber {
		return n.chain.BlockAt(ctx, bn)
	}
	return n.mode.PendingBlock(), nil
}

// GetBlockByNumber returns a block with its transactions, in full or as hashes. "pending" is the
// next block, without transactions except on a development chain. Its number, time, gas limit and
// fees are the same as in a call on "pending".
func (api *blockAPI) GetBlockByNumber(ctx context.Context, number gethrpc.BlockNumber, full bool) (*ethjson.Block, error) {
	b, err := api.blockOrPending(ctx, number)
	return api.chain.Forms.Block(b, full), err
}

// GetBlockByHash returns a block with its transactions, in full or as hashes.
func (api *blockAPI) GetBlockByHash(ctx context.Context, hash common.Hash, full bool) (*ethjson.Block, error) {
	b, err := api.backend.BlockByHash(ctx, hash)
	return api.chain.Forms.Block(b, full), err
}

// GetHeaderByNumber returns a block without its body. It is null for "pending".
func (api *blockAPI) GetHeaderByNumber(number gethrpc.BlockNumber) *ethjson.Header {
	if number == gethrpc.PendingBlockNumber {
		return nil
	}
	return api.chain.Forms.Header(api.backend.HeaderByNumber(api.chain.Number(number)))
}

// GetHeaderByHash returns a block without its body.
func (api *blockAPI) GetHeaderByHash(hash common.Hash) *ethjson.Header {
	return api.chain.Forms.Header(api.backend.HeaderByHash(hash))
}

// GetBlockTransactionCountByNumber counts a block's transactions.
func (api *blockAPI) GetBlockTransactionCountByNumber(ctx context.Context, number gethrpc.BlockNumber) (*hexutil.Uint, error) {
	return api.transactionCount(api.blockOrPending(ctx, number))
}

// GetBlockTransactionCountByHash counts a block's transactions.
func (api *blockAPI) GetBlockTransactionCountByHash(ctx context.Context, hash common.Hash) (*hexutil.Uint, error) {
	return api.transactionCount(api.backend.BlockByHash(ctx, hash))
}

func (n *node) transactionCount(b *types.Block, err error) (*hexutil.Uint, error) {
	if b == nil {
		return nil, err
	}
	return new(hexutil.Uint(len(b.Transactions()))), n.chain.CheckBody(b.NumberU64())
}

// GetUncleCountByBlockNumber counts a block's uncles. Only blocks of an imported chain from before
// the merge have uncles.
func (api *blockAPI) GetUncleCountByBlockNumber(ctx context.Context, number gethrpc.BlockNumber) (*hexutil.Uint, error) {
	return uncleCount(api.blockOrPending(ctx, number))
}

// GetUncleCountByBlockHash counts a block's uncles.
func (api *blockAPI) GetUncleCountByBlockHash(ctx context.Context, hash common.Hash) (*hexutil.Uint, error) {
	return uncleCount(api.backend.BlockByHash(ctx, hash))
}

func uncleCount(b *types.Block, err error) (*hexutil.Uint, error) {
	if b == nil {
		return nil, err
	}
	return new(hexutil.Uint(len(b.Uncles()))), nil
}

// GetUncleByBlockNumberAndIndex returns an uncle as a block without a list of transactions.
func (api *blockAPI) GetUncleByBlockNumberAndIndex(ctx context.Context, number gethrpc.BlockNumber, index hexutil.Uint) (*ethjson.Block, error) {
	b, err := api.blockOrPending(ctx, number)
	return api.uncleAt(b, uint64(index)), err
}

// GetUncleByBlockHashAndIndex returns an uncle as a block without a list of transactions.
func (api *blockAPI) GetUncleByBlockHashAndIndex(ctx context.Context, hash common.Hash, index hexutil.Uint) (*ethjson.Block, error) {
	b, err := api.backend.BlockByHash(ctx, hash)
	return api.uncleAt(b, uint64(index)), err
}

func (n *node) uncleAt(b *types.Block, index uint64) *ethjson.Block {
	if b == nil || index >= uint64(len(b.Uncles())) {
		return nil
	}
	uncle := n.chain.Forms.DetachedBlock(types.NewBlockWithHeader(b.Uncles()[index]), false)
	uncle.Transactions = nil // the node does not know an uncle's transactions
	return uncle
}

// GetBlockReceipts returns the receipts of a block in the order of its transactions. "pending" has
// none.
func (api *blockAPI) GetBlockReceipts(ctx context.Context, ref gethrpc.BlockNumberOrHash) ([]*ethjson.Receipt, error) {
	if ethjson.IsPending(&ref) {
		return []*ethjson.Receipt{}, nil
	}
	h, err := api.chain.HeaderOf(&ref)
	if err != nil {
		return nil, nil
	}
	b, err := api.chain.Body(ctx, h)
	if err != nil {
		return nil, err
	}
	receipts, err := api.chain.Receipts(ctx, b)
	if err != nil {
		return nil, err
	}
	return api.chain.Forms.Receipts(receipts, b.Transactions()), nil
}

// GetTransactionByHash returns an included transaction, or a pending one.
func (api *blockAPI) GetTransactionByHash(ctx context.Context, hash common.Hash) (*ethjson.Transaction, error) {
	waiting := api.waiting(hash) // first, because the transaction may move from the pool into a block
	in, err := api.backend.Transaction(ctx, hash)
	if in == nil && waiting != nil {
		return api.chain.Forms.Pending(waiting), nil
	}
	return api.includedForm(in, err)
}

// waiting returns a transaction of the pool or of the open block, or nil.
func (n *node) waiting(hash common.Hash) *types.Transaction {
	return cmp.Or(n.pool.Get(hash), n.backend.OpenTransaction(hash))
}

// GetTransactionByBlockNumberAndIndex returns a transaction by its place.
func (api *blockAPI) GetTransactionByBlockNumberAndIndex(ctx context.Context, number gethrpc.BlockNumber, index hexutil.Uint) (*ethjson.Transaction, error) {
	return api.includedForm(api.transactionByNumber(ctx, number, uint64(index)))
}

// GetTransactionByBlockHashAndIndex returns a transaction by its place.
func (api *blockAPI) GetTransactionByBlockHashAndIndex(ctx context.Context, hash common.Hash, index hexutil.Uint) (*ethjson.Transaction, error) {
	return api.includedForm(api.chain.TransactionIn(ctx, api.backend.HeaderByHash(hash), uint64(index)))
}

func (n *node) transactionByNumber(ctx context.Context, bn gethrpc.BlockNumber, i uint64) (*index.Included, error) {
	if bn != gethrpc.PendingBlockNumber {
		return n.chain.TransactionIn(ctx, n.backend.HeaderByNumber(n.chain.Number(bn)), i)
	}
	if b := n.mode.PendingBlock(); b != nil && i < uint64(len(b.Transactions())) {
		return &index.Included{Tx: b.Transactions()[i], Header: b.Header(), BlockHash: b.Hash(), Index: i}, nil
	}
	return nil, nil
}

func (n *node) includedForm(in *index.Included, err error) (*ethjson.Transaction, error) {
	if in == nil {
		return nil, err
	}
	return n.chain.Forms.Transaction(in.Tx, in.Header, in.BlockHash, in.Index), nil
}

// GetTransactionReceipt returns the receipt of an included transaction. If the transaction is about to
// be included, the call waits for the block period and 2 s more, but at most for 8 s. The answer for an
// unknown or stuck transaction is null at once.
func (api *blockAPI) GetTransactionReceipt(ctx context.Context, hash common.Hash) (*ethjson.Receipt, error) {
	if r, err := api.chain.ReceiptOf(ctx, hash); r != nil || err != nil && !index.Absent(err) {
		return r, err
	}
	api.awaitImminent(ctx, hash)
	waits := api.waiting(hash) != nil
	r, err := api.chain.ReceiptOf(ctx, hash)
	if waits && index.Absent(err) { // no old block has it
		return nil, nil
	}
	return r, err
}

// GetRawTransactionByHash returns the encoding of an included or pending transaction, "0x" if there
// is none.
func (api *blockAPI) GetRawTransactionByHash(ctx context.Context, hash common.Hash) (hexutil.Bytes, error) {
	if tx := api.waiting(hash); tx != nil {
		return tx.MarshalBinary()
	}
	return encodeIncluded(api.backend.Transaction(ctx, hash))
}

// GetRawTransactionByBlockNumberAndIndex returns the encoding of a transaction by its place, "0x"
// if there is none.
func (api *blockAPI) GetRawTransactionByBlockNumberAndIndex(ctx context.Context, number gethrpc.BlockNumber, index hexutil.Uint) (hexutil.Bytes, error) {
	return encodeIncluded(api.transactionByNumber(ctx, number, uint64(index)))
}

// GetRawTransactionByBlockHashAndIndex returns the encoding of a transaction by its place, "0x" if
// there is none.
func (api *blockAPI) GetRawTransactionByBlockHashAndIndex(ctx context.Context, hash common.Hash, index hexutil.Uint) (hexutil.Bytes, error) {
	return encodeIncluded(api.chain.TransactionIn(ctx, api.backend.HeaderByHash(hash), uint64(index)))
}

func encodeIncluded(in *index.Included, err error) (hexutil.Bytes, error) {
	if in == nil {
		return nil, err
	}
	return in.Tx.MarshalBinary()
}

// GetBlockAccessList returns the accesses of a block's transactions to the state (EIP-7928). It is
// null for an unknown block and an error for a known one, because Osaka has no such lists.
func (api *blockAPI) GetBlockAccessList(ref gethrpc.BlockNumberOrHash) (any, error) {
	if _, err := api.chain.HeaderOf(&ref); err != nil {
		return nil, nil
	}
	return nil, errNoBlockAccessList
}

// GetTransactionBySenderAndNonce returns the pending or included transaction of an account with a
// nonce. It is null if there is none, also if the nonce was used in another way (EIP-7702, or a
// contract that created a contract).
func (api *blockAPI) GetTransactionBySenderAndNonce(ctx context.Context, account common.Address, nonce hexutil.Uint64) (*ethjson.Transaction, error) {
	pending, queued := api.pool.ContentFrom(account) // in the order in which a transaction moves
	open := api.backend.Pending().Open()
	number, ok, err := api.nonceUsedIn(ctx, account, uint64(nonce))
	if err != nil {
		return nil, err
	}
	if !ok {
		for _, tx := range slices.Concat(open, pending, queued) {
			if from, _ := types.Sender(api.chain.Signer, tx); from == account && tx.Nonce() == uint64(nonce) {
				return api.chain.Forms.Pending(tx), nil
			}
		}
		return nil, nil
	}
	b, err := api.backend.BlockByNumber(ctx, number)
	if b == nil {
		return nil, cmp.Or(err, ethjson.ErrHeaderNotFound)
	}
	for i, tx := range b.Transactions() {
		if from, err := types.Sender(api.chain.Signer, tx); err == nil && from == account && tx.Nonce() == uint64(nonce) {
			return api.chain.Forms.Transaction(tx, b.Header(), b.Hash(), uint64(i)), nil
		}
	}
	return nil, nil
}

// nonceUsedIn returns the block in which an account's nonce exceeded a value. It searches the
// states of old blocks.
func (n *node) nonceUsedIn(ctx context.Context, account common.Address, nonce uint64) (number uint64, ok bool, err error) {
	used := func(number uint64) bool {
		if err != nil {
			return true
		}
		var now hexutil.Uint64
		now, err = (&stateAPI{n}).GetTransactionCount(ctx, account, new(gethrpc.BlockNumberOrHashWithNumber(gethrpc.BlockNumber(number))))
		return uint64(now) > nonce
	}
	release, err := n.chain.Acquire(ctx)
	if err != nil {
		return 0, false, err
	}
	defer release()
	head, oldest := n.backend.CurrentHeader().Number.Uint64(), n.backend.OldestState()
	if !used(head) || err != nil {
		return 0, false, err
	}
	found := oldest + uint64(sort.Search(int(head-oldest), func(i int) bool { return used(oldest + uint64(i)) }))
	if err != nil {
		return 0, false, err
	}
	if found == oldest && oldest > 0 {
		return 0, false, &jsonrpc.Error{Code: jsonrpc.CodePruned, Message: fmt.Sprintf("the nonce was used before block %d, where the states of this node begin", oldest+1)}
	}
	return found, true, nil
}
