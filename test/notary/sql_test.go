package notary

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A sqlNetwork has PostgreSQL and atomic commits.
type sqlNetwork struct {
	*network
	conn *pgx.Conn // to the database postgres, as its superuser
}

func startSQL(t *testing.T, apps string) *sqlNetwork {
	n := &sqlNetwork{network: &network{postgres.StartNetwork(t, process.Binary(t), "--apps", apps).Cluster, t}}
	n.conn = postgres.Connect(t, n.url(0, "postgres"))
	return n
}

func (n *sqlNetwork) url(node int, database string) string {
	return postgres.URL(n.Nodes[node].Address(process.PortSQL), database)
}

// fails demands that a text fails with an SQLSTATE and a message, and ends the transaction.
func fails(t *testing.T, c *pgx.Conn, text, code, message string) {
	t.Helper()
	_, err := c.Exec(t.Context(), text)
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	require.True(t, ok, "%s: %v", text, err)
	require.Equal(t, code, refusal.Code, "%s: %v", text, err)
	require.Contains(t, refusal.Message, message, text)
	postgres.Exec(t, c, "ROLLBACK")
}

// requireWhole demands that the statements are the hashes of the table documents, in its order, and that they have a number.
func (n *sqlNetwork) requireWhole(t *testing.T, count int) {
	t.Helper()
	rows := postgres.Value[[][]byte](t, n.conn, "SELECT ARRAY(SELECT hash FROM documents ORDER BY id)")
	require.Len(t, rows, count)
	require.Equal(t, rows, postgres.Value[[][]byte](t, n.conn, "SELECT ARRAY(SELECT hash FROM notary.leaves WHERE kind = 'statement' ORDER BY leaf)"))
}

// insert returns a statement that adds rows with their leaves.
func insert(rows int) string {
	return fmt.Sprintf("INSERT INTO documents (hash) SELECT notary.add(sha256(uuid_send(gen_random_uuid()))) FROM generate_series(1, %d)", rows)
}

// TestSQL adds the notary to a network whose databases exist already.
func TestSQL(t *testing.T) {
	testenv.Shard(t, "notary")
	n := startSQL(t, "kv,zookeeper,atomic")
	postgres.Exec(t, n.conn, "CREATE TABLE documents (id bigint GENERATED ALWAYS AS IDENTITY, hash bytea NOT NULL)",
		"CREATE DATABASE installed", "CREATE DATABASE taken")
	installed, taken := postgres.Connect(t, n.url(1, "installed")), postgres.Connect(t, n.url(1, "taken"))
	postgres.Exec(t, installed, "CALL ledgerd_install()")
	postgres.Exec(t, taken, "CREATE SCHEMA notary; CREATE FUNCTION notary.add(bytea) RETURNS text RETURN 'mine'", "CALL ledgerd_install()")
	fails(t, n.conn, "SELECT notary.add(sha256(''))", "3F000", `schema "notary" does not exist`)
	fails(t, n.conn, `BEGIN; SELECT atomic.add('notary', '[]'); COMMIT`, "22023", "notary: ")

	n.Reconfigure("--apps", "+notary")
	for _, c := range []*pgx.Conn{n.conn, installed} {
		testenv.Eventually(t, "an existing database gets the function and the table", func() bool {
			return postgres.Value[bool](t, c, "SELECT to_regproc('notary.add') IS NOT NULL AND to_regclass('notary.leaves') IS NOT NULL")
		})
	}
	t.Run("commits", n.testCommits)
	t.Run("table", n.testTable)
	t.Run("names", func(t *testing.T) {
		require.Equal(t, "mine", postgres.Value[string](t, postgres.Connect(t, n.url(1, "taken")), "SELECT notary.add('')"))
		fails(t, taken, "CALL ledgerd_install()", "42P06", "notary")
		postgres.Exec(t, taken, `CALL ledgerd_install('{"notary": "proofs"}')`, "BEGIN; SELECT proofs.add(sha256('renamed')); COMMIT")
		postgres.Exec(t, n.conn, "INSERT INTO documents (hash) VALUES (sha256('renamed'))")
		require.Equal(t, 1, postgres.Value[int](t, taken, "SELECT count(*) FROM proofs.leaves WHERE hash = sha256('renamed')"))
	})
	t.Run("limits", n.testLimits) // closes the network
}

func (n *sqlNetwork) count(t *testing.T) int {
	return postgres.Value[int](t, n.conn, "SELECT count(*) FROM documents")
}

