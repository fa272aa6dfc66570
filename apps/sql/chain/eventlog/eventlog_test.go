package eventlog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"
)

func eventOf(t testing.TB, inputs string) *Event {
	events, err := Parse(`[{"type": "event", "name": "E", "inputs": [` + inputs + `]}]`)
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
		values, err := eventOf(t, c.inputs).Decode(nil, make([]common.Hash, 1), c.data)
		if want, fails := c.want.(error); fails {
			require.ErrorIs(t, err, want, c.inputs)
		} else {
			require.NoError(t, err, c.inputs)
			require.Equal(t, c.want, string(bytes.Join(values, []byte(" "))))
		}
	}
}

// TestOverlappingOffsets: 13 KB stand for 100 million values.
func TestOverlappingOffsets(t *testing.T) {
	level := append([]any{100}, slices.Repeat([]any{100 * word}, 100)...)
	_, err := eventOf(t, `{"type": "uint256[][][][]"}`).Decode(nil, make([]common.Hash, 1), words(slices.Concat([]any{word}, level, level, level, level)...))
	require.ErrorIs(t, err, errSwollen)
}

func TestLargeABIs(t *testing.T) {
	for inputs, want := range map[string]string{
		strings.Repeat("{},", maxABIBytes/3) + "{}":             "keep only its events",
		strings.Repeat("{},", maxArguments) + "{}":              "arguments",
		`{"type": "bool` + strings.Repeat("[]", 100_000) + `"}`: "too long",
	} {
		_, err := Parse(`{"abi": [{"type": "event", "name": "E", "inputs": [` + inputs + `]}]}`)
		require.ErrorContains(t, err, want)
	}
	_, err := Parse(`{"abi": [], "bytecode": "` + strings.Repeat("0", maxABIBytes) + `"}`)
	require.NoError(t, err)
}

// TestGuard: what passes is what go-ethereum packs, and overlapping offsets do not pass.
func TestGuard(t *testing.T) {
	inputsOf := func(text string) (inputs abi.Arguments) {
		require.NoError(t, json.NewDecoder(strings.NewReader(text)).Decode(&inputs))
		return inputs
	}
	inputs := inputsOf(`[{"type": "bool", "indexed": true}, {"type": "tuple[2][]", ` + pair + `}]`)
	data, err := inputs.NonIndexed().Pack([][2]struct {
		ID   uint64 `abi:"id"`
		Note string
	}{{{1, "a"}, {2, "b"}}})
	require.NoError(t, err)
	require.True(t, Guard(inputs)(data))
	require.False(t, Guard(inputs)(data[:len(data)-word]))
	level := append([]any{100}, slices.Repeat([]any{100 * word}, 100)...)
	require.False(t, Guard(inputsOf(`[{"type": "uint256[][][]"}]`))(words(slices.Concat([]any{word}, level, level, level)...)))
	require.True(t, Guard(inputsOf(`[{"type": "address"}]`))(words(-1)), "go-ethereum decides about flat data")
}

// FuzzDecode: whatever is decoded fits its column.
func FuzzDecode(f *testing.F) {
	f.Add("tuple[]", words(32, 1, 32, 7, 64, 1, "a"))
	f.Add("string[2][]", words(32, 1, 32, 64, 64, 1, "\x00"))
	f.Add("int24[999999][999999]", words(1))
	f.Fuzz(func(t *testing.T, name string, data []byte) {
		quoted, _ := json.Marshal(name)
		events, err := Parse(fmt.Sprintf(`[{"type": "event", "name": "E", "inputs": [{"type": %s, %s}]}]`, quoted, pair))
		if err != nil {
			return
		}
		if values, err := events[0].Decode(nil, make([]common.Hash, 1), data); err == nil {
			require.NotNil(t, values[0])
			require.True(t, IsText(string(values[0])))
			require.True(t, events[0].Column(0) != "jsonb" || json.Valid(values[0]))
		}
	})
}
