package indexer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps/kit/access"
)

// A session is the connection of a fill, as the owner of its index (invariant 2).
type session struct {
	entry
	conn     *pgconn.PgConn
	client   *access.Client    // nil in an open network
	prepared map[string]string // the names of statements, by their texts
	inserts  map[*table]string // the results of statementFor
}

// setLimits keeps the owner's own limits. The wait for a lock ends first, because it is no fault of a trigger.
const setLimits = `SELECT pg_catalog.set_config(name, value, false) FROM (VALUES ('statement_timeout', '10s'), ('lock_timeout', '5s')) AS t(name, value)
WHERE EXISTS (SELECT FROM pg_catalog.pg_settings s WHERE s.name OPERATOR(pg_catalog.=) t.name AND setting OPERATOR(pg_catalog.=) '0' AND source OPERATOR(pg_catalog.!~) 'user')`

// A call is a statement with its arguments.
type call struct {
	sql  string
	args [][]byte
}

func callOf(sql string, args ...any) call {
	c := call{sql: sql}
	for _, arg := range args {
		c.args = append(c.args, fmt.Append([]byte{}, arg))
	}
	return c
}

// run sends calls at once. It returns the results of those that have succeeded.
func (s *session) run(ctx context.Context, calls ...call) (results []*pgconn.Result, err error) {
	var all pgconn.Batch
	for _, c := range calls {
		name, known := s.prepared[c.sql]
		if !known {
			name = fmt.Sprint("ledgerd", len(s.prepared))
			if _, err := s.conn.Prepare(ctx, name, c.sql, nil); err != nil {
				return nil, &blameless{err}
			}
			s.prepared[c.sql] = name
		}
		all.ExecPrepared(name, c.args, nil, nil)
	}
	results, err = s.conn.ExecBatch(ctx, &all).ReadAll()
	if results = slices.DeleteFunc(results, func(r *pgconn.Result) bool { return r.Err != nil }); err == nil && len(results) != len(calls) {
		err = fmt.Errorf("%d statements have %d results", len(calls), len(results))
	}
	return results, err
}

// field returns a column of a row, or "". A trigger can replace a prepared statement, so no result has a sure form.
func field(row [][]byte, column int) string {
	if column >= len(row) {
		return ""
	}
	return string(row[column])
}

// first is field for the first row of a result.
func first(r *pgconn.Result, column int) string {
	if len(r.Rows) == 0 {
		return ""
	}
	return field(r.Rows[0], column)
}

// A blameless error comes from no row.
type blameless struct{ error }

func (b *blameless) Unwrap() error { return b.error }

func (s *session) path(table string) string { return pgx.Identifier{s.Name, table}.Sanitize() }

// inspect returns whether the role owns the schema and some of its tables, and whether one of these has triggers or rules.
const inspect = `SELECT EXISTS (SELECT FROM pg_namespace WHERE oid = $1 AND nspname = $2 AND pg_get_userbyid(nspowner) = session_user),
	coalesce(bool_and(pg_get_userbyid(relowner) = session_user AND relkind IN ('r', 'p') AND relpersistence = 'p'), true), bool_or(relhastriggers OR relhasrules OR relrowsecurity OR relkind = 'p')
FROM pg_class WHERE relnamespace = $1 AND relname = ANY ($3::name[])`

var errForeign = refuse("42501", "a table of the index belongs to another role, whose triggers would run with the owner's rights; or it is no table, or is unlogged")

// begin begins a transaction with a safe search_path, after the check of invariant 2 for some tables and the index's own two.
// It reports whether rows must be inserted one by one.
func (s *session) begin(ctx context.Context, tables map[*table]bool) (ordered bool, err error) {
	names := []string{"_definition", "_cursors"}
	for t := range tables {
		names = append(names, `"`+strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(t.Name)+`"`)
	}
	results, err := s.run(ctx, callOf("BEGIN READ WRITE"), callOf("SET LOCAL search_path = pg_catalog, pg_temp"), callOf(inspect, s.Schema, s.Name, "{"+strings.Join(names, ",")+"}"))
	if err != nil {
		return false, err
	} else if first(results[2], 0) != "t" {
		return false, errors.New("the schema has been dropped or renamed, or has another owner") // the next review replaces the fill
	} else if first(results[2], 1) != "t" {
		return false, errForeign
	}
	return first(results[2], 2) == "t", nil
}

// statementFor returns the statement that takes the values of a table's row.
func (s *session) statementFor(t *table) string {
	if s.inserts[t] == "" {
		columns := t.columns()
		places := make([]string, len(columns))
		for i := range places {
			places[i] = fmt.Sprint("$", i+1)
		}
		sql := fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s)", s.path(t.Name), namesOf(columns), strings.Join(places, ", "))
		if t == accepted {
			sql = "DELETE FROM " + s.path(t.Name) + " WHERE block_number OPERATOR(pg_catalog.=) $1 AND log_index OPERATOR(pg_catalog.=) $2"
		} else if t == rejects || t == children { // another cursor, or the factory, may repeat them
			sql += " ON CONFLICT DO NOTHING"
		}
		s.inserts[t] = sql
	}
	return s.inserts[t]
}

// deferParts moves the messages and keys of triggers into the outbox. An atomic commit would bound their number.
var deferParts = call{sql: "SELECT atomic.defer()"}

// insert inserts rows in their order, and calls deferParts after each so many. It reports whether the outbox has got
// rows. After an error, culprit is the row that has caused it, if that is known.
func (s *session) insert(ctx context.Context, rows []row, each int, last bool) (deferred bool, culprit *row, err error) {
	var calls []call
	var causes []*row
	for i := range rows {
		calls, causes = append(calls, call{s.statementFor(rows[i].table), rows[i].values}), append(causes, &rows[i])
		if each == 1 {
			calls, causes = append(calls, deferParts), append(causes, &rows[i])
		} else if (i+1)%each == 0 {
			calls, causes = append(calls, deferParts), append(causes, nil)
		}
	}
	if last { // COMMIT would fire the deferred triggers without a statement_timeout
		calls = append(calls, call{sql: "SET CONSTRAINTS ALL IMMEDIATE"})
	}
	calls = append(calls, deferParts)
	results, err := s.run(ctx, calls...)
	if _, early := errors.AsType[*blameless](err); err != nil && !early && len(results) < len(causes) && !s.conn.IsClosed() {
		culprit = causes[len(results)]
	}
	return slices.ContainsFunc(results, func(r *pgconn.Result) bool { return first(r, 0) == "t" }), culprit, err
}

// copy sends the rows of the events, blocks and transactions with COPY, and returns the others.
func (s *session) copy(ctx context.Context, rows []row) (others []row, err error) {
	texts := make(map[*table][]byte)
	for _, r := range rows {
		if r.table == rejects || r.table == children || r.table == accepted {
			others = append(others, r)
			continue
		}
		text := texts[r.table]
		for _, v := range r.values {
			text = append(appendCopyText(text, v), '\t')
		}
		text[len(text)-1], texts[r.table] = '\n', text
	}
	for t, text := range texts {
		if _, err := s.conn.CopyFrom(ctx, bytes.NewReader(text), fmt.Sprintf("COPY %s (%s) FROM STDIN", s.path(t.Name), namesOf(t.columns()))); err != nil {
			return nil, err
		}
	}
	return others, nil
}

var copyEscapes = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`, "\t", `\t`)

func appendCopyText(out, value []byte) []byte {
	if value == nil {
		return append(out, `\N`...)
	} else if bytes.ContainsAny(value, "\\\n\r\t") {
		return append(out, copyEscapes.Replace(string(value))...)
	}
	return append(out, value...)
}
