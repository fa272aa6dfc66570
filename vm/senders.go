package vm

import (
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
)

// recoverChunk is the number of senders that a worker takes at once: about a millisecond of work.
// That is long compared with the start of a goroutine, and short enough to spread the work evenly.
const recoverChunk = 16

// RecoverSenders recovers the senders of txs on at most GOMAXPROCS goroutines and returns after all
// are done. Each sender is cached in its transaction, where Execute finds it if signer is the
// executor's ([Executor.Signer]). Recovery takes a third of the time of a transfer and needs no
// state, so it can run while the previous block executes.
//
// Cached senders cost nothing. A bad signature is not reported here; Execute skips the transaction.
func RecoverSenders(signer types.Signer, txs []*types.Transaction) {
	workers := min(runtime.GOMAXPROCS(0), (len(txs)+recoverChunk-1)/recoverChunk)
	var (
		next atomic.Int64 // the next transaction to take
		wg   sync.WaitGroup
	)
	work := func() {
		for {
			hi := int(next.Add(recoverChunk))
			lo := hi - recoverChunk
			if lo >= len(txs) {
				return
			}
			for _, tx := range txs[lo:min(hi, len(txs))] {
				_, _ = types.Sender(signer, tx)
			}
		}
	}
	for range workers - 1 {
		wg.Go(work)
	}
	work() // on this goroutine too
	wg.Wait()
}

// CacheSender makes types.Sender return from for tx and signer. The caller has proved that a recovery
// would return it.
func CacheSender(signer types.Signer, tx *types.Transaction, from common.Address) {
	_, _ = types.Sender(&proven{signer, from}, tx)
}

// proven is a signer that knows its answer. It is the only way into a transaction's cache.
type proven struct {
	types.Signer
	from common.Address
}

// Sender implements types.Signer.
func (p *proven) Sender(*types.Transaction) (common.Address, error) { return p.from, nil }
