package sql

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/test/testenv"
)

// victims are two replicas with the same tables, of which one began with a snapshot. So their
// databases have different pages.
type victims struct {
	apps [2]*App
	lsn  consensus.LSN
}

func newVictims(t testing.TB) *victims {
	v := new(victims)
	for i := range v.apps {
		a, err := open(vfs.NewMem(), "sql", options{})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, a.Close()) })
		v.apps[i] = a
	}
	for _, statement := range []string{
		"CREATE TABLE people (id INTEGER PRIMARY KEY, name TEXT UNIQUE, age INTEGER CHECK (age > 0))",
		"CREATE TABLE pairs (a TEXT COLLATE NOCASE, b REAL, c, PRIMARY KEY (a, b)) WITHOUT ROWID",
		"CREATE TABLE numbered (id INTEGER PRIMARY KEY AUTOINCREMENT, x INTEGER, y AS (x + 1) STORED)",
		"CREATE INDEX sums ON people (age + id)",
	} {
		require.NoError(t, v.play(t, step{statement: statement}))
	}
	require.NoError(t, v.play(t, step{tables: []tableChanges{{"people", []change{
		{values(1), values(1, "Ann", 30)}, {values(2), values(2, "Bob", 40)},
	}}, {"pairs", []change{{values("x", 1.5), values("x", 1.5, nil)}}}}}))
	v.copy(t)
	return v
}

// copy replaces the second replica by a snapshot of the first.
func (v *victims) copy(t testing.TB) {
	var written bytes.Buffer
	s, err := v.apps[0].Capture(t.Context())
	require.NoError(t, err)
	require.NoError(t, s.Write(t.Context(), &written))
	require.NoError(t, v.apps[1].Restore(t.Context(), &written))
}

// play applies a transaction that has seen the newest versions, as a Byzantine node can write
// one. It checks that both replicas agree and are intact, and returns their verdict.
func (v *victims) play(t testing.TB, steps ...step) error {
	raw := transaction{schema: v.apps[0].mu.moment.schemaVersion, steps: steps}.encode()
	return v.playRaw(t, encodeCommand([][]byte{raw}))[0]
}

func (v *victims) playRaw(t testing.TB, command []byte) (verdicts []error) {
	v.lsn++
	for i, a := range v.apps {
		b := view.Batch{Entries: []consensus.Entry{{LSN: v.lsn}}}
		b.Commands = []view.Command{{Entry: &b.Entries[0], Payload: command}}
		results, err := a.Apply(t.Context(), b)
		require.NoError(t, err, "the application stops")
		if i > 0 {
			require.Equal(t, verdicts, results[0])
		}
		verdicts = results[0].([]error)
	}
	require.Equal(t, v.apps[0].mu.digest, v.apps[1].mu.digest)
	for _, a := range v.apps {
		for name, sum := range a.tables.sums {
			require.NoError(t, a.tables.count(a.tables.db.schema.tables[name]))
			require.True(t, sum.equal(a.tables.sums[name]), "the sum of %s is not that of its rows", name)
		}
	}
	return verdicts
}

func values(all ...any) (r row) {
	for _, v := range all {
		switch v := v.(type) {
		case nil:
			r = append(r, kindNull)
		case int:
			r = r.appendInteger(int64(v))
		case float64:
			r = binary.BigEndian.AppendUint64(append(r, kindNumber), math.Float64bits(v))
		case string:
			r = r.appendBytes(kindText, []byte(v))
		}
	}
	return r
}

