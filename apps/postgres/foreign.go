package postgres

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

// A database whose owner has asked for them (optin.go) shows the tables of the embedded database:
//
//	chain.blocks ──► ledgerd.t_HASH ──► server ledgerd ──► Embedded.ServeForeign
//	a view           a foreign table    postgres_fdw
//
// The view has security_barrier, so PostgreSQL sends only leakproof conditions, such as comparisons,
// and computes the rest itself. Clients cannot reach the schema ledgerd. HASH covers the table's
// definition, so equal names mean that nothing has changed.
//
// All these objects are members of the extension plpgsql, which makes pg_dump leave them out. An
// extension of our own would need files in PostgreSQL's installation.

// Embedded is the database that the node serves by itself.
type Embedded interface {
	// ForeignTables returns all tables that the database has now.
	ForeignTables() []ForeignTable
	// ServeForeign serves one connection of postgres_fdw from its first message on, without a password.
	// client has opened the reading session; nil: the session is anonymous.
	ServeForeign(ctx context.Context, conn net.Conn, client *access.Client)
	// ServeRelayed logs in a client that another node has passed on, and then calls App.Forward.
	// authenticated is as in access.Proof, or "".
	ServeRelayed(ctx context.Context, conn net.Conn, node, authenticated string)
	// Client is access.Guard.Client.
	Client(name string) (known, revoked bool)
	// Deputy is access.Guard.Deputy.
	Deputy(name string) *access.Client
	// Settings returns apps.Env.Settings as of the last reload.
	Settings() any
	// ParentNonce returns the next nonce of an account in the parent network, after every commit that has ended.
	ParentNonce(ctx context.Context, address string) (uint64, error)
	// Indexer returns the node's only Indexer.
	Indexer() Indexer
}

// An Indexer copies the chain into the tables of users (ADR 050). Its methods may be called concurrently.
type Indexer interface {
	// Functions returns paragraphs for atomic.sql, in the schemas atomic and chain. They include the function
	// atomic.followed, which has a row while the objects must not be removed. The result is "" while there is no chain to copy.
	Functions() string
	// Answer answers the field Indexer of an argument of atomic.ask, with a value for encoding/json. client is nil in an
	// open network. A *pgconn.PgError keeps its code.
	Answer(ctx context.Context, client *access.Client, question json.RawMessage) (any, error)
	// Lead begins the work of a term.
	Lead(Host) Review
}

// A Review counts the followed indexes of a database, and those among them that have an error. The writer calls it for each
// database: at first, after a commit that has called atomic.wake, and now and then once it has reported an index. conn is as
// in Host.Administer, or nil if the database lacks the functions.
type Review func(ctx context.Context, database string, conn *pgconn.PgConn) (followed, failing int, err error)

// A Host is the writer during one term.
type Host interface {
	// Go runs a job with a context that ends with the term. It does nothing afterwards.
	Go(job func(context.Context))
	// Administer calls f in a transaction of the node's superuser, if the database has the functions. f must touch
	// no object of a user.
	Administer(ctx context.Context, database string, f func(*pgconn.PgConn) error) error
	// LogIn returns a session of a role, with all the limits of a client's own. client is from access.Gate.ActFor, or nil
	// in an open network.
	LogIn(ctx context.Context, database, role string, client *access.Client) (*pgconn.PgConn, error)
}

// A ForeignTable is a table of the embedded database. The columns have types of PostgreSQL. The
// names may come from a contract's ABI, and are not trusted.
type ForeignTable struct {
	Schema, Name string
	Columns      []apps.Column
}

const (
	foreignSchema    = "ledgerd" // has the foreign tables
	maxForeignTables = 1000      // of a schema, because the transaction's locks must fit into PostgreSQL's table
)

// beginImport overrides the settings that the owner of a database can choose for all sessions. The
// role replica turns event triggers off, whose functions may belong to users.
const beginImport = `BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE; SET LOCAL ROLE NONE;
SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL client_encoding = 'UTF8'; SET LOCAL statement_timeout = 0;
SET LOCAL lock_timeout = '1s'; SET LOCAL session_replication_role = replica; SET LOCAL jit = off;
` + lockObjects + " IN SHARE UPDATE EXCLUSIVE MODE"

