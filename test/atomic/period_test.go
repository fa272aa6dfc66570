package atomic

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
)

// TestOpenBlock: commits do not wait for the end of their block, and their clients still read their own writes.
func TestOpenBlock(t *testing.T) {
	t.Parallel()
	r := newRig(t, process.Binary(t), "atomic,postgres")
	r.Reconfigure("--app-param", "atomic.ledger=true", "--block-period", "2s")
	c, key := postgres.Connect(t, r.url(r.writer(0))), r.Keys(t)[0]
	postgres.Exec(t, c, "CREATE TABLE orders (nonce bigint PRIMARY KEY)")
	ask := func(sql string, args ...any) string {
		return postgres.Value[string](t, c, "SELECT chain.query($1)->>'it'", fmt.Sprintf(sql, args...))
	}
	var nonce uint64
	order := func(data []byte) (hash string, err error) {
		postgres.Exec(t, c, "BEGIN", fmt.Sprintf("INSERT INTO orders VALUES (%d)", nonce))
		hash = postgres.Value[string](t, c, "SELECT chain.send($1)", sign(key, nonce, &common.Address{1}, data))
		if _, err = c.Exec(t.Context(), "COMMIT"); err == nil {
			nonce++
		}
		return hash, err
	}

	const commits = 40
	var last string
	begun := time.Now()
	for i := range commits {
		pending, err := r.Nodes[i%len(r.Nodes)].Client.PendingNonceAt(t.Context(), addressOf(key))
		require.NoError(t, err)
		require.Equal(t, nonce, pending)
		last, err = order(nil)
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(nonce), ask("SELECT nonce AS it FROM chain.accounts WHERE address = '%#x'", addressOf(key)))
	}
	t.Logf("one account made %.0f commits a second", commits/time.Since(begun).Seconds())
	require.Equal(t, "t", ask("SELECT success AS it FROM chain.receipts WHERE transaction_hash = '%s'", last))
	require.Equal(t, "t", ask("SELECT count(*) < %d AS it FROM chain.blocks", commits))

	// One commit uses the gas of a minute.
	r.Reconfigure("--sender-gas-per-second", "21000", "--block-period", "0s")
	var err error
	for tries := 0; err == nil && tries < 3; tries++ {
		_, err = order(bytes.Repeat([]byte{1}, 40_000))
	}
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	require.True(t, ok, err)
	require.Equal(t, "53000", refusal.Code)
	require.Regexp(t, `senderGasPerSecond.* repeat the transaction in \d+ ms`, refusal.Message)
	require.Equal(t, nonce, postgres.Value[uint64](t, c, "SELECT count(*) FROM orders"))
}

// TestRefusedCommitsHaveABudget: a transaction of a refused commit uses no gas, but it cannot fill the log. And
// nobody can use up a sender's budget with its old transactions, or take the budgets of keys without rights.
func TestRefusedCommitsHaveABudget(t *testing.T) {
	t.Parallel()
	c := process.NewCluster(t, 1, "--apps", "atomic,kv")
	c.Start()
	c.Reconfigure("--app-param", "atomic.ledger=true", "--sender-gas-per-second", "21000")
	type object = map[string]any
	commit := func(version string, signed string) error {
		compare := []object{{"key": []byte("k"), "target": "VERSION", "version": version}}
		kv := object{"compare": compare, "success": []object{{"requestPut": object{"key": []byte("k")}}}}
		return c.Nodes[0].Client.Client().Call(nil, "log_commit", object{"ledger": signed, "kv": kv})
	}
	keys, large := c.Keys(t), bytes.Repeat([]byte{1}, 40_000)
	require.ErrorContains(t, commit("9", sign(keys[0], 0, &common.Address{1}, large)), "kv: ")
	require.ErrorContains(t, commit("9", sign(keys[0], 0, &common.Address{1}, large)), "senderGasPerSecond")

	old := sign(keys[1], 0, &common.Address{1}, nil)
	require.NoError(t, commit("0", old))
	require.ErrorContains(t, commit("9", old), "ledger: nonce too low")
	stranger, _ := crypto.GenerateKey()
	require.ErrorContains(t, commit("9", sign(stranger, 0, &common.Address{1}, large)), "ledger: sender is not permitted")
}
