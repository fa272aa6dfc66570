package postgres

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/dialect"
	"ledgerd/consensus"
)

// schemaAge is the time after which the tables' description is read again, because another client
// may have changed them. The translator needs it for the types of columns.
const schemaAge = time.Second

// ownTables describes the network's own tables. All sessions share it.
type ownTables struct {
	mu   sync.Mutex
	read time.Time
	lsn  consensus.LSN
	all  []relation
}

// ownRelations describes the network's own tables. After a change of the schema, the description is
// that of the session's transaction.
func (c *session) ownRelations() ([]relation, error) {
	if !c.changes {
		return nil, nil
	}
	if c.defines && c.begun {
		return describeTables(c.db.SQLite())
	}
	o := &c.server.own
	o.mu.Lock()
	defer o.mu.Unlock()
	if !c.begun && time.Since(o.read) > schemaAge && o.lsn != c.db.LSN() {
		if err := c.db.Begin(c.ctx, true); err != nil {
			return nil, err
		}
		defer c.db.Rollback()
		all, err := describeTables(c.db.SQLite())
		if err != nil {
			return nil, err
		}
		o.all, o.lsn, o.read = all, c.db.LSN(), time.Now()
	}
	return o.all, nil
}

// forget makes the next statement read the description again.
func (o *ownTables) forget() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.read, o.lsn = time.Time{}, 0
}

// describeTables reads the schema of SQLite's main database.
func describeTables(db *sqlite3.Conn) (all []relation, err error) {
	err = eachRow(db, "SELECT name, type, sql FROM main.sqlite_schema WHERE type IN ('table', 'view') AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' ORDER BY name", func(q *sqlite3.Stmt) error {
		r := relation{schema: publicSchema, name: q.ColumnText(0), kind: q.ColumnText(1)[:1], definition: q.ColumnText(2)}
		if r.kind == "t" {
			r.kind = "r"
		}
		r.oid = stableOID(r.schema, r.name)
		all = append(all, r)
		return nil
	})
	for i := range all {
		if err != nil {
			break
		}
		if err = all[i].describe(db); all[i].kind == "v" && errors.Is(err, sqlite3.ERROR) {
			err = nil // a table of the view was removed
		}
	}
	return all, err
}

func (r *relation) describe(db *sqlite3.Conn) error {
	var key []int // by the position in the primary key
	err := eachRow(db, "PRAGMA main.table_xinfo("+sqlite3.QuoteIdentifier(r.name)+")", func(q *sqlite3.Stmt) error {
		a := dialect.Attribute{Name: q.ColumnText(1), OID: dialect.DeclaredType(q.ColumnText(2)), NotNull: q.ColumnBool(3), Fallback: q.ColumnText(4)}
		if r.kind == "v" {
			a.OID, a.Computed = cmp.Or(dialect.ViewType(r.definition, a.Name), a.OID), true
		}
		a.Modifier = modifierOf(a.OID, q.ColumnText(2))
		at := q.ColumnInt(5)
		a.NotNull = a.NotNull || at > 0
		_, _, _, _, serial, err := db.TableColumnMetadata("main", r.name, a.Name)
		if err == nil && serial {
			a.Serial = "nextval('" + r.name + "_" + a.Name + "_seq'::regclass)"
		}
		r.columns = append(r.columns, a)
		if at > 0 {
			key = append(key, make([]int, max(0, at-len(key)))...)
			key[at-1] = len(r.columns)
		}
		return nil
	})
	if err != nil || r.kind == "v" {
		return errors.Join(err, r.readTriggers(db))
	}
	if len(key) > 0 {
		r.indexes = append(r.indexes, index{oid: stableOID("index", r.name, "pkey"), name: r.name + "_pkey", columns: key, unique: true, primary: true})
	}
	if err := r.readIndexes(db); err != nil {
		return err
	}
	return errors.Join(r.readForeignKeys(db), r.readTriggers(db))
}

