package rpc

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger"
)

// TestTransfersIn decodes the events of all kinds of tokens, and ignores similar ones.
func TestTransfersIn(t *testing.T) {
	list, err := abi.NewType("uint256[]", "", nil)
	require.NoError(t, err)
	batch := func(ids, amounts []*big.Int) []byte {
		data, err := abi.Arguments{{Type: list}, {Type: list}}.Pack(ids, amounts)
		require.NoError(t, err)
		return data
	}
	number := func(n int64) common.Hash { return common.BigToHash(big.NewInt(n)) }
	numbers := func(all ...int64) (out []*big.Int) {
		for _, n := range all {
			out = append(out, big.NewInt(n))
		}
		return out
	}
	from, to, operator := common.BytesToHash(alice.address[:]), common.BytesToHash(bob.address[:]), number(9)
	two := batch(numbers(1, 2), numbers(10, 20))
	for name, tc := range map[string]struct {
		topics []common.Hash
		data   []byte
		want   string
	}{
		"ERC-20":         {[]common.Hash{ledger.TransferTopic, from, to}, number(5).Bytes(), "ERC-20 <nil> 0x5"},
		"ERC-721":        {[]common.Hash{ledger.TransferTopic, from, to, number(7)}, nil, "ERC-721 0x7 0x1"},
		"single":         {[]common.Hash{ledger.TransferSingleTopic, operator, from, to}, append(number(3).Bytes(), number(4).Bytes()...), "ERC-1155 0x3 0x4"},
		"batch":          {[]common.Hash{ledger.TransferBatchTopic, operator, from, to}, two, "ERC-1155 0x1 0xa, ERC-1155 0x2 0x14"},
		"empty batch":    {[]common.Hash{ledger.TransferBatchTopic, operator, from, to}, batch(nil, nil), ""},
		"uneven batch":   {[]common.Hash{ledger.TransferBatchTopic, operator, from, to}, batch(numbers(1), nil), ""},
		"cut batch":      {[]common.Hash{ledger.TransferBatchTopic, operator, from, to}, two[:len(two)-1], ""},
		"no batch":       {[]common.Hash{ledger.TransferBatchTopic, operator, from, to}, nil, ""},
		"cut single":     {[]common.Hash{ledger.TransferSingleTopic, operator, from, to}, number(3).Bytes(), ""},
		"other event":    {[]common.Hash{{1}, from, to}, number(5).Bytes(), ""},
		"without topics": {nil, nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, one := range transfersIn(&types.Log{Topics: tc.topics, Data: tc.data}) {
				require.Equal(t, alice.address, one.From)
				require.Equal(t, bob.address, one.To)
				got = append(got, fmt.Sprint(one.Kind, " ", one.ID, " ", one.Amount))
			}
			require.Equal(t, tc.want, strings.Join(got, ", "))
		})
	}
}

// FuzzWordsAt: no data make the decoder read beyond them.
func FuzzWordsAt(f *testing.F) {
	f.Add([]byte{31: 32, 63: 1, 95: 7}, 0)
	f.Fuzz(func(t *testing.T, data []byte, i int) {
		require.LessOrEqual(t, 32*len(wordsAt(data, i%4)), len(data))
	})
}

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
		{"ledger_contracts", []any{nil, maxListed + 1}},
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
		{"ledger_series", []any{"second", 0, maxSamples + 1}},
		{"ledger_search", []any{" "}},
		{"ledger_search", []any{strings.Repeat("a", maxSearch+1)}},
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
	n.mine(alice.transfer(4), bob.transfer(0), with(5, &emitter, make([]byte, maxListedInput+1)))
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
		b := n.BlockByNumber(number)
		for i, tx := range slices.Backward(b.Transactions()) {
			var one listed
			one.Transaction.Hash, one.Transaction.To, one.Transaction.Input = tx.Hash(), tx.To(), tx.Data()
			one.Receipt.Status = hexutil.Uint64(n.ReceiptsByHash(b.Hash())[i].Status)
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
