package testnet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

const (
	payers   = 20
	deposits = 1000
)

// TestSQL moves money between the rows of a table, with clients of every node, while the log moves
// to another engine and members are killed. No acknowledged transfer is lost or done twice.
func TestSQL(t *testing.T) {
	c := newCluster(t, "raft4.toml", "--apps", "sql")
	c.start(c.nodes...)
	db := c.connectSQL(0)
	for _, statement := range []string{
		"CREATE TABLE accounts (id integer PRIMARY KEY, balance integer NOT NULL CHECK (balance >= 0))",
		"CREATE TABLE transfers (id bigint PRIMARY KEY, payer integer NOT NULL, payee integer NOT NULL, amount integer NOT NULL)",
		fmt.Sprintf("INSERT INTO accounts SELECT i, %d FROM generate_series(1, %d) AS i", deposits, payers),
	} {
		_, err := db.Exec(t.Context(), statement)
		require.NoError(t, err, statement)
	}

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	acknowledged := make([][]int64, len(c.nodes))
	for i := range c.nodes {
		clients.Go(func() { acknowledged[i] = c.transfer(ctx, i) })
	}
	c.reconfigure(c.nodes[1], "--engine", "comet")
	restart := c.do(testnet.Kill, c.nodes[2])
	time.Sleep(time.Second) // the others go on
	restart()
	c.reconfigure(c.nodes[1], "--engine", "raft")
	restart = c.do(testnet.Kill, c.nodes[c.leader()])
	time.Sleep(time.Second)
	restart()
	stop()
	clients.Wait()

	for i, ids := range acknowledged {
		require.NotEmpty(t, ids, "node %d", i)
		t.Logf("node %d: %d transfers", i, len(ids))
	}
	for i := range c.nodes {
		c.checkTransfers(i, acknowledged)
	}
}

// connectSQL connects to a node, as soon as it answers.
func (c *cluster) connectSQL(node int) (db *pgx.Conn) {
	c.t.Helper()
	testenv.Retry(c.t, "a node serves SQL", func() (err error) {
		db, err = c.trySQL(c.t.Context(), node)
		return err
	})
	c.t.Cleanup(func() { _ = db.Close(context.Background()) }) // the node may be gone
	return db
}

func (c *cluster) trySQL(ctx context.Context, node int) (*pgx.Conn, error) {
	return pgx.Connect(ctx, fmt.Sprintf("postgres://tester@%s/ledger?sslmode=disable", address(c.manifest.Port(node, process.PortSQL))))
}

// transfer moves money with a client of one node until ctx ends. It returns the acknowledged
// transfers.
func (c *cluster) transfer(ctx context.Context, node int) (acknowledged []int64) {
	for ctx.Err() == nil {
		db, err := c.trySQL(ctx, node)
		if err != nil {
			time.Sleep(10 * time.Millisecond) // the node is down
			continue
		}
		for err == nil {
			id := rand.Int64()
			err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return transferOnce(ctx, tx, id) })
			var refused *pgconn.PgError
			switch {
			case err == nil:
				acknowledged = append(acknowledged, id)
			case errors.As(err, &refused) && refused.Code == "40001":
				err = nil
			}
		}
		_ = db.Close(context.Background()) // the node may be gone
	}
	return acknowledged
}

func transferOnce(ctx context.Context, tx pgx.Tx, id int64) error {
	payer, payee := 1+rand.IntN(payers), 1+rand.IntN(payers)
	var balance int
	if err := tx.QueryRow(ctx, "SELECT balance FROM accounts WHERE id = $1", payer).Scan(&balance); err != nil {
		return err
	}
	amount := rand.IntN(balance/2 + 1)
	for _, step := range []struct {
		statement string
		values    []any
	}{
		{"UPDATE accounts SET balance = balance - $1 WHERE id = $2", []any{amount, payer}},
		{"UPDATE accounts SET balance = balance + $1 WHERE id = $2", []any{amount, payee}},
		{"INSERT INTO transfers VALUES ($1, $2, $3, $4)", []any{id, payer, payee, amount}},
	} {
		if _, err := tx.Exec(ctx, step.statement, step.values...); err != nil {
			return err
		}
	}
	return nil
}

// checkTransfers compares the balances at a node with its transfers, and these with the
// acknowledged ones.
func (c *cluster) checkTransfers(node int, acknowledged [][]int64) {
	c.t.Helper()
	db := c.connectSQL(node)
	_, err := db.Exec(c.t.Context(), "SET ledger.read = 'linearizable'")
	require.NoError(c.t, err)
	rows, err := db.Query(c.t.Context(), "SELECT id FROM transfers")
	require.NoError(c.t, err)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	require.NoError(c.t, err)
	stored := make(map[int64]bool)
	for _, id := range ids {
		stored[id] = true
	}
	for _, some := range acknowledged {
		for _, id := range some {
			require.True(c.t, stored[id], "node %d has lost transfer %d", node, id)
		}
	}
	rows, err = db.Query(c.t.Context(), `SELECT id FROM accounts AS a WHERE balance <> $1
		+ (SELECT coalesce(sum(amount), 0) FROM transfers WHERE payee = a.id)
		- (SELECT coalesce(sum(amount), 0) FROM transfers WHERE payer = a.id)`, deposits)
	require.NoError(c.t, err)
	wrong, err := pgx.CollectRows(rows, pgx.RowTo[int])
	require.NoError(c.t, err)
	require.Empty(c.t, wrong, "node %d has other balances than its transfers make", node)
}