// readTriggers reads the triggers by their names, in the order in which PostgreSQL calls them.
func (r *relation) readTriggers(db *sqlite3.Conn) error {
	return eachRow(db, "SELECT name, sql FROM main.sqlite_schema WHERE type = 'trigger' AND tbl_name = "+dialect.QuoteText(r.name)+" ORDER BY name", func(q *sqlite3.Stmt) error {
		stored := q.ColumnText(0)
		name, _, _ := strings.Cut(stored, " on ")
		r.triggers = append(r.triggers, trigger{oid: stableOID("trigger", stored), name: name, stored: stored, sql: q.ColumnText(1)})
		return nil
	})
}

// triggerName returns the name in SQLite of a trigger. Its table may have had another name before.
func (c *session) triggerName(name, table string) string {
	for _, r := range c.own {
		for _, t := range r.triggers {
			if r.name == table && t.name == name {
				return t.stored
			}
		}
	}
	return dialect.TriggerName(name, table)
}

func (r *relation) readIndexes(db *sqlite3.Conn) error {
	return eachRow(db, "PRAGMA main.index_list("+sqlite3.QuoteIdentifier(r.name)+")", func(q *sqlite3.Stmt) error {
		if q.ColumnText(3) == "pk" {
			return nil
		}
		x := index{name: q.ColumnText(1), unique: q.ColumnBool(2)}
		err := eachRow(db, "PRAGMA main.index_xinfo("+sqlite3.QuoteIdentifier(x.name)+")", func(q *sqlite3.Stmt) error {
			if at := q.ColumnInt(1); at >= 0 && q.ColumnBool(5) { // neither an expression nor the rowid
				x.columns, x.descending = append(x.columns, at+1), append(x.descending, q.ColumnBool(3))
			}
			return nil
		})
		if q.ColumnText(3) == "u" { // a constraint
			x.name = r.constraintName(x.columns, "key")
		}
		x.oid = stableOID("index", x.name)
		x.primary = x.name == r.name+"_pkey"
		r.indexes = append(r.indexes, x)
		return err
	})
}

// constraintName returns the name that PostgreSQL gives a constraint without one.
func (r *relation) constraintName(columns []int, kind string) string {
	return r.name + "_" + strings.ReplaceAll(r.columnList(columns), ", ", "_") + "_" + kind
}

func (r *relation) readForeignKeys(db *sqlite3.Conn) error {
	err := eachRow(db, "PRAGMA main.foreign_key_list("+sqlite3.QuoteIdentifier(r.name)+")", func(q *sqlite3.Stmt) error {
		id := q.ColumnInt(0) // the last key has the number 0
		if id >= len(r.foreign) {
			r.foreign = append(r.foreign, foreignKey{table: q.ColumnText(2), updated: actions[q.ColumnText(5)], deleted: actions[q.ColumnText(6)]})
		}
		k := &r.foreign[id]
		k.columns = append(k.columns, 1+slices.IndexFunc(r.columns, func(a dialect.Attribute) bool { return strings.EqualFold(a.Name, q.ColumnText(3)) }))
		if target := q.ColumnText(4); target != "" {
			k.targets = append(k.targets, target)
		}
		return nil
	})
	if err != nil || r.foreign == nil {
		return err
	}
	slices.Reverse(r.foreign)
	err = eachRow(db, "SELECT sql FROM main.sqlite_schema WHERE type = 'table' AND name = "+dialect.QuoteText(r.name), func(q *sqlite3.Stmt) error {
		for i, d := range dialect.ForeignKeys(q.ColumnText(0)) {
			k := &r.foreign[i]
			k.name, k.deferrable, k.deferred = d.Name, d.Deferrable, d.Deferred
		}
		return nil
	})
	for i := range r.foreign {
		k := &r.foreign[i]
		if k.name == "" {
			k.name = r.constraintName(k.columns, "fkey")
		}
		k.oid = stableOID("constraint", r.name, k.name)
	}
	return err
}

// modifierOf returns PostgreSQL's number for the modifier of a declared type, -1 if it has none.
func modifierOf(oid uint32, declared string) int {
	_, modifier, _ := strings.Cut(strings.TrimSuffix(declared, ")"), "(")
	first, second, _ := strings.Cut(modifier, ",")
	length, err := strconv.Atoi(first)
	if err != nil {
		return -1
	}
	if oid == pgtype.NumericOID {
		scale, _ := strconv.Atoi(second)
		return length<<16 | scale + 4
	}
	return length + 4
}

