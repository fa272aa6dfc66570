package postgres

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

const protocolSchema = `CREATE TABLE t (n int PRIMARY KEY); CREATE TABLE late (n int UNIQUE INITIALLY DEFERRED); CREATE VIEW v AS SELECT 1 AS n;
CREATE PROCEDURE commits() LANGUAGE plpgsql AS $$ BEGIN COMMIT; END $$`

// plainKeys stands in for the application kv on a plain server.
const plainKeys = `CREATE SCHEMA kv CREATE TABLE current (key text, value text);
CREATE FUNCTION kv.put(text, text) RETURNS void LANGUAGE plpgsql AS 'BEGIN INSERT INTO kv.current VALUES ($1, $2); END'`

// The statements of the generated sessions. # stands for a small number.
var (
	work = []string{
		"INSERT INTO t VALUES (#)", "INSERT INTO t VALUES (#) RETURNING n", "INSERT INTO late VALUES (#), (#)", "SELECT n FROM t ORDER BY n",
		"SELECT generate_series(1, 3)", "SELECT 1 / (# / 2)", "SELECT '; COMMIT', $$; END;$$", "SELECT repeat('x', 40000)", "", "LOCK t",
		"SET LOCAL application_name = 'l#'", "SET application_name = 's#'", "DO $$ BEGIN RAISE NOTICE 'n#'; END $$", "COPY (SELECT #) TO STDOUT",
	}
	copies  = []string{"COPY t FROM STDIN", "COPY t FROM STDIN", "COPY v FROM STDIN", "COPY missing FROM STDIN"}
	commits = []string{"COMMIT", "COMMIT", "end work", "/* now */ COMMIT AND NO CHAIN;"}
	others  = []string{
		"BEGIN", "BEGIN", "BEGIN", "START TRANSACTION ISOLATION LEVEL SERIALIZABLE", "ROLLBACK", "ROLLBACK", "COMMIT AND CHAIN", "ROLLBACK AND CHAIN",
		"SAVEPOINT a", "ROLLBACK TO a", "VACUUM v", "CALL commits()", "NOTIFY c, '#'", "DEALLOCATE ALL", "DECLARE a CURSOR FOR SELECT #",
		"SELECT (1", "SELECT 1 +", "COMMIT /* open", "COMMIT\x01", "CREATE OR REPLACE PROCEDURE p() BEGIN ATOMIC SELECT 1",
		"SELECT count(*) FROM pg_prepared_statements", "SELECT count(*) FROM pg_cursors",
	}
)

// A dialogue is the client's side of a session. The client sends each burst without waiting for answers.
type dialogue struct {
	*rand.Rand
	seed   uint64
	bursts [][]pgproto3.FrontendMessage
	serial int

	// From version 18 on, PostgreSQL itself loses track of its transaction ("unexpected state STARTED") if a
	// simple request follows an Execute without a Sync. So a strict dialogue sends one.
	strict, unsynced bool
}

func newDialogue(seed uint64, strict bool) *dialogue {
	d := &dialogue{Rand: rand.New(rand.NewPCG(seed, 0)), seed: seed, strict: strict, bursts: make([][]pgproto3.FrontendMessage, 1)}
	d.query("DISCARD ALL")
	d.query("DELETE FROM t; DELETE FROM late; LISTEN c")
	for range 12 {
		switch n := d.IntN(12); {
		case n == 0:
			d.atomicCommit()
		case n == 1:
			d.copyIn()
		case n < 5:
			d.stray()
		default:
			texts := make([]string, 1+d.IntN(3))
			for i := range texts {
				texts[i] = d.pick([][]string{work, work, others, others, commits}[d.IntN(5)]...)
			}
			if d.IntN(3) == 0 {
				texts = append(texts, d.pick(commits...))
			}
			d.run(texts...)
		}
	}
	d.add(&pgproto3.Sync{})
	d.query("ROLLBACK")
	d.query(fmt.Sprintf("TABLE t ORDER BY n; TABLE late ORDER BY n; SELECT DISTINCT key FROM kv.current WHERE key > 'p%d/' AND key < 'p%[1]d0' ORDER BY 1", seed))
	return d
}

func (d *dialogue) pick(texts ...string) string {
	text := texts[d.IntN(len(texts))]
	for strings.Contains(text, "#") {
		text = strings.Replace(text, "#", fmt.Sprint(d.IntN(8)), 1)
	}
	return text
}