// The wrapper is made by hand, which leaves the extension postgres_fdw to users. Only the owner of
// the views needs a mapping.
const makeServer = `CREATE SCHEMA ledgerd;
CREATE FUNCTION ledgerd.handler() RETURNS fdw_handler LANGUAGE c STRICT AS '$libdir/postgres_fdw', 'postgres_fdw_handler';
CREATE FOREIGN DATA WRAPPER ledgerd HANDLER ledgerd.handler;
CREATE SERVER ledgerd FOREIGN DATA WRAPPER ledgerd OPTIONS (service 'ledgerd');
CREATE USER MAPPING FOR CURRENT_USER SERVER ledgerd;
ALTER EXTENSION plpgsql ADD SCHEMA ledgerd; ALTER EXTENSION plpgsql ADD FUNCTION ledgerd.handler();
ALTER EXTENSION plpgsql ADD FOREIGN DATA WRAPPER ledgerd; ALTER EXTENSION plpgsql ADD SERVER ledgerd;
`

// The owner of a database may add tables to our schemas, because programs use names such as log.
const grantCreate = "GRANT CREATE ON SCHEMA %[1]s TO pg_database_owner;\n"

const makeSchema = `CREATE SCHEMA %[1]s;
GRANT USAGE ON SCHEMA %[1]s TO PUBLIC;
` + grantCreate + `ALTER EXTENSION plpgsql ADD SCHEMA %[1]s;
`

const makeTable = `CREATE FOREIGN TABLE %[1]s %[3]s;
CREATE VIEW %[2]s (%[4]s) WITH (security_barrier) AS SELECT * FROM %[1]s;
GRANT SELECT ON %[2]s TO PUBLIC;
ALTER EXTENSION plpgsql ADD FOREIGN TABLE %[1]s; ALTER EXTENSION plpgsql ADD VIEW %[2]s;
`

const dropTable = `ALTER EXTENSION plpgsql DROP VIEW %[2]s; ALTER EXTENSION plpgsql DROP FOREIGN TABLE %[1]s;
DROP VIEW %[2]s RESTRICT; DROP FOREIGN TABLE %[1]s RESTRICT;
`

// The default search_path begins with the schema that has the role's name, so such a schema of ours
// would receive the role's tables. It stays if it has them already.
const dropSchema = `DECLARE f regprocedure; BEGIN
FOR f IN SELECT oid FROM pg_proc WHERE pronamespace = %[2]s::regnamespace AND pg_get_userbyid(proowner) = current_user LOOP
	EXECUTE format('ALTER EXTENSION plpgsql DROP FUNCTION %%s; DROP FUNCTION %%1$s RESTRICT', f);
END LOOP;
ALTER EXTENSION plpgsql DROP SCHEMA %[1]s; DROP SCHEMA %[1]s RESTRICT;
EXCEPTION WHEN dependent_objects_still_exist OR object_not_in_prerequisite_state THEN END`

// readMembers returns the rows of pg_depend for the extension's members ('e') and for the shared schemas
// ('i', see share.sql). Only a superuser can make such a row.
const readMembers = `SELECT * FROM pg_depend WHERE refclassid = 'pg_extension'::regclass AND deptype IN ('e', 'i')
	AND refobjid = (SELECT oid FROM pg_extension WHERE extname = 'plpgsql')`

// readInventory returns rows of a kind, two names and a truth; see inventory. An object is ours if it
// is a member of the extension and the current role owns it. A shared schema has another owner, who
// could give it the name of a private one.
const readInventory = `WITH member AS (SELECT classid, objid FROM (` + readMembers + `) AS m
), me AS (SELECT oid FROM pg_roles WHERE rolname = current_user
), schemas AS (
	SELECT *, (nspowner = (TABLE me) OR nspname NOT IN ('ledgerd', 'atomic')) AND (tableoid, oid) IN (TABLE member) AS ours FROM pg_namespace
)
SELECT 'database', pg_encoding_to_char(encoding)::text, '',
	datlocprovider = 'b' OR datlocprovider = 'c' AND datcollate IN ('C', 'POSIX', 'C.UTF-8', 'C.utf8')
FROM pg_database WHERE datname = current_database()
UNION ALL SELECT 'role', rolname::text, '', true FROM pg_roles
UNION ALL SELECT 'schema', nspname::text, '', ours FROM schemas
UNION ALL SELECT 'name', nspname::text, relname::text, true FROM pg_class JOIN schemas s ON s.oid = relnamespace WHERE ours
UNION ALL SELECT 'name', nspname::text, typname::text, true FROM pg_type JOIN schemas s ON s.oid = typnamespace WHERE ours AND typarray <> 0
UNION ALL SELECT 'function', nspname::text, proname::text, true FROM pg_proc JOIN schemas s ON s.oid = pronamespace WHERE ours AND proowner <> (TABLE me)
UNION ALL SELECT 'version', obj_description(oid, 'pg_namespace'), '', true FROM schemas WHERE nspname = 'atomic'
UNION ALL SELECT 'names', obj_description(oid, 'pg_namespace'), '', true FROM schemas WHERE nspname = 'ledgerd' AND ours
UNION ALL SELECT 'trigger', '', '', true FROM pg_event_trigger WHERE evtname = 'ledgerd'
UNION ALL SELECT 'blank', nspname::text, '', true FROM schemas s WHERE nspacl IS NULL AND pg_has_role(session_user, nspowner, 'MEMBER')
	AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = s.oid)
UNION ALL SELECT 'view', f.relname::text, format('"%s"."%s"', replace(nspname, '"', '""'), replace(v.relname, '"', '""')), EXISTS (
	SELECT FROM pg_depend u WHERE u.deptype = 'n' AND (u.classid, u.objid) <> ('pg_rewrite'::regclass, r.oid) AND (
		u.refclassid = 'pg_class'::regclass AND u.refobjid IN (v.oid, f.oid) OR u.refclassid = 'pg_type'::regclass AND u.refobjid IN (t.oid, t.typarray)))
FROM member m JOIN pg_class v ON v.oid = m.objid JOIN pg_type t ON t.oid = v.reltype JOIN pg_rewrite r ON r.ev_class = v.oid
JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid = 1
JOIN pg_class f ON f.oid = d.refobjid JOIN schemas s ON s.oid = v.relnamespace
WHERE m.classid = 'pg_class'::regclass AND v.relowner = (TABLE me) AND f.relkind = 'f'`

