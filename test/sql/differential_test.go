package sql

import (
	"bytes"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/functions"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// TestSameAsPostgreSQL sends the same queries to the database ledger and to a PostgreSQL with a copy
// of its rows. Each answer must be PostgreSQL's, with the same names, types, values or SQLSTATE, or
// else a refusal. The queries come from the table of package functions.
//
// LEDGERD_SQL_SEED chooses the random queries.
func TestSameAsPostgreSQL(t *testing.T) {
	testenv.NotShort(t)
	p := startPair(t)
	count := testenv.Size(0, 500, testenv.Full(10_000, 100_000))
	g := newGenerator(rand.New(rand.NewPCG(testenv.Number[uint64](t, "LEDGERD_SQL_SEED", 1), 0)))

	p.run(t, "each entry is answered", func(t *testing.T) {
		for _, f := range functions.All() {
			answered := false
			for try := 0; try < 200 && !answered; try++ {
				answered = g.try(t, p, g.call(f, true))
			}
			if !answered {
				t.Errorf("no call of %s was answered", f)
			}
		}
		for _, pattern := range functions.Patterns {
			require.True(t, p.compare(t, g.overRows("to_char(v.timestamp, '"+pattern[0]+" FM"+pattern[0]+"')")), pattern[0])
		}
		for field := range functions.Fields {
			require.True(t, p.compare(t, g.overRows("extract("+field+" FROM v.timestamptz), date_part('"+field+"', v.timestamp)")), field)
		}
	})
	p.run(t, "overloads", func(t *testing.T) {
		for q := range overloads(testenv.Size(0, 60, 1)) {
			p.compare(t, q)
		}
	})
	p.run(t, "expressions", func(t *testing.T) {
		for range count * 2 / 3 {
			g.try(t, p, g.expression())
		}
	})
	p.run(t, "queries", func(t *testing.T) {
		for range count - count*2/3 {
			p.compare(t, g.query())
		}
	})
	p.run(t, "parameters", func(t *testing.T) {
		for _, name := range g.types {
			for _, text := range samples[name] {
				p.compareParameter(t, functions.TypeNamed(name), text)
			}
		}
	})
}

// A pair is a node and a PostgreSQL with the same rows.
type pair struct {
	ledger, postgres *pgx.Conn
	tally
}

type tally struct{ answered, failed, refused, refusedWrong, otherError, differ int }

// A request is a query, with the rules for comparing the answers.
type request struct {
	sql     string
	ordered bool // the order of the rows is defined
	any     bool // the query may choose among equal values, such as 1.0 and 1.00
	shape   bool // the values describe the server, so only names and types are compared
	binary  bool // the result has the binary format

	parameter []byte // $1, unless it is nil
	oid       uint32
	format    int16
}

func startPair(t *testing.T) *pair {
	n := startBusyNode(t)
	large, _ := new(big.Int).SetString("1234567890123456789012", 10)
	n.send(t, 5, &n.accounts[6], large, []byte{0xff})
	n.send(t, 6, &n.accounts[6], nil, bytes.Repeat([]byte{0, 0xab}, 40))
	server := postgres.StartServer(t, "fsync=off", "jit=off", "log_min_messages=fatal")
	p := &pair{ledger: n.connect(t), postgres: postgres.Connect(t, postgres.URL(server.Address, "postgres"))}
	for table := range chainColumns {
		schema, name, _ := strings.Cut(table, ".")
		columns := postgres.Value[string](t, p.ledger, `SELECT string_agg(quote_ident(column_name) || ' ' || data_type, ', ' ORDER BY ordinal_position)
			FROM information_schema.columns WHERE table_schema = $1 AND table_name = $2`, schema, name)
		postgres.Exec(t, p.postgres, "CREATE SCHEMA IF NOT EXISTS "+schema, "CREATE TABLE "+table+" ("+columns+")")
		var rows bytes.Buffer
		_, err := p.ledger.PgConn().CopyTo(t.Context(), &rows, "COPY "+table+" TO STDOUT")
		require.NoError(t, err)
		copied, err := p.postgres.PgConn().CopyFrom(t.Context(), &rows, "COPY "+table+" FROM STDIN")
		require.NoError(t, err)
		require.Greater(t, copied.RowsAffected(), int64(3), table)
	}
	postgres.Exec(t, p.postgres, "ANALYZE", "CREATE ROLE tester", "CREATE DATABASE ledger")
	return p
}

// run runs a part of the test, and reports its shares. Refusing everything must not pass.
func (p *pair) run(t *testing.T, name string, part func(t *testing.T)) {
	t.Run(name, func(t *testing.T) {
		p.tally = tally{}
		part(t)
		valid, invalid := p.answered+p.refused, p.failed+p.otherError+p.refusedWrong
		t.Logf("%d queries, %d differ. PostgreSQL answers %d: %d (%.1f%%) have its answer, %d are refused. It rejects %d: %d have its error, %d another one, %d are refused.",
			valid+invalid+p.differ, p.differ, valid, p.answered, 100*float64(p.answered)/float64(valid), p.refused, invalid, p.failed, p.otherError, p.refusedWrong)
		require.GreaterOrEqual(t, p.answered, 2*p.refused)
		require.LessOrEqual(t, p.otherError, 1+invalid/500)
	})
}

// compare reports whether both sides have answered a request in the same way, without an error.
func (p *pair) compare(t *testing.T, r request) bool {
	t.Helper()
	got, gotErr := r.send(t, p.ledger)
	want, wantErr := r.send(t, p.postgres)
	switch {
	case gotErr.Code == dialect.NotSupported && wantErr.Code == "":
		p.refused++
		require.NotEmpty(t, gotErr.Hint, r.sql)
	case gotErr.Code == dialect.NotSupported:
		p.refusedWrong++
	case gotErr.Code != "" && wantErr.Code != "" && gotErr.Code != wantErr.Code:
		p.otherError++ // right only if the query has two mistakes, which is rare
		t.Logf("%s\nledger:     %s\nPostgreSQL: %s", r.sql, gotErr.Message, wantErr.Message)
	case gotErr.Code != wantErr.Code || !slices.Equal(got, want):
		for len(got) > 1 && len(want) > 1 && got[0] == want[0] {
			got, want = got[1:], want[1:]
		}
		t.Errorf("%s %q\nledger:     %.300q %s %s\nPostgreSQL: %.300q %s %s", r.sql, r.parameter,
			got[:min(len(got), 2)], gotErr.Code, gotErr.Message, want[:min(len(want), 2)], wantErr.Code, wantErr.Message)
		if p.differ++; p.differ == 40 {
			t.FailNow()
		}
	case gotErr.Code != "":
		p.failed++
	default:
		p.answered++
		return true
	}
	return false
}

// compareParameter sends a value in both formats, with and without its type.
func (p *pair) compareParameter(t *testing.T, typ *functions.Type, text string) {
	sql := "SELECT $1::" + typeName(typ)
	p.compare(t, request{sql: sql, parameter: []byte(text), binary: true})
	encoded := p.postgres.PgConn().ExecParams(t.Context(), sql, [][]byte{[]byte(text)}, nil, nil, []int16{pgtype.BinaryFormatCode}).Read()
	if encoded.Err == nil {
		p.compare(t, request{sql: "SELECT $1", parameter: encoded.Rows[0][0], oid: typ.OID, format: pgtype.BinaryFormatCode})
	}
}

// send returns a line with the names and types of the result, and one for each row.
func (r request) send(t *testing.T, c *pgx.Conn) (lines []string, refusal pgconn.PgError) {
	var values [][]byte
	var oids []uint32
	var formats, results []int16
	if r.parameter != nil {
		values, oids, formats = [][]byte{r.parameter}, []uint32{r.oid}, []int16{r.format}
	}
	if r.binary {
		results = []int16{pgtype.BinaryFormatCode}
	}
	reader := c.PgConn().ExecParams(t.Context(), r.sql, values, oids, formats, results)
	head := ""
	for _, f := range reader.FieldDescriptions() {
		head += fmt.Sprintf("%s:%d ", f.Name, f.DataTypeOID)
	}
	for reader.NextRow() {
		var line strings.Builder
		for i, v := range reader.Values() {
			line.WriteString(r.shown(t, c.TypeMap(), reader.FieldDescriptions()[i].DataTypeOID, v) + "|")
		}
		lines = append(lines, line.String())
	}
	_, err := reader.Close()
	if failed := new(pgconn.PgError); errors.As(err, &failed) {
		return nil, *failed
	}
	require.NoError(t, err, r.sql)
	if r.shape {
		lines = nil
	} else if !r.ordered {
		slices.Sort(lines)
	}
	return append([]string{head}, lines...), refusal
}

// zeroWithScale is a number whose scale package pgtype does not always decode.
var zeroWithScale = regexp.MustCompile(`\b0\.0+\b`)

func (r request) shown(t *testing.T, types *pgtype.Map, oid uint32, v []byte) string {
	switch text := string(v); {
	case v == nil:
		return "∅"
	case r.binary && (oid == pgtype.NumericOID || oid == pgtype.NumericArrayOID): // may have more groups of zeros
		typ, _ := types.TypeForOID(oid)
		decoded, err := typ.Codec.DecodeValue(types, oid, pgtype.BinaryFormatCode, v)
		require.NoError(t, err)
		encoded, err := types.Encode(oid, pgtype.TextFormatCode, decoded, nil)
		require.NoError(t, err)
		return zeroWithScale.ReplaceAllString(string(encoded), "0")
	case r.any && oid == pgtype.NumericOID && strings.Contains(text, "."):
		return strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
	case r.any && oid == pgtype.Float8OID && text == "-0":
		return "0"
	case r.any && oid == pgtype.IntervalOID:
		var i pgtype.Interval
		require.NoError(t, i.Scan(text))
		return fmt.Sprint(int64(30*i.Months+i.Days)*86_400e6 + i.Microseconds)
	default:
		return text
	}
}
