package postgres

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A tenantRig has ordinary clients, which own a database each.
type tenantRig struct {
	*rig
	passwords map[string]string
	admin     *pgx.Conn
}

// TestHostileRoles: whatever a role exhausts, the others commit again, and keep their sessions and their
// prepared transactions.
func TestHostileRoles(t *testing.T) {
	testenv.Shard(t, "postgres")
	env := []string{"LEDGERD_POSTGRES_SETTINGS=max_connections=60,track_activities=off,max_pred_locks_per_relation=1000000,max_pred_locks_per_page=1000"}
	r := &tenantRig{rig: newRig(t, env, "--apps", "access,kv,atomic", "--chain=false"), passwords: make(map[string]string)}
	r.addClient(t, "postgres", "*:admin")
	r.addClient(t, "shop", "postgres:write", "kv:write")
	r.admin = postgres.Connect(t, r.as("postgres", "postgres", 0))
	postgres.Exec(t, r.admin, "CREATE ROLE shop LOGIN")
	shop := postgres.Connect(t, r.as("shop", "postgres", 1))
	postgres.Exec(t, shop, "BEGIN; PREPARE TRANSACTION 'innocent'")
	requireCode(t, try(t, shop, "GRANT CONNECT ON DATABASE ledger TO shop"), "42501", "permission denied")

	for _, attack := range []struct {
		role string
		run  func(t *testing.T, role string, c *pgx.Conn)
	}{
		{"locks", func(t *testing.T, _ string, c *pgx.Conn) { _ = try(t, c, fillLocks("pg_advisory_lock")) }},
		{"prepared_locks", r.prepareLocks},
		{"predicate_locks", r.fillPredicateLocks},
		{"prepared", r.fillPrepared},
		{"two_names", r.prepareUnderTwoNames},
		{"intruder", r.intrude},
		{"deaf_in_catalogue", r.ignoreError("", "CREATE RULE r AS ON INSERT TO pg_authid DO NOTHING")},
		{"deaf_in_database", r.ignoreError("", "ALTER DATABASE postgres RENAME TO x")},
		{"deaf_with_trigger", r.ignoreError("", "CREATE TRIGGER g BEFORE UPDATE ON pg_shdepend EXECUTE FUNCTION f()")},
		{"deaf_in_queue", func(t *testing.T, role string, c *pgx.Conn) {
			postgres.Exec(t, r.admin, "BEGIN; COMMENT ON DATABASE postgres IS NULL")
			defer postgres.Exec(t, r.admin, "ROLLBACK")
			r.ignoreError("", "ALTER DATABASE postgres RENAME TO x")(t, role, c)
		}},
		{"deaf_unseen", r.ignoreError(emptyCaches, "CREATE RULE r AS ON INSERT TO pg_authid DO NOTHING")},
		{"dropper", r.dropForeignDatabase},
		{"dodger", r.dodge},
		{"slow_login", r.delayLogin},
		{"odd_databases", r.forgeInOddDatabases},
		{"connections", r.fillConnections},
		{"closed_database", r.closeDatabase},
		{"locked_catalogue", r.lockCatalogue},
	} {
		t.Run(attack.role, func(t *testing.T) {
			r.addClient(t, attack.role, "postgres:write")
			postgres.Exec(t, r.admin, "CREATE ROLE "+attack.role+" LOGIN",
				fmt.Sprintf("CREATE DATABASE %s OWNER %[1]s TEMPLATE template0 ENCODING LATIN1 LOCALE 'C' STRATEGY file_copy", attack.role))
			awaitTrue(t, r.admin, "SELECT count(*) >= 64 FROM pg_locks WHERE locktype = 'advisory'") // without its reserve, the node needs a takeover
			attack.run(t, attack.role, postgres.Connect(t, r.as(attack.role, attack.role, 2)))
			begun := time.Now()
			testenv.Retry(t, "nothing of the role is left", func() error {
				return try(t, r.admin, `DO $$ BEGIN ASSERT ARRAY(SELECT gid FROM pg_prepared_xacts) = '{innocent}';
					ASSERT NOT EXISTS (SELECT FROM pg_stat_activity WHERE usename = '`+attack.role+`'); END $$`)
			})
			t.Logf("over after %v", time.Since(begun).Round(100*time.Millisecond))
			r.pay(t)
		})
	}
	require.Contains(t, r.Refused("postgres", "handover", "--rpc", r.Nodes[0].HTTP, "--token", r.passwords["shop"]), "postgres:admin")
	postgres.Exec(t, shop, "SELECT 'the session has survived'")
	t.Run("honest waiters", r.testHonestWaiters)
	t.Run("bolted from within", r.testBolt)
	t.Run("a takeover with locked catalogues", r.testLockedTakeover)
	postgres.Exec(t, postgres.Connect(t, r.as("shop", "postgres", 1)), "COMMIT PREPARED 'innocent'")
}

