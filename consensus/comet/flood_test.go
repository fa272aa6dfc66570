package comet

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// barrier returns the transaction of a barrier.
func barrier(number uint64) []byte {
	var n nonce
	binary.BigEndian.PutUint64(n[:], number)
	return n.encode()
}

// TestFloodOfBarriers: a member sends more barriers than fit into CometBFT's largest block. All
// members can still propose, and no record waits for the barriers.
func TestFloodOfBarriers(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 1)
	l := c.Loglet(1)
	for i := range uint64(maxBlockBytes / barrierBytes) {
		l.pool.addForeign(barrier(i), "liar", time.Now())
	}
	c.Append(1, 3)
	_, err := l.Tail(c.Context(), consensus.Consistent)
	require.NoError(t, err)
	require.NoError(t, l.Stopped())
}

// TestForeignRoom: each member's transactions take a bounded amount of memory here, however small
// and many they are. Removed transactions free their room.
func TestForeignRoom(t *testing.T) {
	p := newPool(10*costOf(barrier(0))+100*costOf(make([]byte, 1)), time.Minute)
	now := time.Now()
	for i := range uint64(1000) {
		p.addForeign(barrier(i), "a", now)
	}
	require.Equal(t, maxForeignBarriers, p.Size())
	for i := range byte(200) {
		p.addForeign([]byte{kindRecord, i}, "a", now)
	}
	full := p.Size()
	require.Less(t, full, 120)
	p.addForeign(barrier(5000), "b", now)
	p.addForeign([]byte{kindRecord, 250}, "b", now)
	require.Equal(t, full+2, p.Size(), "another member has room of its own")
	require.NoError(t, p.Update(1, p.ReapMaxTxs(maxForeignBarriers), nil, nil, nil))
	require.Equal(t, full+2-maxForeignBarriers, p.Size())
	p.addForeign(barrier(6000), "a", now)
	require.Equal(t, full+3-maxForeignBarriers, p.Size())
	for i := range byte(200) {
		p.addForeign([]byte{kindRecord, 1, i}, "a", now)
	}
	full = p.Size()
	later := now.Add(2 * time.Minute)
	p.addForeign([]byte{kindRecord, 251}, "a", later)
	require.Equal(t, full, p.Size(), "a full room is not searched")
	p.nudge(later)
	require.Zero(t, p.Size())
	p.addForeign([]byte{kindRecord, 251}, "a", later)
	require.Equal(t, 1, p.Size())
	p.nudge(later.Add(2 * time.Minute))
	for _, q := range p.mu.queues {
		require.Zero(t, q.cost, "%q", q.from)
		require.Zero(t, q.barriers, "%q", q.from)
	}
}

// waits adds records of one size to a pool, for this node or another member. Their payloads begin
// with their numbers.
func waits(p *pool, from p2p.ID, size int, numbers ...uint64) {
	for _, i := range numbers {
		tx := binary.BigEndian.AppendUint64(append([]byte{kindRecord}, from...), i)
		tx = append(tx, make([]byte, size-len(tx))...)
		if from == "" {
			p.addOwn(tx, time.Now())
		} else {
			p.addForeign(tx, from, time.Now())
		}
	}
}

// upTo returns the numbers in [lo, hi).
func upTo(lo, hi uint64) (all []uint64) {
	for i := lo; i < hi; i++ {
		all = append(all, i)
	}
	return all
}

// commit shows the pool a block of its own first transactions, and returns each sender's bytes in
// the block.
func commit(t *testing.T, p *pool, room int64) map[p2p.ID]int64 {
	t.Helper()
	shares := map[p2p.ID]int64{}
	txs := p.ReapMaxBytesMaxGas(room, -1)
	for _, tx := range txs {
		shares[p.mu.byKey[tx.Key()][0].queue.from] += sizeOf(tx)
	}
	require.NoError(t, p.Update(1, txs, nil, nil, nil))
	return shares
}

// TestFloodTakesTurns: a member with full room displaces no transactions of others from the blocks,
// nor this node's own, whatever their sizes.
func TestFloodTakesTurns(t *testing.T) {
	const flood, record = 16 << 20, 4 << 10
	p := newPool(flood, time.Minute)
	waits(p, "liar", record, upTo(0, flood/record)...)
	require.Greater(t, p.SizeBytes(), int64(flood)*9/10)
	waits(p, "honest", 100, 0)
	waits(p, "", 100, 0)
	shares := commit(t, p, maxProposalBytes)
	require.Positive(t, shares["honest"])
	require.Positive(t, shares[""])
	require.Greater(t, shares["liar"], int64(maxProposalBytes-2*record), "the rest of the block is not left empty")

	// This record does not fit into a block after two of the Byzantine member's.
	waits(p, "honest", maxProposalBytes-record, 1)
	waits(p, "late", 2*record, 0)
	require.Zero(t, commit(t, p, maxProposalBytes)["honest"])
	require.Positive(t, commit(t, p, maxProposalBytes)["honest"])
}

