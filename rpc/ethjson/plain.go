package ethjson

import (
	"bytes"
	"encoding/json"

	"github.com/ethereum/go-ethereum/common/hexutil"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
)

// Otterscan sends JSON numbers, but other clients of the same methods send hexadecimal strings. The
// types below accept both.

// PlainUint is a number.
type PlainUint uint64

// UnmarshalJSON accepts 12, "12" and "0xc".
func (u *PlainUint) UnmarshalJSON(raw []byte) error {
	if text, ok := bytes.CutPrefix(bytes.Trim(raw, `"`), []byte("0x")); ok {
		var h hexutil.Uint64
		if err := h.UnmarshalText(append([]byte("0x"), text...)); err != nil {
			return err
		}
		*u = PlainUint(h)
		return nil
	}
	return json.Unmarshal(bytes.Trim(raw, `"`), (*uint64)(u))
}

// PlainNumber is a block number or tag.
type PlainNumber gethrpc.BlockNumber

// UnmarshalJSON also accepts numbers.
func (n *PlainNumber) UnmarshalJSON(raw []byte) error {
	return (*gethrpc.BlockNumber)(n).UnmarshalJSON(quoted(raw))
}

// PlainRef is a block number, tag or hash.
type PlainRef gethrpc.BlockNumberOrHash

// UnmarshalJSON also accepts numbers.
func (r *PlainRef) UnmarshalJSON(raw []byte) error {
	return (*gethrpc.BlockNumberOrHash)(r).UnmarshalJSON(quoted(raw))
}

// Number returns n as go-ethereum's type.
func (n PlainNumber) Number() gethrpc.BlockNumber { return gethrpc.BlockNumber(n) }

// Ref returns r as go-ethereum's type; nil if r is nil.
func (r *PlainRef) Ref() *gethrpc.BlockNumberOrHash { return (*gethrpc.BlockNumberOrHash)(r) }

// quoted converts a JSON number to the hexadecimal string that go-ethereum's types need. It does
// not change other values.
func quoted(raw []byte) []byte {
	var number uint64
	if json.Unmarshal(raw, &number) != nil {
		return raw
	}
	return []byte(`"` + hexutil.EncodeUint64(number) + `"`)
}
