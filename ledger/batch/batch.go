package batch

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/ethereum/go-ethereum/rlp"
)

// The version is the first byte of a payload. 0x02 is taken by the commands of package cheat.
const (
	version       byte = 0x01
	hintedVersion byte = 0x03
)

// The limits of the protocol. They decide which records are valid, so changing them takes a new
// version.
const (
	MaxBytes        = 512 << 10 // of a payload without its hints
	MaxTransactions = 1000
)

// Errors of Decode, each wrapped with the numbers.
var (
	errVersion   = errors.New("unknown batch version")
	errTooLarge  = errors.New("batch too large")       // more than Limits.Bytes
	errTooMany   = errors.New("too many transactions") // more than Limits.Transactions
	errEmpty     = errors.New("empty batch")           // no payload, or a transaction without bytes
	errMalformed = errors.New("malformed batch")       // not the canonical RLP of a batch
)

// Limits bound what Decode accepts. Zero means the limit of the protocol.
type Limits struct {
	Bytes        int // of the payload without its hints
	Transactions int
}

func (l Limits) ensureDefaults() Limits {
	l.Bytes = cmp.Or(l.Bytes, MaxBytes)
	l.Transactions = cmp.Or(l.Transactions, MaxTransactions)
	return l
}

// Encode returns the payload with txs, each in its EIP-2718 encoding. Without txs it is a
// heartbeat. Encode checks no limits: the caller uses ItemSize and Size to know when the batch is
// full.
func Encode(txs [][]byte) []byte {
	items := 0
	for _, tx := range txs {
		items += ItemSize(len(tx))
		if len(tx) == 1 && tx[0] < 0x80 {
			items-- // RLP gives such a byte no header
		}
	}
	w := rlp.NewEncoderBuffer(nil)
	batch := w.List()
	list := w.List()
	for _, tx := range txs {
		w.WriteBytes(tx)
	}
	w.ListEnd(list)
	w.ListEnd(batch)
	payload := make([]byte, 1, Size(items))
	payload[0] = version
	payload = w.AppendToBytes(payload)
	_ = w.Flush() // returns the buffer to its pool; cannot fail without a writer
	return payload
}

// WithHints adds hints, if there are any, to a payload from Encode. It reuses the payload's memory.
func WithHints(payload, hints []byte) []byte {
	if len(hints) > 0 {
		payload[0] = hintedVersion
	}
	return append(payload, hints...)
}

// Hints returns the hints of a payload, which share its memory, or nil.
func Hints(payload []byte) []byte {
	if len(payload) == 0 || payload[0] != hintedVersion {
		return nil
	}
	if _, hints, err := rlp.SplitList(payload[1:]); err == nil {
		return hints
	}
	return nil
}

// ItemSize returns the size within a batch of a transaction whose encoding has n bytes (n >= 2).
func ItemSize(n int) int {
	if n < 56 {
		return 1 + n
	}
	return int(rlp.ListSize(uint64(n))) // strings have list headers of the same length
}

// Size returns the length of a payload, given the sum of its transactions' ItemSize.
func Size(items int) int {
	return 1 + int(rlp.ListSize(rlp.ListSize(uint64(items))))
}

// Decode returns the transactions of a payload, none for a heartbeat. They share the payload's
// memory. Decode does not check that they are valid transactions; execution does. The error is one
// of errVersion, errTooLarge, errTooMany, errEmpty and errMalformed.
func Decode(payload []byte, limits Limits) ([][]byte, error) {
	limits, payload = limits.ensureDefaults(), payload[:len(payload)-len(Hints(payload))]
	switch {
	case len(payload) == 0:
		return nil, fmt.Errorf("%w: no payload", errEmpty)
	case len(payload) > limits.Bytes:
		return nil, fmt.Errorf("%w: %d bytes, limit %d", errTooLarge, len(payload), limits.Bytes)
	case payload[0] != version && payload[0] != hintedVersion:
		return nil, fmt.Errorf("%w: 0x%02x", errVersion, payload[0])
	}
	fields, err := onlyList(payload[1:], "batch")
	if err != nil {
		return nil, err
	}
	items, err := onlyList(fields, "transactions")
	if err != nil {
		return nil, err
	}
	n, err := rlp.CountValues(items)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: transactions: %v", errMalformed, err)
	case n > limits.Transactions:
		return nil, fmt.Errorf("%w: %d, limit %d", errTooMany, n, limits.Transactions)
	}
	txs := make([][]byte, n)
	for i := range txs {
		if txs[i], items, err = rlp.SplitString(items); err != nil {
			return nil, fmt.Errorf("%w: transaction %d: %v", errMalformed, i, err)
		}
		if len(txs[i]) == 0 {
			return nil, fmt.Errorf("%w: transaction %d has no bytes", errEmpty, i)
		}
	}
	return txs, nil
}

// onlyList returns the content of b, which must be a single list.
func onlyList(b []byte, what string) ([]byte, error) {
	content, rest, err := rlp.SplitList(b)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %v", errMalformed, what, err)
	}
	if len(rest) != 0 {
		return nil, fmt.Errorf("%w: %d bytes after the %s", errMalformed, len(rest), what)
	}
	return content, nil
}

// GasLimit returns the gas limit in the encoding of a transaction (EIP-2718), without decoding the rest. It returns
// the largest number if it finds none.
func GasLimit(tx []byte) uint64 {
	before := 2 // fields: the nonce and the price
	if len(tx) > 0 && tx[0] < 0x80 {
		before, tx = before+min(int(tx[0]), 2), tx[1:] // type 1 adds the chain's id, and the later ones also a tip
	}
	fields, _, _ := rlp.SplitList(tx) // an error here or in the loop shows at the end
	for range before {
		_, _, fields, _ = rlp.Split(fields)
	}
	gas, _, err := rlp.SplitUint64(fields)
	if err != nil {
		return math.MaxUint64
	}
	return gas
}
