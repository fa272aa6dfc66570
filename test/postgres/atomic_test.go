package postgres

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// An atomicRig has atomic commits. Its clients use a node that is not the writer's.
type atomicRig struct {
	*rig
	other int
	admin *pgx.Conn // reads the results
	last  atomic.Int64
	nonce uint64
}

// TestAtomic commits rows together with keys, znodes, messages and the chain.
func TestAtomic(t *testing.T) {
	t.Parallel()
	r := &atomicRig{rig: newRig(t, []string{"LEDGERD_APPS_EXPOSE=*"}, "--apps", "postgres,kv,zookeeper,topics,atomic", "--permissioned=false")}
	r.In(t).Reconfigure("--app-param", "atomic.ledger=true")
	r.reconnect()
	postgres.Exec(t, r.admin, "CREATE TABLE paid (id bigint PRIMARY KEY)")
	t.Run("functions", r.testFunctions)
	t.Run("lookups", r.testLookups)
	t.Run("ends", r.testEnds)
	t.Run("alone", r.testAlone)
	t.Run("drivers", r.testDrivers)
	t.Run("refusals", r.testRefusals)
	t.Run("serializable", r.testSerializable)
	t.Run("forgeries", r.testForgeries)
	t.Run("visibility", r.testVisibility)
	t.Run("standby", r.testStandbyVisibility)
	t.Run("objects", r.testObjects)
	plain := &site{first: postgres.StartServer(t, "fsync=off", "log_min_messages=log").Address}
	ours := &site{first: r.SQL[r.other]}
	t.Run("empty", func(t *testing.T) { testEmpty(t, ours, plain) })
	t.Run("install", func(t *testing.T) { testInstall(t, ours, plain) })
	t.Run("protocol", func(t *testing.T) { testProtocol(t, ours, plain) })
	t.Run("schema.rb", ours.testRailsSchema)
	t.Run("PgBouncer", r.testPgBouncer)
	t.Run("outbox", r.testOutbox)
	t.Run("limits", r.testOutboxLimits)
	t.Run("roles", r.testRoles)
	t.Run("takeovers", r.testTakeovers)
	t.Run("clients", r.testNamedClients) // closes the network
}

func (r *atomicRig) reconnect() {
	r.other = (r.writer(r.t) + 1) % 3
	r.admin = postgres.Connect(r.t, r.url(r.other))
}

// payment returns a new id, and statements that write it as a row, a key and a message.
func (r *atomicRig) payment() (id int64, sql string) {
	id = r.last.Add(1)
	return id, fmt.Sprintf("INSERT INTO paid VALUES (%d); SELECT kv.put('paid/%[1]d', ''), topics.publish('paid', '%[1]d', '')", id)
}

// requirePaid demands that a payment is in all places, or in none.
func (r *atomicRig) requirePaid(t *testing.T, id int64, want bool) {
	t.Helper()
	got := postgres.Value[[]bool](t, r.admin, fmt.Sprintf(`SELECT ARRAY[EXISTS (SELECT FROM paid WHERE id = %d), kv.get('paid/%[1]d') IS NOT NULL,
		EXISTS (SELECT FROM topics.messages WHERE topic = 'paid' AND key = '%[1]d')]`, id))
	require.Equal(t, []bool{want, want, want}, got, "row, key and message")
}

// try runs texts up to the first error. It demands that the session is then idle.
func try(t *testing.T, c *pgx.Conn, texts ...string) (err error) {
	t.Helper()
	for _, text := range texts {
		if _, err = c.Exec(testenv.Context(t), text); err != nil {
			break
		}
	}
	require.EqualValues(t, 'I', c.PgConn().TxStatus(), "after %v: %v", texts, err)
	return err
}

// sign returns the next transaction of the first account. Code without a recipient is run.
func (r *atomicRig) sign(t *testing.T, to *common.Address, code []byte) (raw, hash string) {
	tx := types.MustSignNewTx(r.Keys(t)[0], types.LatestSignerForChainID(big.NewInt(process.ChainID)), &types.DynamicFeeTx{Nonce: r.nonce, Gas: 100_000, To: to, Data: code})
	b, err := tx.MarshalBinary()
	require.NoError(t, err)
	return hexutil.Encode(b), tx.Hash().Hex()
}

func (r *atomicRig) testFunctions(t *testing.T) {
	config, err := pgx.ParseConfig(r.url(r.other))
	require.NoError(t, err)
	var notices []string
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { notices = append(notices, n.Message) }
	c, err := pgx.ConnectConfig(t.Context(), config)
	require.NoError(t, err)
	defer c.Close(t.Context())
	for range 2 {
		id, pay := r.payment()
		raw, hash := r.sign(t, &anna, nil)
		postgres.Exec(t, c, "BEGIN", pay)
		require.Equal(t, hash, postgres.Value[string](t, c, "SELECT chain.send($1)", raw))
		postgres.Exec(t, c, "COMMIT")
		r.nonce++
		r.requirePaid(t, id, true)
		require.Equal(t, "t", postgres.Value[string](t, c, "SELECT chain.query($1)->>'success'", "SELECT success FROM chain.receipts WHERE transaction_hash = '"+hash+"'"))
	}
	require.Len(t, notices, 1, "one warning of an unbound transaction, and no hint")

	postgres.Exec(t, c, `BEGIN; SELECT kv.put('a', 'first'), kv.put('a', 'ä''s'), kv.put('b', ''), kv.delete('b'), kv.put('\x', '\xff'::bytea),
		zookeeper.create('/a', 'one'), zookeeper.set('/a', 'two'), zookeeper.create('/b', ''), zookeeper.delete('/b'); COMMIT`)
	require.Equal(t, `(ä's,,"\\xff",two,)`, sortedRows(t, c, `SELECT kv.get('a'), kv.get('b'), kv.get('\x'), zookeeper.get('/a'), zookeeper.get('/b')`))
	postgres.Exec(t, c, "BEGIN; SELECT topics.publish('many', NULL, repeat('x', 100)) FROM generate_series(1, 2000); COMMIT")
	require.Equal(t, 2000, postgres.Value[int](t, c, "SELECT count(*) FROM topics.messages WHERE topic = 'many'"))
}