func (n *sqlNetwork) testCommits(t *testing.T) {
	c, one, total := postgres.Connect(t, n.url(1, "postgres")), insert(1), 0
	postgres.Exec(t, c, `CREATE TABLE invoices (text text);
		CREATE FUNCTION notarise() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			INSERT INTO documents (hash) VALUES (notary.add(sha256(convert_to(NEW.text, 'UTF8')))); RETURN NULL; END $$;
		CREATE TRIGGER notarise AFTER INSERT ON invoices FOR EACH ROW EXECUTE FUNCTION notarise()`)
	for _, script := range []struct {
		text   string
		leaves int
	}{
		{one + "; COMMIT", 1},
		{one + "; ROLLBACK", 0},
		{one + "; SAVEPOINT a; " + insert(1000) + "; ROLLBACK TO a; " + one + "; COMMIT", 2},
		{"SAVEPOINT a; " + one + "; ROLLBACK TO a; COMMIT", 0},
		{"INSERT INTO invoices VALUES ('same'), ('other'), ('same'); COMMIT", 3},
		{one + "; SELECT kv.put('a', ''), zookeeper.create('/a', ''); COMMIT", 1},
		{insert(4096) + "; COMMIT", 4096},
	} {
		postgres.Exec(t, c, "BEGIN; "+script.text)
		total += script.leaves
		n.requireWhole(t, total)
	}
	for _, refused := range []struct{ text, code, message string }{
		{"SELECT notary.add(NULL)", "22023", "32 bytes; have NULL"},
		{"SELECT notary.add('')", "22023", "have 0 bytes"},
		{"SELECT notary.add(sha224(''))", "22023", "have 28 bytes"},
		{"SELECT notary.add(sha256('') || 'x')", "22023", "have 33 bytes"},
		{"SELECT notary.add('" + strings.Repeat("ab", 32) + "')", "22023", "have 64 bytes"},
		{`SELECT atomic.add('notary', '["00"]'); COMMIT`, "22023", "notary: "},
		{insert(4096) + "; COMMIT", "54000", "4096"},
		{"SELECT zookeeper.create('/a', ''); COMMIT", "23505", "zookeeper: "},
		{"NOTIFY documents; COMMIT", "0A000", ""},
	} {
		fails(t, c, "BEGIN; "+one+"; "+refused.text, refused.code, refused.message)
	}
	fails(t, c, one, "2D000", "")
	n.requireWhole(t, total)
}

// testTable compares a row of notary.leaves, in both databases, with the leaf in its receipt.
func (n *sqlNetwork) testTable(t *testing.T) {
	hash := consensus.Digest(sha256.Sum256([]byte("other")))
	_, want := n.receipt(n.Nodes[0], query{"hash": hash})
	for _, database := range []string{"postgres", "ledger"} {
		c := postgres.Connect(t, n.url(2, database))
		var kind string
		var lsn, author int64
		var at time.Time
		var found []byte
		require.NoError(t, c.QueryRow(t.Context(), "SELECT kind, lsn, added_at, author, hash FROM notary.leaves WHERE leaf = $1", want.Index).
			Scan(&kind, &lsn, &at, &author, &found), database)
		require.Equal(t, []any{"statement", int64(want.Leaf.LSN), int64(want.Leaf.UnixMilli), int64(want.Leaf.Author), hash[:]},
			[]any{kind, lsn, at.UnixMilli(), author, found}, database)
		require.Equal(t, want.Index, postgres.Value[int64](t, c, "SELECT leaf FROM notary.leaves WHERE hash = $1", hash[:]), database)
	}
}

// testLimits checks the rights and the quota.
func (n *sqlNetwork) testLimits(t *testing.T) {
	commit, before, node := "BEGIN; "+insert(1)+"; COMMIT", n.count(t), n.Nodes[0]
	postgres.Exec(t, n.conn, "CREATE ROLE clerk LOGIN; CREATE ROLE reader LOGIN; GRANT ALL ON documents TO clerk, reader")
	fails(t, postgres.Connect(t, strings.Replace(n.url(0, "postgres"), "postgres@", "clerk@", 1)), commit, "42501", "ledgerd_commit")

	n.Must("log", "reconfigure", "--home", node.Home, "--key", "admin.key", "--apps", "+access", "--app-param", "notary.quota=1MiB")
	login := func(name string, rights ...string) *pgx.Conn {
		token := strings.TrimSpace(n.Must(append([]string{"clients", "add", name, "--home", node.Home}, rights...)...))
		return postgres.Connect(t, strings.Replace(n.url(0, "postgres"), "postgres@", name+":"+token+"@", 1))
	}
	clerk, reader := login("clerk", "postgres:write", "notary:write"), login("reader", "postgres:write", "kv:read")
	n.conn = login("postgres", "*:admin")
	fails(t, reader, commit, "42501", "notary:write")
	fails(t, reader, "SELECT count(*) FROM notary.leaves", "42501", "")
	postgres.Exec(t, clerk, commit, "BEGIN; "+insert(4096)+"; COMMIT")
	fails(t, clerk, "BEGIN; "+insert(4096)+"; COMMIT", "53100", "notary: ") // a MiB has room for 11,650 leaves
	n.requireWhole(t, before+1+4096)
}
