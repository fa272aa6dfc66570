package retention

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/virtual"
)

// TestDroppedPayloadsCountAsTrimmed checks invariant 4.
func TestDroppedPayloadsCountAsTrimmed(t *testing.T) {
	ctx := t.Context()
	log, err := virtual.Open(ctx, virtual.Options{
		NetworkID: consensus.NetworkID{1}, Genesis: consensus.Spec{Engine: local.Name}, Window: 1024, Essential: []string{"ledger"},
		Engines: map[string]engine.Engine{local.Name: local.Engine(local.Options{})},
	})
	require.NoError(t, err)
	defer log.Close()
	for i, app := range []string{"kv", "ledger", "ledger", "kv"} {
		_, err := log.Append(ctx, consensus.Record{App: app, ID: consensus.RecordID{Session: 1, Seq: uint64(i + 1)}, Payload: make([]byte, 1000)})
		require.NoError(t, err)
	}
	entries, err := log.Read(ctx, 3, 4)
	require.NoError(t, errors.Join(err, log.MarkIneffective(entries[0])))
	_, err = log.DropIneffective(ctx, "ledger", 4)
	require.NoError(t, errors.Join(err, log.DropPayloads(ctx, "ledger", 2), log.DropPayloads(ctx, "kv", 4)))

	a := &Archive{Log: log}
	served := servedLog{a, log.Status}
	require.EqualValues(t, 2, served.Status().Trimmed)
	_, err = served.Follow(ctx, 1, 1)
	require.ErrorIs(t, err, consensus.ErrTrimmed)
	entries, err = served.Follow(ctx, 3, 0)
	require.NoError(t, err)
	require.NotNil(t, entries[0].Record.Dropped, "this entry has changed nothing")
	entries, err = served.Stored(ctx, 1, 0)
	require.NoError(t, err)
	require.Len(t, entries, 4)

	for _, reader := range []string{"", "ledger"} {
		_, err = a.FromGenesis("ledger").FollowApp(ctx, reader, 1, 0)
		require.ErrorIs(t, err, consensus.ErrTrimmed)
	}
	_, err = a.FromGenesis("counter").FollowApp(ctx, "", 1, 0)
	require.NoError(t, err)
}
