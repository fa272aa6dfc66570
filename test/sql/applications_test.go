package sql

import (
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// TestKeyValueTables reads the keys of the key-value store while a client changes them. The client
// counts in a key and then in a nonce, so the key is at most one ahead in each query that sees both
// at one position of the log.
func TestKeyValueTables(t *testing.T) {
	n := startNode(t, "--kv", "127.0.0.1:0")
	store, err := clientv3.New(clientv3.Config{Endpoints: []string{n.KV}, Logger: zap.NewNop()})
	require.NoError(t, err)
	defer store.Close()
	reader := n.connect(t)
	put := func(key, value string) {
		_, err := store.Put(t.Context(), key, value)
		require.NoError(t, err)
	}
	put("a", "0")
	put("binary\xff", "\x00\x01")

	const rounds = 100
	done := make(chan struct{})
	go func() {
		defer close(done)
		for i := range rounds {
			if _, err := store.Put(t.Context(), "a", strconv.Itoa(i+1)); err != nil {
				t.Error(err)
			}
			if err := n.Client.Client().Call(nil, "eth_sendTransaction", map[string]any{"from": n.accounts[1], "to": n.accounts[2]}); err != nil {
				t.Error(err)
			}
		}
	}()
	seen := make(map[int64]bool)
	for running := true; running; {
		select {
		case <-done:
			running = false
		default:
		}
		var key, count int64
		require.NoError(t, reader.QueryRow(t.Context(), "SELECT k.value::bigint, c.nonce FROM kv.current k, chain.accounts c WHERE k.key = 'a' AND c.address = $1", n.accounts[1].Hex()).Scan(&key, &count))
		require.Contains(t, []int64{0, 1}, key-count, "the key has %d, the nonce %d", key, count)
		seen[key] = true
	}
	require.True(t, seen[rounds])

	require.EqualValues(t, rounds+1, value[int64](t, reader, "SELECT count(*) FROM kv.history WHERE key = 'a'"))
	require.Equal(t, `\x0001`, value[string](t, reader, `SELECT value FROM kv.current WHERE key = '\x62696e617279ff'`))
	_, err = store.Delete(t.Context(), "a")
	require.NoError(t, err)
	_, err = reader.Exec(t.Context(), "SET ledger.read = linearizable")
	require.NoError(t, err)
	require.EqualValues(t, 1, value[int64](t, reader, "SELECT count(*) FROM kv.current"))
	require.EqualValues(t, 1, value[int64](t, reader, "SELECT count(*) FROM kv.history WHERE value IS NULL"))

	// A transaction that has begun does not see a later state.
	tx, err := reader.Begin(t.Context())
	require.NoError(t, err)
	require.Positive(t, value[int64](t, reader, "SELECT count(*) FROM chain.blocks"))
	put("b", "1")
	_, err = tx.Exec(t.Context(), "SELECT * FROM current")
	var refused *pgconn.PgError
	require.ErrorAs(t, err, &refused)
	require.Equal(t, "40001", refused.Code)
	require.NoError(t, tx.Rollback(t.Context()))
}
