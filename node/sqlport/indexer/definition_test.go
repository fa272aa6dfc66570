package indexer

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
)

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
	s, one, two := newSource(p.Definition, nil, 0, nil), common.Hash{31: 1}.Bytes(), common.Hash{31: 2}.Bytes()
	found, _, _ := s.decode(nil, &types.Log{Data: two})
	require.Equal(t, "b", found.Name)
	for want, data := range map[error][]byte{errAmbiguous: one, errNoEvent: append(two, two...)} {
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
