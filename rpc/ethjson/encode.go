package ethjson

import (
	"encoding/hex"
	"encoding/json"
	"math/big"
	"slices"
	"strconv"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
)

// This file encodes the most frequent answers without reflection. The tags in forms.go define the
// forms, and TestEncodeFrequent compares the two. The encoders are not methods of the forms, because
// a form that embeds another would inherit them.

// Encode returns the JSON of a form. It panics for a value that has no JSON.
func Encode(v any) json.RawMessage {
	if b := EncodeFrequent(v); b != nil {
		return b
	}
	b, err := json.Marshal(v)
	if err != nil {
		panic("ethjson: " + err.Error())
	}
	return b
}

// EncodeFrequent returns what json.Marshal would for a frequent form, and nil for other values.
func EncodeFrequent(v any) []byte {
	if hash, ok := v.(common.Hash); ok {
		return make(jsonText, 0, 2*len(hash)+4).hex("", hash[:])
	}
	buffer := jsonBuffers.Get().(*jsonText)
	defer jsonBuffers.Put(buffer)
	t := (*buffer)[:0].frequent(v)
	if t == nil {
		return nil
	}
	*buffer = t
	return slices.Clone(t)
}

var jsonBuffers = sync.Pool{New: func() any { return new(jsonText) }}

// jsonText is JSON under construction. Its methods append to it. Their argument key is the text
// before a value, with its comma.
type jsonText []byte

func (t jsonText) frequent(v any) jsonText {
	switch v := v.(type) {
	case *Header:
		return appendObject(t, v, jsonText.header)
	case *Block:
		return appendObject(t, v, jsonText.block)
	case *Transaction:
		return appendObject(t, v, jsonText.transaction)
	case *Receipt:
		return appendObject(t, v, jsonText.receipt)
	case []*Receipt:
		return appendObjects(t, "", v, jsonText.receipt)
	case *types.Log:
		return appendObject(t, v, jsonText.log)
	case []*types.Log:
		return appendObjects(t, "", v, jsonText.log)
	}
	return nil
}

func (t jsonText) header(h *Header) jsonText {
	t = t.big(`"number":`, h.Number).
		hex(`,"hash":`, h.Hash[:]).
		hex(`,"parentHash":`, h.ParentHash[:]).
		hex(`,"nonce":`, h.Nonce[:]).
		hex(`,"mixHash":`, h.MixHash[:]).
		hex(`,"sha3Uncles":`, h.UncleHash[:]).
		hex(`,"logsBloom":`, h.LogsBloom[:]).
		hex(`,"stateRoot":`, h.StateRoot[:]).
		hex(`,"miner":`, h.Miner[:]).
		big(`,"difficulty":`, h.Difficulty).
		hex(`,"extraData":`, h.ExtraData).
		uint(`,"gasLimit":`, &h.GasLimit).
		uint(`,"gasUsed":`, &h.GasUsed).
		uint(`,"timestamp":`, &h.Timestamp).
		hex(`,"transactionsRoot":`, h.TransactionsRoot[:]).
		hex(`,"receiptsRoot":`, h.ReceiptsRoot[:])
	t = appendOptional(t, `,"baseFeePerGas":`, h.BaseFeePerGas, jsonText.big)
	t = appendOptional(t, `,"withdrawalsRoot":`, h.WithdrawalsRoot, jsonText.hash)
	t = appendOptional(t, `,"blobGasUsed":`, h.BlobGasUsed, jsonText.uint)
	t = appendOptional(t, `,"excessBlobGas":`, h.ExcessBlobGas, jsonText.uint)
	t = appendOptional(t, `,"parentBeaconBlockRoot":`, h.ParentBeaconBlockRoot, jsonText.hash)
	t = appendOptional(t, `,"requestsHash":`, h.RequestsHash, jsonText.hash)
	t = appendOptional(t, `,"milliTimestamp":`, h.MilliTimestamp, jsonText.uint)
	t = appendOptional(t, `,"logSequenceNumber":`, h.LogSequenceNumber, jsonText.uint)
	t = appendOptional(t, `,"epoch":`, h.Epoch, jsonText.uint)
	if h.Engine != "" {
		t = t.other(`,"engine":`, h.Engine)
	}
	return t
}

