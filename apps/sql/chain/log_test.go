package chain

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/consensus"
)

// TestPayloads: log.entries is no way around the users of another application.
func TestPayloads(t *testing.T) {
	const size, payload = 5, 6 // columns
	for app, want := range map[string]any{"ledger": []byte("abc"), consensus.AppLog: []byte("abc"), "kv": nil} {
		r := entryRow(consensus.Entry{Record: consensus.Record{App: app, Payload: []byte("abc")}}, nil).(fixedRow)
		require.Equal(t, 3, r[size], app)
		require.Equal(t, want, r[payload], app)
	}
	clients := accesstest.New(t)
	clients.Token("reader", "*:admin")
	require.Nil(t, entryRow(consensus.Entry{Record: consensus.Record{App: "ledger", Payload: []byte("abc")}}, clients.Named("reader")).value(payload))
}