// testHonestWaiters: an owner waits for its database, and commits with NOTIFY wait for each other, through some
// rounds of the sentry.
func (r *tenantRig) testHonestWaiters(t *testing.T) {
	postgres.Exec(t, r.admin, "CREATE DATABASE own OWNER shop STRATEGY file_copy", "BEGIN", "COMMENT ON DATABASE own IS 'locked'")
	const notify = `DO $$ BEGIN WHILE clock_timestamp() < statement_timestamp() + '5 s' LOOP
		PERFORM pg_logical_emit_message(true, '', ''); NOTIFY jobs; COMMIT; END LOOP; END $$`
	var running []*pgconn.MultiResultReader
	for _, sql := range []string{"DROP DATABASE own", notify, notify, notify} {
		running = append(running, postgres.Connect(t, r.as("shop", "postgres", 1)).PgConn().Exec(testenv.Context(t), sql))
	}
	postgres.Exec(t, r.admin, "SELECT pg_sleep(5)", "ROLLBACK")
	for _, statement := range running {
		require.NoError(t, statement.Close())
	}
}

// testLockedTakeover: the standbys keep the writer's locks until one is promoted, so no login works there before.
func (r *tenantRig) testLockedTakeover(t *testing.T) {
	for _, catalogue := range []string{"pg_class", "pg_authid"} {
		c := postgres.Connect(t, r.as("postgres", "postgres", 0))
		var old int
		_, err := fmt.Sscanf(postgres.Value[string](t, postgres.Connect(t, r.as("postgres", "ledger", 0)), "SELECT member FROM postgres.writer"), "node%d", &old)
		require.NoError(t, err)
		postgres.Exec(t, c, "BEGIN", "LOCK "+catalogue)
		locked := postgres.Value[string](t, c, "SELECT pg_switch_wal()::text")
		awaitTrue(t, c, "SELECT restart_lsn >= $1::pg_lsn FROM pg_replication_slots WHERE slot_name = 'ledgerd'", locked)
		r.Nodes[old].Kill()
		testenv.Retry(t, "another member writes", func() error {
			return once(t.Context(), r.as("postgres", "postgres", (old+1)%3), "SELECT pg_logical_emit_message(true, 'test', '')")
		})
		r.Nodes[old].Start()
	}
}

