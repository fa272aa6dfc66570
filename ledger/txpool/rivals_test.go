package txpool

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"
)

// Invariant 11, on one node.
func TestSamePriceReplacesOnlyStuck(t *testing.T) {
	for name, c := range map[string]struct {
		nonce             uint64
		paused            bool
		every, waited     time.Duration
		replaced, delayed bool
	}{
		"executable":             {},
		"waits for the budget":   {waited: time.Hour, delayed: true},
		"after a gap":            {nonce: 1, replaced: true, delayed: true},
		"manual mining":          {paused: true, delayed: true},
		"nobody mines":           {paused: true, waited: 5 * time.Second, replaced: true, delayed: true},
		"waits for its block":    {paused: true, every: time.Minute, waited: time.Minute},
		"has missed five blocks": {paused: true, every: time.Minute, waited: 5 * time.Minute, replaced: true, delayed: true},
	} {
		f, u := newFixture(t, Options{}), newUser(1)
		f.Pause(c.paused, c.every)
		f.add(u.transfer(c.nonce))
		f.now = f.now.Add(c.waited)
		require.Equal(t, c.delayed, f.Delayed(u.transfer(c.nonce).Hash()), name)
		if err := f.Add(u.transfer(c.nonce, gas(30_000))); c.replaced {
			require.NoError(t, err, name)
		} else {
			require.ErrorIs(t, err, txpool.ErrReplaceUnderpriced, name)
		}
	}
}

// Invariant 11: threads read one nonce at any nodes, and send at others, in turn or at the same time.
// Exactly the transaction that the log includes gets a hash.
func TestRivalsAtSeveralNodes(t *testing.T) {
	w := &town{members: 3}
	inTown(t, w, 1, func(t *testing.T, n []*townNode) {
		for round := range 128 {
			u, promised := newUser(round), make(chan *types.Transaction, 2)
			for _, at := range []*townNode{n[round%4], n[round/4%4]} {
				at.Sync(t.Context(), Query{Senders: []common.Address{u.address}})
			}
			var threads sync.WaitGroup
			for i := range 2 {
				threads.Go(func() {
					time.Sleep(time.Duration(i*(round/64)) * time.Millisecond)
					at, tx := n[(round/16+i)%4], u.transfer(0, gas(30_000+uint64(i)))
					if at.send(tx) == nil && !at.Lost(t.Context(), tx, time.Now()) {
						promised <- tx
					}
				})
			}
			time.Sleep(10 * time.Millisecond)
			synctest.Wait()
			var included []*types.Transaction
			for _, at := range n {
				if b := at.takeAll(); b != nil {
					included = append(included, b.txs...)
					w.order(b.txs...)
					at.release(b, nil)
				}
			}
			threads.Wait()
			require.Len(t, promised, 1, "round %d", round)
			require.Equal(t, hashesOf(included), []common.Hash{(<-promised).Hash()}, "round %d", round)
		}
	})
}

// While its sender waits for gas, no node appends a transaction, so a higher price replaces it and a member drops it.
func TestReplaceWhatWaitsForTheBudget(t *testing.T) {
	spent := false
	inTown(t, &town{members: 2, opts: Options{Deferred: func(*types.Transaction, uint64) bool { return spent }}}, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		for _, at := range n {
			at.state.fund(u, 1e9)
		}
		n[0].accepts(u.transfer(0))
		higher := u.transfer(0, fee(9, 9))
		n[1].Sync(t.Context(), Query{Senders: []common.Address{u.address}})
		require.ErrorIs(t, n[1].send(higher), errReplaceInFlight)
		spent = true
		require.NoError(t, n[1].send(higher))
		require.Nil(t, n[0].Get(u.transfer(0).Hash()))
		dropped, err := n[0].DropEverywhere(t.Context(), higher.Hash())
		require.NoError(t, err)
		require.True(t, dropped)
	})
}

// The second client has not read the pending nonce, so only the budget makes its node ask.
func TestRivalWaitsForTheBudget(t *testing.T) {
	spent := false
	inTown(t, &town{members: 2, opts: Options{Deferred: func(*types.Transaction, uint64) bool { return spent }}}, 0, func(t *testing.T, n []*townNode) {
		u := newUser(1)
		n[0].accepts(u.transfer(0))
		spent = true
		time.Sleep(time.Minute)
		require.ErrorIs(t, n[1].send(u.transfer(0, gas(30_000))), txpool.ErrReplaceUnderpriced)
	})
}