// testEnds ends transactions in all ways. PAY stands for a payment, and | separates queries.
func (r *atomicRig) testEnds(t *testing.T) {
	c := postgres.Connect(t, r.url(r.other))
	postgres.Exec(t, c, `CREATE TABLE late (n int); CREATE TABLE once (n int UNIQUE INITIALLY DEFERRED);
		CREATE FUNCTION late() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM kv.put('late', NEW.n::text); RETURN NULL; END $$;
		CREATE PROCEDURE run(sql text) LANGUAGE plpgsql AS $$ BEGIN EXECUTE sql; COMMIT; END $$;
		CREATE FUNCTION undo(sql text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE sql; RAISE 'undo'; EXCEPTION WHEN raise_exception THEN END $$;
		CREATE CONSTRAINT TRIGGER late AFTER INSERT ON late INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION late()`)
	for _, one := range []struct{ script, want string }{
		{"BEGIN | PAY | COMMIT", "paid"},
		{"BEGIN; PAY; COMMIT", "paid"},
		{"BEGIN; PAY; END WORK; -- done", "paid"},
		{"BEGIN | PAY | /* now */ end work;", "paid"},
		{"BEGIN | SAVEPOINT a | SELECT zookeeper.delete('/none') | ROLLBACK TO a | PAY | COMMIT", "paid"},
		{"BEGIN | SET CONSTRAINTS ALL IMMEDIATE | PAY | SET CONSTRAINTS ALL IMMEDIATE | CREATE TABLE made () | COMMIT", "paid"},
		{"BEGIN | SET LOCAL session_replication_role = replica; SET LOCAL client_min_messages = error | PAY | COMMIT", "paid"},
		{"BEGIN | PAY | INSERT INTO late VALUES (7) | COMMIT", "paid"},
		{"BEGIN | PAY | SELECT '" + strings.Repeat("x", 2<<20) + "' | COMMIT", "paid"},
		{"BEGIN | SAVEPOINT a | PAY | ROLLBACK TO a | COMMIT", ""},
		{"BEGIN | PAY | ROLLBACK", ""},
		{"BEGIN | SELECT undo($$PAY$$) | COMMIT", ""},
		{"BEGIN | SAVEPOINT a | PAY | RELEASE a | SELECT undo($$SELECT zookeeper.delete('/none')$$) | COMMIT", "paid"},
		{"PAY", "2D000"},
		{"PAY; COMMIT", "2D000"},
		{"CALL run($$PAY$$)", "2D000"},
		{"BEGIN; PAY; COMMIT; SELECT 1", "2D000"},
		{"BEGIN | PAY | COMMIT AND CHAIN", "2D000"},
		{"BEGIN | PAY | RESET ALL | SELECT kv.put('other', '') | COMMIT", "2D000"},
		{"SET ledgerd.token = 'x' | BEGIN | PAY | COMMIT", "paid"},
		{"SET ledgerd.token = '(0,1)'; SET ledgerd.parts = ']'; SET ledgerd.older_parts = ']' | BEGIN | PAY | COMMIT | RESET ALL", "paid"},
		{"BEGIN | PAY | RESET ledgerd.parts | SELECT kv.put('other', '') | COMMIT", "2D000"},
		{"BEGIN | PAY | RESET ledgerd.token | SELECT kv.put('other', '') | COMMIT", "2D000"},
		{"BEGIN | PAY | SET LOCAL ledgerd.older_parts = ']' | COMMIT", "2D000"},
		{"BEGIN | PAY | SELECT kv.put('other', repeat('x', 40000)) | RESET ledgerd.older_parts | SELECT kv.put('other', repeat('x', 40000)) | COMMIT", "2D000"},
		{`BEGIN | SELECT kv.put('other', '') | SELECT set_config('my.' || n, current_setting('ledgerd.' || n), true) FROM unnest('{token,parts}'::text[]) n | PAY` +
			` | SELECT set_config('ledgerd.' || n, current_setting('my.' || n), true) FROM unnest('{token,parts}'::text[]) n | COMMIT`, "2D000"},
		{"BEGIN | PAY | PREPARE TRANSACTION 'mine'", "2D000"},
		{"DO $$ BEGIN PERFORM kv.put('late', 'do'); COMMIT; END $$", "2D000"},
		{"BEGIN | INSERT INTO late VALUES (8) | COMMIT", "2D000"},
		{"BEGIN | PAY | INSERT INTO once VALUES (1), (1) | COMMIT", "23505"},
		{"BEGIN | PAY | NOTIFY paid | SELECT zookeeper.create('/never', '') | COMMIT", "0A000"},
		{"BEGIN | PAY | NOTIFY paid | RESET ledgerd.parts | SELECT kv.put('other', '') | COMMIT", "2D000"},
	} {
		t.Run(fmt.Sprintf("%.70s", one.script), func(t *testing.T) {
			id, pay := r.payment()
			err := try(t, c, strings.Split(strings.Replace(one.script, "PAY", pay, 1), " | ")...)
			if len(one.want) == 5 {
				requireCode(t, err, one.want, "")
			} else {
				require.NoError(t, err)
			}
			r.requirePaid(t, id, one.want == "paid")
		})
	}
	require.Equal(t, "7", postgres.Value[string](t, c, "SELECT kv.get('late')"))
	require.Zero(t, postgres.Value[int](t, c, "SELECT count(*) FROM atomic.armed"))
}

