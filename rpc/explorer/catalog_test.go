package explorer

import (
	"fmt"
	"math/big"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/accounts/abi"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/ledger/index"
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
	alice, bob := common.Address{0xa}, common.Address{0xb}
	from, to, operator := common.BytesToHash(alice[:]), common.BytesToHash(bob[:]), number(9)
	two := batch(numbers(1, 2), numbers(10, 20))
	for name, tc := range map[string]struct {
		topics []common.Hash
		data   []byte
		want   string
	}{
		"ERC-20":         {[]common.Hash{index.TransferTopic, from, to}, number(5).Bytes(), "ERC-20 <nil> 0x5"},
		"ERC-721":        {[]common.Hash{index.TransferTopic, from, to, number(7)}, nil, "ERC-721 0x7 0x1"},
		"single":         {[]common.Hash{index.TransferSingleTopic, operator, from, to}, append(number(3).Bytes(), number(4).Bytes()...), "ERC-1155 0x3 0x4"},
		"batch":          {[]common.Hash{index.TransferBatchTopic, operator, from, to}, two, "ERC-1155 0x1 0xa, ERC-1155 0x2 0x14"},
		"empty batch":    {[]common.Hash{index.TransferBatchTopic, operator, from, to}, batch(nil, nil), ""},
		"uneven batch":   {[]common.Hash{index.TransferBatchTopic, operator, from, to}, batch(numbers(1), nil), ""},
		"cut batch":      {[]common.Hash{index.TransferBatchTopic, operator, from, to}, two[:len(two)-1], ""},
		"no batch":       {[]common.Hash{index.TransferBatchTopic, operator, from, to}, nil, ""},
		"cut single":     {[]common.Hash{index.TransferSingleTopic, operator, from, to}, number(3).Bytes(), ""},
		"other event":    {[]common.Hash{{1}, from, to}, number(5).Bytes(), ""},
		"without topics": {nil, nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, one := range transfersIn(&types.Log{Topics: tc.topics, Data: tc.data}) {
				require.Equal(t, alice, one.From)
				require.Equal(t, bob, one.To)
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
