package server

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/functions"
)

// PostgreSQL describes itself in the tables of two schemas, which psql, Grafana and drivers read.
// Here they are virtual tables, too. A column that is not filled in is NULL. Tables for features
// that this server does not have are empty.

// A relation is a table as the catalogue describes it.
type relation struct {
	*dialect.Table
	oid           uint32
	ofApplication bool
}

// stableOID returns the same OID for the same name on every node. Those below 16384 belong to
// PostgreSQL itself.
func stableOID(parts ...string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(strings.Join(parts, ".")))
	return h.Sum32()>>1 | 1<<20
}

const (
	databaseOID   = 16384
	ownerOID      = 10
	catalogueOID  = 11
	publicOID     = 2200
	publicSchema  = "public"
	catalogSchema = "pg_catalog"
)

func schemaOID(name string) uint32 {
	switch name {
	case publicSchema:
		return publicOID
	case catalogSchema:
		return catalogueOID
	}
	return stableOID("schema", name)
}

// relations returns all tables that a client can read.
func (c *session) relations() []relation {
	c.readTables()
	return c.known
}

// A catalogueKey changes when a name may mean another table.
type catalogueKey struct {
	version uint64 // of package chain's tables
	path    string // search_path
	events  bool   // the client may see the names of contracts
}

// readTables brings c.known and c.named up to date.
func (c *session) readTables() catalogueKey {
	tables, version := c.server.opts.Chain.Tables()
	key := catalogueKey{version, c.settings["search_path"], chain.MayRead(c.ctx, "events") == nil}
	if key == c.catalogue {
		return key
	}
	if version != c.catalogue.version || key.events != c.catalogue.events {
		c.known = slices.DeleteFunc(describeTables(tables), func(r relation) bool { return r.Schema == "events" && !key.events })
	}
	c.catalogue, c.named = key, make(map[string]relation)
	for _, r := range c.known {
		c.named[r.Schema+"."+r.Name] = r
	}
	for _, schema := range slices.Backward(c.path(true)) {
		for _, r := range c.known {
			if r.Schema == schema {
				c.named[r.Name] = r
			}
		}
	}
	return key
}

// describeTables returns the tables of the catalogue and of package chain.
func describeTables(tables []chain.Table) (all []relation) {
	for _, t := range catalogueTables() {
		schema, name, _ := strings.Cut(t.name, ".")
		r := relation{Table: &dialect.Table{Schema: schema, Name: name, Partial: true}, oid: stableOID(schema, name)}
		for column := range strings.SplitSeq(t.columns, ", ") {
			name, kind, _ := strings.Cut(column, " ")
			r.Columns = append(r.Columns, dialect.Column{Name: name, Type: functions.TypeNamed(strings.ToLower(kind))})
		}
		all = append(all, r)
	}
	for _, t := range tables {
		r := relation{&dialect.Table{Schema: t.Schema, Name: t.Name}, stableOID(t.Schema, t.Name), t.OfApplication}
		for _, c := range t.Columns {
			r.Columns = append(r.Columns, dialect.Column{Name: c.Name, Type: c.Type(), NotNull: c.Key, Hex: c.Hex()})
		}
		all = append(all, r)
	}
	return all
}

// defaultPath returns the search_path of a new session, which has all schemas of package chain.
func (c *session) defaultPath() string {
	schemas := []string{`"$user"`, publicSchema, "chain", "log", "events"}
	tables, _ := c.server.opts.Chain.Tables()
	for _, t := range tables {
		if !slices.Contains(schemas, t.Schema) {
			schemas = append(schemas, t.Schema)
		}
	}
	return strings.Join(schemas, ", ")
}

// path returns the schemas of search_path that exist. implicit adds pg_catalog, as PostgreSQL does.
func (c *session) path(implicit bool) (schemas []string) {
	wanted, _ := parsePath(c.settings["search_path"]) // checked by configure
	if implicit && !slices.Contains(wanted, catalogSchema) {
		schemas = []string{catalogSchema}
	}
	for _, schema := range wanted {
		if schema == "$user" {
			schema = c.role.name
		}
		exists := schema == publicSchema || slices.ContainsFunc(c.relations(), func(r relation) bool { return r.Schema == schema })
		if exists && !slices.Contains(schemas, schema) {
			schemas = append(schemas, schema)
		}
	}
	return schemas
}

