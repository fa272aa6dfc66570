package postgres

import (
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"ledgerd/contracts/artifacts"
	"ledgerd/test/internal/guide"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestForeignTables reads the chain and the other applications inside PostgreSQL.
func TestForeignTables(t *testing.T) {
	f := startForeign(t)
	t.Run("invoices", f.testInvoices)
	t.Run("freshness", f.testFreshness)
	t.Run("conditions", f.testConditions)
	t.Run("transactions", f.testTransactions)
	t.Run("concurrent writes", f.testConcurrentWrites)
	t.Run("rights", f.testRights)
	t.Run("dump", f.testForeignDump)
	t.Run("events", f.testEvents) // stops a node
}

// foreign is a network with some rows in each table. Its clients use nodes that do not write.
type foreign struct {
	*site
	network *postgres.Network
	writer  int
	other   *process.Node // the node at site.second
	store   *clientv3.Client
	nonce   uint64
	token   common.Address
}

// The customers of the guide's invoices.
var (
	anna = common.HexToAddress("0x70997970c51812dc3a010c7d01b50e0d17dc79c8")
	bert = common.HexToAddress("0x3c44cdddb6a900fa2b585dd299e03d12fa4293bc")
)

func startForeign(t *testing.T) *foreign {
	n := postgres.StartNetwork(t, process.Binary(t), "--apps", "postgres,kv,zookeeper", "--permissioned=false")
	writer := n.Writer(t, 0)
	first, second := (writer+1)%3, (writer+2)%3
	f := &foreign{site: &site{first: n.SQL[first], second: n.SQL[second]}, network: n, writer: writer, other: n.Nodes[second].Node}
	var err error
	f.store, err = clientv3.New(clientv3.Config{Endpoints: []string{f.other.KV}, Logger: zap.NewNop()})
	require.NoError(t, err)
	t.Cleanup(func() { f.store.Close() })
	for _, key := range []string{"a", "B", "b", "ä", "z", "it's", `back\slash`, "\xff"} {
		_, err := f.store.Put(t.Context(), key, "Wert "+key)
		require.NoError(t, err)
	}
	tree, err := zookeeper.Connect(n.Addresses(process.PortZooKeeper)[second], zookeeper.Session{Timeout: testenv.Timeout})
	require.NoError(t, err)
	_, err = tree.Create("/brokers", []byte("three"), 0)
	require.NoError(t, err)
	require.NoError(t, tree.End())

	f.token = f.send(t, nil, 0, artifacts.Token.Create("Token", "TOK", big.NewInt(1e9))).ContractAddress
	f.send(t, &anna, 3, nil)
	f.send(t, &anna, 2, nil)
	f.send(t, &bert, 6, nil)
	f.send(t, &f.token, 0, artifacts.Token.Call("transfer", anna, big.NewInt(100)))
	return f
}

// newDatabase returns a database whose owner has asked for the node's objects.
func (f *foreign) newDatabase(t *testing.T, options string) database {
	d := f.site.newDatabase(t, options)
	c := postgres.Connect(t, d.first)
	postgres.Exec(t, c, "CALL ledgerd_install()")
	require.NoError(t, c.Close(t.Context()))
	return d
}

// send returns when a node that does not write has the receipt of a transaction.
func (f *foreign) send(t *testing.T, to *common.Address, ether int64, data []byte) *types.Receipt {
	tx := types.MustSignNewTx(f.network.Keys(t)[0], types.LatestSignerForChainID(big.NewInt(process.ChainID)), &types.DynamicFeeTx{
		Nonce: f.nonce, Gas: 3_000_000, To: to, Value: big.NewInt(ether * params.Ether), Data: data,
	})
	f.nonce++
	r, err := f.other.Client.SendTransactionSync(t.Context(), tx, nil)
	require.NoError(t, err)
	require.Equal(t, types.ReceiptStatusSuccessful, r.Status)
	return r
}

// sortedRows returns the rows of a query as one text.
func sortedRows(t *testing.T, c *pgx.Conn, query string, args ...any) string {
	t.Helper()
	return postgres.Value[string](t, c, `SELECT coalesce(string_agg(q::text, ' ' ORDER BY q::text COLLATE "C"), '') FROM (`+query+") AS q", args...)
}

// requireState demands that a text fails with a SQLSTATE.
func requireState(t *testing.T, c *pgx.Conn, state, sql string) {
	t.Helper()
	_, err := c.Exec(t.Context(), sql)
	require.ErrorContains(t, err, "SQLSTATE "+state, sql)
}

// The statements of the guide.
const (
	makeInvoices = `CREATE TABLE invoices (id serial PRIMARY KEY, customer text NOT NULL, address text NOT NULL, ether numeric NOT NULL);
INSERT INTO invoices (customer, address, ether) VALUES
  ('anna', '0x70997970c51812dc3a010c7d01b50e0d17dc79c8', 5), ('bert', '0x3c44cdddb6a900fa2b585dd299e03d12fa4293bc', 7);`
	openInvoices = `SELECT i.customer, i.ether - coalesce(sum(t.value), 0) / 1e18 AS missing
FROM invoices i LEFT JOIN chain.transactions t ON t."to" = i.address
GROUP BY i.id HAVING coalesce(sum(t.value), 0) < i.ether * 1e18`
)

// testInvoices runs the guide's query under every plan. Carl's address has capitals, so it equals no
// address of the chain, whichever server compares it.
func (f *foreign) testInvoices(t *testing.T) {
	page := guide.Text(t, "docs/postgres.md")
	require.Contains(t, page, makeInvoices)
	require.Contains(t, page, openInvoices)
	const correlated = `SELECT customer, ether - paid / 1e18 FROM (
		SELECT *, (SELECT coalesce(sum(value), 0) FROM chain.transactions WHERE "to" = i.address) AS paid FROM invoices i) AS i WHERE paid < ether * 1e18`
	const want = "(bert,1.0000000000000000) (carl,2.000000000000000000000000000000000000)"
	for _, options := range []string{"", "TEMPLATE template0"} {
		d := f.newDatabase(t, options)
		writer := postgres.Connect(t, d.first)
		postgres.Exec(t, writer, makeInvoices, "INSERT INTO invoices VALUES (3, 'carl', '"+anna.Hex()+"', 2)")
		standby := postgres.Connect(t, postgres.Standby(d.second+"?sslmode=disable"))
		testenv.Retry(t, "the standby has the invoices", func() error {
			return standby.QueryRow(t.Context(), "SELECT id FROM invoices WHERE id = 3").Scan(new(int))
		})
		require.True(t, postgres.Value[bool](t, standby, "SELECT pg_is_in_recovery()"))
		for c, levels := range map[*pgx.Conn][]string{writer: {"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"}, standby: {"READ COMMITTED", "REPEATABLE READ"}} {
			for _, level := range levels {
				for plan := range 32 {
					settings := fmt.Sprintf("SET enable_nestloop = %d; SET enable_hashjoin = %d; SET enable_mergejoin = %d; SET enable_material = %d; SET plan_cache_mode = %s",
						plan&1, plan>>1&1, plan>>2&1, plan>>3&1, []string{"force_custom_plan", "force_generic_plan"}[plan>>4])
					postgres.Exec(t, c, "BEGIN ISOLATION LEVEL "+level, settings, "SET jit = off; DISCARD PLANS") // a disabled plan costs enough for a compilation
					require.Equal(t, want, sortedRows(t, c, openInvoices), settings)
					require.Equal(t, want, sortedRows(t, c, correlated), settings)
					require.Equal(t, "(2)", sortedRows(t, c, `SELECT count(*) FROM chain.transactions WHERE "to" = $1`, hexutil.Encode(anna[:])), settings)
					postgres.Exec(t, c, "COMMIT")
				}
			}
		}
	}
}

// testFreshness: a client sees in PostgreSQL what its own node has acknowledged.
func (f *foreign) testFreshness(t *testing.T) {
	c := postgres.Connect(t, f.newDatabase(t, "").second)
	for i := range 20 {
		_, err := f.store.Put(t.Context(), "fresh", strconv.Itoa(i))
		require.NoError(t, err)
		require.Equal(t, strconv.Itoa(i), postgres.Value[string](t, c, "SELECT value FROM kv.current WHERE key = 'fresh'"))
	}
	for range 3 {
		r := f.send(t, &common.Address{1}, 0, nil)
		require.True(t, postgres.Value[bool](t, c, "SELECT success FROM chain.receipts WHERE transaction_hash = $1", r.TxHash.Hex()))
	}
	require.Equal(t, "three", postgres.Value[string](t, c, "SELECT data FROM zookeeper.nodes WHERE path = '/brokers'"))
	require.Equal(t, "raft", postgres.Value[string](t, c, "SELECT engine FROM log.segments"))
}

// testConditions compares foreign tables with copies. PostgreSQL sends a condition to the embedded
// database with a constant, or with a parameter if the value is in a subquery.
func (f *foreign) testConditions(t *testing.T) {
	token, topic := hexutil.Encode(f.token[:]), crypto.Keccak256Hash([]byte("Transfer(address,address,uint256)")).Hex()
	texts := []string{"'b'", "'ä'", "''", "'it''s'", `'back\slash'`, `'\xff'`, "'B'::varchar", "'b'::name", "NULL::text"}
	hexes := []string{"'" + token + "'", "'" + f.token.Hex() + "'", "'" + strings.ToUpper(topic) + "'", "'" + topic + "'", "'0x'"}
	numbers := []string{"2", "-1", "3::smallint", "9223372036854775807", "2.5", "2.5::float8", "2.5::real", "NULL::bigint"}
	times := []string{"'2001-01-01 01:00+01'::timestamptz", "(SELECT max(time) FROM chain.blocks)", "'2001-01-01'::date", "'infinity'::timestamptz", "'-infinity'::timestamptz", "'0001-01-01 00:00+00'::timestamptz", "'1800-01-01'::timestamptz"}
	columns := []struct {
		table, name string
		values      []string
	}{
		{"kv.current", "key", texts}, {"kv.history", "revision", numbers}, {"chain.blocks", "number", numbers}, {"chain.blocks", "time", times},
		{"chain.logs", "address", hexes}, {"chain.logs", "topic0", hexes}, {"chain.transactions", `"to"`, hexes}, {"chain.transactions", "value", []string{"2e18", "0"}},
		{"chain.receipts", "success", []string{"true", "NULL::bool"}}, {"zookeeper.nodes", "session", numbers},
	}
	forms := []string{"X = V", "X <> V", "X < V", "X >= V", "V > X", "X IS DISTINCT FROM V", "X IN (V, V)", "X <> ALL (ARRAY[V, NULL])", "X <= ANY (ARRAY[V])", "NOT (X > V OR X IS NULL)"}
	others := []struct{ table, condition string }{
		{"chain.blocks", "substr(hash, -2) = hash"}, {"chain.blocks", "number > (SELECT max(number) FROM chain.blocks) - 2"}, {"chain.blocks", "number = ANY ((SELECT ARRAY[1, 3])::int[])"},
		{"chain.blocks", "number BETWEEN abs((SELECT -2)) AND (SELECT 7.9)::bigint / 2"}, {"chain.blocks", "time > to_timestamp((SELECT 1e9::float8))"}, {"chain.blocks", "number = gas_used"},
		{"chain.blocks", "CASE WHEN number > 2 THEN lsn ELSE epoch END > 3"}, {"chain.blocks", "CASE number WHEN 1 THEN true ELSE (SELECT false) END"}, {"chain.blocks", "md5(hash) > '8'"},
		{"chain.blocks", "number::float8 > 1.5"}, {"chain.blocks", "number = ((SELECT ARRAY[1, 3])::int[])[2]"}, {"chain.blocks", "number = ANY ('{}')"},
		{"chain.receipts", "success"}, {"chain.receipts", "NOT success OR contract_address IS NOT NULL"}, {"chain.receipts", "(logs > 0) = success"},
		{"kv.current", "starts_with(key, 'b')"}, {"kv.current", "key ^@ 'b'"}, {"kv.current", "key ~<~ 'b'"}, {"kv.current", "key ~>=~ 'b'"}, {"kv.current", "key LIKE 'b%'"},
		{"kv.current", "value ILIKE '%Ä'"}, {"kv.current", `key COLLATE "de-x-icu" < 'b'`}, {"kv.current", "key < value"},
	}
	for _, options := range []string{"", "TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de'"} {
		c := postgres.Connect(t, f.newDatabase(t, options).first)
		postgres.Exec(t, c, "BEGIN", "SET TIME ZONE 'America/New_York'")
		compare := func(table, condition string) {
			local := strings.Replace(table, ".", "_", 1)
			postgres.Exec(t, c, "CREATE TABLE IF NOT EXISTS "+local+" AS TABLE "+table, "SAVEPOINT s")
			query := "SELECT coalesce(array_agg(q::text ORDER BY q::text), '{}')::text FROM %s AS q WHERE %s"
			want, got := postgres.Value[string](t, c, fmt.Sprintf(query, local, condition)), ""
			if err := c.QueryRow(t.Context(), fmt.Sprintf(query, table, condition)).Scan(&got); err != nil || got != want {
				t.Errorf("%s: %s WHERE %s: error %v, have %.200s, want %.200s", options, table, condition, err, got, want)
			}
			postgres.Exec(t, c, "ROLLBACK TO s; RELEASE s")
		}
		for _, o := range others {
			compare(o.table, o.condition)
		}
		for _, column := range columns {
			for _, value := range column.values {
				for _, form := range forms {
					for _, v := range []string{value, "(SELECT " + value + ")"} {
						compare(column.table, strings.NewReplacer("X", column.name, "V", v).Replace(form))
					}
				}
			}
		}
		for _, sent := range []string{"block_number > 2", "transaction_hash = '0x'", "address = '0x'", "topic1 = ANY ('{a,b}')", "time > (SELECT now())"} {
			plan := postgres.Value[string](t, c, "EXPLAIN (VERBOSE, FORMAT json) SELECT data FROM chain.logs WHERE "+sent)
			require.Regexp(t, `"Remote SQL": "[^\n]* WHERE`, plan, sent)
		}
		require.Equal(t, "(1)", sortedRows(t, c, "SELECT nonce FROM chain.accounts WHERE address = $1", token))
		require.Empty(t, sortedRows(t, c, "SELECT nonce FROM chain.accounts WHERE address = $1", strings.ToUpper(token)))
		require.Equal(t, "(1)", sortedRows(t, c, "SELECT (SELECT nonce FROM chain.accounts WHERE address = t.address) FROM unnest(ARRAY[$1]) AS t(address)", token))
		postgres.Exec(t, c, "ROLLBACK")
		const lacking = "time > '0044-03-15 BC'"
		requireState(t, c, "0A000", "SELECT FROM chain.blocks WHERE "+lacking)
		postgres.Exec(t, c, "SELECT FROM (TABLE chain.blocks OFFSET 0) AS blocks WHERE "+lacking)
	}
}

// testTransactions: a transaction keeps its rows across errors, cancels and changes of the tables.
func (f *foreign) testTransactions(t *testing.T) {
	c := postgres.Connect(t, f.newDatabase(t, "").first)
	const state = "SELECT (SELECT max(number) FROM chain.blocks), (SELECT max(lsn) FROM log.entries), (SELECT max(revision) FROM kv.current)"
	postgres.Exec(t, c, "BEGIN", "DECLARE early CURSOR FOR SELECT number FROM chain.blocks", "MOVE early")
	_, err := f.store.Put(t.Context(), "late", "1")
	require.NoError(t, err)
	before := sortedRows(t, c, state)
	f.send(t, &common.Address{1}, 0, nil)
	_, err = f.store.Put(t.Context(), "late", "2")
	require.NoError(t, err)
	postgres.Exec(t, c, "SAVEPOINT s")
	requireState(t, c, "22000", "SELECT * FROM chain.accounts")
	postgres.Exec(t, c, "ROLLBACK TO s", "TABLE log.segments", "SET LOCAL statement_timeout = 200") // postgres_fdw does not survive a cancel of its SAVEPOINT
	requireState(t, c, "57014", "SELECT count(*) FROM generate_series(1, 300000) AS n WHERE EXISTS (SELECT FROM chain.logs WHERE log_index > n OFFSET 0)")
	postgres.Exec(t, c, "ROLLBACK TO s")
	require.Equal(t, before, sortedRows(t, c, state))
	require.EqualValues(t, 1, postgres.Value[int64](t, c, "FETCH early"))
	postgres.Exec(t, c, "COMMIT")
	require.NotEqual(t, before, sortedRows(t, c, state))
}

// testConcurrentWrites reads more keys than one FETCH has, several times in a query, while they change.
func (f *foreign) testConcurrentWrites(t *testing.T) {
	const keys, batch = 1200, 100
	write := func(round int) error {
		puts := make([]clientv3.Op, batch)
		for i := range puts {
			puts[i] = clientv3.OpPut(fmt.Sprint("many/", (round*batch+i)%keys), strconv.Itoa(round))
		}
		_, err := f.store.Txn(t.Context()).Then(puts...).Commit()
		return err
	}
	for round := range keys / batch {
		require.NoError(t, write(round))
	}
	c := postgres.Connect(t, f.newDatabase(t, "").first)
	postgres.Exec(t, c, "SET enable_material = off; SET enable_hashjoin = off; SET enable_mergejoin = off")
	var writing errgroup.Group
	writing.Go(func() (err error) {
		for round := 0; round < 50 && err == nil; round++ {
			err = write(round)
		}
		return err
	})
	for range 10 {
		require.Equal(t, fmt.Sprintf("(%d,1)", 2*keys), sortedRows(t, c, `SELECT count(*), count(DISTINCT total) FROM (
			SELECT sum(k.revision) OVER (PARTITION BY b.number) AS total
			FROM chain.blocks b LEFT JOIN kv.current k ON k.key >= 'many/' AND k.key < 'many0' WHERE b.number < 2) AS scans`))
	}
	require.NoError(t, writing.Wait())
}

// testRights: nobody writes, and the owner of a database cannot make the import run its code.
func (f *foreign) testRights(t *testing.T) {
	d := f.newDatabase(t, "")
	owner, superuser := postgres.Connect(t, d.first), postgres.Connect(t, postgres.URL(f.first, d.name))
	for sql, state := range map[string]string{
		"DELETE FROM kv.current": "42501", "DROP VIEW chain.blocks": "42501", "DROP SCHEMA chain CASCADE": "42501", "SELECT ledgerd.handler()": "42501",
		"CREATE FOREIGN TABLE f (n int) SERVER ledgerd": "42501", "ALTER EXTENSION plpgsql ADD SCHEMA public": "42501",
	} {
		requireState(t, owner, state, sql)
	}
	requireState(t, superuser, "55000", "INSERT INTO kv.current (key) VALUES ('k')")
	requireState(t, superuser, "0A000", "SELECT * FROM kv.current FOR UPDATE")
	postgres.Exec(t, superuser, "CREATE EXTENSION postgres_fdw")

	// The import into a copy finds nothing to do.
	const written = "SELECT max(xmin::text::bigint) FROM (SELECT xmin FROM pg_class UNION ALL SELECT xmin FROM pg_depend) AS catalogue"
	original := f.newDatabase(t, "")
	before := postgres.Value[int64](t, owner, "SELECT pg_current_xact_id()::text::bigint")
	require.Less(t, postgres.Value[int64](t, postgres.Connect(t, f.newDatabase(t, "TEMPLATE "+original.name).first), written), before)

	latin := postgres.Connect(t, f.site.newDatabase(t, "TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'").first)
	requireState(t, latin, "0A000", "CALL ledgerd_install()")
	ascii := postgres.Connect(t, f.newDatabase(t, "TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'").first)
	require.Equal(t, "Wert ä", postgres.Value[string](t, ascii, "SELECT value FROM kv.current WHERE key = 'ä'"))
}

// testForeignDump: a dump has the user's objects and none of ours, and an ordinary role restores it.
func (f *foreign) testForeignDump(t *testing.T) {
	from, to := f.newDatabase(t, ""), f.newDatabase(t, "TEMPLATE template0")
	postgres.Exec(t, postgres.Connect(t, from.first), makeInvoices, "CREATE VIEW unpaid AS "+openInvoices)
	require.NotRegexp(t, `(?i)ledgerd|FOREIGN|CREATE SCHEMA|VIEW chain|GRANT|USER MAPPING`, dump(t, postgres.URL(f.first, from.name)))
	archive := filepath.Join(t.TempDir(), "archive")
	postgres.Run(t, "pg_dump", "--format=custom", "--file="+archive, "--dbname="+from.first)
	postgres.Run(t, "pg_restore", "--exit-on-error", "--no-owner", "--dbname="+to.second, archive)
	postgres.Run(t, "pg_restore", "--exit-on-error", "--no-owner", "--clean", "--dbname="+to.second, archive)
	require.Equal(t, "(bert)", sortedRows(t, postgres.Connect(t, to.first), "SELECT customer FROM unpaid"))
}

// register adds a directory of artifacts to the registry of a node.
func register(t *testing.T, node *process.Node, folder string) {
	_, stderr, code := process.Run(t, process.Binary(t), "registry", "add", folder, "--rpc", node.URL)
	require.Zero(t, code, stderr)
}

// artifactWith returns a directory with a contract whose events have some names, and all the arguments.
func artifactWith(t *testing.T, contract string, events []string, arguments ...string) string {
	var abi, inputs []any
	for _, name := range arguments {
		inputs = append(inputs, map[string]any{"name": name, "type": "uint256"})
	}
	for _, name := range events {
		abi = append(abi, map[string]any{"type": "event", "name": name, "inputs": inputs})
	}
	file, err := json.Marshal(map[string]any{"contractName": contract, "sourceName": "C.sol", "abi": abi, "deployedBytecode": crypto.Keccak256Hash([]byte(contract)).Hex()})
	require.NoError(t, err)
	folder := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(folder, "C.json"), file, 0o600))
	return folder
}