// TestSmallOvertakesLarge: a small transaction is in the next block, however many large ones of its
// sender and of others wait. But small ones cannot keep a large one out for ever.
func TestSmallOvertakesLarge(t *testing.T) {
	const large = consensus.MaxRecordBytes / 2
	p := newPool(16<<20, time.Minute)
	for _, from := range []p2p.ID{"", "a", "b"} {
		waits(p, from, large, upTo(0, 4)...)
	}
	waits(p, "b", 100, 4)
	commit(t, p, 2*maxProposalBytes)
	require.Equal(t, 10, p.Size())
	require.False(t, slices.ContainsFunc(p.ReapMaxTxs(-1), func(tx types.Tx) bool { return len(tx) < large }))

	p = newPool(16<<20, time.Minute)
	waits(p, "a", large, 0)
	waits(p, "a", 100, upTo(1, 1000)...)
	require.GreaterOrEqual(t, len(p.ReapMaxTxs(-1)[maxPassed]), large)
}

// TestEqualShares: waiting senders get equal shares of the blocks, in bytes. Each sender's
// transactions keep their order.
func TestEqualShares(t *testing.T) {
	const room, blocks = maxProposalBytes, 12
	p := newPool(4*blocks*room, time.Minute)
	sizes := map[p2p.ID]int{"": 1 << 10, "a": 200, "b": 20 << 10, "c": consensus.MaxRecordBytes / 2}
	for from, size := range sizes {
		waits(p, from, size, upTo(0, blocks*room/uint64(size))...)
	}
	sum, next := map[p2p.ID]int64{}, map[p2p.ID]uint64{}
	for range blocks {
		txs := p.ReapMaxBytesMaxGas(room, -1)
		require.LessOrEqual(t, types.ComputeProtoSizeForTxs(txs), int64(room))
		again := p.ReapMaxBytesMaxGas(room, -1)
		require.Equal(t, txs.Hash(), again.Hash(), "what was proposed in vain is proposed again")
		for _, tx := range txs {
			from := p.mu.byKey[tx.Key()][0].queue.from
			require.Equal(t, next[from], binary.BigEndian.Uint64(tx[1+len(from):]), "%q", from)
			next[from]++
		}
		for from, bytes := range commit(t, p, room) {
			sum[from] += bytes
		}
	}
	for from := range sizes {
		require.InDelta(t, sum[""], sum[from], consensus.MaxRecordBytes/2+1<<10, "%q", from)
	}
}

// TestLeadIsBounded: the other members' blocks have served only one sender, because they do not
// know another sender's transactions. The served one then loses at most one of this node's blocks.
func TestLeadIsBounded(t *testing.T) {
	const record = 64 << 10
	p := newPool(16<<20, time.Minute)
	waits(p, "hidden", record, upTo(0, 200)...)
	for block := range uint64(20) {
		waits(p, "known", record, upTo(10*block, 10*block+10)...)
		var txs types.Txs
		for e := p.queueOf("known").waiting.Front(); e != nil; e = e.Next() {
			txs = append(txs, e.Value.(*pooled).tx)
		}
		require.Len(t, txs, 10)
		require.NoError(t, p.Update(1, txs, nil, nil, nil))
	}
	waits(p, "known", record, 1000)
	commit(t, p, maxProposalBytes)
	require.Positive(t, commit(t, p, maxProposalBytes)["known"])
}

// TestNobodySavesTurns: a sender that was idle while others were served gets no priority for it.
func TestNobodySavesTurns(t *testing.T) {
	const record = 64 << 10
	p := newPool(16<<20, time.Minute)
	waits(p, "busy", record, upTo(0, 200)...)
	for range 5 {
		commit(t, p, maxProposalBytes)
	}
	waits(p, "idle", record, upTo(0, 200)...)
	shares := commit(t, p, maxProposalBytes)
	require.InDelta(t, shares["busy"], shares["idle"], 2*record)
}

// TestSameOfSeveral: a member repeats other members' transactions, or sends them first. This does
// not change the other members' turns, and no block has a transaction twice.
func TestSameOfSeveral(t *testing.T) {
	const record = 4 << 10
	p := newPool(16<<20, time.Minute)
	waits(p, "liar", record, upTo(0, 2000)...)
	tx, again := append([]byte{kindRecord}, "the same"...), time.Now().Add(2*time.Minute)
	for _, from := range []p2p.ID{"liar", "honest", "honest", "liar"} {
		p.addForeign(tx, from, again)
	}
	require.Equal(t, 2002, p.Size())
	txs := p.ReapMaxBytesMaxGas(3*record, -1)
	require.Contains(t, txs, types.Tx(tx))
	all, times := p.ReapMaxTxs(-1), 0
	for _, other := range all {
		if string(other) == string(tx) {
			times++
		}
	}
	require.Equal(t, 1, times)
	require.Len(t, all, 2001)

	p.nudge(again)
	require.Equal(t, 2, p.Size(), "both have been seen again")
	require.NoError(t, p.Update(1, txs, nil, nil, nil))
	require.Zero(t, p.Size())
	require.Zero(t, p.SizeBytes())
	require.Empty(t, p.mu.byKey)

	p.addForeign(tx, "liar", again)
	p.addForeign(tx, "honest", again)
	p.addOwn(tx, again)
	p.addForeign(tx, "liar", again)
	require.Equal(t, 1, p.Size(), "its own is this node's")
	p.nudge(again.Add(time.Hour))
	require.Equal(t, 1, p.Size())
	p.remove(types.Tx(tx).Key())
	require.Zero(t, p.Size())
}