func (d *dialogue) add(messages ...pgproto3.FrontendMessage) {
	last := &d.bursts[len(d.bursts)-1]
	for _, m := range messages {
		switch m.(type) {
		case *pgproto3.Execute:
			d.unsynced = true
		case *pgproto3.Query, *pgproto3.FunctionCall:
			if d.strict && d.unsynced {
				*last, d.unsynced = append(*last, &pgproto3.Sync{}), false
			}
		}
		*last = append(*last, m)
	}
}

func (d *dialogue) query(text string) { d.add(&pgproto3.Query{String: text}) }

func (d *dialogue) execute(text string) {
	d.serial++
	statement, portal := d.pick("", fmt.Sprint("s", d.serial)), d.pick("", "", fmt.Sprint("p", d.serial))
	d.add(&pgproto3.Parse{Name: statement, Query: text}, &pgproto3.Bind{PreparedStatement: statement, DestinationPortal: portal})
	if d.IntN(2) == 0 {
		d.add(&pgproto3.Describe{ObjectType: 'P', Name: portal})
	}
	d.add(&pgproto3.Execute{Portal: portal, MaxRows: uint32(2 * d.IntN(2))})
}

// run sends statements in a mix of the two protocols.
func (d *dialogue) run(texts ...string) {
	for n := 0; len(texts) > 0; texts = texts[n:] {
		if n = 1; d.IntN(5) < 2 {
			n += d.IntN(len(texts))
			d.query(strings.Join(texts[:n], "; "))
		} else {
			d.execute(texts[0])
		}
		switch d.IntN(8) {
		case 0:
			d.bursts = append(d.bursts, nil)
		case 1, 2:
			d.add(&pgproto3.Sync{})
		}
	}
}

// stray sends a message that may not fit the state of the session. It executes no unnamed portal
// that a failed Query may have left, because that can crash PostgreSQL 15 itself.
func (d *dialogue) stray() {
	const int4abs = 1251
	name, kind := d.pick("", "", "a"), "SP"[d.IntN(2)]
	all := [][]pgproto3.FrontendMessage{
		{&pgproto3.Sync{}}, {&pgproto3.Flush{}}, {&pgproto3.CopyDone{}}, {&pgproto3.CopyData{}}, {&pgproto3.Execute{Portal: "a"}},
		{&pgproto3.Parse{Name: name, Query: d.pick("COMMIT", "SELECT #")}}, {&pgproto3.Bind{PreparedStatement: name, DestinationPortal: d.pick("", "a")}},
		{&pgproto3.Bind{PreparedStatement: name}, &pgproto3.Execute{}}, {&pgproto3.Describe{ObjectType: kind, Name: name}}, {&pgproto3.Close{ObjectType: kind, Name: name}},
		{&pgproto3.FunctionCall{Function: int4abs, Arguments: [][]byte{[]byte(d.pick("-#", "x"))}}},
	}
	d.add(all[d.IntN(len(all))]...)
}

func (d *dialogue) copyIn() {
	if text := d.pick(copies...); d.IntN(2) == 0 {
		d.query(text)
	} else {
		d.execute(text)
	}
	for range d.IntN(5) {
		row := &pgproto3.CopyData{Data: []byte(d.pick("1#\n", "2#\n", "3#", "x\n"))}
		d.add([]pgproto3.FrontendMessage{row, row, &pgproto3.Sync{}, &pgproto3.Flush{}}[d.IntN(4)])
	}
	d.add([]pgproto3.FrontendMessage{&pgproto3.CopyFail{}, &pgproto3.CopyDone{}, &pgproto3.CopyDone{}}[d.IntN(3)], &pgproto3.Sync{})
	d.add(&pgproto3.Close{ObjectType: 'S'}) // a stray Bind must not begin a COPY without an end
}

