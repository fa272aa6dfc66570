package comet

import (
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestMayNotVote: a disk that may not vote takes no part, because the member may have voted
// with another disk.
func TestMayNotVote(t *testing.T) {
	c := newCluster(t, 1, nil)
	store := newStore(t, vfs.NewMem(), c.town.spec())
	defer func() { require.NoError(t, store.Close()) }()
	engine, err := New(c.town.options(0))
	require.NoError(t, err)
	defer func() { require.NoError(t, engine.Close()) }()
	l, err := engine.Open(c.Context(), store, store.Segments()[0])
	if err == nil {
		require.NoError(t, l.Close())
	}
	require.ErrorIs(t, err, consensus.ErrNotMember)
}

// TestCommittedIsSynced: an acknowledged record survives a power failure, even if CometBFT's own
// write-ahead log is lost.
func TestCommittedIsSynced(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 3)
	wal := c.Loglet(1).wal
	c.Crash(1)
	require.NoError(t, wipeWAL(wal))
	c.Start(1)
	// This member can never order an entry again that it lacks now.
	tail, err := c.Loglet(1).Tail(c.Context(), consensus.Fast)
	require.NoError(t, err)
	require.Equal(t, consensus.Offset(3), tail.Offset)
}

// TestForeignBlock: a node stops at a committed block that does not continue its own log.
func TestForeignBlock(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 1)
	l := c.Loglet(1)
	require.NoError(t, l.consensus.Stop()) // the test commits instead
	<-l.ended
	at := l.replica.Position()
	good := head{unixMilli: at.UnixMilli, next: at.Next, digest: at.Digest}
	other := good
	other.digest[0]++
	finalize := func(h head) error {
		_, err := l.app.FinalizeBlock(t.Context(), &abci.RequestFinalizeBlock{Height: int64(at.Applied) + 1, Txs: [][]byte{h.encode()}})
		return err
	}
	require.NoError(t, finalize(good))
	require.ErrorIs(t, finalize(other), consensus.ErrDiverged)
}

// TestMarks: CometBFT's write-ahead log has the mark of the last height, also after a crash that
// lost the mark.
func TestMarks(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.Append(1, 3)
	wal := c.Loglet(1).wal
	for range 2 {
		replica := c.Loglet(1).replica
		c.Stop(1)
		last, err := lastMark(filepath.Join(wal, walFile))
		require.NoError(t, err)
		require.Equal(t, int64(replica.Applied()), last)
		require.NoError(t, wipeWAL(wal))
		c.Start(1)
	}
}