// testAlone: a transaction that PostgreSQL cannot prepare commits alone, and its messages and keys follow in order.
func (r *atomicRig) testAlone(t *testing.T) {
	config, err := pgx.ParseConfig(r.url(r.other))
	require.NoError(t, err)
	var notices []string
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { notices = append(notices, n.Message) }
	c, err := pgx.ConnectConfig(t.Context(), config)
	require.NoError(t, err)
	defer c.Close(t.Context())
	postgres.Exec(t, c, `SET client_min_messages = error; CREATE TABLE jobs (n int);
		CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NOTIFY jobs; RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER announce AFTER INSERT ON jobs INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION announce()`)
	for _, one := range [][2]string{
		{"BEGIN | NOTIFY paid | PAY | COMMIT", "NOTIFY"},
		{"BEGIN; PAY; SELECT pg_notify('paid', ''); COMMIT", "NOTIFY"},
		{"BEGIN ISOLATION LEVEL SERIALIZABLE | PAY | INSERT INTO jobs VALUES (1) | COMMIT", "NOTIFY"},
		{"BEGIN | PAY | LISTEN other | COMMIT | UNLISTEN *", "LISTEN"},
		{"BEGIN | SELECT number FROM chain.blocks WHERE number = 0 | PAY | COMMIT", "a foreign table"},
		{"BEGIN | SAVEPOINT a | SELECT number FROM chain.blocks WHERE number = 0 | ROLLBACK TO a | PAY | COMMIT", "a foreign table"},
		{"BEGIN | SET LOCAL log_error_verbosity = verbose | NOTIFY paid | PAY | COMMIT", "NOTIFY"},
		{"BEGIN | PAY | CREATE TEMP TABLE scratch () | COMMIT", "a temporary"},
		{"BEGIN | PAY | TABLE scratch | COMMIT", "a temporary"},
		{"BEGIN | PAY | DECLARE c CURSOR WITH HOLD FOR SELECT 1 | COMMIT", "WITH HOLD"},
		{"BEGIN | NOTIFY paid | ROLLBACK | NOTIFY paid | BEGIN | PAY | COMMIT", ""},
	} {
		id, pay := r.payment()
		notices = nil
		require.NoError(t, try(t, c, strings.Split(strings.Replace(one[0], "PAY", pay, 1), " | ")...), one[0])
		require.Equal(t, one[1] != "", len(notices) == 1 && strings.Contains(notices[0], one[1]), "%s: %q", one[0], notices)
		awaitRows(t, c, "", "TABLE atomic.outbox")
		r.requirePaid(t, id, true)
	}
	requireCode(t, try(t, c, "BEGIN; NOTIFY a; SELECT kv.get_for_update('a'); COMMIT"), "0A000", "Only topics.publish")
	requireCode(t, try(t, c, "BEGIN; SET LOCAL trace_notify = off; NOTIFY a; SELECT kv.put('a', ''); COMMIT"), "0A000", "trace_notify")
	requireCode(t, try(t, c, "BEGIN; NOTIFY a; SELECT topics.publish('kv:shop', '', ''); COMMIT"), "22023", "topics: ")

	const writes = 60
	b := new(pgx.Batch) // one pipeline
	for n := range writes {
		b.Queue("BEGIN")
		b.Queue("SELECT kv.put('order', $1), topics.publish('order', '', $1), CASE WHEN $2 THEN pg_notify('a', '') END", fmt.Sprint(n), n%3 != 2)
		b.Queue("COMMIT")
	}
	require.NoError(t, c.SendBatch(t.Context(), b).Close())
	require.Equal(t, fmt.Sprintf("(%d,%d)", writes-1, writes), sortedRows(t, c, "SELECT value, version FROM kv.current WHERE key = 'order'"))
	require.Equal(t, fmt.Sprintf("(%d,t)", writes), sortedRows(t, c, `SELECT count(*), bool_and(convert_from(value, 'UTF8') = "offset"::text) FROM topics.messages WHERE topic = 'order'`))
	postgres.Exec(t, c, "BEGIN; NOTIFY a; SELECT kv.delete('order'), kv.put('bulk/' || g, '') FROM generate_series(1, 300) g; COMMIT")
	awaitRows(t, c, "(300,)", "SELECT count(*), kv.get('order') FROM kv.current WHERE key LIKE 'bulk/%'")
}

func (r *atomicRig) testDrivers(t *testing.T) {
	const insert, write = "INSERT INTO paid VALUES ($1)", "SELECT kv.put('paid/' || $1, ''), topics.publish('paid', $1, '')"
	for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
		c := postgres.Connect(t, r.url(r.other)+"&default_query_exec_mode="+mode)
		for _, refused := range []bool{false, true, false} {
			last := map[bool]string{false: "SELECT 1", true: "SELECT zookeeper.delete('/none')"}[refused]
			id, b := r.last.Add(1), new(pgx.Batch)
			err := pgx.BeginFunc(t.Context(), c, func(tx pgx.Tx) error {
				_, _ = tx.Exec(t.Context(), insert, id) // COMMIT fails too
				_, _ = tx.Exec(t.Context(), write, fmt.Sprint(id))
				_, err := tx.Exec(t.Context(), last)
				return err
			})
			require.Equal(t, refused, err != nil, "%s: %v", mode, err)
			r.requirePaid(t, id, !refused)

			id = r.last.Add(1)
			b.Queue("BEGIN")
			b.Queue(insert, id)
			b.Queue(write, fmt.Sprint(id))
			b.Queue(last)
			b.Queue("COMMIT")
			err = c.SendBatch(t.Context(), b).Close()
			require.Equal(t, refused, err != nil, "a batch with %s: %v", mode, err)
			r.requirePaid(t, id, !refused)
		}
	}

	// After the refusal, the rest of its batch is skipped, and the next batch runs.
	c, ids := postgres.Connect(t, r.url(r.other)), make([]int64, 4)
	p := c.PgConn().StartPipeline(testenv.Context(t))
	for i := range ids {
		var pay string
		ids[i], pay = r.payment()
		if i == 1 {
			pay += "; SELECT zookeeper.delete('/none')"
		}
		for text := range strings.SplitSeq("BEGIN; "+pay+"; COMMIT", ";") {
			p.SendQueryParams(text, nil, nil, nil, nil)
		}
		if i >= 2 {
			p.SendPipelineSync()
		}
	}
	require.NoError(t, p.Flush())
	require.ErrorContains(t, p.Close(), "zookeeper: ")
	for i, want := range []bool{true, false, false, true} {
		r.requirePaid(t, ids[i], want)
	}

	// Without BEGIN, a Sync commits.
	id, b := r.last.Add(1), new(pgx.Batch)
	b.Queue(insert, id)
	b.Queue(write, fmt.Sprint(id))
	requireCode(t, c.SendBatch(t.Context(), b).Close(), "2D000", "")
	r.requirePaid(t, id, false)

	// The server has another statement under a name that came with COMMIT.
	for _, name := range []string{"duplicate", "replaced"} {
		if name == "duplicate" {
			postgres.Exec(t, c, "PREPARE duplicate AS SELECT 43")
		}
		_, err := c.PgConn().Prepare(t.Context(), name, "COMMIT", nil)
		if require.Equal(t, name == "duplicate", err != nil, err); err == nil {
			postgres.Exec(t, c, "DEALLOCATE replaced; PREPARE replaced AS SELECT 43")
		}
		id, pay := r.payment()
		postgres.Exec(t, c, "BEGIN", pay)
		require.Equal(t, [][][]byte{{[]byte("43")}}, c.PgConn().ExecPrepared(t.Context(), name, nil, nil, nil).Read().Rows, name)
		require.NoError(t, try(t, c, "ROLLBACK"))
		r.requirePaid(t, id, false)

		var implicit pgconn.Batch
		implicit.ExecParams(fmt.Sprintf("INSERT INTO paid VALUES (%d)", id), nil, nil, nil, nil)
		implicit.ExecPrepared(name, nil, nil, nil)
		implicit.ExecParams("SELECT 1/0", nil, nil, nil, nil)
		requireCode(t, c.PgConn().ExecBatch(t.Context(), &implicit).Close(), "22012", "")
		r.requirePaid(t, id, false)
	}

	// COPY swallows the Sync of the extended protocol.
	id, pay := r.payment()
	postgres.Exec(t, c, "BEGIN", pay)
	copyExtended(t, c, "COPY once FROM STDIN", "5\n")
	require.NoError(t, try(t, c, "COMMIT"))
	r.requirePaid(t, id, true)
}

