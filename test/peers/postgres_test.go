package peers

import (
	"bytes"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/crypto"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/emitter"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
)

// The chain of BenchmarkPostgres.
const (
	logBlocks    = 10_000
	logsPerBlock = 100
)

// Both conditions select 10,000 logs. The topic is the worst case: one log in every block.
var (
	byTopic = " l.topic1 = '" + emitter.Word(7).Hex() + "'"
	byRange = " l.block_number BETWEEN 5000 AND 5099"
)

var queries = []struct {
	name, sql string
	rows      int
}{
	{"a block by number", "SELECT number, hash, time FROM chain.blocks WHERE number = 5000", 1},
	{"a log by topic", "SELECT * FROM chain.logs WHERE topic2 = '" + emitter.Word(500_000).Hex() + "'", 1},
	{"logs of 100 blocks", "SELECT * FROM chain.logs l WHERE" + byRange, 10_000},
	{"logs of 100 blocks, joined with blocks", "SELECT b.hash, l.data FROM chain.logs l JOIN chain.blocks b ON b.number = l.block_number WHERE" + byRange, 10_000},
	{"logs of 100 blocks, grouped", "SELECT topic1, count(*) FROM chain.logs l WHERE" + byRange + " GROUP BY 1", 100},
	{"logs by topic", "SELECT * FROM chain.logs l WHERE" + byTopic, 10_000},
	{"logs by topic, two columns", "SELECT block_number, data FROM chain.logs l WHERE" + byTopic, 10_000},
	{"logs by topic, joined with blocks", "SELECT b.hash, l.data FROM chain.logs l JOIN chain.blocks b ON b.number = l.block_number WHERE" + byTopic, 10_000},
	{"count(*) of all logs", "SELECT count(*) FROM chain.logs", 1},
}

// BenchmarkPostgres compares the embedded database with Debian's PostgreSQL: queries over 1,000,000
// logs, of which PostgreSQL has a copy with indexes.
func BenchmarkPostgres(b *testing.B) {
	plain := postgres.StartServer(b, postgresSettings...).Address
	// The locale C compares texts fastest.
	postgres.Exec(b, postgres.Connect(b, postgres.URL(plain, "postgres")), "CREATE DATABASE chain TEMPLATE template0 LOCALE 'C'")
	other := postgres.Connect(b, postgres.URL(plain, "chain"))
	server, node := startDev(b, "ledgerd", process.Binary(b), b.TempDir())
	own := postgres.Connect(b, node.SQL+"?sslmode=disable&user=postgres")
	resumeLoad(b, server, 0).emit(b)
	copyChain(b, own, other)
	syscall.Sync()
	r := report{yardstick: "PostgreSQL", kinds: []string{"ledgerd", "PostgreSQL"}}
	r.describe("ledgerd", server.about)
	r.describe("PostgreSQL", about(b, postgres.Program(b, "postgres"), postgresSettings...))
	for range rounds(b) {
		measureQueries(b, &r, own, other)
	}
	b.ReportMetric(0, "ns/op")
	publish(b, rounds(b), &r)
}

// measureQueries lets the databases take turns after each query, because the speed of a shared
// machine changes from second to second. There is one connection for each kind of the report.
func measureQueries(b *testing.B, r *report, conns ...*pgx.Conn) {
	for _, q := range queries {
		times := make([][]float64, len(conns))
		for begun := time.Now(); time.Since(begun) < time.Second; {
			for i, c := range conns {
				from := time.Now()
				rows, err := c.Query(b.Context(), q.sql)
				require.NoError(b, err)
				count := 0
				for rows.Next() {
					count++
				}
				times[i] = append(times[i], milliseconds(time.Since(from)))
				require.NoError(b, rows.Err())
				require.Equal(b, q.rows, count, q.name)
			}
		}
		for i, kind := range r.kinds {
			r.add(kind, q.name, "ms", median(times[i]))
		}
	}
}

// emit makes the blocks with logs.
func (l *load) emit(b *testing.B) {
	contract := crypto.CreateAddress(crypto.PubkeyToAddress(l.owner.key.PublicKey), l.owner.nonce)
	mine := func(tx transfer) {
		tx.request = bytes.Replace(tx.request, []byte("sendRawTransaction"), []byte("sendRawTransactionSync"), 1)
		l.send(b, l.owner, tx)
	}
	mine(l.sign(l.owner, nil, nil, emitter.Code, setupGas))
	for i := range logBlocks {
		mine(l.sign(l.owner, &contract, nil, emitter.Input(i*logsPerBlock, logsPerBlock), setupGas))
	}
}

// copyChain gives another server the same rows, with an index for each condition.
func copyChain(b *testing.B, from, to *pgx.Conn) {
	_, err := to.Exec(b.Context(), `CREATE SCHEMA chain;
		CREATE TABLE chain.logs (block_number bigint, log_index bigint, transaction_index bigint, transaction_hash text, time timestamptz, address text,
			topic0 text, topic1 text, topic2 text, topic3 text, data text);
		CREATE TABLE chain.blocks (number bigint PRIMARY KEY, hash text, time timestamptz)`)
	require.NoError(b, err)
	for table, columns := range map[string]string{"logs": "*", "blocks": "number, hash, time"} {
		rows, err := from.Query(b.Context(), fmt.Sprintf("SELECT %s FROM chain.%s", columns, table))
		require.NoError(b, err)
		var names []string
		for _, f := range rows.FieldDescriptions() {
			names = append(names, f.Name)
		}
		_, err = to.CopyFrom(b.Context(), pgx.Identifier{"chain", table}, names, rows)
		require.NoError(b, err)
	}
	for _, sql := range []string{
		"CREATE INDEX ON chain.logs (topic1)", "CREATE INDEX ON chain.logs (topic2)", "CREATE INDEX ON chain.logs (block_number, log_index)",
		"VACUUM ANALYZE", "CHECKPOINT",
	} {
		_, err = to.Exec(b.Context(), sql)
		require.NoError(b, err)
	}
}

// postgresSettings suit a database that fits into memory.
var postgresSettings = []string{
	"shared_buffers=1GB",   // holds the tables and their indexes; the default is 128 MB
	"work_mem=64MB",        // no sort or hash spills to disk
	"random_page_cost=1.1", // the default assumes a rotating disk, and avoids indexes
	"max_wal_size=4GB",     // the load forces no checkpoint
	"jit=off",              // compiling does not pay for queries of milliseconds
}
