package server

import (
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/dialect"
)

// PostgreSQL describes itself in the tables of two schemas, which psql, Grafana and drivers read.
// Here they are virtual tables, too. A column that is not filled in is NULL. Tables for features
// that this server does not have are empty.

// A relation is a table as the catalogue describes it.
type relation struct {
	oid           uint32
	schema, name  string
	columns       []dialect.Attribute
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
	databaseName  = "ledger"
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

// relations returns all tables that a client can read, in the order in which SQLite looks for a name
// without a schema.
func (c *session) relations() []relation {
	c.readTables()
	return c.known
}

// A catalogueKey changes when a name may mean another table.
type catalogueKey struct {
	version uint64 // of package chain's tables
	path    string // search_path
}

// readTables brings c.known and c.named up to date.
func (c *session) readTables() catalogueKey {
	tables, version := c.server.opts.Chain.Tables()
	key := catalogueKey{version, c.settings["search_path"]}
	if key == c.catalogue {
		return key
	}
	if version != c.catalogue.version {
		c.known = describeTables(tables, !c.foreign)
	}
	c.catalogue, c.named = key, make(map[string]relation)
	for _, r := range c.known {
		c.named[r.schema+"."+r.name] = r
	}
	path := c.path(true)
	for _, r := range slices.Backward(c.known) {
		// SQLite takes the first table with a name. The name is usable only if the path agrees.
		first := slices.IndexFunc(path, func(schema string) bool { return c.named[schema+"."+r.name].columns != nil })
		if delete(c.named, r.name); first >= 0 && path[first] == r.schema {
			c.named[r.name] = r
		}
	}
	return key
}

// describeTables returns the tables of the catalogue and of package chain.
func describeTables(tables []chain.Table, caseless bool) (all []relation) {
	for _, t := range catalogueTables() {
		schema, name, _ := strings.Cut(t.name, ".")
		r := relation{oid: stableOID(schema, name), schema: schema, name: name}
		for column := range strings.SplitSeq(t.columns, ", ") {
			name, kind, _ := strings.Cut(column, " ")
			r.columns = append(r.columns, dialect.Attribute{Name: name, OID: dialect.DeclaredType(kind), Modifier: -1})
		}
		all = append(all, r)
	}
	for _, t := range tables {
		r := relation{oid: stableOID(t.Schema, t.Name), schema: t.Schema, name: t.Name, ofApplication: t.OfApplication}
		for _, column := range t.Columns {
			r.columns = append(r.columns, dialect.Attribute{Name: column.Name, OID: dialect.DeclaredType(column.Kind), Modifier: -1, Caseless: caseless && column.Caseless(), Key: column.Key})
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
		exists := schema == publicSchema || slices.ContainsFunc(c.relations(), func(r relation) bool { return r.schema == schema })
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
			}}, db.DeclareVTab("CREATE TABLE x(" + t.columns + ")")
		}
		module := strings.ReplaceAll(t.name, ".", "_")
		if err := sqlite3.CreateModule(db, module, connect, connect); err != nil { //nolint:staticcheck // its successor needs Go 1.27
			return err
		}
		if err := db.Exec(fmt.Sprintf("CREATE VIRTUAL TABLE %s USING %s", t.name, module)); err != nil {
			return fmt.Errorf("table %s: %w", t.name, err)
		}
	}
	return c.registerCatalogueFunctions(db)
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
		if _, err := strconv.ParseFloat(arg[i].Text(), 64); err == nil && strings.ContainsAny(arg[i].Text(), ".eE") {
			continue // 1.0 equals 1, but not as a text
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
	resultOfGo(ctx, c.rows[c.at][c.table.columns[n]])
	return nil
}