// atomicCommit sends a transaction that writes a key, in one of the ways that docs/postgres.md allows.
func (d *dialogue) atomicCommit() {
	put := func() string { return fmt.Sprintf("SELECT kv.put('p%d/%d', '')", d.seed, d.Uint32()) }
	d.add(&pgproto3.Sync{})
	texts := []string{"ROLLBACK", "BEGIN"}
	for range 1 + d.IntN(4) {
		switch d.IntN(8) {
		case 0:
			texts = append(texts, "SAVEPOINT b", put(), d.pick(work...), "ROLLBACK TO b")
		case 1:
			d.run(texts...)
			d.copyIn()
			texts = nil
		case 2, 3, 4:
			texts = append(texts, d.pick(work...))
		default:
			texts = append(texts, put())
		}
	}
	d.run(append(texts, d.pick("COMMIT", "END", "COMMIT;", "ROLLBACK"))...)
	d.add(&pgproto3.Describe{ObjectType: 'S'}, &pgproto3.Sync{}) // the unnamed statement is still the client's
	d.add(&pgproto3.Close{ObjectType: 'S'})                      // a stray Bind must not write a key with autocommit
}

func (d *dialogue) String() string {
	var text strings.Builder
	for _, burst := range d.bursts {
		for _, m := range burst {
			fmt.Fprintln(&text, strings.TrimPrefix(fmt.Sprintf("%T %[1]v", m), "*pgproto3."))
		}
		text.WriteString("(waits)\n")
	}
	return text.String()
}

// play returns the server's answers. ParameterStatus may come at any time, so only its effect counts.
// So may notifications, which come last in the result.
func (d *dialogue) play(t *testing.T, conn *pgconn.HijackedConn) (answers []string) {
	const lastName = "end of the burst"
	var notifications []string
	require.NoError(t, conn.Conn.SetDeadline(time.Now().Add(testenv.Timeout)))
	for _, burst := range d.bursts {
		// A burst ends with an answer that no other request has: 99 parameters. It works in a failed transaction too.
		types := make([]uint32, 99)
		for i := range types {
			types[i] = 25
		}
		for _, m := range append(burst, &pgproto3.Sync{}, &pgproto3.Parse{Name: lastName, ParameterOIDs: types},
			&pgproto3.Describe{ObjectType: 'S', Name: lastName}, &pgproto3.Close{ObjectType: 'S', Name: lastName}, &pgproto3.Sync{}) {
			conn.Frontend.Send(m)
		}
		require.NoError(t, conn.Frontend.Flush())
		for ending, ended := false, false; !ended; {
			m, err := conn.Frontend.Receive()
			if err != nil {
				t.Fatalf("LEDGERD_PROTOCOL_SEED=%d: %v, after\n%s\nin\n%v", d.seed, err, strings.Join(answers, "\n"), d)
			}
			var shown any = m
			switch m := m.(type) {
			case *pgproto3.ParameterStatus:
				conn.ParameterStatuses[m.Name] = m.Value
				continue
			case *pgproto3.ParameterDescription:
				ending, shown = len(m.ParameterOIDs) == len(types), len(m.ParameterOIDs)
			case *pgproto3.ReadyForQuery:
				ended, shown = ending, []any{m, conn.ParameterStatuses["application_name"]}
			case *pgproto3.NotificationResponse:
				notifications = append(notifications, m.Channel+": "+m.Payload)
				continue
			case *pgproto3.RowDescription:
				for i := range m.Fields {
					m.Fields[i].TableOID, m.Fields[i].TableAttributeNumber = 0, 0
				}
			}
			line, err := json.Marshal(shown)
			require.NoError(t, err)
			answers = append(answers, string(line))
		}
	}
	return append(answers, notifications...)
}

// testProtocol sends generated sessions through the relay and to a plain server, and demands the same
// answers, rows and keys. The network has atomic commits, so the relay looks at each COMMIT.
func testProtocol(t *testing.T, ours, plain *site) {
	open := func(s *site, keys string) *pgconn.HijackedConn {
		c := postgres.Connect(t, postgres.URL(s.first, s.newDatabase(t, "").name))
		postgres.Exec(t, c, protocolSchema, keys)
		conn, err := c.PgConn().Hijack()
		require.NoError(t, err)
		t.Cleanup(func() { conn.Conn.Close() })
		return conn
	}
	relayed, direct := open(ours, "CALL ledgerd_install()"), open(plain, plainKeys)
	first := testenv.Number[uint64](t, "LEDGERD_PROTOCOL_SEED", 1)
	for n := range testenv.Size[uint64](40, 40, 1000) {
		d := newDialogue(first+n, direct.ParameterStatuses["server_version"] >= "18")
		require.Equal(t, d.play(t, direct), d.play(t, relayed), "LEDGERD_PROTOCOL_SEED=%d:\n%v", d.seed, d)
	}
}