// TestLiars plays transactions that no correct node writes. They may break the constraints of a
// table, but none of them stops a replica or makes replicas differ.
func TestLiars(t *testing.T) {
	rows := func(table string, changes ...change) step { return step{tables: []tableChanges{{table, changes}}} }
	v := newVictims(t)
	for _, lie := range []struct {
		what string
		step step
		code string // of the verdict; empty: applied
	}{
		{"a check is broken", rows("people", change{values(3), values(3, "Cy", -5)}), ""},
		{"no such row", rows("people", change{values(99), nil}), ""},
		{"a name is taken", rows("people", change{values(4), values(4, "Ann", 5)}), "23000"},
		{"two rows with a key", rows("people", change{values(4), values(4, "D", 5)}, change{values(4), values(4, "E", 5)}), "XX001"},
		{"two rows with an equal key", rows("pairs", change{values("y", 1.0), values("y", 1.0, 1)}, change{values("Y", 1.0), values("Y", 1.0, 1)}), "23000"},
		{"the key is another one", rows("people", change{values(4), values(5, "D", 5)}), "XX001"},
		{"a value that the column converts", rows("people", change{values(4), values(4, "D", "5")}), "XX001"},
		{"not a number", rows("people", change{values(4), values(4, "D", math.NaN())}), "XX001"},
		{"too few values", rows("people", change{values(4), values(4, "D")}), "XX001"},
		{"too many values", rows("people", change{values(4), values(4, "D", 5, 6)}), "XX001"},
		{"a text as rowid", rows("people", change{values("x"), values("x", "D", 5)}), "42804"},
		{"no key", rows("people", change{nil, values(4, "D", 5)}), "XX001"},
		{"no value in a primary key", rows("pairs", change{values(nil, 1.0), values(nil, 1.0, 1)}), "23000"},
		{"a broken row", rows("people", change{values(4), row{kindText, 200, 1}}), "XX001"},
		{"an unknown kind of value", rows("people", change{values(4), row{9}}), "XX001"},
		{"an unknown table", rows("nobody", change{values(4), values(4)}), "XX001"},
		{"the schema as a table", rows("sqlite_schema", change{values(1), nil}), "XX001"},
		{"a number without a table", rows(sequences, change{values("nobody"), values("nobody", 5)}), ""},
		{"a text as number", rows(sequences, change{values("numbered"), values("numbered", "x")}), ""},
		{"two numbers", rows(sequences, change{values("numbered"), values("numbered", 1)}, change{values("numbered"), values("numbered", 1)}), "XX001"},
		{"a number without a name", rows(sequences, change{values(nil), values(nil, 1)}), "XX001"},
		{"a row after that", rows("numbered", change{values(7), values(7, 1)}), ""},
		{"a statement that is none", step{statement: "CREATE"}, "42000"},
		{"a query", step{statement: "SELECT 1"}, "XX001"},
		{"a change", step{statement: "DELETE FROM people"}, "XX001"},
		{"a setting", step{statement: "PRAGMA writable_schema = ON"}, "XX001"},
		{"two statements", step{statement: "CREATE TABLE u (x); DROP TABLE people"}, "XX001"},
		{"an endless query", step{statement: "CREATE TABLE u AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n"}, "42501"},
		{"a temporary table", step{statement: "CREATE TEMP TABLE u (x)"}, "42501"},
		{"a virtual table", step{statement: "CREATE VIRTUAL TABLE u USING fts5 (x)"}, "42501"},
		{"a table of SQLite", step{statement: "DROP TABLE sqlite_sequence"}, "42000"},
		{"an index that takes memory", step{statement: "CREATE INDEX i ON people (max(zeroblob(1000000000), zeroblob(1000000000)))"}, "54000"},
		{"a random index", step{statement: "CREATE INDEX i ON people (random())"}, "42000"},
		{"a trigger that never ends", step{statement: "CREATE TRIGGER r AFTER INSERT ON people BEGIN INSERT INTO people SELECT * FROM people; END"}, ""},
		{"a row with a trigger", rows("people", change{values(8), values(8, "F", 5)}), ""},
		{"a view of itself", step{statement: "CREATE VIEW w AS SELECT * FROM w"}, ""},
		{"deep nesting", step{statement: "CREATE INDEX i ON people (" + strings.Repeat("(", 5000) + "1" + strings.Repeat(")", 5000) + ")"}, "42000"},
	} {
		verdict := v.play(t, lie.step)
		if lie.code == "" {
			require.NoError(t, verdict, lie.what)
			continue
		}
		var refused *Error
		require.ErrorAs(t, verdict, &refused, lie.what)
		require.Equal(t, lie.code, refused.Code, "%s: %s", lie.what, refused.Message)
	}
	v.copy(t) // what the liar has changed fits into a snapshot
	for _, command := range []string{"", "nonsense", "\x01\x01", "\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"} {
		v.playRaw(t, []byte(command))
	}
}

// TestDamagedTransactions plays transactions in which random bytes have changed.
// LEDGERD_TABLES_ROUNDS sets their number.
func TestDamagedTransactions(t *testing.T) {
	testenv.NotShort(t)
	var whole [][]byte
	for _, s := range []step{
		{statement: "CREATE TABLE u (x PRIMARY KEY, y UNIQUE)", tables: []tableChanges{{"u", []change{{values(1), values("a", 2.5)}}}}},
		{statement: "ALTER TABLE people ADD COLUMN z DEFAULT 5", tables: []tableChanges{{"people", []change{{values(1), nil}, {values(2), values(2, "B", 1, 1)}}}}},
		{statement: "DROP TABLE numbered", tables: []tableChanges{{sequences, []change{{values("x"), values("x", 1)}}}}},
		{tables: []tableChanges{{"pairs", []change{{values("X", 1.5), values("X", 1.5, nil)}}}, {"numbered", []change{{values(1), values(1, 1)}}}}},
		{tables: []tableChanges{{"people", []change{{values(2), values(2, "Eve", 1)}, {values(3), values(3, nil, nil)}}}}},
	} {
		whole = append(whole, transaction{steps: []step{s}}.encode()[len(version{})+1:])
	}
	rounds := 2000
	if n, err := strconv.Atoi(os.Getenv("LEDGERD_TABLES_ROUNDS")); err == nil {
		rounds = n
	}
	rng := rand.New(rand.NewPCG(1, uint64(rounds)))
	v := newVictims(t)
	for i := range rounds {
		steps := damage(rng, whole)
		schema := v.apps[0].mu.moment.schemaVersion
		v.playRaw(t, encodeCommand([][]byte{slices.Concat(schema[:], []byte{0}, steps)}))
		if i%500 == 499 {
			v.copy(t)
		}
		if i%100 == 99 { // otherwise all tables are removed after a while
			v = newVictims(t)
		}
	}
}

// damage returns one of several texts with a few changes.
func damage(rng *rand.Rand, texts [][]byte) []byte {
	b := slices.Clone(texts[rng.IntN(len(texts))])
	for range rng.IntN(4) {
		at := rng.IntN(len(b))
		switch rng.IntN(4) {
		case 0:
			b[at] ^= 1 << rng.IntN(8)
		case 1:
			b[at] = byte(rng.IntN(8))
		case 2:
			b = slices.Insert(b, at, byte(rng.IntN(256)))
		case 3:
			other := texts[rng.IntN(len(texts))]
			copy(b[at:], other[rng.IntN(len(other)):])
		}
	}
	return b
}
