package rpc

import (
	"encoding/json"
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger"
	"ledgerd/vm/foreign"
)

// This file has the JSON forms of blocks, transactions and receipts (invariant 3). They follow the
// schemas of ethereum/execution-apis and otherwise go-ethereum. Logs are encoded by types.Log,
// which has every field. A change of a form needs the same change in encode.go.

// header is the JSON form of a block header. The last four fields are specific to this ledger.
type header struct {
	Number                *hexutil.Big     `json:"number"`
	Hash                  common.Hash      `json:"hash"`
	ParentHash            common.Hash      `json:"parentHash"`
	Nonce                 types.BlockNonce `json:"nonce"`
	MixHash               common.Hash      `json:"mixHash"`
	UncleHash             common.Hash      `json:"sha3Uncles"`
	LogsBloom             types.Bloom      `json:"logsBloom"`
	StateRoot             common.Hash      `json:"stateRoot"`
	Miner                 common.Address   `json:"miner"`
	Difficulty            *hexutil.Big     `json:"difficulty"`
	ExtraData             hexutil.Bytes    `json:"extraData"`
	GasLimit              hexutil.Uint64   `json:"gasLimit"`
	GasUsed               hexutil.Uint64   `json:"gasUsed"`
	Timestamp             hexutil.Uint64   `json:"timestamp"`
	TransactionsRoot      common.Hash      `json:"transactionsRoot"`
	ReceiptsRoot          common.Hash      `json:"receiptsRoot"`
	BaseFeePerGas         *hexutil.Big     `json:"baseFeePerGas,omitempty"`
	WithdrawalsRoot       *common.Hash     `json:"withdrawalsRoot,omitempty"`
	BlobGasUsed           *hexutil.Uint64  `json:"blobGasUsed,omitempty"`
	ExcessBlobGas         *hexutil.Uint64  `json:"excessBlobGas,omitempty"`
	ParentBeaconBlockRoot *common.Hash     `json:"parentBeaconBlockRoot,omitempty"`
	RequestsHash          *common.Hash     `json:"requestsHash,omitempty"`

	// Absent in simulated and imported blocks. The first block has only the time, and so has a block
	// whose timestamp is in nanoseconds.
	MilliTimestamp    *hexutil.Uint64 `json:"milliTimestamp,omitempty"` // Unix time in milliseconds
	LogSequenceNumber *hexutil.Uint64 `json:"logSequenceNumber,omitempty"`
	Epoch             *hexutil.Uint64 `json:"epoch,omitempty"`
	Engine            string          `json:"engine,omitempty"` // the engine of the epoch
}

// newHeader returns the form of h. engines supplies the name of the epoch's engine; nil: none.
func newHeader(h *types.Header, engines *engineNames) *header {
	j := &header{
		Number:                (*hexutil.Big)(h.Number),
		Hash:                  h.Hash(),
		ParentHash:            h.ParentHash,
		Nonce:                 h.Nonce,
		MixHash:               h.MixDigest,
		UncleHash:             h.UncleHash,
		LogsBloom:             h.Bloom,
		StateRoot:             h.Root,
		Miner:                 h.Coinbase,
		Difficulty:            (*hexutil.Big)(h.Difficulty),
		ExtraData:             h.Extra,
		GasLimit:              hexutil.Uint64(h.GasLimit),
		GasUsed:               hexutil.Uint64(h.GasUsed),
		Timestamp:             hexutil.Uint64(h.Time),
		TransactionsRoot:      h.TxHash,
		ReceiptsRoot:          h.ReceiptHash,
		BaseFeePerGas:         (*hexutil.Big)(h.BaseFee),
		WithdrawalsRoot:       h.WithdrawalsHash,
		BlobGasUsed:           (*hexutil.Uint64)(h.BlobGasUsed),
		ExcessBlobGas:         (*hexutil.Uint64)(h.ExcessBlobGas),
		ParentBeaconBlockRoot: h.ParentBeaconRoot,
		RequestsHash:          h.RequestsHash,
	}
	p, positioned := ledger.PositionOf(h)
	if positioned || foreign.Seconds(h) != h.Time || h.Number.Sign() == 0 && engines != nil && !engines.imported {
		j.MilliTimestamp = new(hexutil.Uint64(ledger.UnixMilliOf(h)))
	}
	if engines != nil {
		j.ExtraData = engines.sealed(h).Extra
	}
	if positioned {
		j.LogSequenceNumber, j.Epoch = new(hexutil.Uint64(p.LSN)), new(hexutil.Uint64(p.Epoch))
		if engines != nil {
			j.Engine = engines.of(p.Epoch)
		}
	}
	return j
}