// testBolt: an atomic commit in a closed database keeps the node from opening it. It is committed all the same.
func (r *tenantRig) testBolt(t *testing.T) {
	r.addClient(t, "bolt", "postgres:write", "kv:write")
	postgres.Exec(t, r.admin, "CREATE ROLE bolt LOGIN; CREATE ROLE team ROLE bolt, shop", `CREATE DATABASE "-b" OWNER bolt STRATEGY file_copy`)
	c := postgres.Connect(t, r.as("bolt", "-b", 0))
	postgres.Exec(t, c, "CALL ledgerd_install()")
	outside := postgres.Connect(t, r.as("bolt", "postgres", 0))
	postgres.Exec(t, outside, `ALTER DATABASE "-b" ALLOW_CONNECTIONS false`)

	// The first commit of a term must look into the outbox. So it is refused, and the attack needs an earlier one.
	const load = "BEGIN; SELECT kv.put('bolt', 'loaded'); COMMIT"
	requireCode(t, try(t, c, load), "55000", "not currently accepting connections")
	require.True(t, postgres.Value[bool](t, c, "SELECT kv.get('bolt') IS NULL"))
	postgres.Exec(t, outside, `ALTER DATABASE "-b" ALLOW_CONNECTIONS true`)
	postgres.Exec(t, c, load)

	postgres.Exec(t, outside, `ALTER DATABASE "-b" ALLOW_CONNECTIONS false`, "BEGIN; ALTER ROLE bolt PASSWORD 'x'; PREPARE TRANSACTION 'against NOLOGIN'")
	awaitTrue(t, r.admin, "SELECT count(*) = 1 FROM pg_stat_activity WHERE datname = '-b'")
	require.Error(t, try(t, c, `BEGIN; SAVEPOINT s; ALTER DATABASE "-b" CONNECTION LIMIT 5; SELECT kv.put('bolt', 'shot'); SET ROLE team; COMMIT`))
	testenv.Retry(t, "the next writer has broken in", func() error {
		return once(t.Context(), r.as("postgres", "postgres", 0), `DO $$ BEGIN ASSERT ARRAY(SELECT gid FROM pg_prepared_xacts) = '{innocent}' AND kv.get('bolt') = 'shot';
			ASSERT (SELECT datconnlimit = 5 AND NOT rolcanlogin FROM pg_database, pg_roles WHERE datname = '-b' AND rolname = 'bolt'); END $$`)
	})
	r.pay(t)
}

func (r *tenantRig) addClient(t *testing.T, name string, rights ...string) {
	r.passwords[name] = strings.TrimSpace(ledgerd(t, append([]string{"clients", "add", name, "--home", r.Nodes[0].Home}, rights...)...))
}

func (r *tenantRig) revoke(t *testing.T, name string) {
	ledgerd(t, "clients", "revoke", name, "--home", r.Nodes[0].Home)
}

func (r *tenantRig) as(role, database string, i int) string {
	return strings.Replace(postgres.URL(r.SQL[i], database), "postgres@", role+":"+r.passwords[role]+"@", 1)
}

// pay makes an atomic commit in a new session of the innocent client.
func (r *tenantRig) pay(t *testing.T) {
	postgres.Exec(t, postgres.Connect(t, r.as("shop", "postgres", 1)), "BEGIN", "SELECT kv.put('paid', '')", "COMMIT")
}

// prepareLocks hides behind another role, and leaves no lock for a login.
func (r *tenantRig) prepareLocks(t *testing.T, role string, c *pgx.Conn) {
	sessions := []*pgx.Conn{c, postgres.Connect(t, r.as(role, role, 0)), postgres.Connect(t, r.as(role, role, 1))}
	for _, c := range sessions {
		postgres.Exec(t, c, "SET ROLE pg_database_owner", "BEGIN", "SELECT pg_current_xact_id()", strings.Replace(fillLocks("pg_advisory_xact_lock"), "1000000", "1", 1))
	}
	for i, c := range sessions {
		if _, err := c.Exec(t.Context(), fmt.Sprintf("%s; PREPARE TRANSACTION 'x%d'", fillLocks("pg_advisory_xact_lock"), i)); err != nil {
			t.Log("the node has been faster:", err)
		}
	}
}

func (*tenantRig) fillPredicateLocks(t *testing.T, _ string, c *pgx.Conn) {
	postgres.Exec(t, c, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(1, 10000)",
		"SET enable_seqscan = off; SET enable_bitmapscan = off", "BEGIN ISOLATION LEVEL SERIALIZABLE", "SAVEPOINT s")
	require.Error(t, c.PgConn().Exec(t.Context(), "SELECT sum(n) FROM t WHERE id > 0").Close())
}

// fillPrepared uses names that are no UTF-8. It repeats its offence until it is refused.
func (r *tenantRig) fillPrepared(t *testing.T, role string, _ *pgx.Conn) {
	n := 0
	testenv.Eventually(t, "the role is refused", func() bool {
		c, err := pgx.Connect(t.Context(), r.as(role, role, 0))
		if err != nil {
			return strings.Contains(err.Error(), "may connect again in")
		}
		defer c.Close(t.Context())
		for ; err == nil; n++ {
			_, err = c.Exec(t.Context(), fmt.Sprintf(`BEGIN; PREPARE TRANSACTION E'\xe4 %d'`, n))
		}
		return false
	})
}