// A record is a row of the catalogue, by the names of the columns.
type record map[string]any

// A catalogueTable lists a part of the catalogue. columns has "name TYPE", separated by commas.
type catalogueTable struct {
	name, columns string
	rows          func(c *session) []record
}

func (c *session) registerCatalogue(db *sqlite3.Conn) error {
	for _, schema := range []string{catalogSchema, "information_schema"} {
		if err := db.Exec("ATTACH ':memory:' AS " + schema); err != nil {
			return err
		}
	}
	for _, t := range catalogueTables() {
		names := strings.Split(t.columns, ", ")
		for i := range names {
			names[i], _, _ = strings.Cut(names[i], " ")
		}
		connect := func(db *sqlite3.Conn, _, _, _ string, _ ...string) (*listedTable, error) {
			return &listedTable{names, func() []record {
				if t.rows == nil {
					return nil
				}
				return t.rows(c)
			}}, db.DeclareVTab("CREATE TABLE x(" + strings.Join(names, ", ") + ")")
		}
		module := strings.ReplaceAll(t.name, ".", "_")
		if err := db.CreateModule(module, connect, connect); err != nil {
			return err
		}
		if err := db.Exec(fmt.Sprintf("CREATE VIRTUAL TABLE %s USING %s", t.name, module)); err != nil {
			return fmt.Errorf("table %s: %w", t.name, err)
		}
	}
	return nil
}

// A listedTable is a table whose rows are made for each scan.
type listedTable struct {
	columns []string
	list    func() []record
}

// BestIndex implements sqlite3.VTab. The cursor looks for equal values, so that SQLite does not
// need a cross product to join the catalogue's tables.
func (t *listedTable) BestIndex(info *sqlite3.IndexInfo) error {
	var plan []string
	for i, c := range info.Constraint {
		if c.Usable && c.Op == sqlite3.INDEX_CONSTRAINT_EQ && c.Column >= 0 {
			plan = append(plan, t.columns[c.Column])
			info.ConstraintUsage[i].ArgvIndex = len(plan)
		}
	}
	info.IdxStr = strings.Join(plan, ",")
	info.EstimatedRows = 1000 >> min(3*len(plan), 9)
	info.EstimatedCost = float64(info.EstimatedRows) + 100
	return nil
}

// Open implements sqlite3.VTab.
func (t *listedTable) Open() (sqlite3.VTabCursor, error) { return &listCursor{table: t}, nil }

type listCursor struct {
	table *listedTable
	all   []record // listed once, because the order may change
	rows  []record // nil where a condition fails, so that a row always has the same position
	at    int
}

// Filter implements sqlite3.VTabCursor.
func (c *listCursor) Filter(_ int, plan string, arg ...sqlite3.Value) error {
	if c.all == nil {
		c.all = c.table.list()
	}
	c.at, c.rows = -1, append(c.rows[:0], c.all...)
	for i, column := range strings.Split(plan, ",") {
		if i == len(arg) {
			break
		}
		if arg[i].Type() == sqlite3.FLOAT {
			continue // its text has another form
		}
		wanted, null := arg[i].Text(), arg[i].Type() == sqlite3.NULL
		for at, r := range c.rows {
			if null || r[column] == nil || textOfGo(r[column]) != wanted {
				c.rows[at] = nil
			}
		}
	}
	return c.Next()
}

// textOfGo returns a value as SQLite converts it to a text.
func textOfGo(v any) string {
	switch v {
	case true:
		return "1"
	case false:
		return "0"
	}
	return fmt.Sprint(v)
}

// Next implements sqlite3.VTabCursor.
func (c *listCursor) Next() error {
	for c.at++; !c.EOF() && c.rows[c.at] == nil; {
		c.at++
	}
	return nil
}

// EOF implements sqlite3.VTabCursor.
func (c *listCursor) EOF() bool { return c.at >= len(c.rows) }

// RowID implements sqlite3.VTabCursor.
func (c *listCursor) RowID() (int64, error) { return int64(c.at), nil }

// Column implements sqlite3.VTabCursor.
func (c *listCursor) Column(ctx sqlite3.Context, n int) error {
	functions.SetResult(ctx, c.rows[c.at][c.table.columns[n]])
	return nil
}