// block is the JSON form of a block.
type block struct {
	*header
	Size hexutil.Uint64 `json:"size"`
	// []common.Hash or []*transaction; nil in an uncle.
	Transactions any                 `json:"transactions,omitempty"`
	Uncles       []common.Hash       `json:"uncles"` // only before the merge
	Withdrawals  []*types.Withdrawal `json:"withdrawals,omitzero"`
}

// newBlock returns the form of b with its transactions in full or as hashes.
func newBlock(b *types.Block, full bool, signer types.Signer, engines *engineNames) *block {
	h := b.Header() // a copy
	j := &block{
		header: newHeader(h, engines),
		Size:   hexutil.Uint64(b.Size()),
		Uncles: []common.Hash{},
	}
	if len(j.ExtraData) != len(b.Extra()) {
		j.Size = hexutil.Uint64(b.WithSeal(engines.sealed(h)).Size())
	}
	for _, uncle := range b.Uncles() {
		j.Uncles = append(j.Uncles, uncle.Hash())
	}
	if h.WithdrawalsHash != nil {
		j.Withdrawals = append([]*types.Withdrawal{}, b.Withdrawals()...)
	}
	txs := b.Transactions()
	if !full {
		hashes := make([]common.Hash, len(txs))
		for i, tx := range txs {
			hashes[i] = tx.Hash()
		}
		j.Transactions = hashes
		return j
	}
	objects := make([]*transaction, len(txs))
	for i, tx := range txs {
		objects[i] = newTransaction(tx, signer, &place{h, j.Hash, uint64(i)})
	}
	j.Transactions = objects
	return j
}

// transaction is the JSON form of a transaction. The fields for its place are null while it is
// pending.
type transaction struct {
	BlockHash        *common.Hash    `json:"blockHash"`
	BlockNumber      *hexutil.Big    `json:"blockNumber"`
	BlockTimestamp   *hexutil.Uint64 `json:"blockTimestamp"`
	TransactionIndex *hexutil.Uint64 `json:"transactionIndex"`
	From             common.Address  `json:"from"`
	Gas              hexutil.Uint64  `json:"gas"`
	// The price paid; the fee cap while pending.
	GasPrice             *hexutil.Big `json:"gasPrice"`
	MaxFeePerGas         *hexutil.Big `json:"maxFeePerGas,omitempty"`
	MaxPriorityFeePerGas *hexutil.Big `json:"maxPriorityFeePerGas,omitempty"`
	// Only in imported blocks.
	MaxFeePerBlobGas    *hexutil.Big                 `json:"maxFeePerBlobGas,omitempty"`
	BlobVersionedHashes []common.Hash                `json:"blobVersionedHashes,omitempty"`
	Hash                common.Hash                  `json:"hash"`
	Input               hexutil.Bytes                `json:"input"`
	Nonce               hexutil.Uint64               `json:"nonce"`
	To                  *common.Address              `json:"to"`
	Value               *hexutil.Big                 `json:"value"`
	Type                hexutil.Uint64               `json:"type"`
	AccessList          *types.AccessList            `json:"accessList,omitempty"`
	ChainID             *hexutil.Big                 `json:"chainId,omitempty"`
	AuthorizationList   []types.SetCodeAuthorization `json:"authorizationList,omitempty"`
	V                   *hexutil.Big                 `json:"v"`
	R                   *hexutil.Big                 `json:"r"`
	S                   *hexutil.Big                 `json:"s"`
	YParity             *hexutil.Uint64              `json:"yParity,omitempty"`
}

