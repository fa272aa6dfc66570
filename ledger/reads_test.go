package ledger_test

import (
	"math/big"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/chaindb"
)

// checkSingleReads compares each transaction and receipt, read alone from the disk, with go-ethereum's decoding of
// the whole block.
func checkSingleReads(t *testing.T, l *ledger.Ledger) {
	t.Helper()
	checked := 0
	for number, hash := range headers(l) {
		l.ForgetRecent()
		block, receipts := must(l.BlockByHash(t.Context(), hash)), must(l.ReceiptsByHash(t.Context(), hash))
		l.ForgetRecent()
		signer := l.Executor().SignerOf(block.Number(), block.Time())
		for i, want := range block.Transactions() {
			in := must(l.Transaction(t.Context(), want.Hash()))
			tx, index := in.Tx, in.Index
			require.Equal(t, []any{want.Hash(), want.Size(), hash, uint64(number), uint64(i)}, []any{tx.Hash(), tx.Size(), in.BlockHash, in.Header.Number.Uint64(), index})
			wantFrom, _ := signer.Sender(want)
			from, _ := types.Sender(signer, must(l.TransactionAt(t.Context(), hash, index)))
			require.Equal(t, wantFrom, from)
			require.Equal(t, receipts[i], must(l.ReceiptAt(t.Context(), hash, index)))
			checked++
		}
		for _, beyond := range []uint64{uint64(len(receipts)), 1 << 63} {
			require.Nil(t, must(l.TransactionAt(t.Context(), hash, beyond)))
			require.Nil(t, must(l.ReceiptAt(t.Context(), hash, beyond)))
		}
	}
	require.Positive(t, checked)
	require.Nil(t, must(l.TransactionAt(t.Context(), common.Hash{1}, 0)))
	require.Nil(t, must(l.ReceiptAt(t.Context(), common.Hash{1}, 0)))
}

// ledgerWithBlock returns a ledger whose block 1 has n calls with logs, creations and failures, in three types.
func ledgerWithBlock(t *testing.T, n int) *ledger.Ledger {
	s, chain, price := newScript(t, withPeriod), big.NewInt(1337), big.NewInt(10)
	var txs [][]byte
	for i := range n {
		nonce := uint64(i / accounts)
		txs = append(txs, sign(i%accounts, []types.TxData{
			&types.DynamicFeeTx{ChainID: chain, Nonce: nonce, Gas: 60_000, GasFeeCap: price, GasTipCap: common.Big1, To: &emitterAddress, Data: logCall(1, nonce)},
			&types.LegacyTx{Nonce: nonce, Gas: 60_000, GasPrice: price, Data: common.FromHex("5f5fa0" + "5f5fa0")},
			&types.AccessListTx{ChainID: chain, Nonce: nonce, Gas: 21_001, GasPrice: price, To: &counterAddress},
		}[i%3]))
	}
	s.send(1, txs...)
	l := s.play(s.fresh())
	require.Len(t, must(l.BlockByNumber(t.Context(), 1)).Transactions(), n)
	return l
}

func TestSingleReads(t *testing.T) {
	l := ledgerWithBlock(t, 40)
	checkSingleReads(t, l)

	hash := l.CurrentHeader().Hash()
	require.NoError(t, l.LoseTable(chaindb.Receipts))
	l.ForgetRecent()
	_, err := l.ReceiptAt(t.Context(), hash, 0)
	require.ErrorIs(t, err, consensus.ErrCorrupt)
	require.NoError(t, l.LoseTable(chaindb.Bodies))
	l.ForgetRecent()
	_, err = l.TransactionAt(t.Context(), hash, 0)
	require.ErrorIs(t, err, consensus.ErrCorrupt)
}

// TestReceiptDecodesNoOther: decoding a transaction or a receipt takes a dozen allocations.
func TestReceiptDecodesNoOther(t *testing.T) {
	const n = 600
	l := ledgerWithBlock(t, n)
	last := must(l.BlockByNumber(t.Context(), 1)).Transactions()[n-1].Hash()
	allocations := testing.AllocsPerRun(5, func() {
		l.ForgetRecent()
		in := must(l.Transaction(t.Context(), last))
		require.Equal(t, last, must(l.ReceiptAt(t.Context(), in.BlockHash, in.Index)).TxHash)
	})
	require.Less(t, int(allocations), 4*n)
}

// must returns the result of a read that cannot fail.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
