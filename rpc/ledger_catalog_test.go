package rpc

import (
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"
)

// TestCatalogArguments: invalid arguments of the lists are refused.
func TestCatalogArguments(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	short := hexutil.Bytes{1}
	for _, tc := range []struct {
		method string
		args   []any
	}{
		{"ledger_contracts", []any{nil, 0}},
		{"ledger_contracts", []any{nil, 101}},
		{"ledger_contracts", []any{short}},
		{"ledger_tokens", []any{short}},
		{"ledger_holders", []any{emitter, short}},
		{"ledger_transfers", []any{map[string]any{}, short}},
		{"ledger_tokenDays", []any{emitter, 0}},
		{"ledger_events", []any{map[string]any{"fromBlock": "0x1"}}},
		{"ledger_events", []any{map[string]any{"topics": make([]any, 5)}}},
		{"ledger_transactions", []any{map[string]any{"kind": "late"}}},
		{"ledger_transactions", []any{nil, short}},
		{"ledger_series", []any{"day", 0, 1}},
		{"ledger_series", []any{"hour", 1, 0}},
		{"ledger_series", []any{"second", 0, 1501}},
		{"ledger_search", []any{" "}},
		{"ledger_search", []any{strings.Repeat("a", 101)}},
	} {
		code, message, _ := callError(t, c, tc.method, tc.args...)
		require.Equal(t, -32602, code, "%s %v: %s", tc.method, tc.args, message)
	}
}

// TestTransactions reads the list of all transactions page by page.
func TestTransactions(t *testing.T) {
	n := startNode(t, Options{})
	c := n.dial(t, "http")
	with := func(nonce uint64, to *common.Address, data []byte) *types.Transaction {
		return alice.sign(&types.DynamicFeeTx{ChainID: big.NewInt(testChainID), Nonce: nonce, To: to, Gas: 300_000, GasFeeCap: big.NewInt(params.GWei), Data: data})
	}
	n.mine(alice.transfer(0), alice.emit(1, common.Hash{1}), with(2, nil, []byte{0}))
	n.mine(with(3, &emitter, nil)) // reverts
	n.mine(alice.transfer(4), bob.transfer(0), with(5, &emitter, make([]byte, 4097)))
	type listed struct {
		Transaction struct {
			Hash  common.Hash
			To    *common.Address
			Input hexutil.Bytes
		}
		Receipt struct{ Status hexutil.Uint64 }
	}
	var all []listed // newest first
	for number := n.CurrentHeader().Number.Uint64(); number > 0; number-- {
		b := must(n.BlockByNumber(t.Context(), number))
		for i, tx := range slices.Backward(b.Transactions()) {
			var one listed
			one.Transaction.Hash, one.Transaction.To, one.Transaction.Input = tx.Hash(), tx.To(), tx.Data()
			one.Receipt.Status = hexutil.Uint64(must(n.ReceiptsByHash(t.Context(), b.Hash()))[i].Status)
			all = append(all, one)
		}
	}
	kinds := map[string]func(listed) bool{
		"":         func(listed) bool { return true },
		"failed":   func(l listed) bool { return l.Receipt.Status == 0 },
		"creation": func(l listed) bool { return l.Transaction.To == nil },
		"call":     func(l listed) bool { return l.Transaction.To != nil && len(l.Transaction.Input) > 0 },
		"payment":  func(l listed) bool { return l.Transaction.To != nil && len(l.Transaction.Input) == 0 },
	}
	for kind, matches := range kinds {
		var want, got []common.Hash
		for _, l := range all {
			if matches(l) {
				want = append(want, l.Transaction.Hash)
			}
		}
		var page struct {
			Items []listed
			Next  *hexutil.Bytes
		}
		for first := true; first || page.Next != nil; first = false {
			cursor := page.Next
			page.Items, page.Next = nil, nil
			require.NoError(t, c.Call(&page, "ledger_transactions", map[string]any{"kind": kind}, cursor, 2))
			require.LessOrEqual(t, len(page.Items), 2)
			for _, l := range page.Items {
				got = append(got, l.Transaction.Hash)
			}
		}
		require.Equal(t, want, got, "kind %q", kind)
		require.NotEmpty(t, want, "kind %q", kind)
	}
}
