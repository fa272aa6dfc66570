package index

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/stretchr/testify/require"
)

// FuzzStoredBlock: every body and list of receipts that go-ethereum decodes is split in the same way, and nothing
// else causes a panic.
func FuzzStoredBlock(f *testing.F) {
	txs := types.Transactions{types.NewTx(new(types.LegacyTx)), types.NewTx(new(types.DynamicFeeTx))}
	receipts := []*types.ReceiptForStorage{{Status: 1, CumulativeGasUsed: 7, Logs: []*types.Log{{}, {}}}, {PostState: make([]byte, 32)}}
	for _, value := range []any{types.Body{}, types.Body{Transactions: txs}, receipts} {
		raw, err := rlp.EncodeToBytes(value)
		require.NoError(f, err)
		f.Add(raw)
		f.Add(raw[:len(raw)-1])
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		body, err := SplitBody(raw)
		if want := new(types.Body); rlp.DecodeBytes(raw, want) == nil {
			require.NoError(t, err)
			require.Len(t, want.Transactions, body.Len())
			require.Equal(t, -1, body.Find(common.Hash{}))
			for i, tx := range want.Transactions {
				got, err := body.Transaction(i)
				require.NoError(t, err)
				require.Equal(t, tx.Hash(), got.Hash())
			}
		}
		stored, err := SplitReceipts(raw)
		var want []*types.ReceiptForStorage
		if rlp.DecodeBytes(raw, &want) != nil {
			return
		}
		require.NoError(t, err)
		for i, r := range want {
			got, err := stored.Receipt(types.HomesteadSigner{}, types.DeriveReceiptContext{Tx: txs[0], TxIndex: uint(i)})
			require.NoError(t, err)
			require.Equal(t, r.CumulativeGasUsed, got.CumulativeGasUsed)
			require.Len(t, got.Logs, len(r.Logs))
		}
	})
}
