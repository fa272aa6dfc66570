package rpc

import (
	"context"
	"crypto/sha256"
	"testing"

	"github.com/stretchr/testify/require"

	logconsensus "ledgerd/consensus"
	"ledgerd/ledger"
)

// appLog is a log in which all entries are of one application.
type appLog struct {
	SharedLog
	app string
}

func (l appLog) Read(ctx context.Context, lo, hi logconsensus.LSN) ([]logconsensus.Entry, error) {
	entries, err := l.SharedLog.Read(ctx, lo, hi)
	for i := range entries {
		entries[i].Record.App = l.app
	}
	return entries, err
}

// TestWhoMayReadPayloads: strangers see the content of the ledger's entries and of the log's own,
// and the hashes of the others.
func TestWhoMayReadPayloads(t *testing.T) {
	n := startNode(t, Options{})
	for i := range 3 {
		n.mine(alice.transfer(uint64(i)))
	}
	api, whole := &logAPI{n.server.node}, n.server.log
	for _, tc := range []struct {
		app, remote string
		shown       bool
	}{
		{"kv", "192.0.2.1:1", false},
		{"kv", "127.0.0.1:1", true},
		{ledger.App, "192.0.2.1:1", true},
		{logconsensus.AppLog, "192.0.2.1:1", true},
	} {
		api.log = appLog{whole, tc.app}
		ctx := context.WithoutCancel(contextOf(tc.remote))
		entries, err := api.Read(ctx, 3, 4)
		require.NoError(t, err)
		require.Equal(t, tc.shown, entries[0].Payload != nil, tc)
		if hash := sha256.Sum256(make([]byte, 1000)); !tc.shown {
			require.EqualValues(t, hash[:], entries[0].PayloadHash)
		}
		summaries, err := api.Entries(ctx, 3, 4)
		require.NoError(t, err)
		require.Equal(t, tc.shown, len(summaries[0].Summary) > 0, tc)
	}
}