// testEvents: the tables follow the writer's registry, around the objects of users.
func (f *foreign) testEvents(t *testing.T) {
	plain, hostile, squatted := f.newDatabase(t, ""), f.newDatabase(t, ""), f.newDatabase(t, "")
	c, trap, own := postgres.Connect(t, plain.first), postgres.Connect(t, hostile.first), postgres.Connect(t, squatted.first)
	postgres.Exec(t, own, "DO $$ BEGIN IF to_regnamespace('events') IS NULL THEN CREATE SCHEMA events; END IF; END $$", "CREATE TABLE events.token_transfer AS SELECT 'mine' AS whose")
	postgres.Exec(t, trap, `CREATE FUNCTION public.format(text, text, text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RAISE 'called'; END $$;
		CREATE TABLE public.pg_roles (); CREATE FUNCTION public.refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'called'; END $$`)
	for _, setting := range []string{"search_path = public, pg_catalog", "role = " + hostile.name, "default_transaction_read_only = on", "standard_conforming_strings = off"} {
		postgres.Exec(t, trap, "ALTER DATABASE "+hostile.name+" SET "+setting)
	}
	postgres.Exec(t, postgres.Connect(t, postgres.URL(f.first, hostile.name)), "SET ROLE NONE; SET default_transaction_read_only = off", "CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse()")
	await := func(c *pgx.Conn, table string, exists bool) {
		t.Helper()
		testenv.Eventually(t, fmt.Sprint(table, " exists: ", exists), func() bool { return postgres.Value[bool](t, c, "SELECT to_regclass($1) IS NOT NULL", table) == exists })
	}

	writer := f.network.Nodes[f.writer].Node
	register(t, writer, "../../contracts/artifacts")
	register(t, writer, artifactWith(t, "Odd", []string{`a"; drop schema public; --`, strings.Repeat("x", 64)}, "xmin", `q'\"`, "same", "same", strings.Repeat("y", 64), ""))
	const odd = `events."odd_a""; drop schema public; --"`
	for _, c := range []*pgx.Conn{c, trap} {
		await(c, odd, true)
		require.Empty(t, sortedRows(t, c, `SELECT xmin, "q'\""", same, same_, arg4, arg5 FROM `+odd+` WHERE "q'\""" IS NULL`))
		require.Equal(t, "(100)", sortedRows(t, c, `SELECT value FROM events.token_transfer WHERE "to" = $1`, hexutil.Encode(anna[:])))
	}
	postgres.Exec(t, c, "CREATE VIEW paid AS SELECT value FROM events.token_transfer")
	if testenv.Long() {
		many := make([]string, 1100)
		for i := range many {
			many[i] = fmt.Sprintf("E%04d", i)
		}
		register(t, writer, artifactWith(t, "Wide", many, "n"))
		await(c, "events.wide_e0000", true)
		require.EqualValues(t, 1000, postgres.Value[int](t, c, "SELECT count(*) FROM pg_views WHERE schemaname = 'events'"))
	}

	// The next writer does not know these contracts.
	writer.Terminate(t)
	testenv.Eventually(t, "another member writes", func() bool { return f.network.Writer(t, (f.writer+1)%3) != f.writer })
	c = postgres.Connect(t, plain.first)
	await(c, odd, false)
	await(c, "events.token_transfer", true)
	requireState(t, c, "42P01", "TABLE paid")
	register(t, f.network.Nodes[f.network.Writer(t, (f.writer+1)%3)].Node, "../../contracts/artifacts")
	require.Equal(t, "(100) (1000000000)", sortedRows(t, c, "TABLE paid"))
	require.Equal(t, "(mine)", sortedRows(t, postgres.Connect(t, squatted.first), "TABLE events.token_transfer"))
}