// An inventory describes a database.
type inventory struct {
	encoding string
	bytewise bool            // the default collation orders texts as the embedded database does
	schemas  map[string]bool // whether each one is ours
	blank    map[string]bool // the schemas of the session's user without objects and grants
	names    schemaNames
	shares   bool // share.sql has run
	roles    map[string]bool
	taken    map[string]bool     // the paths of relations and types in our schemas, and with "()" of users' functions
	version  string              // of the functions
	views    map[string]imported // by the name of the foreign table
}

type imported struct {
	path   string // of the view, as pathOf writes it
	needed bool   // an object of a user depends on the view
}

// importTables makes the node's objects in the connection's database equal to an offer, in one
// transaction. It writes nothing if they are equal. The connection is the bootstrap superuser's.
//
// It never changes an object of a user. So it leaves out a table whose schema or name is taken,
// also by a role. It keeps an old table on which a user's object depends. It also leaves out what
// PostgreSQL cannot hold: unusable names, tables beyond maxForeignTables, and all tables if the encoding is not UTF8.
func importTables(ctx context.Context, conn *pgconn.PgConn, o offer) error {
	err := conn.Exec(ctx, beginImport).Close()
	if err == nil {
		err = updateTables(ctx, conn, o)
	}
	if err != nil {
		return errors.Join(err, conn.Exec(ctx, "ROLLBACK").Close())
	}
	return conn.Exec(ctx, "COMMIT").Close()
}

func updateTables(ctx context.Context, conn *pgconn.PgConn, o offer) (err error) {
	unasked := true
	if o.optIn {
		if unasked, err = offerProcedures(ctx, conn); err != nil {
			return err
		}
	}
	found, err := rows(ctx, conn, readInventory)
	if err != nil {
		return err
	}
	have := newInventory(found)
	if ours, exists := have.schemas[foreignSchema]; !ours && !unasked || !have.holdsUTF8() {
		return nil
	} else if exists && !ours {
		return fmt.Errorf("the schema %s belongs to a user", foreignSchema)
	}
	var script strings.Builder
	have.planAll(&script, o)
	return conn.Exec(ctx, script.String()).Close()
}

// newInventory reads the rows of readInventory.
func newInventory(found [][]string) *inventory {
	have := &inventory{
		schemas: make(map[string]bool), blank: make(map[string]bool), names: make(schemaNames),
		roles: make(map[string]bool), taken: make(map[string]bool), views: make(map[string]imported),
	}
	var names schemaNames
	for _, row := range found {
		if len(row) != 4 { // the server may be hostile
			continue
		}
		switch kind, first, second, yes := row[0], row[1], row[2], row[3] == "t"; kind {
		case "database":
			have.encoding, have.bytewise = first, yes
		case "role":
			have.roles[first] = true
		case "schema":
			have.schemas[first] = yes
		case "name":
			have.taken[pathOf(first, second)] = true
		case "function":
			have.taken[pathOf(first, second)+"()"] = true
		case "version":
			have.version = first
		case "names":
			_ = json.Unmarshal([]byte(first), &names) // without a comment, the schemas have their usual names
		case "trigger":
			have.shares = true
		case "blank":
			have.blank[first] = true
		case "view":
			have.views[first] = imported{second, yes}
		}
	}
	have.choose(names)
	return have
}