func eachRow(db *sqlite3.Conn, sql string, f func(*sqlite3.Stmt) error) error {
	q, _, err := db.Prepare(sql)
	if err != nil {
		return err
	}
	defer q.Close()
	for q.Step() {
		if err := f(q); err != nil {
			return err
		}
	}
	return q.Err()
}

// definition performs a statement that changes the schema.
func (c *session) definition(p *portal) error {
	if err := c.readTables(); err != nil {
		return err
	}
	t := dialect.Translator{Tokens: p.statement.tokens, Lookup: c.columnsOf, Columns: make(map[string]uint32), Trigger: c.triggerName}
	statements, err := t.Define()
	if err == nil && t.Peek().Kind != dialect.End {
		err = t.Unexpected()
	}
	if err != nil {
		return err
	}
	c.defines = true
	return c.guarded(func(ctx context.Context) error {
		if err := c.begin(ctx); err != nil {
			return err
		}
		c.executed = true
		if err := errors.Join(c.settle(p), c.addShapes(t.Shapes)); err != nil {
			return err
		}
		for _, a := range t.Added {
			more, err := rebuild(a, c.db.SQLite())
			if err != nil {
				return err
			}
			statements = append(statements, more...)
		}
		for _, sql := range statements {
			stmt, _, err := c.db.Prepare(sql)
			if err != nil {
				return err
			}
			if err := stmt.Exec(); err != nil {
				return err
			}
			if err := stmt.Close(); err != nil {
				return err
			}
		}
		tag := definitionTag(p.statement)
		if t.Filled != "" {
			err := eachRow(c.db.SQLite(), "SELECT count(*) FROM "+t.Filled, func(q *sqlite3.Stmt) error { tag = "SELECT " + q.ColumnText(0); return nil })
			if err != nil {
				return err
			}
		}
		return c.finish(ctx, tag)
	})
}

// definitionTag returns the tag of a statement such as "CREATE TABLE".
func definitionTag(s *statement) string {
	if s.verb == "TRUNCATE" {
		return "TRUNCATE TABLE"
	}
	kind := slices.IndexFunc(s.tokens, func(t dialect.Token) bool { return t.Is("table") || t.Is("index") || t.Is("view") || t.Is("trigger") })
	return s.verb + " " + strings.ToUpper(s.tokens[max(kind, 0)].Text)
}

// rebuild returns the statements that make an empty table again, with another constraint.
// Migrations add foreign keys so, right after they have made the table.
func rebuild(a dialect.AddedConstraint, db *sqlite3.Conn) (all []string, err error) {
	name, draft := dialect.QuoteName(a.Table), dialect.QuoteName(a.Table+" (new)")
	err = eachRow(db, "SELECT 1 FROM main."+name+" LIMIT 1", func(*sqlite3.Stmt) error {
		return dialect.Unsupported("new constraints of tables that have rows")
	})
	var indexes []string
	read := func(q *sqlite3.Stmt) error {
		sql := q.ColumnText(1)
		if q.ColumnText(0) != "table" {
			indexes = append(indexes, sql)
			return nil
		}
		at := strings.Index(sql, "(")
		if rest, ok := strings.CutPrefix(sql, "CREATE TABLE "+name); ok {
			at = len(sql) - len(rest)
		}
		body := strings.TrimSuffix(strings.TrimSpace(sql[at:]), ")")
		all = append(all, "CREATE TABLE "+draft+" "+body+", "+a.Constraint+")")
		return nil
	}
	if err == nil {
		err = eachRow(db, "SELECT type, sql FROM main.sqlite_schema WHERE tbl_name = "+dialect.QuoteText(a.Table)+" AND sql IS NOT NULL ORDER BY type DESC", read)
	}
	return append(append(all, "DROP TABLE main."+name, "ALTER TABLE "+draft+" RENAME TO "+name), indexes...), err
}