// registerCatalogueFunctions adds the functions of the map above that package functions and SQLite
// do not have.
func (c *session) registerCatalogueFunctions(db *sqlite3.Conn) error {
	var errs []error
	add := func(name string, arguments int, call func(arg []sqlite3.Value) (any, error)) {
		errs = append(errs, db.CreateFunction(name, arguments, sqlite3.INNOCUOUS, func(ctx sqlite3.Context, arg ...sqlite3.Value) {
			v, err := call(arg)
			if err != nil {
				c.cause = err
				ctx.ResultError(err)
				return
			}
			resultOfGo(ctx, v)
		}))
	}
	fixed := func(v any, names ...string) {
		for _, name := range names {
			add(name, -1, func([]sqlite3.Value) (any, error) { return v, nil })
		}
	}
	fixed("PostgreSQL "+serverVersion+" (ledgerd "+c.server.opts.Version+")", "version")
	fixed(databaseName, "current_database")
	add("current_schema", 0, func([]sqlite3.Value) (any, error) {
		if path := c.path(false); path != nil {
			return path[0], nil
		}
		return nil, nil
	})
	add("current_schemas", 1, func(arg []sqlite3.Value) (any, error) {
		return "{" + strings.Join(c.path(arg[0].Bool()), ",") + "}", nil
	})
	fixed(c.role.name, "current_user", "pg_get_userbyid")
	fixed(true, "pg_function_is_visible", "pg_type_is_visible", "pg_collation_is_visible", "pg_operator_is_visible", "pg_statistics_obj_is_visible",
		"has_schema_privilege", "has_database_privilege")
	add("has_table_privilege", -1, func(arg []sqlite3.Value) (any, error) { return c.hasPrivilege(arg, 2) })
	add("has_any_column_privilege", -1, func(arg []sqlite3.Value) (any, error) { return c.hasPrivilege(arg, 2) })
	add("has_column_privilege", -1, func(arg []sqlite3.Value) (any, error) { return c.hasPrivilege(arg, 3) })
	fixed("UTF8", "pg_encoding_to_char", "getdatabaseencoding")
	fixed(false, "pg_is_in_recovery", "pg_relation_is_publishable")
	fixed(nil, "pg_get_viewdef", "pg_get_indexdef", "pg_get_constraintdef", "pg_get_triggerdef", "pg_get_ruledef", "pg_stat_get_numscans", "obj_description", "col_description", "shobj_description", "pg_get_partkeydef", "pg_get_statisticsobjdef_columns", "pg_tablespace_location",
		"pg_total_relation_size", "pg_relation_size", "pg_table_size", "pg_database_size", "pg_size_pretty", "pg_get_function_result", "pg_get_function_arguments", "pg_get_function_identity_arguments", "inet_server_port", "pg_get_serial_sequence")
	add("pg_backend_pid", 0, func([]sqlite3.Value) (any, error) { return c.id, nil })
	add("pg_get_expr", -1, func(arg []sqlite3.Value) (any, error) {
		if arg[0].Type() == sqlite3.NULL {
			return nil, nil
		}
		return arg[0].Text(), nil
	})
	add("pg_table_is_visible", 1, func(arg []sqlite3.Value) (any, error) { return c.visible(arg[0].Int64()), nil })
	add("current_setting", -1, func(arg []sqlite3.Value) (any, error) {
		key := canonical(arg[0].Text())
		if value, known := c.settings[key]; known {
			return value, nil
		}
		if arg[0].Type() == sqlite3.NULL || len(arg) > 1 && arg[1].Bool() && strings.Contains(key, ".") {
			return nil, nil
		}
		return nil, unknownSetting(key)
	})
	add("set_config", 3, func(arg []sqlite3.Value) (any, error) {
		key, value := canonical(arg[0].Text()), arg[1].Text()
		if arg[1].Type() == sqlite3.NULL {
			value = c.initial[key]
		}
		err := c.configure(key, value, arg[2].Bool())
		return c.settings[key], err
	})
	add("format_type", 2, func(arg []sqlite3.Value) (any, error) {
		title, known := regtypeName(arg[0]).(string)
		modifier := arg[1].Int() - 4
		switch {
		case !known:
			return nil, nil
		case arg[1].Type() == sqlite3.NULL || modifier < 0:
			return title, nil
		case arg[0].Int64() == pgtype.NumericOID:
			return fmt.Sprintf("%s(%d,%d)", title, modifier>>16, modifier&0xffff), nil
		}
		return fmt.Sprintf("%s(%d)", title, modifier), nil
	})
	add("regtype_name", 1, func(arg []sqlite3.Value) (any, error) { return regtypeName(arg[0]), nil })
	add("regnamespace_name", 1, func(arg []sqlite3.Value) (any, error) {
		for _, n := range c.namespaces() {
			if textOfGo(n["oid"]) == arg[0].Text() {
				return n["nspname"], nil
			}
		}
		return arg[0].Text(), nil
	})
	add("to_regclass", 1, func(arg []sqlite3.Value) (any, error) { return c.regclass(arg[0]) })
	add("regclass_name", 1, func(arg []sqlite3.Value) (any, error) {
		if arg[0].Type() == sqlite3.NULL {
			return nil, nil
		}
		for _, r := range c.relations() {
			if int64(r.oid) != arg[0].Int64() {
				continue
			}
			if c.visible(int64(r.oid)) {
				return r.name, nil
			}
			return r.schema + "." + r.name, nil
		}
		return arg[0].Text(), nil
	})
	return errors.Join(errs...)
}

func regtypeName(v sqlite3.Value) any {
	if v.Type() == sqlite3.NULL {
		return nil
	}
	if t := dialect.TypesByOID[uint32(v.Int64())]; t != nil {
		return t.Title
	}
	return "???"
}

// visible reports whether a table is found by its name without a schema.
func (c *session) visible(oid int64) bool {
	return slices.ContainsFunc(c.relations(), func(r relation) bool { return int64(r.oid) == oid && c.named[r.name].oid == r.oid })
}

// regclass returns the OID of a table by its name.
func (c *session) regclass(v sqlite3.Value) (any, error) {
	switch v.Type() {
	case sqlite3.NULL:
		return nil, nil
	case sqlite3.INTEGER:
		return v.Int64(), nil
	}
	wanted := strings.ReplaceAll(v.Text(), `"`, "")
	if oid, err := strconv.ParseInt(wanted, 10, 64); err == nil {
		return oid, nil
	}
	for _, r := range c.relations() {
		if name := strings.ReplaceAll(r.name, `"`, ""); wanted == name && c.visible(int64(r.oid)) || wanted == r.schema+"."+name {
			return int64(r.oid), nil
		}
	}
	return nil, dialect.Errorf(dialect.UndefinedTable, "relation %q does not exist", wanted)
}

// hasPrivilege implements has_table_privilege and the same functions for columns. The arguments are
// an optional role and then the required ones, from the table to the list of privileges. Every role
// may read every table, and do nothing else.
func (c *session) hasPrivilege(arg []sqlite3.Value, required int) (any, error) {
	if len(arg) == required+1 {
		wanted := arg[0].Text()
		if !slices.ContainsFunc(c.roles(), func(r record) bool { return r["rolname"] == wanted || textOfGo(r["oid"]) == wanted }) {
			return nil, dialect.Errorf(dialect.UndefinedObject, "role %q does not exist", wanted)
		}
		arg = arg[1:]
	}
	if len(arg) != required {
		return nil, dialect.Errorf(dialect.UndefinedFunction, "wrong number of arguments")
	}
	if oid, err := c.regclass(arg[0]); oid == nil {
		return nil, err
	}
	return strings.Contains(strings.ToLower(arg[required-1].Text()), "select"), nil // one of the list is enough
}