// prepareUnderTwoNames has less than the innocent client under each name, and leaves a few places free.
func (r *tenantRig) prepareUnderTwoNames(t *testing.T, role string, c *pgx.Conn) {
	shop := postgres.Connect(t, r.as("shop", "postgres", 1))
	for i := range 18 {
		postgres.Exec(t, shop, fmt.Sprintf("BEGIN; PREPARE TRANSACTION 'shop%d'", i))
	}
	var text strings.Builder
	for i := range 32 {
		fmt.Fprintf(&text, "BEGIN; SET LOCAL ROLE %s; PREPARE TRANSACTION '%d';", []string{role, "pg_database_owner"}[i%2], i)
	}
	_ = try(t, c, text.String()) // the node may be faster
	awaitTrue(t, r.admin, "SELECT count(*) < 33 FROM pg_prepared_xacts")
	for i := range 18 {
		postgres.Exec(t, shop, fmt.Sprintf("COMMIT PREPARED 'shop%d'", i))
	}
}

// intrude queues for catalogues behind its own reader. The new password drops the role from the sentry's cache.
func (r *tenantRig) intrude(t *testing.T, role string, own *pgx.Conn) {
	postgres.Exec(t, postgres.Connect(t, r.as(role, "postgres", 0)), "BEGIN; SELECT FROM pg_roles, pg_class LIMIT 1; PREPARE TRANSACTION 'reader'")
	for _, catalogue := range []string{"pg_authid", "pg_class"} {
		c := postgres.Connect(t, r.as(role, "postgres", 0))
		postgres.Exec(t, c, "ALTER ROLE "+role+" PASSWORD 'new'")
		_, err := c.Exec(testenv.Context(t), "CREATE RULE r AS ON INSERT TO "+catalogue+" DO NOTHING")
		requireCode(t, err, "57P01", "terminating")
	}
	_, err := own.Exec(testenv.Context(t), "DO $$ BEGIN "+emptyCaches+"CREATE RULE r AS ON INSERT TO pg_authid DO NOTHING; END $$")
	requireCode(t, err, "57P01", "terminating")
	r.revoke(t, role)
}

// emptyCaches makes so many changes at once that all sessions lose their caches, and the sentry's own queries need locks.
const emptyCaches = `FOR i IN 1..12 LOOP
	EXECUTE format('CREATE TABLE w%s (%s)', i, (SELECT string_agg('c' || n || ' int', ',') FROM generate_series(1, 1000) n));
	END LOOP; COMMIT;`

// ignoreError gets a lock by a statement that then fails, and never reads the long error.
func (*tenantRig) ignoreError(before, statement string) func(*testing.T, string, *pgx.Conn) {
	return func(t *testing.T, _ string, c *pgx.Conn) {
		pid := postgres.Value[int](t, c, "SELECT pg_backend_pid()")
		c.PgConn().Exec(t.Context(), fmt.Sprintf("DO $$ BEGIN %s EXECUTE '%s --' || repeat('x', 32000000); END $$", before, statement))
		awaitEnd(t, []int{pid})
	}
}

// dropForeignDatabase queues for a database behind its own weak lock.
func (r *tenantRig) dropForeignDatabase(t *testing.T, role string, c *pgx.Conn) {
	postgres.Exec(t, c, "BEGIN; ALTER ROLE "+role+" IN DATABASE postgres SET work_mem = '5MB'; PREPARE TRANSACTION 'weak'")
	requireCode(t, try(t, c, "DROP DATABASE postgres"), "57P01", "terminating")
	r.revoke(t, role)
}

// dodge queues for a catalogue only when it sees that the sentry has begun a round, to hide another session.
func (r *tenantRig) dodge(t *testing.T, role string, c *pgx.Conn) {
	postgres.Exec(t, c, "BEGIN; SELECT FROM pg_auth_members")
	_, err := postgres.Connect(t, r.as(role, role, 0)).Exec(testenv.Context(t), `DO $$ BEGIN SET lock_timeout = 1500; LOOP
		CONTINUE WHEN (SELECT count(*) FROM pg_lock_status() WHERE locktype = 'advisory') <= 64;
		BEGIN CREATE RULE r AS ON INSERT TO pg_auth_members DO NOTHING; EXCEPTION WHEN lock_not_available THEN END; END LOOP; END $$`)
	requireCode(t, err, "57P01", "terminating")
	r.revoke(t, role)
}