func (t jsonText) block(b *Block) jsonText {
	t = t.header(b.Header).uint(`,"size":`, &b.Size)
	if b.TotalDifficulty != nil {
		t = t.uint(`,"totalDifficulty":`, b.TotalDifficulty)
	}
	switch txs := b.Transactions.(type) {
	case nil:
	case []common.Hash:
		t = t.hashes(`,"transactions":`, txs)
	case []*Transaction:
		t = appendObjects(t, `,"transactions":`, txs, jsonText.transaction)
	default:
		t = t.other(`,"transactions":`, txs)
	}
	if t = t.hashes(`,"uncles":`, b.Uncles); b.Withdrawals != nil {
		t = appendRare(t, `,"withdrawals":`, b.Withdrawals)
	}
	return t
}

func (t jsonText) transaction(tx *Transaction) jsonText {
	t = t.hash(`"blockHash":`, tx.BlockHash).
		big(`,"blockNumber":`, tx.BlockNumber).
		uint(`,"blockTimestamp":`, tx.BlockTimestamp).
		uint(`,"transactionIndex":`, tx.TransactionIndex).
		hex(`,"from":`, tx.From[:]).
		uint(`,"gas":`, &tx.Gas).
		big(`,"gasPrice":`, tx.GasPrice)
	t = appendOptional(t, `,"maxFeePerGas":`, tx.MaxFeePerGas, jsonText.big)
	t = appendOptional(t, `,"maxPriorityFeePerGas":`, tx.MaxPriorityFeePerGas, jsonText.big)
	t = appendOptional(t, `,"maxFeePerBlobGas":`, tx.MaxFeePerBlobGas, jsonText.big)
	if len(tx.BlobVersionedHashes) > 0 {
		t = t.hashes(`,"blobVersionedHashes":`, tx.BlobVersionedHashes)
	}
	t = t.hex(`,"hash":`, tx.Hash[:]).
		hex(`,"input":`, tx.Input).
		uint(`,"nonce":`, &tx.Nonce).
		address(`,"to":`, tx.To).
		big(`,"value":`, tx.Value).
		uint(`,"type":`, &tx.Type)
	if tx.AccessList != nil {
		t = appendRare(t, `,"accessList":`, *tx.AccessList)
	}
	t = appendOptional(t, `,"chainId":`, tx.ChainID, jsonText.big)
	if len(tx.AuthorizationList) > 0 {
		t = t.other(`,"authorizationList":`, tx.AuthorizationList)
	}
	t = t.big(`,"v":`, tx.V).big(`,"r":`, tx.R).big(`,"s":`, tx.S)
	return appendOptional(t, `,"yParity":`, tx.YParity, jsonText.uint)
}

func (t jsonText) receipt(r *Receipt) jsonText {
	t = t.hex(`"blockHash":`, r.BlockHash[:]).
		big(`,"blockNumber":`, r.BlockNumber).
		hex(`,"transactionHash":`, r.TransactionHash[:]).
		uint(`,"transactionIndex":`, &r.TransactionIndex).
		hex(`,"from":`, r.From[:]).
		address(`,"to":`, r.To).
		uint(`,"gasUsed":`, &r.GasUsed).
		uint(`,"cumulativeGasUsed":`, &r.CumulativeGasUsed).
		address(`,"contractAddress":`, r.ContractAddress)
	t = appendObjects(t, `,"logs":`, r.Logs, jsonText.log).
		hex(`,"logsBloom":`, r.LogsBloom[:]).
		uint(`,"type":`, &r.Type).
		big(`,"effectiveGasPrice":`, r.EffectiveGasPrice)
	if len(r.Root) > 0 {
		t = t.hex(`,"root":`, r.Root)
	}
	t = appendOptional(t, `,"status":`, r.Status, jsonText.uint)
	t = appendOptional(t, `,"blobGasUsed":`, r.BlobGasUsed, jsonText.uint)
	t = appendOptional(t, `,"blobGasPrice":`, r.BlobGasPrice, jsonText.big)
	if len(r.RevertReason) > 0 {
		t = t.hex(`,"revertReason":`, r.RevertReason)
	}
	return t
}