// place is the place of an included transaction.
type place struct {
	header *types.Header
	hash   common.Hash // of the header; cached, since it is expensive
	index  uint64
}

// newTransaction returns the form of tx; at is nil for a pending transaction.
func newTransaction(tx *types.Transaction, signer types.Signer, at *place) *transaction {
	from, _ := types.Sender(signer, tx) // cached: the pool or the execution has recovered it
	v, r, s := tx.RawSignatureValues()
	j := &transaction{
		From:     from,
		Gas:      hexutil.Uint64(tx.Gas()),
		GasPrice: (*hexutil.Big)(tx.GasPrice()), // for a dynamic fee transaction, the fee cap
		Hash:     tx.Hash(),
		Input:    tx.Data(),
		Nonce:    hexutil.Uint64(tx.Nonce()),
		To:       tx.To(),
		Value:    (*hexutil.Big)(tx.Value()),
		Type:     hexutil.Uint64(tx.Type()),
		V:        (*hexutil.Big)(v),
		R:        (*hexutil.Big)(r),
		S:        (*hexutil.Big)(s),
	}
	if at != nil {
		time, index := hexutil.Uint64(at.header.Time), hexutil.Uint64(at.index)
		j.BlockHash, j.BlockNumber, j.BlockTimestamp, j.TransactionIndex = &at.hash, (*hexutil.Big)(at.header.Number), &time, &index
	}
	if tx.Type() == types.LegacyTxType {
		if id := tx.ChainId(); id.Sign() != 0 {
			j.ChainID = (*hexutil.Big)(id)
		}
		return j
	}
	j.YParity = new(hexutil.Uint64(v.Uint64()))
	j.ChainID = (*hexutil.Big)(tx.ChainId())
	j.AccessList = new(wholeAccessList(tx.AccessList()))
	if tx.Type() == types.AccessListTxType {
		return j
	}
	j.MaxFeePerGas = (*hexutil.Big)(tx.GasFeeCap())
	j.MaxPriorityFeePerGas = (*hexutil.Big)(tx.GasTipCap())
	j.AuthorizationList = tx.SetCodeAuthorizations()
	if tx.Type() == types.BlobTxType {
		j.MaxFeePerBlobGas, j.BlobVersionedHashes = (*hexutil.Big)(tx.BlobGasFeeCap()), tx.BlobHashes()
	}
	if at != nil && at.header.BaseFee != nil {
		j.GasPrice = (*hexutil.Big)(effectiveGasPrice(tx, at.header.BaseFee))
	}
	return j
}

// wholeAccessList returns a list whose empty parts are encoded as [] instead of null.
func wholeAccessList(l types.AccessList) types.AccessList {
	list := make(types.AccessList, len(l))
	for i, tuple := range l {
		list[i] = types.AccessTuple{Address: tuple.Address, StorageKeys: notNil(tuple.StorageKeys)}
	}
	return list
}

// effectiveGasPrice returns min(tip cap + base fee, fee cap), as in EIP-1559.
func effectiveGasPrice(tx *types.Transaction, baseFee *big.Int) *big.Int {
	price := new(big.Int).Add(tx.GasTipCap(), baseFee)
	if price.Cmp(tx.GasFeeCap()) > 0 {
		return tx.GasFeeCap()
	}
	return price
}

