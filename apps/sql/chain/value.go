package chain

import (
	"encoding/hex"
	"fmt"
	"math/big"
	"slices"

	"github.com/ethereum/go-ethereum/common"
)

// A Value is the value of a column.
type Value struct {
	Kind Kind
	Int  int64
	Text []byte
}

// A Kind says which field of a Value is set.
type Kind int

// The kinds of values. A boolean is an Integer, and an exact number a Text, as in SQLite.
const (
	Null    Kind = iota
	Integer      // Int
	Time         // Int, in seconds since 1970
	Text         // Text
)

// set converts a value of a row. It reuses the memory of Text.
func (v *Value) set(value any) error {
	if raw := rawOf(value); raw != nil {
		v.Kind, v.Text = Text, appendHex(v.Text[:0], raw)
		return nil
	}
	switch x := value.(type) {
	case nil:
		v.Kind = Null
	case int:
		v.Kind, v.Int = Integer, int64(x)
	case int64:
		v.Kind, v.Int = Integer, x
	case uint64:
		v.Kind, v.Int = Integer, int64(x)
	case bool:
		if v.Kind, v.Int = Integer, 0; x {
			v.Int = 1
		}
	case string:
		v.Kind, v.Text = Text, append(v.Text[:0], x...)
	case blockTime:
		v.Kind, v.Int = Time, int64(x)
	case *big.Int:
		v.Kind, v.Text = Text, x.Append(v.Text[:0], 10)
	case error:
		return x
	default:
		return fmt.Errorf("chain: unexpected value of type %T", x)
	}
	return nil
}

// rawOf returns the bytes of a value that is shown in hexadecimal, nil for others.
func rawOf(v any) []byte {
	switch v := v.(type) {
	case *common.Hash:
		return v[:]
	case *common.Address:
		return v[:]
	case common.Hash:
		return v[:]
	case common.Address:
		return v[:]
	case []byte:
		if v == nil {
			return []byte{}
		}
		return v
	}
	return nil
}

// hexPairs has the two digits of each byte. Package hex takes twice as long.
var hexPairs = func() (pairs [256][2]byte) {
	for i := range pairs {
		hex.Encode(pairs[i][:], []byte{byte(i)})
	}
	return pairs
}()

func appendHex(out, raw []byte) []byte {
	out = slices.Grow(append(out, "0x"...), 2*len(raw))
	digits := out[len(out) : len(out)+2*len(raw)]
	for i, b := range raw {
		*(*[2]byte)(digits[2*i : 2*i+2]) = hexPairs[b]
	}
	return out[:len(out)+len(digits)]
}