func (t jsonText) log(l *types.Log) jsonText {
	t = t.hex(`"address":`, l.Address[:]).
		hashes(`,"topics":`, l.Topics).
		hex(`,"data":`, l.Data).
		number(`,"blockNumber":`, l.BlockNumber).
		hex(`,"transactionHash":`, l.TxHash[:]).
		number(`,"transactionIndex":`, uint64(l.TxIndex)).
		hex(`,"blockHash":`, l.BlockHash[:]).
		number(`,"blockTimestamp":`, l.BlockTimestamp).
		number(`,"logIndex":`, uint64(l.Index))
	return strconv.AppendBool(t.raw(`,"removed":`), l.Removed)
}

func (t jsonText) raw(text string) jsonText { return append(t, text...) }

func (t jsonText) other(key string, v any) jsonText { return append(t.raw(key), Encode(v)...) }

func (t jsonText) hex(key string, b []byte) jsonText {
	return append(hex.AppendEncode(t.raw(key).raw(`"0x`), b), '"')
}

func (t jsonText) number(key string, n uint64) jsonText {
	return append(strconv.AppendUint(t.raw(key).raw(`"0x`), n, 16), '"')
}

func (t jsonText) uint(key string, n *hexutil.Uint64) jsonText {
	if n == nil {
		return t.raw(key).raw("null")
	}
	return t.number(key, uint64(*n))
}

func (t jsonText) big(key string, h *hexutil.Big) jsonText {
	switch n := (*big.Int)(h); {
	case n == nil:
		return t.raw(key).raw("null")
	case n.IsUint64():
		return t.number(key, n.Uint64())
	}
	return t.raw(key).raw(`"`).raw(h.String()).raw(`"`)
}

func (t jsonText) hash(key string, h *common.Hash) jsonText {
	if h == nil {
		return t.raw(key).raw("null")
	}
	return t.hex(key, h[:])
}

func (t jsonText) address(key string, a *common.Address) jsonText {
	if a == nil {
		return t.raw(key).raw("null")
	}
	return t.hex(key, a[:])
}

func (t jsonText) hashes(key string, hashes []common.Hash) jsonText {
	return appendList(t, key, hashes, func(t jsonText, i int) jsonText { return t.hex("", hashes[i][:]) })
}

// appendOptional appends a field with the tag omitempty.
func appendOptional[T any](t jsonText, key string, v *T, value func(jsonText, string, *T) jsonText) jsonText {
	if v == nil {
		return t
	}
	return value(t, key, v)
}

func appendObject[T any](t jsonText, v *T, fields func(jsonText, *T) jsonText) jsonText {
	if v == nil {
		return t.raw("null")
	}
	return fields(t.raw("{"), v).raw("}")
}

func appendObjects[T any](t jsonText, key string, all []*T, fields func(jsonText, *T) jsonText) jsonText {
	return appendList(t, key, all, func(t jsonText, i int) jsonText { return appendObject(t, all[i], fields) })
}

// appendRare appends a list that is usually empty.
func appendRare[T any](t jsonText, key string, all []T) jsonText {
	return appendList(t, key, all, func(t jsonText, i int) jsonText { return t.other("", &all[i]) })
}

func appendList[T any](t jsonText, key string, all []T, element func(t jsonText, i int) jsonText) jsonText {
	if t = t.raw(key); all == nil {
		return t.raw("null")
	}
	t = t.raw("[")
	for i := range all {
		if i > 0 {
			t = t.raw(",")
		}
		t = element(t, i)
	}
	return t.raw("]")
}
