package cheat

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/ledger/dev/devvm"
)

// This file has the blocks of a State, in the JSON of Anvil 1.7.

type fileBlock struct {
	Header       object            `json:"header"`
	Transactions []fileTransaction `json:"transactions"`
	Ommers       []object          `json:"ommers"`
}

type fileTransaction struct {
	Transaction  object          `json:"transaction"`
	Impersonated *common.Address `json:"impersonated_sender"`
}

// A fileOutcome is the result of a transaction.
type fileOutcome struct {
	Info        fileInfo    `json:"info"`
	Receipt     fileReceipt `json:"receipt"`
	BlockHash   common.Hash `json:"block_hash"`
	BlockNumber uint64      `json:"block_number"`
}

type fileInfo struct {
	Hash     common.Hash     `json:"transaction_hash"`
	Index    uint            `json:"transaction_index"`
	From     common.Address  `json:"from"`
	To       *common.Address `json:"to"`
	Contract *common.Address `json:"contract_address"`
	Traces   []struct{}      `json:"traces"` // neither written nor read
	Exit     string          `json:"exit"`
	Nonce    uint64          `json:"nonce"`
	GasUsed  uint64          `json:"gas_used"`
}

type fileReceipt struct {
	Type              hexutil.Uint64 `json:"type"`
	Status            hexutil.Uint64 `json:"status"`
	CumulativeGasUsed hexutil.Uint64 `json:"cumulativeGasUsed"`
	Logs              []fileLog      `json:"logs"`
	Bloom             types.Bloom    `json:"logsBloom"`
}

type fileLog struct {
	Address common.Address `json:"address"`
	Topics  []common.Hash  `json:"topics"`
	Data    hexutil.Bytes  `json:"data"`
}

// An object is a header or a transaction. go-ethereum has the same fields as Anvil, but writes null
// for the missing ones.
type object map[string]any

func objectOf(v any) (o object, err error) {
	err = convert(v, &o)
	maps.DeleteFunc(o, func(_ string, field any) bool { return field == nil })
	return o, err
}

func convert(from, to any) error {
	text, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, to)
}

// AddBlock adds a block with its receipts, which have their derived fields.
func (s *State) AddBlock(b *types.Block, receipts types.Receipts, signer types.Signer) error {
	header, err := objectOf(b.Header())
	if err != nil {
		return err
	}
	block := fileBlock{Header: header, Transactions: []fileTransaction{}, Ommers: []object{}}
	for i, tx := range b.Transactions() {
		from, err := types.Sender(signer, tx)
		fields, failed := objectOf(tx)
		if err := errors.Join(err, failed); err != nil {
			return err
		}
		written, outcome := fileTransaction{Transaction: fields}, outcomeOf(tx, from, receipts[i])
		if _, ok := devvm.Impersonated(tx); ok { // Anvil finds the outcome by a hash that covers the sender
			encoded, err := rlp.EncodeToBytes(tx)
			if err != nil {
				return err
			}
			written.Impersonated, outcome.Info.Hash = &from, crypto.Keccak256Hash(encoded, from[:])
		}
		block.Transactions, s.Transactions = append(block.Transactions, written), append(s.Transactions, outcome)
	}
	s.Blocks = append(s.Blocks, block)
	return nil
}

func outcomeOf(tx *types.Transaction, from common.Address, r *types.Receipt) fileOutcome {
	info := fileInfo{Hash: tx.Hash(), Index: r.TransactionIndex, From: from, To: tx.To(), Traces: []struct{}{}, Exit: "Return", Nonce: tx.Nonce(), GasUsed: r.GasUsed}
	if r.Status == types.ReceiptStatusFailed {
		info.Exit = "Revert"
	}
	if tx.To() == nil {
		info.Contract = &r.ContractAddress
	}
	logs := make([]fileLog, len(r.Logs))
	for i, l := range r.Logs {
		logs[i] = fileLog{l.Address, append([]common.Hash{}, l.Topics...), l.Data}
	}
	receipt := fileReceipt{hexutil.Uint64(tx.Type()), hexutil.Uint64(r.Status), hexutil.Uint64(r.CumulativeGasUsed), logs, r.Bloom}
	return fileOutcome{info, receipt, r.BlockHash, r.BlockNumber.Uint64()}
}

