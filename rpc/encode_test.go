package rpc

import (
	"encoding/json"
	"math/big"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
)

// randomize gives random values to all exported fields below v, including fields that are added later.
// A quarter of the values stay zero.
func randomize(r *rand.Rand, v reflect.Value) {
	if v.Kind() != reflect.Struct && r.IntN(4) == 0 || !v.CanSet() {
		return
	}
	if n, ok := v.Addr().Interface().(*hexutil.Big); ok {
		n.ToInt().Lsh(big.NewInt(r.Int64N(20)-2), []uint{0, 0, 60, 64, 250}[r.IntN(5)])
		return
	}
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		randomize(r, v.Elem())
	case reflect.Struct:
		for _, field := range v.Fields() {
			randomize(r, field)
		}
	case reflect.Slice:
		n := []int{0, 1, 2, 3, 17}[r.IntN(5)]
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			randomize(r, v.Index(i))
		}
	case reflect.Interface: // block.Transactions
		v.Set(reflect.ValueOf([]any{random[[]common.Hash](r), random[[]*transaction](r), []int{1}}[r.IntN(3)]))
	case reflect.String:
		v.SetString([]string{"raft", "<\"\xff"}[r.IntN(2)])
	case reflect.Bool:
		v.SetBool(true)
	default:
		v.SetUint(r.Uint64() >> r.IntN(64))
	}
}

func random[T any](r *rand.Rand) (v T) {
	randomize(r, reflect.ValueOf(&v).Elem())
	return v
}

func TestEncodeFrequent(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		b := random[*block](r)
		if b != nil {
			b.header = new(random[header](r))
		}
		for _, v := range []any{
			random[common.Hash](r), random[*header](r), b, random[*transaction](r),
			random[*receipt](r), random[[]*receipt](r), random[*types.Log](r), random[[]*types.Log](r),
		} {
			want, err := json.Marshal(v)
			require.NoError(t, err)
			require.Equal(t, string(want), string(encodeFrequent(v)), "%T", v)
		}
	}
	require.Nil(t, encodeFrequent(&struct{ *block }{}), "a form that embeds another")
}

// BenchmarkEncode compares encodeFrequent with encoding/json, for a block of 100 transactions with a log.
func BenchmarkEncode(b *testing.B) {
	chain := newChain(b, true)
	txs := make([]*types.Transaction, 100)
	for i := range txs {
		txs[i] = alice.emit(uint64(i), common.Hash{1})
	}
	mined := chain.mine(txs...)
	n := &node{backend: chain, signer: chain.Executor().Signer()}
	receipts := n.newReceipts(chain.ReceiptsByHash(mined.Hash()), mined.Transactions())
	for name, v := range map[string]any{
		"header": newHeader(mined.Header(), nil), "receipt": receipts[0], "receipts": receipts,
		"block": newBlock(mined, false, n.signer, nil), "full block": newBlock(mined, true, n.signer, nil),
	} {
		for by, encode := range map[string]func(){"ours": func() { encodeFrequent(v) }, "reflection": func() { _, _ = json.Marshal(v) }} {
			b.Run(name+"/"+by, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					encode()
				}
			})
		}
	}
}