// copyExtended sends the messages that libpq sends for COPY with parameters.
func copyExtended(t *testing.T, c *pgx.Conn, sql, data string) {
	f := c.PgConn().Frontend()
	for _, m := range []pgproto3.FrontendMessage{
		&pgproto3.Parse{Query: sql}, &pgproto3.Bind{}, &pgproto3.Execute{}, &pgproto3.Sync{}, &pgproto3.CopyData{Data: []byte(data)}, &pgproto3.CopyDone{}, &pgproto3.Sync{},
	} {
		f.Send(m)
	}
	require.NoError(t, f.Flush())
	for ready := false; !ready; {
		m, err := c.PgConn().ReceiveMessage(testenv.Context(t))
		require.NoError(t, err)
		_, ready = m.(*pgproto3.ReadyForQuery)
	}
}

func (r *atomicRig) testRefusals(t *testing.T) {
	c := postgres.Connect(t, r.url(r.other))
	postgres.Exec(t, c, "BEGIN; SELECT zookeeper.create('/taken', ''), kv.put('read', '1'); COMMIT")
	revert, hash := r.sign(t, nil, []byte{0x60, 0, 0x60, 0, 0xfd})
	for _, one := range []struct{ call, meanwhile, code, text string }{
		{"kv.get_for_update('read')", "kv.put('read', '2')", "40001", "kv: "},
		{"kv.get_for_update('absent')", "kv.put('absent', '')", "40001", "kv: "},
		{"zookeeper.get_for_update('/taken')", "zookeeper.set('/taken', '2')", "40001", "zookeeper: "},
		{"zookeeper.get_for_update('/absent')", "zookeeper.create('/absent', '')", "40001", "zookeeper: "},
		{"kv.get_for_update('read'), kv.get_for_update('none'), kv.get('a'), zookeeper.get_for_update('/taken')", "kv.put('a', '')", "", ""},
		{"zookeeper.create('/taken', '')", "", "23505", "zookeeper: "},
		{`atomic.add('zookeeper', '[{"op": "create", "path": "/e", "ephemeral": true}]')`, "", "22023", "zookeeper: "},
		{"atomic.add('nothing', '{}')", "", "22023", "nothing: "},
		{"atomic.add('postgres', '{}')", "", "22023", "postgres: "},
		{"kv.put(g::text, '') FROM generate_series(1, 128) g", "", "54000", "too many operations"},
		{"chain.send('0x00')", "", "22023", "ledger: "},
		{"chain.send('" + revert + "'), chain.send('" + revert + "')", "", "22023", "at most one"},
		{"topics.publish('paid', g::text, repeat('x', 800000)) FROM generate_series(1, 3) g", "", "54000", "topics: "},
		{"chain.send('" + revert + "')", "", "LD101", "ledger: "},
	} {
		t.Run(fmt.Sprintf("%.50s", one.call), func(t *testing.T) {
			id, pay := r.payment()
			postgres.Exec(t, c, "BEGIN", pay, "SELECT "+one.call)
			if one.meanwhile != "" {
				postgres.Exec(t, r.admin, "BEGIN; SELECT "+one.meanwhile+"; COMMIT")
			}
			if err := try(t, c, "COMMIT"); one.code == "" {
				require.NoError(t, err)
			} else {
				requireCode(t, err, one.code, one.text)
			}
			r.requirePaid(t, id, one.code == "")
		})
	}
	r.nonce++
	require.False(t, postgres.Value[bool](t, c, "SELECT success FROM chain.receipts WHERE transaction_hash = $1", hash))
	require.Zero(t, postgres.Value[int](t, c, "SELECT count(*) FROM pg_prepared_xacts"))
}

// testSerializable: the functions take no predicate locks, except on a table that nobody writes.
func (r *atomicRig) testSerializable(t *testing.T) {
	a, b := postgres.Connect(t, r.url(r.other)), postgres.Connect(t, r.url(r.other))
	for _, c := range []*pgx.Conn{a, b} {
		_, pay := r.payment()
		postgres.Exec(t, c, "BEGIN ISOLATION LEVEL SERIALIZABLE", pay, "SET CONSTRAINTS ALL IMMEDIATE")
	}
	require.Zero(t, postgres.Value[int](t, r.admin, "SELECT count(*) FROM pg_locks WHERE mode = 'SIReadLock' AND relation <> 'atomic.secret'::regclass"))
	postgres.Exec(t, a, "COMMIT")
	postgres.Exec(t, b, "COMMIT")
}

func (r *atomicRig) testForgeries(t *testing.T) {
	c := postgres.Connect(t, r.url(r.other))
	postgres.Exec(t, c, "BEGIN", "DO $$ BEGIN RAISE INFO 'parts' USING ERRCODE = 'LD001'; END $$", "CREATE TABLE marked (); NOTIFY marked", "COMMIT", "TABLE marked")
	postgres.Exec(t, c, "BEGIN; PREPARE TRANSACTION 'mine'", "COMMIT PREPARED 'mine'")

	// The guard takes this for the node's PREPARE.
	id, pay := r.payment()
	postgres.Exec(t, c, "BEGIN", pay, "SET LOCAL synchronous_commit = local; PREPARE TRANSACTION 'ledgerd:1:forged'")
	for _, text := range []string{"COMMIT PREPARED 'ledgerd:1:forged'", `ROLLBACK PREPARED E'\154edgerd:1:forged'`, "COMMIT PREPARED 'led' --\n'gerd:1:forged'"} {
		requireCode(t, try(t, c, text), "42501", "only the node")
		requireCode(t, c.PgConn().ExecParams(t.Context(), text, nil, nil, nil, nil).Read().Err, "42501", "only the node")
	}
	postgres.Exec(t, c, "BEGIN; PREPARE TRANSACTION 'my''ledgerd:'", "/* a */ COMMIT PREPARED 'my''ledgerd:' /* b */;")
	long := strings.Repeat(" ", 2<<20) + "COMMIT PREPARED 'ledgerd:1:forged'"
	requireCode(t, try(t, c, long), "54000", "first MiB")
	requireCode(t, c.PgConn().ExecParams(t.Context(), long, nil, nil, nil, nil).Read().Err, "54000", "first MiB")
	testenv.Eventually(t, "the node rolls it back", func() bool { return postgres.Value[int](t, c, "SELECT count(*) FROM pg_prepared_xacts") == 0 })
	r.requirePaid(t, id, false)
}

