package ethjson

import (
	"math/big"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/vm"
	"ledgerd/vm/foreign"
)

// Source is the part of the ledger that the forms read; *ledger.Ledger implements it.
type Source interface {
	Executor() *vm.Executor
	// Sealed returns a header as clients expect it; see ledger.Ledger.
	Sealed(h *types.Header) *types.Header
	// RevertData returns the data with which the transaction of a receipt reverted, or nil.
	RevertData(r *types.Receipt) []byte
}

// Forms makes the JSON forms of one chain's blocks, transactions and receipts. Its methods may be
// called concurrently.
type Forms struct {
	source  Source
	signer  types.Signer
	engines *engineNames
}

// NewForms returns the forms of a chain. segments returns the segments of its log, whose engines
// the blocks name; it is nil for a chain without a log.
func NewForms(source Source, segments func() []consensus.Segment) *Forms {
	x := source.Executor()
	return &Forms{source, x.Signer(), &engineNames{imported: x.Prefix() != nil, sealed: source.Sealed, segments: segments}}
}

// Header is the JSON form of a block header. The last four fields are specific to this ledger.
type Header struct {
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

// Header returns the form of h; nil if h is nil.
func (f *Forms) Header(h *types.Header) *Header {
	if h == nil {
		return nil
	}
	return newHeader(h, f.engines)
}

// newHeader returns the form of h. engines supplies the name of the epoch's engine; nil: none.
func newHeader(h *types.Header, engines *engineNames) *Header {
	j := &Header{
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

// Block is the JSON form of a block.
type Block struct {
	*Header
	Size hexutil.Uint64 `json:"size"`
	// Always 0, as in Anvil, because web3j needs the field. Absent in simulated and imported blocks.
	TotalDifficulty *hexutil.Uint64 `json:"totalDifficulty,omitempty"`
	// []common.Hash or []*transaction; nil in an uncle.
	Transactions any                 `json:"transactions,omitempty"`
	Uncles       []common.Hash       `json:"uncles"` // only before the merge
	Withdrawals  []*types.Withdrawal `json:"withdrawals,omitzero"`
}

// Block returns the form of b with its transactions in full or as hashes; nil if b is nil.
func (f *Forms) Block(b *types.Block, full bool) *Block {
	if b == nil {
		return nil
	}
	j := newBlock(b, full, f.signer, f.engines)
	if !f.engines.imported || j.Epoch != nil {
		j.TotalDifficulty = new(hexutil.Uint64)
	}
	return j
}

// DetachedBlock is Block for a block outside the chain: an uncle, or a simulated block.
func (f *Forms) DetachedBlock(b *types.Block, full bool) *Block {
	return newBlock(b, full, f.signer, nil)
}

func newBlock(b *types.Block, full bool, signer types.Signer, engines *engineNames) *Block {
	h := b.Header() // a copy
	j := &Block{
		Header: newHeader(h, engines),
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
	objects := make([]*Transaction, len(txs))
	for i, tx := range txs {
		objects[i] = newTransaction(tx, signer, &place{h, j.Hash, uint64(i)})
	}
	j.Transactions = objects
	return j
}

// Transaction is the JSON form of a transaction. The fields for its place are null while it is
// pending.
type Transaction struct {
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

// Transaction returns the form of the transaction at an index of a block. hash is the block's.
func (f *Forms) Transaction(tx *types.Transaction, block *types.Header, hash common.Hash, index uint64) *Transaction {
	return newTransaction(tx, f.signer, &place{block, hash, index})
}

// Pending returns the form of a transaction that is in no block.
func (f *Forms) Pending(tx *types.Transaction) *Transaction { return newTransaction(tx, f.signer, nil) }

// newTransaction returns the form of tx; at is nil for a pending transaction.
func newTransaction(tx *types.Transaction, signer types.Signer, at *place) *Transaction {
	from, _ := types.Sender(signer, tx) // cached: the pool or the execution has recovered it
	v, r, s := tx.RawSignatureValues()
	j := &Transaction{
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
	j.AccessList = new(WholeAccessList(tx.AccessList()))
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
		j.GasPrice = (*hexutil.Big)(EffectiveGasPrice(tx, at.header.BaseFee))
	}
	return j
}

// WholeAccessList returns a list whose empty parts are encoded as [] instead of null.
func WholeAccessList(l types.AccessList) types.AccessList {
	list := make(types.AccessList, len(l))
	for i, tuple := range l {
		list[i] = types.AccessTuple{Address: tuple.Address, StorageKeys: NotNil(tuple.StorageKeys)}
	}
	return list
}

// EffectiveGasPrice returns min(tip cap + base fee, fee cap), as in EIP-1559.
func EffectiveGasPrice(tx *types.Transaction, baseFee *big.Int) *big.Int {
	price := new(big.Int).Add(tx.GasTipCap(), baseFee)
	if price.Cmp(tx.GasFeeCap()) > 0 {
		return tx.GasFeeCap()
	}
	return price
}

// Receipt is the JSON form of a receipt.
type Receipt struct {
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

// Receipt returns the form of a receipt with derived fields; tx is its transaction.
func (f *Forms) Receipt(r *types.Receipt, tx *types.Transaction) *Receipt {
	from, _ := types.Sender(f.signer, tx)
	j := &Receipt{
		BlockHash:         r.BlockHash,
		BlockNumber:       (*hexutil.Big)(r.BlockNumber),
		TransactionHash:   tx.Hash(),
		TransactionIndex:  hexutil.Uint64(r.TransactionIndex),
		From:              from,
		To:                tx.To(),
		GasUsed:           hexutil.Uint64(r.GasUsed),
		CumulativeGasUsed: hexutil.Uint64(r.CumulativeGasUsed),
		Logs:              NotNil(r.Logs),
		LogsBloom:         r.Bloom,
		Type:              hexutil.Uint64(tx.Type()),
		EffectiveGasPrice: (*hexutil.Big)(r.EffectiveGasPrice),
		RevertReason:      f.source.RevertData(r),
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

// Receipts returns the forms of a block's receipts.
func (f *Forms) Receipts(rs types.Receipts, txs types.Transactions) []*Receipt {
	js := make([]*Receipt, len(rs))
	for i, r := range rs {
		js[i] = f.Receipt(r, txs[i])
	}
	return js
}

// NotNil returns an empty list instead of nil, which is encoded as [].
func NotNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
