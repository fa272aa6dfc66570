package indexer

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/chain"
)

func eventOf(t testing.TB, inputs string) *event {
	events, err := parseEvents(`[{"type": "event", "name": "E", "inputs": [` + inputs + `]}]`)
	require.NoError(t, err)
	return events[0]
}

// words returns a word for each number, and each text padded to whole words.
func words(values ...any) (data []byte) {
	for _, v := range values {
		if n, ok := v.(int); ok {
			data = append(data, common.BigToHash(new(big.Int).Mod(big.NewInt(int64(n)), wordRange)).Bytes()...)
		} else {
			data = append(data, common.RightPadBytes([]byte(v.(string)), (len(v.(string))+word-1)/word*word)...)
		}
	}
	return data
}

const pair = `"components": [{"name": "id", "type": "uint64"}, {"name": "note", "type": "string"}]`

func TestDecode(t *testing.T) {
	for _, c := range []struct {
		inputs string
		data   []byte
		want   any
	}{
		{`{"type": "uint256"}, {"type": "int256"}, {"type": "int8"}`, words(-1, -1, -128), new(big.Int).Sub(wordRange, big.NewInt(1)).String() + " -1 -128"},
		{`{"type": "bool"}, {"type": "bytes2"}, {"type": "address"}`, words(1, "ab", 10, 99), "true 0x6162 0x000000000000000000000000000000000000000a"},
		{`{"type": "string"}, {"type": "bytes"}`, words(64, 128, 2, "ä", 0), "ä 0x"},
		{`{"type": "string"}, {"type": "string[1]"}`, words(64, 128, 2, "a\x00", 32, 1, "\xff"), `\x6100 ["\\xff"]`},
		{`{"type": "uint48[2][]"}, {"type": "bool"}`, words(64, 0, 2, 1, 2, 3, 4), "[[1,2],[3,4]] false"},
		{`{"type": "tuple[]", ` + pair + `}`, words(32, 1, 32, 7, 64, 1, `"`), `[{"id":"7","note":"\""}]`},
		{`{"type": "tuple", "components": [{"name": "a", "type": "bool"}, {"type": "bytes1"}]}, {"type": "uint8"}`, words(1, "a", 3), `[true,"0x61"] 3`},
		{`{"type": "uint8"}`, words(256), errPadding},
		{`{"type": "int8"}`, words(128), errPadding},
		{`{"type": "bool"}`, words(2), errPadding},
		{`{"type": "bytes1"}`, words("ab"), errPadding},
		{`{"type": "address"}`, words(-1), errPadding},
		{`{"type": "uint8"}`, words(1)[1:], errShort},
		{`{"type": "string"}`, words(32, -1), errShort},
		{`{"type": "uint8[]"}`, words(32, 2, 1), errShort},
		{`{"type": "uint8", "indexed": true}`, nil, errTopics},
	} {
		values, err := eventOf(t, c.inputs).decode(nil, make([]common.Hash, 1), c.data)
		if want, fails := c.want.(error); fails {
			require.ErrorIs(t, err, want, c.inputs)
		} else {
			require.NoError(t, err, c.inputs)
			require.Equal(t, c.want, string(bytes.Join(values, []byte(" "))))
		}
	}
}

// TestOverlappingOffsets: 13 KB stand for 100 million values (invariant 6).
func TestOverlappingOffsets(t *testing.T) {
	level := append([]any{100}, slices.Repeat([]any{100 * word}, 100)...)
	_, err := eventOf(t, `{"type": "uint256[][][][]"}`).decode(nil, make([]common.Hash, 1), words(slices.Concat([]any{word}, level, level, level, level)...))
	require.ErrorIs(t, err, errSwollen)
}

