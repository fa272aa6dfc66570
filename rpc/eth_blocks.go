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

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
)

// blockAPI has the eth_ methods that read blocks, transactions and receipts. Unknown ones are null
// (invariant 4).
type blockAPI struct{ *node }

// blockOrPending is query.Chain.BlockAt, except that "pending" is the next block.
func (n *node) blockOrPending(bn gethrpc.BlockNumber) *types.Block {
	if bn != gethrpc.PendingBlockNumber {
		return n.chain.BlockAt(bn)
	}
	return n.mode.PendingBlock()
}

// GetBlockByNumber returns a block with its transactions, in full or as hashes. "pending" is the
// next block, without transactions except on a development chain. Its number, time, gas limit and
// fees are the same as in a call on "pending".
func (api *blockAPI) GetBlockByNumber(number gethrpc.BlockNumber, full bool) *ethjson.Block {
	return api.chain.Forms.Block(api.blockOrPending(number), full)
}

// GetBlockByHash returns a block with its transactions, in full or as hashes.
func (api *blockAPI) GetBlockByHash(hash common.Hash, full bool) *ethjson.Block {
	return api.chain.Forms.Block(api.backend.BlockByHash(hash), full)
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
func (api *blockAPI) GetBlockTransactionCountByNumber(number gethrpc.BlockNumber) (*hexutil.Uint, error) {
	return api.transactionCount(api.blockOrPending(number))
}

// GetBlockTransactionCountByHash counts a block's transactions.
func (api *blockAPI) GetBlockTransactionCountByHash(hash common.Hash) (*hexutil.Uint, error) {
	return api.transactionCount(api.backend.BlockByHash(hash))
}

func (n *node) transactionCount(b *types.Block) (*hexutil.Uint, error) {
	if b == nil {
		return nil, nil
	}
	return new(hexutil.Uint(len(b.Transactions()))), n.chain.CheckBody(b.NumberU64())
}

// GetUncleCountByBlockNumber counts a block's uncles. Only blocks of an imported chain from before
// the merge have uncles.
func (api *blockAPI) GetUncleCountByBlockNumber(number gethrpc.BlockNumber) *hexutil.Uint {
	return uncleCount(api.blockOrPending(number))
}

// GetUncleCountByBlockHash counts a block's uncles.
func (api *blockAPI) GetUncleCountByBlockHash(hash common.Hash) *hexutil.Uint {
	return uncleCount(api.backend.BlockByHash(hash))
}

func uncleCount(b *types.Block) *hexutil.Uint {
	if b == nil {
		return nil
	}
	return new(hexutil.Uint(len(b.Uncles())))
}

// GetUncleByBlockNumberAndIndex returns an uncle as a block without a list of transactions.
func (api *blockAPI) GetUncleByBlockNumberAndIndex(number gethrpc.BlockNumber, index hexutil.Uint) *ethjson.Block {
	return api.uncleAt(api.blockOrPending(number), uint64(index))
}

// GetUncleByBlockHashAndIndex returns an uncle as a block without a list of transactions.
func (api *blockAPI) GetUncleByBlockHashAndIndex(hash common.Hash, index hexutil.Uint) *ethjson.Block {
	return api.uncleAt(api.backend.BlockByHash(hash), uint64(index))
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
func (api *blockAPI) GetBlockReceipts(ref gethrpc.BlockNumberOrHash) ([]*ethjson.Receipt, error) {
	if ethjson.IsPending(&ref) {
		return []*ethjson.Receipt{}, nil
	}
	h, err := api.chain.HeaderOf(&ref)
	if err != nil {
		return nil, nil
	}
	hash := h.Hash()
	b := api.backend.BlockByHash(hash)
	if b == nil {
		return nil, nil
	}
	return api.chain.Forms.Receipts(api.backend.ReceiptsByHash(hash), b.Transactions()), api.chain.CheckBody(h.Number.Uint64())
}

// GetTransactionByHash returns an included transaction, or a pending one.
func (api *blockAPI) GetTransactionByHash(hash common.Hash) *ethjson.Transaction {
	if tx, blockHash, _, index, ok := api.backend.Transaction(hash); ok {
		return api.chain.Forms.Transaction(tx, api.backend.HeaderByHash(blockHash), blockHash, index)
	}
	if tx := api.waiting(hash); tx != nil {
		return api.chain.Forms.Pending(tx)
	}
	// The transaction may have moved from the pool into a block between the two lookups.
	if tx, blockHash, _, index, ok := api.backend.Transaction(hash); ok {
		return api.chain.Forms.Transaction(tx, api.backend.HeaderByHash(blockHash), blockHash, index)
	}
	return nil
}

// waiting returns a transaction of the pool or of the open block, or nil.
func (n *node) waiting(hash common.Hash) *types.Transaction {
	return cmp.Or(n.pool.Get(hash), n.backend.OpenTransaction(hash))
}

// GetTransactionByBlockNumberAndIndex returns a transaction by its place.
func (api *blockAPI) GetTransactionByBlockNumberAndIndex(number gethrpc.BlockNumber, index hexutil.Uint) *ethjson.Transaction {
	return api.placedForm(api.transactionByNumber(number, uint64(index)))
}

// GetTransactionByBlockHashAndIndex returns a transaction by its place.
func (api *blockAPI) GetTransactionByBlockHashAndIndex(hash common.Hash, index hexutil.Uint) *ethjson.Transaction {
	return api.placedForm(api.transactionIn(api.backend.HeaderByHash(hash), uint64(index)))
}

// placed is a transaction with its place. tx is nil if the place has none.
type placed struct {
	tx    *types.Transaction
	block *types.Header
	index uint64
}

func (n *node) transactionByNumber(bn gethrpc.BlockNumber, index uint64) placed {
	if bn != gethrpc.PendingBlockNumber {
		return n.transactionIn(n.backend.HeaderByNumber(n.chain.Number(bn)), index)
	}
	if b := n.mode.PendingBlock(); b != nil && index < uint64(len(b.Transactions())) {
		return placed{b.Transactions()[index], b.Header(), index}
	}
	return placed{}
}

func (n *node) transactionIn(block *types.Header, index uint64) placed {
	if block == nil {
		return placed{}
	}
	return placed{n.backend.TransactionAt(block.Hash(), index), block, index}
}

func (n *node) placedForm(p placed) *ethjson.Transaction {
	if p.tx == nil {
		return nil
	}
	return n.chain.Forms.Transaction(p.tx, p.block, p.block.Hash(), p.index)
}

// GetTransactionReceipt returns the receipt of an included transaction. If the transaction is about to
// be included, the call waits for the block period and 2 s more, but at most for 8 s. The answer for an
// unknown or stuck transaction is null at once.
func (api *blockAPI) GetTransactionReceipt(ctx context.Context, hash common.Hash) (*ethjson.Receipt, error) {
	if r := api.chain.ReceiptOf(hash); r != nil {
		return r, nil
	}
	api.awaitImminent(ctx, hash)
	return api.chain.ReceiptOf(hash), nil
}

// GetRawTransactionByHash returns the encoding of an included or pending transaction, "0x" if there
// is none.
func (api *blockAPI) GetRawTransactionByHash(hash common.Hash) (hexutil.Bytes, error) {
	tx := api.waiting(hash)
	if tx == nil {
		if tx, _, _, _, _ = api.backend.Transaction(hash); tx == nil {
			return nil, nil
		}
	}
	return tx.MarshalBinary()
}

// GetRawTransactionByBlockNumberAndIndex returns the encoding of a transaction by its place, "0x"
// if there is none.
func (api *blockAPI) GetRawTransactionByBlockNumberAndIndex(number gethrpc.BlockNumber, index hexutil.Uint) (hexutil.Bytes, error) {
	return api.transactionByNumber(number, uint64(index)).encode()
}

// GetRawTransactionByBlockHashAndIndex returns the encoding of a transaction by its place, "0x" if
// there is none.
func (api *blockAPI) GetRawTransactionByBlockHashAndIndex(hash common.Hash, index hexutil.Uint) (hexutil.Bytes, error) {
	return api.transactionIn(api.backend.HeaderByHash(hash), uint64(index)).encode()
}

func (p placed) encode() (hexutil.Bytes, error) {
	if p.tx == nil {
		return nil, nil
	}
	return p.tx.MarshalBinary()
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
	b := api.backend.BlockByNumber(number)
	if b == nil {
		return nil, ethjson.ErrHeaderNotFound
	}
	for i, tx := range b.Transactions() {
		if from, err := types.Sender(api.chain.Signer, tx); err == nil && from == account && tx.Nonce() == uint64(nonce) {
			return api.placedForm(placed{tx, b.Header(), uint64(i)}), nil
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
		return 0, false, &jsonrpc.Error{Code: ethjson.CodePruned, Message: fmt.Sprintf("the nonce was used before block %d, where the states of this node begin", oldest+1)}
	}
	return found, true, nil
}
