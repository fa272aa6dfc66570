package ethjson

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
		v.Set(reflect.ValueOf([]any{random[[]common.Hash](r), random[[]*Transaction](r), []int{1}}[r.IntN(3)]))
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
		b := random[*Block](r)
		if b != nil {
			b.Header = new(random[Header](r))
		}
		for _, v := range []any{
			random[common.Hash](r), random[*Header](r), b, random[*Transaction](r),
			random[*Receipt](r), random[[]*Receipt](r), random[*types.Log](r), random[[]*types.Log](r),
		} {
			want, err := json.Marshal(v)
			require.NoError(t, err)
			require.Equal(t, string(want), string(EncodeFrequent(v)), "%T", v)
		}
	}
	require.Nil(t, EncodeFrequent(&struct{ *Block }{}), "a form that embeds another")
}
