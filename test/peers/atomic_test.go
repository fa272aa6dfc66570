package peers

import (
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"ledgerd/contracts/artifacts"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// BenchmarkAtomic measures commits across applications. docs/performance.md has the method and the
// targets.
//
//	LEDGERD_ROUNDS          5
//	LEDGERD_ATOMIC_PERCENT  size of a round; 100
func BenchmarkAtomic(b *testing.B) {
	binary, percent := process.Binary(b), testenv.Number(b, "LEDGERD_ATOMIC_PERCENT", 100)
	scaled := func(n int) int { return max(1, n*percent/100) }
	b.Setenv("LEDGERD_ROUNDS", env("LEDGERD_ROUNDS", "5"))
	b.Setenv("LEDGERD_PGBENCH_SECONDS", env("LEDGERD_PGBENCH_SECONDS", fmt.Sprint(scaled(5))))
	var single, replicated, unused, plain, parts report

	for _, c := range []struct {
		r       *report
		engine  string
		members int
	}{{&single, "local", 1}, {&replicated, "raft", 3}} {
		b.Run("commit/"+c.engine, func(b *testing.B) {
			s, made := startAtomic(b, binary, c.members, c.engine, "atomic,kv,postgres,topics")
			sql := made.Addresses(process.PortSQL)
			postgres.Connect(b, postgres.URL(sql[0], "postgres")) // a single node starts its server for the first client
			writer := (&postgres.Network{SQL: sql}).Writer(b, 0)
			s.urls = s.urls[writer:]
			compareCommits(b, c.r, fmt.Sprint(c.members, " × ", c.engine), s, sql[writer], scaled(200))
		})
	}
	for round := range rounds(b) {
		b.Run(fmt.Sprint("unused/", round+1), func(b *testing.B) { compareUnused(b, &unused, binary, round, scaled(20)) })
	}
	b.Run("pgbench", func(b *testing.B) {
		_, address := postgres.StartDev(b, binary, "--silent")
		url, about := postgres.URL(address, "postgres"), aboutLedgerd(b, binary, "dev --datadir")
		comparePgbench(b, &plain,
			database{name: "with a key and a message", about: "the same node", url: url, script: scriptWithParts(b)},
			database{name: "without parts", about: about, url: url},
			database{name: "PostgreSQL", about: firstLine(b, postgres.Program(b, "postgres"), "--version"), url: postgres.URL(postgres.StartServer(b).Address, "postgres")})
		parts = report{yardstick: plain.kinds[1], kinds: plain.kinds[:2], rows: plain.rows, settings: plain.settings}
		plain.kinds = plain.kinds[1:]
	})
	publish(b, rounds(b), &single, &replicated, &unused, &plain, &parts)
}

// startAtomic starts a network. If it has atomic commits, the ledger takes part.
func startAtomic(b *testing.B, binary string, members int, engine, apps string) (*server, *process.Cluster) {
	dir, flags := filepath.Join(postgres.TempDir(b), "net"), []string{"--engine", engine, "--apps", apps, "--permissioned=false"}
	made := process.Init(b, binary, dir, members, flags...)
	made.Env = []string{"LEDGERD_APPS_EXPOSE=*"}
	made.Start()
	s := serverOf(b, apps, made)
	s.about = aboutLedgerd(b, binary, fmt.Sprint("testnet init --nodes ", members, " ", strings.Join(flags, " ")))
	if strings.Contains(apps, "atomic") {
		made.Reconfigure("--app-param", "atomic.ledger=true")
	}
	return s, made
}

// compareCommits lets one client pay in each way in turn, n times a round, after a warm-up.
func compareCommits(b *testing.B, r *report, name string, s *server, sqlAddress string, n int) {
	l, c := newLoad(b, s, 1), postgres.Connect(b, postgres.URL(sqlAddress, "postgres"))
	postgres.Exec(b, c, "CREATE TABLE invoices (id int PRIMARY KEY, payments int)", "INSERT INTO invoices VALUES (7, 0)")
	from := l.senders[0]
	call := func(method string, param any) {
		_, err := from.client.post(request(method, param))
		require.NoError(b, err)
	}
	statements := func(signed string) []string {
		return []string{
			"BEGIN", "UPDATE invoices SET payments = payments + 1 WHERE id = 7",
			"SELECT kv.put('/billing/last', '7'), topics.publish('orders', '7', 'paid')", "SELECT chain.send('" + signed + "')", "COMMIT",
		}
	}
	type object = map[string]any
	ways := []struct {
		name, about string
		pay         func(signed string)
	}{
		{"the transfer alone", "`eth_sendRawTransactionSync`; " + s.about, func(signed string) { call("eth_sendRawTransactionSync", signed) }},
		{"with a key and a message", "`log_commit`", func(signed string) {
			call("log_commit", object{
				"ledger": signed, "topics": []object{{"topic": "orders", "key": "7", "value": "paid"}},
				"kv": object{"success": []object{{"request_put": object{"key": []byte("/billing/last"), "value": []byte("7")}}}},
			})
		}},
		{"and a row", "SQL, the five statements in one request", func(signed string) { postgres.Exec(b, c, strings.Join(statements(signed), "; ")) }},
		{"in five requests", "SQL, a request for each statement", func(signed string) { postgres.Exec(b, c, statements(signed)...) }},
	}
	r.yardstick = ways[0].name
	for _, w := range ways {
		r.kinds = append(r.kinds, w.name)
		r.describe(w.name, w.about)
	}
	measure := func(n int) [][]time.Duration {
		times := make([][]time.Duration, len(ways))
		for turn := range n * len(ways) {
			i := (turn + turn/len(ways)) % len(ways) // nobody always follows the same way
			l.sent[receiver(0)]++
			signed := hexutil.Encode(l.sign(from, &l.token, nil, artifacts.Token.Call("transfer", receiver(0), big.NewInt(1)), setupGas).raw)
			begun := time.Now()
			ways[i].pay(signed)
			times[i] = append(times[i], time.Since(begun))
		}
		return times
	}
	warmUp := 1 + n/10
	measure(warmUp)
	disk := fsyncs(b, b.TempDir())
	for range rounds(b) {
		for i, times := range measure(n) {
			r.latencies(ways[i].name, name, times)
		}
	}
	r.fsyncs = disk()
	l.check(b)
	require.Equal(b, 2*(warmUp+rounds(b)*n), postgres.Value[int](b, c, "SELECT payments FROM invoices"))
	b.ReportMetric(0, "ns/op")
}

// compareUnused lets two new nodes, with and without atomic commits, take short turns at transfers
// and at puts. In a turn, each of fewSenders clients makes a number of calls.
func compareUnused(b *testing.B, r *report, binary string, round, calls int) {
	const turns = 16
	r.yardstick, r.kinds = "off", []string{"off", "on and unused"}
	var loads [2]*load
	var stores [2]*clientv3.Client
	for i, apps := range []string{"kv", "atomic,kv"} {
		s, made := startAtomic(b, binary, 1, "local", apps)
		store, err := clientv3.New(clientv3.Config{Endpoints: made.Addresses(process.PortKV), Logger: zap.NewNop()})
		require.NoError(b, err)
		defer store.Close()
		loads[i], stores[i] = newLoad(b, s, fewSenders), store
		r.describe(r.kinds[i], s.about)
	}
	put := func(i int) {
		var clients errgroup.Group
		for client := range fewSenders {
			clients.Go(func() (err error) {
				for n := 0; n < calls && err == nil; n++ {
					_, err = stores[i].Put(b.Context(), fmt.Sprint(client, "/", n), strings.Repeat("v", 256))
				}
				return err
			})
		}
		require.NoError(b, clients.Wait())
	}
	for _, work := range []struct {
		name string
		do   func(i int)
	}{{"a transaction", func(i int) { loads[i].closed(b, calls, 1) }}, {"a put", put}} {
		work.do(0)
		work.do(1)
		var used [2]time.Duration
		for turn := range 2 * turns {
			i := (turn + turn/2 + round) % 2 // nobody is always the first
			used[i] -= loads[i].s.cpu(b)
			work.do(i)
			used[i] += loads[i].s.cpu(b)
		}
		for i, kind := range r.kinds {
			r.add(kind, "CPU for "+work.name, "µs", microseconds(used[i])/float64(turns*calls*fewSenders))
			r.add(kind, "CPU for "+work.name+", of off in that round", "‰", 1000*float64(used[i])/float64(used[0]))
		}
	}
	for _, l := range loads {
		l.check(b)
	}
	b.ReportMetric(0, "ns/op")
}

// scriptWithParts returns a file with pgbench's default script, and a key and a message before its end.
func scriptWithParts(b *testing.B) string {
	text, err := exec.CommandContext(b.Context(), postgres.Program(b, "pgbench"), "--show-script=tpcb-like").CombinedOutput()
	require.NoError(b, err)
	body, _, found := strings.Cut(string(text), "END;")
	require.True(b, found, "%s", text)
	file := filepath.Join(b.TempDir(), "parts.sql")
	const parts = "SELECT kv.put('/accounts/' || :aid, (:delta)::text), topics.publish('history', (:aid)::text, (:delta)::text);\nEND;\n"
	require.NoError(b, os.WriteFile(file, []byte(body+parts), 0o600))
	return file
}
