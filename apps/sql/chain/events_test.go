package chain

import (
	"bytes"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
)

func newEvent(t *testing.T, name string, arguments ...string) abi.Event {
	var inputs abi.Arguments
	for _, argument := range arguments {
		kind, label, _ := strings.Cut(argument, " ")
		label, indexed := strings.CutPrefix(label, "indexed ")
		parsed, err := abi.NewType(kind, "", nil)
		require.NoError(t, err)
		inputs = append(inputs, abi.Argument{Name: label, Type: parsed, Indexed: indexed})
	}
	return abi.NewEvent(name, name, false, inputs)
}

// TestHostileNames: each table and column has a name that PostgreSQL keeps, whatever an ABI says.
func TestHostileNames(t *testing.T) {
	long := strings.Repeat("x", 63)
	tables := eventTables([]Event{
		{"C", newEvent(t, "E", "bool _", "bool "+long, "bool "+long, "bool a\x00", "bool time", "bool arg0", "bool \"")},
		{"C", newEvent(t, long)}, {"C\x00", newEvent(t, "E")}, {"chain.", newEvent(t, "E")},
	})
	require.Len(t, tables, 1)
	var names []string
	for _, c := range tables[0].columns[len(logColumns):] {
		names = append(names, c.name)
	}
	require.Equal(t, []string{"arg0", long, "arg2", "arg3", "time_", "arg0_", `"`}, names)
}

// TestHostileValues: a log gives only values of its columns' types, and none that a search for the
// value would miss.
func TestHostileValues(t *testing.T) {
	dirty := common.MaxHash
	indexed := newEvent(t, "E", "address indexed a", "bytes4 indexed b", "uint8 indexed c", "uint24 d")
	require.Equal(t, make([]any, 4), decodeEvent(guarded(indexed), []common.Hash{{}, dirty, dirty, dirty}, dirty[:]))

	plain := newEvent(t, "E", "string a", "string[] b", "uint24 c")
	data, err := plain.Inputs.Pack("a\x00\xff", []string{"\x00", `\u0000`}, big.NewInt(7))
	require.NoError(t, err)
	require.Equal(t, []any{`\x6100ff`, `["�", "\\u0000"]`, int64(7)}, decodeEvent(guarded(plain), nil, data))

	// All 1,000 offsets lead to the same 32,000 bytes, so 64 KB would be 32 MB.
	word := func(n int64) []byte { return common.BigToHash(big.NewInt(n)).Bytes() }
	data = slices.Concat(word(32), word(1000), bytes.Repeat(word(32_000), 1001), make([]byte, 32_000))
	require.True(t, decodeEvent(guarded(newEvent(t, "E", "bytes[] a")), nil, data)[0] == nil)
}

// TestSmallTypes: package abi decodes small integers and fixed bytes into many types of Go.
func TestSmallTypes(t *testing.T) {
	e := newEvent(t, "E", "uint8 a", "int16 b", "uint32 c", "int64 d", "uint64 e", "bytes2 f")
	data, err := e.Inputs.Pack(uint8(255), int16(-2), uint32(1<<31), int64(-4), uint64(1<<63), [2]byte{1, 2})
	require.NoError(t, err)
	require.Equal(t, []any{int64(255), int64(-2), int64(1 << 31), int64(-4), new(big.Int).SetUint64(1 << 63), []byte{1, 2}}, decodeEvent(guarded(e), nil, data))
}

func TestDecoder(t *testing.T) {
	e := newEvent(t, "Paid", "bool indexed ok", "uint8 indexed small", "uint256 amount", "string \"", "uint16[] list")
	data, err := e.Inputs.NonIndexed().Pack(big.NewInt(7), "a\n", []uint16{1, 2})
	require.NoError(t, err)
	d := Decoders([]Event{{"Bank", e}})[0]
	require.Equal(t, "bank_paid", d.Name)
	require.Equal(t, [][]common.Hash{{e.ID}, nil, nil}, d.Topics)
	row, err := d.AppendJSON(nil, &types.Log{Topics: []common.Hash{e.ID, {31: 1}, common.MaxHash}, Data: data, BlockNumber: 3, BlockTimestamp: 9})
	require.NoError(t, err)
	require.JSONEq(t, `{"block_number": 3, "log_index": 0, "transaction_index": 0, "transaction_hash": "`+common.Hash{}.Hex()+`", "time": 9,
		"address": "`+common.Address{}.Hex()+`", "ok": true, "small": null, "amount": "7", "\"": "a\n", "list": [1, 2]}`, string(row))
}