// FuzzDecode: whatever is decoded fits its column.
func FuzzDecode(f *testing.F) {
	f.Add("tuple[]", words(32, 1, 32, 7, 64, 1, "a"))
	f.Add("string[2][]", words(32, 1, 32, 64, 64, 1, "\x00"))
	f.Add("int24[999999][999999]", words(1))
	f.Fuzz(func(t *testing.T, name string, data []byte) {
		quoted, _ := json.Marshal(name)
		events, err := parseEvents(fmt.Sprintf(`[{"type": "event", "name": "E", "inputs": [{"type": %s, %s}]}]`, quoted, pair))
		if err != nil {
			return
		}
		if values, err := events[0].decode(nil, make([]common.Hash, 1), data); err == nil {
			require.NotNil(t, values[0])
			require.True(t, chain.IsText(string(values[0])))
			require.True(t, events[0].types[0].column(false) != "jsonb" || json.Valid(values[0]))
		}
	})
}

func TestNames(t *testing.T) {
	long := strings.Repeat("Ä", 40)
	abi := `{"abi": [
		{"type": "event", "name": "OrderPaid", "inputs": [{"name": "invoiceId", "type": "bool"}, {"name": "time", "type": "bool"}, {"name": "xmin", "type": "bool"},
			{"name": "_time", "type": "bool"}, {"type": "bool"}, {"name": "` + long + `", "type": "bool"}]},
		{"type": "event", "name": "OrderPaid", "inputs": [{"name": "a", "type": "bool"}]},
		{"type": "event", "name": "OrderPaid", "inputs": [{"name": "b", "type": "bool"}]},
		{"type": "event", "name": "OrderPaid", "inputs": [{"name": "a", "type": "bool", "indexed": true}]},
		{"type": "event", "name": "Blocks"}, {"type": "event", "name": "Mine"}, {"type": "event", "name": "` + long + `"},
		{"type": "event", "name": "Secret", "anonymous": true}, {"type": "function", "name": "pay"}]}`
	p, err := planFor(request{Schema: "shop", ABI: &abi, Taken: []string{"mine"}})
	require.NoError(t, err)
	require.Regexp(t, `^order_paid order_paid_\w{8} order_paid_\w{8} blocks_\w{8} mine_\w{8} ä{27}_\w{8}$`, strings.Join(p.Tables, " "))
	require.Equal(t, []string{"invoice_id", "time_", "xmin_", "time__", "arg4", "arg5"}, p.Definition.Tables[0].Columns)
	require.Len(t, p.Notices, 6)

	old, _ := json.Marshal(p.Definition)
	again, err := planFor(request{Schema: "shop", ABI: &abi, Old: old, Blocks: true})
	require.NoError(t, err)
	require.Equal(t, []string{"blocks"}, again.Tables)
	require.Equal(t, 1, again.Definition.Tables[6].Generation)
}

func TestAnonymous(t *testing.T) {
	abi, address := `[{"type": "event", "name": "A", "anonymous": true, "inputs": [{"type": "bool"}]},
		{"type": "event", "name": "B", "anonymous": true, "inputs": [{"type": "uint8"}]}]`, common.Address{}.Hex()
	p, err := planFor(request{ABI: &abi, Address: &address})
	require.NoError(t, err)
	s := newSource(p.Definition, nil, 0, nil)
	found, _, _ := s.decode(nil, &types.Log{Data: words(2)})
	require.Equal(t, "b", found.Name)
	for want, data := range map[error][]byte{errAmbiguous: words(1), errNoEvent: words(2, 2)} {
		_, _, misfit := s.decode(nil, &types.Log{Data: data})
		require.ErrorIs(t, misfit, want)
	}
}

// TestDamagedDefinition: the owner can write anything into the table.
func TestDamagedDefinition(t *testing.T) {
	for _, tables := range []string{
		`null`, `{"name": "x"}`, `{"name": "blocks", "child": 0}`, `{"name": "x", "event": {"name": "E"}, "child": 0}`,
		`{"name": "x", "event": {"name": "E"}, "columns": ["a"]}`, `{"name": "x", "event": {"name": "E", "inputs": [{"type": "tuple"}]}, "columns": ["a"]}`,
	} {
		_, err := parseDefinition([]byte(`{"tables": [` + tables + `]}`))
		require.ErrorContains(t, err, "damaged", tables)
	}
}