// testVisibility: a watcher of a key finds the row of the same commit.
func (r *atomicRig) testVisibility(t *testing.T) {
	writer := r.writer(t)
	store, err := clientv3.New(clientv3.Config{Endpoints: []string{r.Nodes[writer].KV}, Logger: zap.NewNop()})
	require.NoError(t, err)
	defer store.Close()
	watch := store.Watch(t.Context(), "paid/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	testenv.Receive(t, watch)
	payer, reader, done := postgres.Connect(t, r.url(r.other)), postgres.Connect(t, r.url(writer)), make(chan error, 1)
	for range testenv.Size(20, 50, testenv.Full(2000, 10_000)) {
		id, pay := r.payment()
		go func() { _, err := payer.Exec(t.Context(), "BEGIN; "+pay+"; COMMIT"); done <- err }()
		require.Len(t, testenv.Receive(t, watch).Events, 1)
		require.Equal(t, 1, postgres.Value[int](t, reader, "SELECT count(*) FROM paid WHERE id = $1", id))
		require.NoError(t, testenv.Receive(t, done))
	}
}

// testStandbyVisibility: a client that has read a key at a node finds the row on that node's standby, or gets an error.
func (r *atomicRig) testStandbyVisibility(t *testing.T) {
	store, err := clientv3.New(clientv3.Config{Endpoints: []string{r.Nodes[r.other].KV}, Logger: zap.NewNop()})
	require.NoError(t, err)
	defer store.Close()
	seen := func() (count string) {
		id, pay := r.payment()
		postgres.Exec(t, r.admin, "BEGIN; "+pay+"; COMMIT")
		got, err := store.Get(testenv.Context(t), fmt.Sprint("paid/", id))
		require.NoError(t, err)
		require.Len(t, got.Kvs, 1)
		return fmt.Sprint("SELECT count(*) FROM paid WHERE id = ", id)
	}
	r.expect(t, r.other, "to_regclass('paid') IS NOT NULL")
	url := postgres.Standby(r.url(r.other))
	reader := postgres.Connect(t, url)
	for range testenv.Size(5, 5, 100) {
		require.Equal(t, "1", answer(t, reader, seen()))
	}

	t.Run("seen at another node", func(t *testing.T) {
		testenv.ShardOnly(t)
		payer := postgres.Connect(t, r.url(r.writer(t)))
		for range 10 {
			id, pay := r.payment()
			resume := postgres.Pause(r.Nodes[r.other].Cmd.Process.Pid)
			err := try(t, payer, "BEGIN; "+pay+"; COMMIT")
			asked := reader.PgConn().Exec(testenv.Context(t), fmt.Sprintf("DO $$ BEGIN ASSERT %d IN (SELECT id FROM paid); END $$", id))
			resume()
			require.NoError(t, errors.Join(err, asked.Close()))
		}
	})
	t.Run("paused", func(t *testing.T) {
		testenv.ShardOnly(t)
		url += "%20-c%20ledger.stale%3Don"
		stale := postgres.Connect(t, url)
		postgres.Exec(t, reader, "BEGIN", "SELECT pg_wal_replay_pause()")
		defer testenv.Retry(t, "the replay goes on", func() error { return once(t.Context(), url, "SELECT pg_wal_replay_resume()") })
		testenv.Eventually(t, "the replay pauses", func() bool { return answer(t, stale, "SELECT pg_get_wal_replay_pause_state()") == "paused" })
		count := seen()
		require.Equal(t, "0", answer(t, stale, count))
		postgres.Exec(t, reader, "SELECT 'an open transaction goes on'", "COMMIT")
		_, err := reader.Exec(testenv.Context(t), count)
		require.Error(t, err) // 40001, unless the node has restarted the stalled standby first
		t.Log(err)
	})
}

// testObjects: the functions stay out of dumps, and out of the way of users.
func (r *atomicRig) testObjects(t *testing.T) {
	require.NotRegexp(t, `(?i)atomic|CREATE SCHEMA|FUNCTION (kv|topics|chain|zookeeper)`, dump(t, r.url(r.other)))
	postgres.Exec(t, r.admin, "CREATE DATABASE fresh TEMPLATE template0")
	c := postgres.Connect(t, postgres.URL(r.SQL[r.other], "fresh"))
	postgres.Exec(t, c, "BEGIN; CALL ledgerd_install(); SELECT kv.put('fresh', ''), topics.enqueue('fresh', '', ''); COMMIT", "CREATE ROLE zookeeper LOGIN SUPERUSER")
	own := postgres.Connect(t, strings.Replace(postgres.URL(r.SQL[r.other], "fresh"), "postgres@", "zookeeper@", 1))
	postgres.Exec(t, own, "SELECT 'zookeeper.get'::regproc") // the owner has asked for it
	require.NoError(t, errors.Join(c.Close(t.Context()), own.Close(t.Context())))
	r.awaitMessages(t, "fresh", 1)
	postgres.Exec(t, r.admin, "DROP DATABASE fresh", "DROP ROLE zookeeper")
}

func (r *atomicRig) awaitMessages(t *testing.T, topic string, count int) {
	t.Helper()
	testenv.Eventually(t, "the outbox is drained", func() bool {
		return postgres.Value[int](t, r.admin, "SELECT count(*) FROM topics.messages WHERE topic = $1", topic) >= count
	})
}

// changes has the messages of captured tables.
const changes = `(SELECT topic, partition, "offset", convert_from(key, 'UTF8')::jsonb AS key, convert_from(value, 'UTF8')::jsonb AS v
	FROM topics.messages WHERE topic >= 'changes.' AND topic < 'changes/' OFFSET 0) AS changes`

func (r *atomicRig) testOutbox(t *testing.T) {
	c := postgres.Connect(t, r.url(r.other))
	postgres.Exec(t, c, "CREATE TABLE items (id int PRIMARY KEY, name text)")
	require.Equal(t, "changes.sql.items", postgres.Value[string](t, c, "SELECT topics.capture('items')"))
	postgres.Exec(t, c, "INSERT INTO items VALUES (1, 'a')", "BEGIN; UPDATE items SET name = 'never'; ROLLBACK", "UPDATE items SET name = 'b'; NOTIFY items",
		"BEGIN; UPDATE items SET id = 2; SELECT kv.put('items', ''); COMMIT", "DELETE FROM items", "TRUNCATE items")
	requireCode(t, try(t, c, "INSERT INTO items VALUES (3, repeat('x', 1500000))"), "54000", "topics: ")
	requireCode(t, try(t, c, "SELECT topics.enqueue('no name', '', '')"), "22023", "topics: ")
	postgres.Exec(t, c, "SELECT topics.release('items')", "INSERT INTO items VALUES (4, 'released')", "SELECT topics.enqueue('changes.sql.items', NULL, '{\"op\": \"end\"}')")
	r.awaitMessages(t, "changes.sql.items", 7)
	require.Equal(t, "1 c a, 1 u a b, 1 d b, 2 c b, 2 d b, t, end", postgres.Value[string](t, c,
		`SELECT string_agg(concat_ws(' ', key->'id', v->>'op', v#>>'{before,name}', v#>>'{after,name}'), ', ' ORDER BY "offset") FROM `+changes))
}

// testOutboxLimits: the outbox adapts to a topic's limit, and reports a message that the topic refuses.
func (r *atomicRig) testOutboxLimits(t *testing.T) {
	writer, c := r.writer(t), postgres.Connect(t, r.url(r.other))
	kafka, err := kgo.NewClient(kgo.SeedBrokers(r.Addresses(process.PortKafka)[writer]))
	require.NoError(t, err)
	defer kafka.Close()
	_, err = kadm.NewClient(kafka).CreateTopic(testenv.Context(t), 1, -1, map[string]*string{"max.message.bytes": new("2000"), "cleanup.policy": new("compact")}, "small")
	require.NoError(t, err)
	postgres.Exec(t, c, "CREATE TABLE notes (id int PRIMARY KEY, body text); CREATE TABLE keyless ()", "SELECT topics.capture('notes', 'small')")
	requireCode(t, try(t, c, "SELECT topics.capture('keyless', 'small')"), "22023", "without a key")
	requireCode(t, try(t, c, "TRUNCATE notes"), "22023", "without a key")
	requireCode(t, try(t, c, "SELECT topics.enqueue('small', '', repeat('x', 3000))"), "54000", "max.message.bytes")

	postgres.Exec(t, c, "INSERT INTO notes SELECT g, CASE g WHEN 41 THEN repeat('x', 3000) END FROM generate_series(1, 42) g")
	r.Nodes[writer].AwaitMessage(t, "delete the row from atomic.outbox")
	r.awaitMessages(t, "small", 40)
	const blocked = "ledgerd_postgres_blocked_outboxes"
	testenv.Eventually(t, "the metric shows the topic", func() bool { return r.metric(t, writer, blocked) == 1 })
	postgres.Exec(t, c, "SELECT topics.enqueue('large', g::text, repeat('x', 900000)) FROM generate_series(1, 3) g")
	r.awaitMessages(t, "large", 3)
	if testenv.Long() { // it waits for ten seconds
		requireCode(t, try(t, c, "BEGIN; SELECT topics.publish('small', 'a', ''); COMMIT"), "55006", "waits in the outbox")
	}
	postgres.Exec(t, c, "DELETE FROM atomic.outbox WHERE id = (SELECT min(id) FROM atomic.outbox WHERE topic = 'small')")
	r.awaitMessages(t, "small", 41)
	require.Equal(t, sortedRows(t, c, "SELECT array_agg(id ORDER BY id) FROM notes WHERE id <> 41"),
		sortedRows(t, c, `SELECT array_agg(convert_from(key, 'UTF8')::jsonb->>'id' ORDER BY "offset") FROM topics.messages WHERE topic = 'small'`))
	testenv.Eventually(t, "the metric falls", func() bool { return r.metric(t, writer, blocked) == 0 })

	r.In(t).Reconfigure("--app-param", "atomic.enabled=false")
	testenv.Eventually(t, "the writer has atomic commits off", func() bool { return try(t, c, "BEGIN", "SELECT kv.put('off', '')", "COMMIT") != nil })
	postgres.Exec(t, c, "INSERT INTO notes VALUES (43)")
	r.Nodes[writer].AwaitMessage(t, "atomic commits are off; turn them on")
	require.EqualValues(t, 1, r.metric(t, writer, blocked))
	r.In(t).Reconfigure("--app-param", "atomic.enabled=true")
	r.awaitMessages(t, "small", 42)
}

// testLookups: the kept connection of kv.get survives cancels, and a caller can neither use nor replace it.
func (r *atomicRig) testLookups(t *testing.T) {
	c := postgres.Connect(t, r.url(r.other))
	postgres.Exec(t, c, "BEGIN; SELECT kv.put('look/1', '1'), kv.put('look/2', '2'); COMMIT")
	for range 10 {
		requireCode(t, try(t, c, "SET statement_timeout = 50; SELECT count(kv.get('look/1')) FROM generate_series(1, 100000)"), "57014", "")
		require.Equal(t, "2", postgres.Value[string](t, c, "SELECT kv.get('look/2')"))
	}
	// The caller's own connection, here one to the node without the key, is dropped unused.
	const opened = "SELECT dblink_get_connections(), kv.get('look/1'), dblink_get_connections()"
	postgres.Exec(t, c, "SELECT kv.get('look/2')", "BEGIN; CREATE EXTENSION dblink")
	require.Equal(t, `("{""ledgerd atomic""}",1,"{""ledgerd atomic""}")`, sortedRows(t, c, opened))
	_, err := c.Exec(t.Context(), `SAVEPOINT a; SELECT FROM dblink('ledgerd atomic', '{"Messages": [{"topic": "raw"}]}') AS t(a jsonb)`)
	requireCode(t, err, "42501", "for the node's functions")
	postgres.Exec(t, c, "ROLLBACK TO a", "SELECT dblink_disconnect('ledgerd atomic'), dblink_connect('ledgerd atomic', 'service=ledgerd port=4')")
	require.Equal(t, `("{""ledgerd atomic""}",1,)`, sortedRows(t, c, opened))
	postgres.Exec(t, c, "ROLLBACK; BEGIN; SELECT kv.delete('look/1'), kv.delete('look/2'); COMMIT")
}

// testRoles checks the rights in an open network.
func (r *atomicRig) testRoles(t *testing.T) {
	postgres.Exec(t, r.admin, "CREATE ROLE clerk LOGIN; GRANT ALL ON paid TO clerk; CREATE SCHEMA clerk AUTHORIZATION clerk")
	c := postgres.Connect(t, strings.Replace(r.url(r.other), "postgres@", "clerk@", 1))
	id, pay := r.payment()
	postgres.Exec(t, c, `CREATE TYPE mood AS ENUM ('fine'); CREATE TABLE moods (m mood);
		CREATE FUNCTION who(mood) RETURNS json LANGUAGE sql RETURN to_json(current_user); CREATE CAST (mood AS json) WITH FUNCTION who`)
	for _, text := range []string{pay, "BEGIN; SELECT zookeeper.create('/clerk', ''); COMMIT", "SELECT topics.enqueue('paid', '', '')", "SELECT topics.capture('moods')"} {
		requireCode(t, try(t, c, text), "42501", "ledgerd_commit")
	}
	r.requirePaid(t, id, false)

	postgres.Exec(t, r.admin, "CREATE ROLE ledgerd_commit ROLE clerk")
	postgres.Exec(t, c, "BEGIN; "+pay+"; COMMIT", "SELECT topics.capture('moods')", "INSERT INTO moods VALUES ('fine')")
	r.requirePaid(t, id, true)
	r.awaitMessages(t, "changes.sql.clerk.moods", 1)
	require.Equal(t, "clerk", postgres.Value[string](t, r.admin, "SELECT v#>>'{after,m}' FROM "+changes+" WHERE topic LIKE '%moods'"), "who has run the cast")
	for _, text := range []string{
		"SELECT topics.capture('paid')", "SELECT topics.release('paid')", "TABLE atomic.outbox", "SELECT atomic.store('{}')", "SELECT atomic.ask('{}')",
		"SELECT * FROM atomic.dblink('', '') AS t(a text)", "SELECT atomic.connect('a', '')", "SELECT atomic.disconnect('a')", "TABLE atomic.secret", "SELECT atomic.key()",
		"CREATE TRIGGER t AFTER INSERT ON moods EXECUTE FUNCTION atomic.record('paid')",
	} {
		requireCode(t, try(t, c, text), "42501", "")
	}
}

// testTakeovers ends writers while clients commit payments, and change the rows of a captured table.
func (r *atomicRig) testTakeovers(t *testing.T) {
	const clients = 6
	postgres.Exec(t, r.admin, fmt.Sprintf("CREATE TABLE counts AS SELECT generate_series(1, %d) AS id, 0 AS n; ALTER TABLE counts ADD PRIMARY KEY (id); SELECT topics.capture('counts')", clients))
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var mu sync.Mutex
	var acknowledged []int64
	for i := range clients {
		running.Go(func() {
			for ; ctx.Err() == nil; _ = wait.Sleep(ctx, 100*time.Millisecond) {
				c, err := pgx.Connect(ctx, r.url(i%3))
				for err == nil {
					id, pay := r.payment()
					if id%7 == 0 {
						pay += ", zookeeper.delete('/none')"
					} else if id%3 == 0 {
						pay += "; NOTIFY paid"
					}
					if _, err = c.Exec(ctx, fmt.Sprintf("BEGIN; UPDATE counts SET n = n + 1 WHERE id = %d; %s; COMMIT", i+1, pay)); err == nil {
						mu.Lock()
						acknowledged = append(acknowledged, id)
						mu.Unlock()
					} else if c.PgConn().TxStatus() == 'I' && !c.IsClosed() {
						err = ctx.Err()
					} else {
						_ = c.Close(ctx) // it has failed
					}
				}
			}
		})
	}
	count := func() int { mu.Lock(); defer mu.Unlock(); return len(acknowledged) }
	progress := func() {
		want := count() + 30
		testenv.Eventually(t, "clients commit", func() bool { return count() >= want })
	}
	for n := range testenv.Size(1, 1, 12) {
		progress()
		heal := faults[n%len(faults)].inject(r.rig, r.writer(t))
		progress()
		heal()
		r.settle(t)
	}
	stop()
	running.Wait()
	r.reconnect()
	testenv.Eventually(t, "nothing is prepared or enqueued", func() bool {
		return postgres.Value[bool](t, r.admin, "SELECT NOT EXISTS (TABLE atomic.outbox) AND NOT EXISTS (TABLE pg_prepared_xacts)")
	})
	require.Empty(t, postgres.Value[[]int64](t, r.admin, "SELECT ARRAY(SELECT unnest($1::bigint[]) EXCEPT TABLE paid)", acknowledged), "acknowledged and lost")
	requireWhole(t, r.admin)
	require.Equal(t, sortedRows(t, r.admin, "SELECT id, array_agg(g ORDER BY g) FROM counts, generate_series(1, n) g GROUP BY id"),
		sortedRows(t, r.admin, `SELECT key->'id', array_agg(v#>>'{after,n}' ORDER BY "offset") FROM `+changes+" WHERE topic = 'changes.sql.counts' GROUP BY 1"))
	t.Logf("%d commits acknowledged", len(acknowledged))
}

// requireWhole demands that the rows, keys and messages are of the same payments.
func requireWhole(t *testing.T, c *pgx.Conn) {
	t.Helper()
	require.Empty(t, sortedRows(t, c, `SELECT id, array_agg(place) FROM (SELECT id::text, 'row' AS place FROM paid
		UNION ALL SELECT substr(key, 6), 'key' FROM kv.current WHERE key LIKE 'paid/%'
		UNION ALL SELECT convert_from(key, 'UTF8'), 'message' FROM topics.messages WHERE topic = 'paid') AS a GROUP BY id HAVING count(*) <> 3 OR count(DISTINCT place) <> 3`))
}

// testNamedClients checks the rights in a network with clients.
func (r *atomicRig) testNamedClients(t *testing.T) {
	postgres.Exec(t, r.admin, "CREATE ROLE shop LOGIN; CREATE ROLE narrow LOGIN; CREATE ROLE rows LOGIN IN ROLE ledgerd_commit; GRANT ALL ON paid TO shop, rows")
	ledgerd(t, "log", "reconfigure", "--home", r.Nodes[r.other].Home, "--key", r.Path("admin.key"), "--apps", "+access")
	login := func(name string, rights ...string) *pgx.Conn {
		token := ledgerd(t, append([]string{"clients", "add", name, "--home", r.Nodes[r.other].Home}, rights...)...)
		return postgres.Connect(t, strings.Replace(r.url(r.other), "postgres@", name+":"+strings.TrimSpace(token)+"@", 1))
	}
	shop, rows := login("shop", "postgres:write", "kv:write", "topics:write"), login("rows", "postgres:write", "kv:read")
	r.admin = login("postgres", "*:admin")
	id, pay := r.payment()
	requireCode(t, try(t, rows, pay), "42501", "kv:write") // at the call
	postgres.Exec(t, rows, "SET ledgerd.writes_kv = true; SET ledgerd.writes_topics = true")
	requireCode(t, try(t, rows, "BEGIN; "+pay+"; COMMIT"), "42501", "kv:write")
	requireCode(t, try(t, rows, "BEGIN; NOTIFY paid; "+pay+"; COMMIT"), "42501", "kv:write")
	narrow := login("narrow", "postgres:write", "kv:read", "kv:write:key//mine/*", "topics:write:topic/paid")
	for call, right := range map[string]string{"kv.put('/yours/a', '')": "key//yours/a", "kv.delete('/')": "key//", "topics.publish('shop', '', '')": "topic/shop"} {
		requireCode(t, try(t, narrow, "SELECT kv.put('/mine/a', ''), topics.publish('paid', '', ''), "+call), "42501", right)
	}
	requireCode(t, try(t, narrow, "BEGIN; SET ledgerd.writes_kv = true; NOTIFY paid; SELECT kv.put('/yours/a', ''); COMMIT"), "42501", "")
	requireCode(t, try(t, rows, "SELECT topics.enqueue('paid', '', '')"), "42501", "topics:write")
	requireCode(t, try(t, shop, "BEGIN; "+pay+", zookeeper.create('/shop', ''); COMMIT"), "42501", "zookeeper:write")
	requireCode(t, try(t, shop, "SELECT zookeeper.get('/taken')"), "42501", "")
	r.requirePaid(t, id, false)
	postgres.Exec(t, shop, "BEGIN; "+pay+"; COMMIT", "SELECT topics.enqueue('shop', '', '')")
	r.requirePaid(t, id, true)
	r.awaitMessages(t, "shop", 1)

	// What follows through the outbox counts for its client.
	postgres.Exec(t, r.admin, "CREATE ROLE small LOGIN")
	small := login("small", "postgres:write", "kv:write", "topics:write", "--limit", "kv.quota=1MiB", "--limit", "topics.quota=1MiB")
	for _, write := range []string{"kv.put('small/' || g, repeat('x', 200000)), atomic.defer()", "topics.enqueue('spacious', '', repeat('x', 200000))"} {
		requireCode(t, try(t, small, "SELECT "+write+" FROM generate_series(1, 10) g"), "53100", "this transaction writes more")
	}
	for _, write := range []string{"kv.put('small/' || random(), repeat('x', 200000))", "topics.publish('spacious', '', repeat('x', 200000))"} {
		var err error
		for n := 0; err == nil && n < 10; n++ {
			err = try(t, small, "BEGIN; NOTIFY a; SELECT "+write+"; COMMIT")
			awaitRows(t, r.admin, "", "TABLE atomic.outbox")
		}
		requireCode(t, err, "53100", "")
	}

	// The keys of two clients have two queues, and keep their order.
	for n := range 10 {
		postgres.Exec(t, narrow, fmt.Sprintf("BEGIN; NOTIFY a; SELECT kv.delete('/mine/' || g) FROM generate_series(1, 300) g; SELECT kv.put('/mine/both', '%d'); COMMIT", n))
		postgres.Exec(t, shop, "BEGIN; NOTIFY a; SELECT kv.put('/mine/both', 'shop'); COMMIT")
		awaitRows(t, r.admin, "", "TABLE atomic.outbox")
		require.Equal(t, "shop", postgres.Value[string](t, r.admin, "SELECT kv.get('/mine/both')"))
	}

	// A queue that cannot be delivered takes no more when it is full, and holds up no other client.
	postgres.Exec(t, r.admin, "INSERT INTO atomic.outbox (topic, message, key) SELECT 'kv:narrow', 'damaged', g FROM generate_series(1, 5000) g")
	postgres.Exec(t, shop, "BEGIN; SELECT kv.get_for_update('/mine/both'), kv.put('/mine/both', ''); COMMIT")
	postgres.Exec(t, shop, "BEGIN; NOTIFY a; SELECT kv.put('/mine/both', 'free'); COMMIT")
	awaitRows(t, r.admin, "(free)", "SELECT kv.get('/mine/both')")
	requireCode(t, try(t, narrow, "BEGIN; NOTIFY a; SELECT kv.put('/mine/a', ''); COMMIT"), "53000", "too many rows for kv:narrow")

	// What waits keeps the name of a revoked client.
	home := r.Nodes[r.other].Home
	ledgerd(t, "clients", "revoke", "small", "--home", home)
	postgres.Exec(t, r.admin, `INSERT INTO atomic.outbox (topic, message, sender) VALUES ('late', '{"topic": "late"}', 'small'); SELECT atomic.wake()`)
	testenv.Eventually(t, "the audit names the client", func() bool {
		return strings.Contains(ledgerd(t, "audit", "--client", "small", "--home", home), "late")
	})
}

// TestAtomicBackup restores a node from the files of a moment at which transactions are prepared.
func TestAtomicBackup(t *testing.T) {
	testenv.Shard(t, "postgres")
	t.Parallel()
	postgres.Program(t, "postgres")
	dir, address := postgres.TempDir(t), testenv.FreeAddress(t)
	home, url := filepath.Join(dir, "node"), postgres.URL(address, "postgres")
	start := func(home string) *process.Node {
		cmd := exec.Command(process.Binary(t), "start", "--home", home)
		cmd.Env = append(os.Environ(), "LEDGERD_SQL_LISTEN="+address, "LEDGERD_SQL_TRUST_LOCAL=true", "LEDGERD_APPS_EXPOSE=*",
			"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0", "LEDGERD_KV_LISTEN=127.0.0.1:0", "LEDGERD_TOPICS_LISTEN=127.0.0.1:0")
		node, err := process.Spawn(t, nil, cmd, testenv.Timeout)
		require.NoError(t, err)
		return node
	}
	ledgerd(t, "init", "--home", home, "--chain=false", "--apps", "postgres,kv,topics,atomic")
	node, r := start(home), new(atomicRig)
	postgres.Exec(t, postgres.Connect(t, url), "CREATE TABLE paid (id bigint PRIMARY KEY)")
	for round := range 3 {
		var running sync.WaitGroup
		for range 8 {
			c := postgres.Connect(t, url)
			running.Go(func() {
				for err := error(nil); err == nil; {
					_, pay := r.payment()
					_, err = c.Exec(t.Context(), "BEGIN; "+pay+"; COMMIT")
				}
			})
		}
		want := r.last.Load() + 100
		testenv.Eventually(t, "clients commit", func() bool { return r.last.Load() > want })
		node.Kill()
		running.Wait()
		snapshot, restored := filepath.Join(dir, fmt.Sprint("snapshot", round)), filepath.Join(dir, fmt.Sprint("restored", round))
		ledgerd(t, "snapshot", "create", "--home", home, "--out", snapshot)
		ledgerd(t, "init", "--home", restored, "--genesis", filepath.Join(home, "genesis.json"))
		ledgerd(t, "snapshot", "restore", "--home", restored, snapshot)
		home, node = restored, start(restored)
		c := postgres.Connect(t, url)
		require.Zero(t, postgres.Value[int](t, c, "SELECT count(*) FROM pg_prepared_xacts"))
		requireWhole(t, c)
	}
}