func (have *inventory) holdsUTF8() bool {
	return have.encoding == "UTF8" || have.encoding == "SQL_ASCII" // SQL_ASCII takes any bytes
}

// planAll writes the statements that bring all objects up to date. No user has the schema ledgerd.
func (have *inventory) planAll(script *strings.Builder, o offer) {
	if !have.schemas[foreignSchema] {
		script.WriteString(makeServer)
	}
	if have.plan(script, o.tables); o.hasFunctions(atomicSchema) {
		have.planFunctions(script, o)
	}
	if o.optIn && !have.shares { // a writer of 1.0 would take a shared schema for a user's
		script.WriteString(fragments.Replace(sharing))
	}
}

// plan writes the statements that drop the old tables and make the new ones.
func (have *inventory) plan(script *strings.Builder, tables []ForeignTable) {
	var creations []func()
	old, seen, count := maps.Clone(have.views), make(map[string]bool), make(map[string]int)
	for _, t := range tables {
		schema := have.names.of(t.Schema)
		path := pathOf(schema, t.Name)
		if !t.usable() || schema == "" || have.roles[schema] || seen[path] || count[schema] == maxForeignTables {
			continue
		}
		seen[path] = true
		count[schema]++
		definition, columns := t.definition(have.bytewise)
		name := fmt.Sprintf("t_%.12x", sha256.Sum256([]byte(definition)))
		if _, exists := have.views[name]; exists {
			delete(old, name)
			continue
		}
		creations = append(creations, func() {
			if _, exists := have.schemas[schema]; !exists {
				fmt.Fprintf(script, makeSchema, quoteName(schema))
				have.schemas[schema] = true
			}
			if have.schemas[schema] && !have.taken[path] {
				fmt.Fprintf(script, makeTable, pathOf(foreignSchema, name), path, definition, columns)
			}
		})
	}
	for _, name := range slices.Sorted(maps.Keys(old)) {
		if v := old[name]; !v.needed {
			fmt.Fprintf(script, dropTable, pathOf(foreignSchema, name), v.path)
			delete(have.taken, v.path)
		}
	}
	for _, schema := range slices.Sorted(maps.Keys(have.schemas)) {
		if have.schemas[schema] && have.roles[schema] && !private(schema) {
			fmt.Fprintf(script, "DO %s;\n", quoteText(fmt.Sprintf(dropSchema, quoteName(schema), quoteText(quoteName(schema)))))
		}
	}
	for _, create := range creations {
		create()
	}
}

// usable reports whether PostgreSQL can hold a table under its own names.
func (t ForeignTable) usable() bool {
	const maxColumns, maxName = 1600, 63
	fits := func(name string) bool {
		return name != "" && len(name) <= maxName && utf8.ValidString(name) && !strings.ContainsRune(name, 0)
	}
	names, types := make(map[string]bool), []string{"bigint", "boolean", "bytea", "jsonb", "numeric", "text", "timestamp with time zone"}
	for _, c := range t.Columns {
		if !fits(c.Name) || names[c.Name] || !slices.Contains(types, c.Type) {
			return false
		}
		names[c.Name] = true
	}
	return fits(t.Schema) && fits(t.Name) && t.Schema != foreignSchema && !strings.HasPrefix(t.Schema, "pg_") && len(names) > 0 && len(names) <= maxColumns
}

// definition returns what follows the name of the foreign table, and the columns of its view. The
// table's columns have numbers, because only a view may have names such as xmin.
func (t ForeignTable) definition(bytewise bool) (table, columns string) {
	var definitions, names []string
	for i, c := range t.Columns {
		definition := fmt.Sprintf("c%d %s OPTIONS (column_name %s)", i+1, c.Type, quoteText(c.Name))
		if c.Type == "text" && !bytewise {
			definition += ` COLLATE "C"` // postgres_fdw assumes that the other server has the column's collation
		}
		definitions, names = append(definitions, definition), append(names, quoteName(c.Name))
	}
	return fmt.Sprintf("(%s) SERVER ledgerd OPTIONS (schema_name %s, table_name %s, updatable 'false', truncatable 'false', fetch_size '1000')",
		strings.Join(definitions, ", "), quoteText(t.Schema), quoteText(t.Name)), strings.Join(names, ", ")
}

func pathOf(schema, name string) string { return quoteName(schema) + "." + quoteName(name) }

func quoteName(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// quoteText returns a literal that does not depend on standard_conforming_strings.
func quoteText(text string) string {
	return "E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(text) + "'"
}
