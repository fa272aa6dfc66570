package sql

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/consensus"
)

// A schema is what this package needs to know about the tables of a database. It never changes.
type schema struct {
	tables  map[string]*table
	objects []object // by their order in the database
	digest  consensus.Digest
	bytes   int64
}

// An object is a row of sqlite_schema that somebody has written a statement for.
type object struct{ Kind, Name, Table, SQL string }

// A table has the statements that read and write one of its rows.
type table struct {
	name    string
	sql     string // that created it
	indexes int64  // including the constraints' indexes
	serial  bool   // has AUTOINCREMENT, and so a row in sqlite_sequence

	root       int64 // page of the database, from 1
	indexRoots []int64

	hasRowID bool
	key      []int // positions of the primary key's columns; nil if it has a rowid
	width    int   // number of values in a key
	find     string
	scan     string
	remove   string
	insert   string
}

// sequences is the table in which SQLite keeps the last numbers of AUTOINCREMENT. There is one row
// for each table, and its key is the table's name.
const sequences = "sqlite_sequence"

// numberKey returns the key of a table in sequences.
func numberKey(table string) string { return string(row(nil).appendBytes(kindText, []byte(table))) }

// readSchema reads the schema of the main database.
func readSchema(conn *sqlite3.Conn) (*schema, error) {
	s := &schema{tables: make(map[string]*table)}
	indexes := make(map[string][]int64) // their root pages, by table
	hash := sha256.New()
	err := query(conn, "SELECT type, name, tbl_name, sql, rootpage FROM main.sqlite_schema ORDER BY rowid", func(q *sqlite3.Stmt) error {
		o := object{q.ColumnText(0), q.ColumnText(1), q.ColumnText(2), q.ColumnText(3)}
		switch {
		case o.Kind == "index":
			indexes[o.Table] = append(indexes[o.Table], q.ColumnInt64(4))
		case o.Kind == "table":
			s.tables[o.Name] = &table{name: o.Name, sql: o.SQL, root: q.ColumnInt64(4)}
		}
		if o.SQL != "" && o.Name != sequences { // SQLite makes the others by itself
			s.objects = append(s.objects, o)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	sorted := slices.SortedFunc(slices.Values(s.objects), func(a, b object) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Kind, b.Kind)) // a trigger may have a table's name
	})
	for _, o := range sorted {
		for _, field := range []string{o.Kind, o.Name, o.Table, o.SQL} {
			s.bytes += int64(len(field))
			hash.Write(appendBytes(nil, field))
		}
	}
	hash.Sum(s.digest[:0])
	for name, t := range s.tables {
		t.indexes, t.indexRoots = int64(len(indexes[name])), indexes[name]
		if err := t.describe(conn); err != nil {
			return nil, fmt.Errorf("table %s: %w", name, err)
		}
	}
	return s, nil
}

// describe reads the columns of the table.
func (t *table) describe(conn *sqlite3.Conn) error {
	t.hasRowID = true
	if t.name == sequences {
		t.prepare([]string{"name"}, []string{"name", "seq"})
		return nil
	}
	var columns, key []string // key: by the position in the primary key
	taken := make(map[string]bool)
	var primary []int
	err := query(conn, "PRAGMA main.table_xinfo("+sqlite3.QuoteIdentifier(t.name)+")", func(q *sqlite3.Stmt) error {
		name := q.ColumnText(1)
		taken[strings.ToLower(name)] = true
		if at := q.ColumnInt(5); at > 0 {
			for len(key) < at {
				key, primary = append(key, ""), append(primary, 0)
			}
			key[at-1], primary[at-1] = sqlite3.QuoteIdentifier(name), q.ColumnInt(0)
		}
		if q.ColumnInt(6) == 0 { // neither hidden nor generated
			columns = append(columns, sqlite3.QuoteIdentifier(name))
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = query(conn, "SELECT wr FROM pragma_table_list("+sqlite3.Quote(t.name)+") WHERE schema = 'main'", func(q *sqlite3.Stmt) error {
		t.hasRowID = q.ColumnInt(0) == 0
		return nil
	})
	if err != nil {
		return err
	}
	if !t.hasRowID {
		t.key = primary
		t.prepare(key, columns)
		return nil
	}
	if len(key) == 1 {
		_, _, _, _, t.serial, err = conn.TableColumnMetadata("main", t.name, unquote(key[0]))
		if err != nil {
			return err
		}
	}
	for _, alias := range []string{"rowid", "_rowid_", "oid"} {
		if !taken[alias] {
			t.prepare([]string{alias}, columns)
			return nil
		}
	}
	return fmt.Errorf("%w: its columns hide the rowid", errUnsupported)
}

func unquote(name string) string { return strings.ReplaceAll(name[1:len(name)-1], `""`, `"`) }

// prepare makes the statements for a key and the columns.
func (t *table) prepare(key, columns []string) {
	name := "main." + sqlite3.QuoteIdentifier(t.name)
	t.width = len(key)
	where := strings.Join(key, " = ? AND ") + " = ?"
	all := strings.Join(append(slices.Clone(key), columns...), ", ")
	t.find = "SELECT " + all + " FROM " + name + " WHERE " + where
	t.scan = "SELECT " + all + " FROM " + name
	t.remove = "DELETE FROM " + name + " WHERE " + where
	if t.insertsKey() {
		columns = append(slices.Clone(key), columns...)
	}
	t.insert = "INSERT OR ABORT INTO " + name + " (" + strings.Join(columns, ", ") + ") VALUES (?" + strings.Repeat(", ?", len(columns)-1) + ")"
}

// insertsKey reports whether the key is not among the columns.
func (t *table) insertsKey() bool { return t.hasRowID && t.name != sequences }

// query calls each for every row of a result.
func query(conn *sqlite3.Conn, sql string, each func(*sqlite3.Stmt) error) error {
	q, _, err := conn.Prepare(sql)
	if err != nil {
		return err
	}
	defer q.Close()
	for q.Step() {
		if err := each(q); err != nil {
			return err
		}
	}
	return q.Err()
}