// delayLogin holds up the copy of a template.
func (r *tenantRig) delayLogin(t *testing.T, role string, _ *pgx.Conn) {
	process.Launch(t, nil, exec.Command(postgres.Program(t, "psql"), r.as(role, "template1", 0)+"&options=-c%20post_auth_delay%3D2000"))
	awaitTrue(t, r.admin, "SELECT EXISTS (SELECT FROM pg_locks WHERE classid = 1262 AND objid = 1)")
	postgres.Exec(t, r.admin, "CREATE DATABASE in_time STRATEGY file_copy")
	r.revoke(t, role)
}

// forgeInOddDatabases uses a closed database whose name is no UTF-8, and whose encoding has no conversion to it.
func (r *tenantRig) forgeInOddDatabases(t *testing.T, role string, c *pgx.Conn) {
	postgres.Exec(t, r.admin, "ALTER ROLE "+role+" CREATEDB")
	postgres.Exec(t, c, "SET client_encoding = UTF8", `CREATE DATABASE "é" TEMPLATE template0 ENCODING MULE_INTERNAL LOCALE 'C' STRATEGY file_copy`)
	inside := postgres.Connect(t, r.as(role, "%E9", 0))
	postgres.Exec(t, c, `ALTER DATABASE "é" ALLOW_CONNECTIONS false`)
	postgres.Exec(t, inside, "BEGIN; PREPARE TRANSACTION 'ledgerd:1:forged'")
	r.awaitForgeriesGone(t)
	r.revoke(t, role)
}

func (r *tenantRig) fillConnections(t *testing.T, role string, _ *pgx.Conn) {
	for i := 0; ; i++ {
		c, err := pgx.Connect(t.Context(), r.as(role, role, i%3))
		if err != nil {
			requireCode(t, err, "53300", "too many connections for role")
			break
		}
		defer c.Close(t.Context())
	}
	r.pay(t)
	r.revoke(t, role)
}

// closeDatabase keeps the node from opening the database again, in which it must roll back a forged atomic commit.
func (r *tenantRig) closeDatabase(t *testing.T, role string, c *pgx.Conn) {
	postgres.Exec(t, postgres.Connect(t, r.as(role, "postgres", 0)), "ALTER DATABASE "+role+" ALLOW_CONNECTIONS false",
		"BEGIN; ALTER DATABASE "+role+" CONNECTION LIMIT 5; PREPARE TRANSACTION 'bolt'")
	postgres.Exec(t, c, "BEGIN; PREPARE TRANSACTION 'left'", "BEGIN; PREPARE TRANSACTION 'ledgerd:1:forged'")
	r.awaitForgeriesGone(t)
	r.revoke(t, role)
}

// lockCatalogue makes the node's logins wait behind a VACUUM, which waits for a prepared transaction.
func (r *tenantRig) lockCatalogue(t *testing.T, role string, c *pgx.Conn) {
	postgres.Exec(t, c, "BEGIN; SELECT FROM pg_class; PREPARE TRANSACTION 'bolt'")
	vacuum := postgres.Connect(t, r.as(role, role, 0)).PgConn().Exec(t.Context(), "VACUUM FULL pg_class")
	testenv.Eventually(t, "VACUUM waits", func() bool {
		return postgres.Value[bool](t, r.admin, "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND mode = 'AccessExclusiveLock')")
	})
	postgres.Exec(t, c, "BEGIN; PREPARE TRANSACTION 'ledgerd:1:forged'")
	r.pay(t)
	r.awaitForgeriesGone(t)
	r.revoke(t, role)
	require.Error(t, vacuum.Close())
}

func (r *tenantRig) awaitForgeriesGone(t *testing.T) {
	testenv.Eventually(t, "the node rolls the forgery back", func() bool {
		return postgres.Value[bool](t, r.admin, "SELECT NOT EXISTS (SELECT FROM pg_prepared_xacts WHERE gid LIKE 'ledgerd:%')")
	})
}
