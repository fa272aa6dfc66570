package postgres

import (
	"context"
	"crypto/md5"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/accounts/abi/bind/v2"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestLargeDatabase loads up to 2,000 megabytes, a tenth of them in one transaction,
// and lets a node join by a snapshot. Every server must then have all rows. For each step, the test
// reports the memory of the nodes without their servers, and the latency of the ledger.
func TestLargeDatabase(t *testing.T) {
	testenv.Shard(t, "postgres")
	megabytes := testenv.Full(200, 2000)
	patience := testenv.Timeout + time.Duration(megabytes)*time.Second/2

	n := postgres.InitNetwork(t, process.Binary(t), "--observers", "1")
	late, lateSQL := n.Nodes[3], n.SQL[3]
	n.Nodes, n.SQL = n.Nodes[:3], n.SQL[:3]
	n.Start()
	c := postgres.Connect(t, postgres.URL(n.Others(t)[0], "postgres"))
	postgres.Exec(t, c, "CREATE TABLE blobs (id bigint PRIMARY KEY, data bytea)",
		"CREATE ROLE reader LOGIN PASSWORD 'secret' IN ROLE pg_read_all_data") // an observer admits nobody without a password
	standby := func(address string) string {
		return postgres.Standby("postgres://reader:secret@" + address + "/postgres?sslmode=disable")
	}
	m, b := newMeter(t, n), blobs{random: rand.NewChaCha8([32]byte{})}

	m.measure("idle", func() { time.Sleep(3 * time.Second) })
	m.measure("transactions of 1 MB", func() {
		for range megabytes - megabytes/10 {
			b.insert(t, c, 1)
		}
	})
	m.measure(fmt.Sprintf("one transaction of %d MB", megabytes/10), func() { b.insert(t, c, megabytes/10) })
	m.measure("a snapshot", func() { makeSnapshot(t, n.Nodes[0].Node, patience) })
	m.measure("a node joins", func() {
		require.NoError(t, os.RemoveAll(filepath.Join(late.Home, "data")))
		n.Timeout = patience
		late.Start("LEDGERD_NODE_JOIN=snapshot")
		require.Contains(t, late.Stderr(), "joined by a snapshot")
		b.insert(t, c, 1)
		b.await(t, standby(lateSQL), patience)
		t.Logf("the new node has had at most %d MB", process.PeakResident(late.Cmd.Process.Pid)/1e6)
	})

	b.check(t, c)
	for _, address := range append(n.Others(t), lateSQL) {
		b.check(t, b.await(t, standby(address), patience))
	}
}

// blobs writes rows of 1,000 random bytes, which nothing can compress.
type blobs struct {
	random *rand.ChaCha8
	rows   int64
	sum    int64 // of the first four bytes of each row's MD5
}

// insert adds rows in one transaction.
func (b *blobs) insert(t *testing.T, c *pgx.Conn, megabytes int) {
	data := make([]byte, 1000)
	_, err := c.CopyFrom(t.Context(), pgx.Identifier{"blobs"}, []string{"id", "data"}, pgx.CopyFromSlice(1000*megabytes, func(int) ([]any, error) {
		b.random.Read(data)
		hash := md5.Sum(data)
		b.rows, b.sum = b.rows+1, b.sum+int64(binary.BigEndian.Uint32(hash[:]))
		return []any{b.rows, data}, nil
	}))
	require.NoError(t, err)
}

// await returns a connection to a standby that has the last row.
func (b *blobs) await(t *testing.T, url string, patience time.Duration) *pgx.Conn {
	c := postgres.Connect(t, url)
	require.True(t, postgres.Value[bool](t, c, "SELECT pg_is_in_recovery()"))
	for deadline := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		if postgres.Value[bool](t, c, "SELECT EXISTS (SELECT FROM blobs WHERE id = $1)", b.rows) {
			return c
		}
		require.True(t, time.Now().Before(deadline), "%s lacks the last row", url)
	}
}

func (b *blobs) check(t *testing.T, c *pgx.Conn) {
	const query = "SELECT ARRAY[count(*), sum(('x' || left(md5(data), 8))::bit(32)::bigint)::bigint] FROM blobs"
	require.Equal(t, []int64{b.rows, b.sum}, postgres.Value[[]int64](t, c, query))
}

// makeSnapshot returns when a node has its first snapshot. That may take longer than a call may.
func makeSnapshot(t *testing.T, node *process.Node, patience time.Duration) {
	failure := node.Client.Client().CallContext(t.Context(), nil, "log_snapshot")
	for deadline := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		var made []json.RawMessage
		require.NoError(t, node.Client.Client().CallContext(t.Context(), &made, "log_snapshots"))
		if len(made) > 0 {
			return
		}
		require.True(t, time.Now().Before(deadline), "no snapshot: %v", failure)
	}
}

// A meter reports what the steps of a test cost the members and the ledger's clients.
type meter struct {
	t        *testing.T
	network  *postgres.Network
	resident []int64 // bytes of each member at the start
	nonce    uint64
}

func newMeter(t *testing.T, n *postgres.Network) *meter {
	m := &meter{t: t, network: n}
	for _, node := range n.Nodes {
		m.resident = append(m.resident, node.Resident())
	}
	return m
}

// measure runs a step while a client of the ledger sends 20 transfers a second. A transfer's
// latency counts from the time when it was due.
func (m *meter) measure(name string, step func()) {
	const interval = 50 * time.Millisecond
	key, signer := m.network.Keys(m.t)[0], types.LatestSignerForChainID(big.NewInt(process.ChainID))
	ctx, stop := context.WithCancel(m.t.Context())
	defer stop()
	var latencies []time.Duration
	var sending errgroup.Group
	begun := time.Now()
	sending.Go(func() error {
		for due := begun; len(latencies) == 0 || ctx.Err() == nil; due = due.Add(interval) {
			time.Sleep(time.Until(due))
			tx := types.MustSignNewTx(key, signer, &types.DynamicFeeTx{Nonce: m.nonce, Gas: params.TxGas, To: &common.Address{1}})
			if err := m.send(tx); err != nil {
				return err
			}
			m.nonce, latencies = m.nonce+1, append(latencies, time.Since(due))
		}
		return nil
	})
	step()
	stop()
	require.NoError(m.t, sending.Wait(), "a transfer")

	var grown []int64
	for i, node := range m.network.Nodes {
		grown = append(grown, (process.PeakResident(node.Cmd.Process.Pid)-m.resident[i])/1e6)
	}
	slices.Sort(latencies)
	quantile := func(q float64) time.Duration {
		return latencies[int(q*float64(len(latencies)-1))].Round(time.Millisecond)
	}
	m.t.Logf("%s: %v; %d transfers: p50 %v, p99 %v, longest %v; the members have grown by at most %v MB so far",
		name, time.Since(begun).Round(time.Second), len(latencies), quantile(0.5), quantile(0.99), quantile(1), grown)
}

// send returns when a transaction is in a block, even if that takes longer than the node waits.
func (m *meter) send(tx *types.Transaction) error {
	ctx, cancel := context.WithTimeout(m.t.Context(), testenv.Timeout)
	defer cancel()
	client := m.network.Nodes[0].Client
	if _, err := client.SendTransactionSync(ctx, tx, nil); err != nil {
		if _, late := bind.WaitMined(ctx, client, tx.Hash()); late != nil {
			return errors.Join(err, late)
		}
	}
	return nil
}