// maxLoadBytes bounds the blocks of one command, so that its JSON fits into a record.
const maxLoadBytes = 700 << 10

// LoadBlocks returns commands that load the blocks of the state, up to its newest one.
func (s *State) LoadBlocks() (all []Command, err error) {
	outcomes := make(map[common.Hash][]fileOutcome)
	for _, o := range s.Transactions {
		outcomes[o.BlockHash] = append(outcomes[o.BlockHash], o)
	}
	blocks := make(map[uint64]Block)
	for i, b := range s.Blocks {
		number, block, err := b.encode(outcomes)
		if err != nil {
			return nil, fmt.Errorf("state: blocks[%d]: %w", i, err)
		}
		if number <= s.BestBlockNumber {
			blocks[number] = block
		}
	}
	size := maxLoadBytes
	for _, number := range slices.Sorted(maps.Keys(blocks)) {
		b := blocks[number]
		bytes := len(b.Block) + len(b.Receipts) + 32
		if bytes > maxLoadBytes {
			return nil, fmt.Errorf("state: block %d has %d bytes with its receipts, at most %d can be loaded", number, bytes, maxLoadBytes)
		}
		if size += bytes; size > maxLoadBytes {
			all, size = append(all, Command{}), bytes
		}
		last := &all[len(all)-1]
		last.Load = append(last.Load, b)
	}
	return all, nil
}

func (b *fileBlock) encode(outcomes map[common.Hash][]fileOutcome) (number uint64, encoded Block, err error) {
	header := new(types.Header)
	if err := convert(b.Header, header); err != nil {
		return 0, encoded, err
	}
	body := types.Body{Withdrawals: types.Withdrawals{}}
	receipts := make([]*types.ReceiptForStorage, len(b.Transactions))
	for _, o := range outcomes[header.Hash()] {
		if o.Info.Index < uint(len(receipts)) {
			receipts[o.Info.Index] = o.Receipt.stored()
		}
	}
	for i, written := range b.Transactions {
		tx, err := written.decode()
		if err == nil && receipts[i] == nil {
			err = errors.New("its receipt is missing")
		}
		if err != nil {
			return 0, encoded, fmt.Errorf("transaction %d: %w", i, err)
		}
		body.Transactions = append(body.Transactions, tx)
	}
	if encoded.Block, err = rlp.EncodeToBytes(types.NewBlockWithHeader(header).WithBody(body)); err == nil {
		encoded.Receipts, err = rlp.EncodeToBytes(receipts)
	}
	return header.Number.Uint64(), encoded, err
}

// decode returns the transaction. An impersonated one gets the signature of devvm.Impersonate,
// because Anvil's signature does not name the sender.
func (t *fileTransaction) decode() (*types.Transaction, error) {
	fields := object{}
	maps.Copy(fields, t.Transaction)
	if t.Impersonated != nil {
		signature := devvm.Impersonate(*t.Impersonated)
		for key, value := range map[string][]byte{"r": signature[:32], "s": signature[32:64]} {
			fields[key] = (*hexutil.Big)(common.Hash(value).Big())
		}
	}
	tx := new(types.Transaction)
	return tx, convert(fields, tx)
}

func (r *fileReceipt) stored() *types.ReceiptForStorage {
	stored := &types.ReceiptForStorage{Status: uint64(r.Status), CumulativeGasUsed: uint64(r.CumulativeGasUsed)}
	for _, l := range r.Logs {
		stored.Logs = append(stored.Logs, &types.Log{Address: l.Address, Topics: l.Topics, Data: l.Data})
	}
	return stored
}

// Decode returns the block and its receipts, without derived fields.
func (b *Block) Decode() (*types.Block, types.Receipts, error) {
	block, stored := new(types.Block), []*types.ReceiptForStorage(nil)
	if err := errors.Join(rlp.DecodeBytes(b.Block, block), rlp.DecodeBytes(b.Receipts, &stored)); err != nil {
		return nil, nil, fmt.Errorf("block of a state file: %w", err)
	}
	receipts := make(types.Receipts, len(stored))
	for i, r := range stored {
		receipts[i] = (*types.Receipt)(r)
	}
	return block, receipts, nil
}
