package sql_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ncruces/go-sqlite3"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewtest"
	"ledgerd/test/testenv"
)

func open(t testing.TB, fs vfs.FS) *sql.App {
	a, err := sql.Kind(nil).Open(view.AppEnv{FS: fs, Dir: "sql"})
	require.NoError(t, err)
	return a.(*sql.App)
}

// replica is a replica that plays a log.
type replica struct {
	*sql.App
	player *view.Player
}

func newReplica(t testing.TB, log view.Log) *replica { return play(t, log, open(t, vfs.NewMem())) }

// play makes a replica of an application.
func play(t testing.TB, log view.Log, a *sql.App) *replica {
	p, stop := viewtest.Play(t, log, "sql", a, false)
	t.Cleanup(func() {
		stop()
		require.NoError(t, a.Close())
	})
	return &replica{a, p}
}

func (n *replica) connect(t testing.TB) *sql.Connection {
	c, err := n.Connect(t.Context(), n.player, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// exec runs statements in the current transaction, and returns the rows of the last one.
func exec(c *sql.Connection, text string) (rows []string, err error) {
	for text != "" {
		var s *sqlite3.Stmt
		if s, text, err = c.Prepare(text); err != nil || s == nil {
			return nil, err
		}
		rows = nil
		for s.Step() {
			var values []string
			for i := range s.ColumnCount() {
				values = append(values, s.ColumnText(i))
			}
			rows = append(rows, strings.Join(values, "|"))
		}
		if err := s.Close(); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// run runs statements in a transaction of their own.
func run(t testing.TB, c *sql.Connection, text string) (rows []string, err error) {
	err = c.Run(t.Context(), false, func() (err error) {
		rows, err = exec(c, text)
		return err
	})
	return rows, err
}

func mustRun(t testing.TB, c *sql.Connection, text string) []string {
	t.Helper()
	rows, err := run(t, c, text)
	require.NoError(t, err, text)
	return rows
}

func TestTransaction(t *testing.T) {
	log := viewtest.NewLog(consensus.NetworkID{1})
	one, two := newReplica(t, log), newReplica(t, log)
	a, b := one.connect(t), two.connect(t)
	mustRun(t, a, "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)")
	mustRun(t, a, "INSERT INTO accounts VALUES (1, 100), (2, 200)")
	_, err := two.player.Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"1|100", "2|200"}, mustRun(t, b, "SELECT * FROM accounts"))
	mustRun(t, b, "UPDATE accounts SET balance = balance - 50 WHERE id = 2; UPDATE accounts SET balance = balance + 50 WHERE id = 1")
	_, err = one.player.Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"1|150", "2|150"}, mustRun(t, a, "SELECT * FROM accounts"))
	for i := range 100 {
		mustRun(t, a, fmt.Sprintf("INSERT INTO accounts (balance) VALUES (%d)", i))
	}
	require.Equal(t, []string{"102|5250"}, mustRun(t, a, "SELECT count(*), sum(balance) FROM accounts"))
}

// TestTrigger: a trigger runs once, on the node of its client. Its changes belong to the transaction.
func TestTrigger(t *testing.T) {
	log := viewtest.NewLog(consensus.NetworkID{1})
	one, two := newReplica(t, log), newReplica(t, log)
	a, b := one.connect(t), two.connect(t)
	mustRun(t, a, `CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER);
		CREATE TABLE notes (id INTEGER PRIMARY KEY, account INTEGER, lot INTEGER);
		CREATE TRIGGER note AFTER UPDATE ON accounts BEGIN INSERT INTO notes (account, lot) VALUES (NEW.id, random()); END;
		INSERT INTO accounts VALUES (1, 100), (2, 200)`)
	_, err := two.player.Sync(t.Context())
	require.NoError(t, err)

	require.NoError(t, b.Begin(t.Context(), false))
	_, err = exec(b, "SELECT count(*) FROM notes; INSERT INTO accounts VALUES (3, 300)")
	require.NoError(t, err)
	mustRun(t, a, "UPDATE accounts SET balance = 0 WHERE id = 1")
	require.ErrorAs(t, b.Commit(t.Context()), new(*sql.ConflictError))

	mustRun(t, b, "UPDATE accounts SET balance = 0 WHERE id = 2")
	_, err = one.player.Sync(t.Context())
	require.NoError(t, err)
	notes := mustRun(t, a, "SELECT * FROM notes ORDER BY id")
	require.Len(t, notes, 2)
	require.Equal(t, notes, mustRun(t, b, "SELECT * FROM notes ORDER BY id"))
	first, err := one.Digest()
	require.NoError(t, err)
	second, err := two.Digest()
	require.NoError(t, err)
	require.Equal(t, first, second)
}

// TestContract runs the suite that every application must pass. Its history was recorded from
// clients of a replica.
func TestContract(t *testing.T) {
	testenv.NotShort(t)
	history := recordHistory(t, 300)
	viewtest.Run(t, viewtest.Harness{
		App: "sql", Records: len(history),
		New:     viewtest.InMemory(sql.Kind(nil)),
		Payload: func(i int) []byte { return history[i] },
	})
}

// recordHistory returns the commands of transactions on a log of their own, and some that are
// refused.
func recordHistory(t *testing.T, length int) (history [][]byte) {
	log := viewtest.NewLog(consensus.NetworkID{1})
	c := newReplica(t, recorder{log, &history}).connect(t)
	mustRun(t, c, `CREATE TABLE items (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, price REAL);
		CREATE TABLE sold (item REFERENCES items ON DELETE CASCADE, day TEXT, PRIMARY KEY (item, day)) WITHOUT ROWID`)
	for i := 0; len(history) < length; i++ {
		switch i % 11 {
		case 3:
			history = append(history, history[len(history)-1], []byte("nonsense"))
		case 5:
			mustRun(t, c, fmt.Sprintf("UPDATE items SET price = price + %d WHERE id %% 3 = 0", i))
		case 7:
			mustRun(t, c, fmt.Sprintf("INSERT INTO sold SELECT id, 'day %d' FROM items", i))
		case 8:
			mustRun(t, c, fmt.Sprintf("DROP INDEX IF EXISTS i; CREATE INDEX i ON sold (day, item + %d)", i))
		case 10:
			mustRun(t, c, "DELETE FROM items WHERE id = (SELECT min(id) FROM items)")
		default:
			mustRun(t, c, fmt.Sprintf("INSERT INTO items (name, price) VALUES ('item %d', %d.5)", i, i))
		}
	}
	return history[:length]
}

// A recorder notes the commands that are appended to a log.
type recorder struct {
	*viewtest.Log
	history *[][]byte
}

func (r recorder) Append(ctx context.Context, record consensus.Record) (consensus.LSN, error) {
	_, length := binary.Uvarint(record.Payload[1:]) // of the only command
	*r.history = append(*r.history, record.Payload[1+length:])
	return r.Log.Append(ctx, record)
}
