package rpc

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/rpc/ethjson"
)

// BenchmarkEncode compares EncodeFrequent with encoding/json, for a block of 100 transactions with a log.
func BenchmarkEncode(b *testing.B) {
	chain := newChain(b, true)
	txs := make([]*types.Transaction, 100)
	for i := range txs {
		txs[i] = alice.emit(uint64(i), common.Hash{1})
	}
	mined := chain.mine(txs...)
	forms := ethjson.NewForms(chain, nil)
	receipts := forms.Receipts(must(chain.ReceiptsByHash(context.Background(), mined.Hash())), mined.Transactions())
	for name, v := range map[string]any{
		"header": forms.Header(mined.Header()), "receipt": receipts[0], "receipts": receipts,
		"block": forms.Block(mined, false), "full block": forms.Block(mined, true),
	} {
		for by, encode := range map[string]func(){"ours": func() { ethjson.EncodeFrequent(v) }, "reflection": func() { _, _ = json.Marshal(v) }} {
			b.Run(name+"/"+by, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					encode()
				}
			})
		}
	}
}
