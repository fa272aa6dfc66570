package postgres

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// madeObjects lists the objects that initdb has not made.
const madeObjects = `SELECT pg_describe_object(classid, objid, 0) FROM pg_depend WHERE objid >= 16384 UNION SELECT nspname FROM pg_namespace WHERE oid >= 16384`

const onlyProcedures = `("function ledgerd_install(jsonb)") ("function ledgerd_uninstall()")`

// restore copies a database into another one, in one transaction.
func restore(t *testing.T, from, to string, flags ...string) {
	t.Helper()
	archive := filepath.Join(t.TempDir(), "archive")
	postgres.Run(t, "pg_dump", "--format=custom", "--file="+archive, "--dbname="+from)
	postgres.Run(t, "pg_restore", append(flags, "--single-transaction", "--dbname="+to, archive)...)
}

// testEmpty: in a new database, the names of the node's schemas belong to the user. Both sites get a
// role of the same name.
func testEmpty(t *testing.T, ours, plain *site) {
	d, other := ours.newDatabase(t, ""), plain.newDatabase(t, "")
	c := postgres.Connect(t, d.first)
	require.Equal(t, onlyProcedures, sortedRows(t, c, madeObjects))
	postgres.Exec(t, postgres.Connect(t, other.first), "CREATE SCHEMA events; CREATE SCHEMA atomic; CREATE SCHEMA ledgerd; CREATE TABLE events.orders (id int)")
	restore(t, other.first, d.first)
	postgres.Exec(t, c, "CREATE SCHEMA IF NOT EXISTS log; CREATE TABLE IF NOT EXISTS log.entries (id int, line text)", "INSERT INTO log.entries VALUES (1, 'mine')")
	restore(t, d.first, other.first, "--clean", "--if-exists")
	require.Equal(t, dump(t, d.first), dump(t, other.first))
}

// testInstall: an owner without other rights gets the node's objects under its own names, and removes them.
func testInstall(t *testing.T, ours, plain *site) {
	d, other := ours.newDatabase(t, "TEMPLATE template0"), plain.newDatabase(t, "")
	c, admin := postgres.Connect(t, d.first), postgres.Connect(t, postgres.URL(ours.first, d.name))
	postgres.Exec(t, admin, "SET SESSION AUTHORIZATION pg_monitor")
	requireState(t, admin, "42501", "CALL ledgerd_install()")
	requireState(t, admin, "42501", "CALL ledgerd_uninstall()")
	postgres.Exec(t, admin, "RESET SESSION AUTHORIZATION")
	requireState(t, c, "25000", "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; CALL ledgerd_install()")
	postgres.Exec(t, c, "BEGIN; CALL ledgerd_install(); TABLE chain.blocks; ROLLBACK")
	require.Equal(t, onlyProcedures, sortedRows(t, c, madeObjects))

	postgres.Exec(t, c, "CREATE SCHEMA kv CREATE TABLE current (mine int); CREATE SCHEMA atomic CREATE TABLE armed ()")
	requireCode(t, try(t, c, `CALL ledgerd_install('{"kv": null}')`), "42P06", "needs the name atomic")
	postgres.Exec(t, c, "DROP TABLE atomic.armed") // an empty schema gives way
	for names, state := range map[string]string{
		`{}`: "42P06", `{"kv": "public"}`: "42P06", `[]`: "22023", `{"vk": "a"}`: "22023", `{"kv": "chain"}`: "22023",
		`{"kv": "atomic"}`: "22023", `{"ledgerd": "a"}`: "22023", `{"kv": "a$$; --"}`: "42602", `{"kv": "pg_kv"}`: "42939",
	} {
		requireState(t, c, state, "CALL ledgerd_install('"+names+"')")
	}
	postgres.Exec(t, c, "CREATE TEMP TABLE pg_depend (); SET standard_conforming_strings = off; SET quote_all_identifiers = on",
		`CALL ledgerd_install('{"kv": "etcd", "topics": "table", "zookeeper": null}')`, "CALL ledgerd_install()", "RESET ALL; DISCARD TEMP")
	requireState(t, c, "55000", `CALL ledgerd_install('{"kv": "keys"}')`)
	requireState(t, c, "3F000", "SELECT zookeeper.get('/')")
	postgres.Exec(t, admin, "BEGIN; INSERT INTO kv.current VALUES (1); SELECT etcd.put('named', 'yes'); COMMIT")
	require.Equal(t, "(1,yes)", sortedRows(t, c, "SELECT mine, value FROM kv.current AS own, etcd.current WHERE key = 'named'"))

	// A schema with an object of the user is in the dump, and still cannot take plpgsql with it.
	postgres.Exec(t, c, "CREATE TABLE log.audit AS SELECT 7 AS n", "CREATE TYPE mood AS ENUM (); ALTER TYPE mood SET SCHEMA etcd")
	requireState(t, c, "2BP01", "DROP SCHEMA log CASCADE")
	restore(t, d.first, other.first)
	require.Equal(t, "(7)", sortedRows(t, postgres.Connect(t, other.first), "TABLE log.audit"))

	requireState(t, c, "2BP01", "CREATE VIEW head AS TABLE chain.blocks; CALL ledgerd_uninstall()")
	requireState(t, admin, "55006", `SELECT "table".enqueue('named', '', ''); CALL ledgerd_uninstall()`)
	postgres.Exec(t, admin, `SELECT "table".enqueue('named', '', '')`)
	testenv.Retry(t, "the outbox is empty", func() error { return try(t, c, "CALL ledgerd_uninstall()") })
	require.Equal(t, dump(t, other.first), dump(t, d.first))
	postgres.Exec(t, c, "CALL ledgerd_uninstall()", "DROP SCHEMA log, etcd, kv CASCADE")
	require.Equal(t, onlyProcedures, sortedRows(t, c, madeObjects+" AND nspname !~ '^pg_'"))
	postgres.Exec(t, c, "CALL ledgerd_install()")
	require.Equal(t, "(1)", sortedRows(t, c, "SELECT count(*) FROM topics.messages WHERE topic = 'named'"))
}