// receipt is the JSON form of a receipt.
type receipt struct {
	BlockHash         common.Hash     `json:"blockHash"`
	BlockNumber       *hexutil.Big    `json:"blockNumber"`
	TransactionHash   common.Hash     `json:"transactionHash"`
	TransactionIndex  hexutil.Uint64  `json:"transactionIndex"`
	From              common.Address  `json:"from"`
	To                *common.Address `json:"to"`
	GasUsed           hexutil.Uint64  `json:"gasUsed"`
	CumulativeGasUsed hexutil.Uint64  `json:"cumulativeGasUsed"`
	ContractAddress   *common.Address `json:"contractAddress"`
	Logs              []*types.Log    `json:"logs"`
	LogsBloom         types.Bloom     `json:"logsBloom"`
	Type              hexutil.Uint64  `json:"type"`
	EffectiveGasPrice *hexutil.Big    `json:"effectiveGasPrice"`
	Root              hexutil.Bytes   `json:"root,omitempty"` // only before Byzantium
	Status            *hexutil.Uint64 `json:"status,omitempty"`
	BlobGasUsed       *hexutil.Uint64 `json:"blobGasUsed,omitempty"`
	BlobGasPrice      *hexutil.Big    `json:"blobGasPrice,omitempty"`
	RevertReason      hexutil.Bytes   `json:"revertReason,omitempty"` // the revert data, as in Besu and GoQuorum
}

// newReceipt returns the form of a receipt with derived fields; tx is its transaction.
func (n *node) newReceipt(r *types.Receipt, tx *types.Transaction) *receipt {
	from, _ := types.Sender(n.signer, tx)
	j := &receipt{
		BlockHash:         r.BlockHash,
		BlockNumber:       (*hexutil.Big)(r.BlockNumber),
		TransactionHash:   tx.Hash(),
		TransactionIndex:  hexutil.Uint64(r.TransactionIndex),
		From:              from,
		To:                tx.To(),
		GasUsed:           hexutil.Uint64(r.GasUsed),
		CumulativeGasUsed: hexutil.Uint64(r.CumulativeGasUsed),
		Logs:              notNil(r.Logs),
		LogsBloom:         r.Bloom,
		Type:              hexutil.Uint64(tx.Type()),
		EffectiveGasPrice: (*hexutil.Big)(r.EffectiveGasPrice),
		RevertReason:      n.backend.RevertData(r),
	}
	if len(r.PostState) > 0 {
		j.Root = r.PostState
	} else {
		j.Status = new(hexutil.Uint64(r.Status))
	}
	if tx.Type() == types.BlobTxType {
		j.BlobGasUsed, j.BlobGasPrice = new(hexutil.Uint64(r.BlobGasUsed)), (*hexutil.Big)(r.BlobGasPrice)
	}
	if tx.To() == nil {
		j.ContractAddress = new(r.ContractAddress)
	}
	return j
}

// newReceipts returns the forms of a block's receipts.
func (n *node) newReceipts(rs types.Receipts, txs types.Transactions) []*receipt {
	js := make([]*receipt, len(rs))
	for i, r := range rs {
		js[i] = n.newReceipt(r, txs[i])
	}
	return js
}

// BlockJSON returns a block as eth_getBlockByNumber does, with the hashes of its transactions.
func (s *Service) BlockJSON(b *types.Block) []byte {
	return encode(newBlock(b, false, s.signer, s.engines))
}

// TransactionJSON returns a transaction of a block as eth_getTransactionByHash does, with the
// outcome from its receipt: status, gasUsed, contractAddress and revertReason. It also returns the
// sender.
func (s *Service) TransactionJSON(tx *types.Transaction, block *types.Header, r *types.Receipt) ([]byte, common.Address) {
	outcome := s.newReceipt(r, tx)
	return encode(struct {
		*transaction
		Status          *hexutil.Uint64 `json:"status,omitempty"`
		GasUsed         hexutil.Uint64  `json:"gasUsed"`
		ContractAddress *common.Address `json:"contractAddress"`
		RevertReason    hexutil.Bytes   `json:"revertReason,omitempty"`
	}{
		newTransaction(tx, s.signer, &place{block, r.BlockHash, uint64(r.TransactionIndex)}),
		outcome.Status, outcome.GasUsed, outcome.ContractAddress, outcome.RevertReason,
	}), outcome.From
}

// encode returns the JSON of one of this package's forms, which always succeeds.
func encode(v any) json.RawMessage {
	if b := encodeFrequent(v); b != nil {
		return b
	}
	b, err := json.Marshal(v)
	if err != nil {
		panic("rpc: " + err.Error())
	}
	return b
}
