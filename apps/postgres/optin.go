package postgres

import (
	"context"
	"crypto/sha256"
	_ "embed" // for install.sql and share.sql
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// This file lets the owner of a database ask for the node's objects (ADR 046):
//
//	CALL ledgerd_install(names) ── inventory, names ──► planInstall
//	    runs the script in the caller's transaction ◄───┘
//
// From then on the database has our schema ledgerd, whose comment holds the names, and the importer
// keeps the objects up to date.

var (
	//go:embed install.sql
	procedures string
	//go:embed share.sql
	sharing string
)

// lockObjects begins the statement that guards the node's objects in a database. Without the lock, the
// owner could replace them by its own between our check and our use, and run code as a superuser. A
// reader takes ROW SHARE, an update SHARE UPDATE EXCLUSIVE, and the removal EXCLUSIVE. The catalogue
// serves as the lock because it always exists, and none of these modes blocks a query.
const lockObjects = "LOCK pg_catalog.pg_foreign_data_wrapper"

var fragments = strings.NewReplacer("{{lock}}", lockObjects, "{{inventory}}", readInventory, "{{members}}", readMembers, "{{outbox}}", hasOutbox,
	"{{lookups}}", lookupsLiteral(),
	"{{definer}}", `LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET session_replication_role = replica
SET standard_conforming_strings = on SET quote_all_identifiers = off SET default_table_access_method = heap SET client_min_messages = warning SET jit = off`,
	"{{permit}}", `IF NOT pg_has_role(session_user, (SELECT datdba FROM pg_database WHERE datname = current_database()), 'MEMBER') THEN
    RAISE 'must be owner of database %', current_database() USING ERRCODE = '42501';
  ELSIF current_setting('transaction_isolation') <> 'read committed' THEN -- the snapshot would be older than the lock
    RAISE 'this procedure needs the isolation level READ COMMITTED' USING ERRCODE = '25000';
  END IF`)

// emptyTemplate removes what the rules of 1.0 have put into template1, unless a user has built on it.
const emptyTemplate = `DO $$ BEGIN CALL ledgerd_uninstall(); EXCEPTION WHEN dependent_objects_still_exist OR object_in_use THEN END $$`

// offerProcedures brings the procedures of a database up to date. It reports whether the database gets
// the objects unasked. The database's name counts only at the first visit, so a later choice of its
// owner stays.
func offerProcedures(ctx context.Context, conn *pgconn.PgConn) (unasked bool, err error) {
	found, err := rows(ctx, conn, "SELECT current_database(), obj_description(to_regproc('ledgerd_install'), 'pg_proc')")
	database, old, script := field(found, 0), field(found, 1), fragments.Replace(procedures)
	version := fmt.Sprintf("%.12x", sha256.Sum256([]byte(script)))
	if err != nil || old == version {
		return false, err
	}
	script += fmt.Sprintf("COMMENT ON PROCEDURE ledgerd_install IS '%s';\n", version)
	if old == "" && database == "template1" {
		script += emptyTemplate
	}
	return old == "" && database == "postgres", conn.Exec(ctx, script).Close()
}

// schemaNames has the names that the owner of a database has chosen, by the usual names. The name ""
// leaves a schema out.
type schemaNames map[string]string

func (n schemaNames) of(usual string) string {
	if name, chosen := n[usual]; chosen {
		return name
	}
	return usual
}

var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,62}$`)

// planInstall returns the script of ledgerd_install, whose argument is choice. Unlike an import in the
// background, it refuses a name that is taken.
func (have *inventory) planInstall(o offer, choice json.RawMessage) (string, error) {
	refuse := func(code, format string, args ...any) (string, error) {
		return "", &refusal{code, fmt.Sprintf(format, args...)}
	}
	var chosen schemaNames
	if json.Unmarshal(choice, &chosen) != nil {
		return refuse("22023", `the argument must be an object of names, such as {"events": "chain_events", "log": null}`)
	} else if !have.holdsUTF8() {
		return refuse("0A000", "the encoding of the database must be UTF8 or SQL_ASCII")
	}
	schemas := o.schemas()
	for _, usual := range slices.Sorted(maps.Keys(chosen)) {
		switch name, old := chosen[usual], have.names.of(usual); {
		case private(usual) || private(name):
			return refuse("22023", "the names of the schemas %s and %s are fixed", foreignSchema, atomicSchema)
		case !slices.Contains(schemas, usual):
			return refuse("22023", "the node has no schema %q, but only %s", usual, strings.Join(schemas, ", "))
		case name != "" && !plainName.MatchString(name):
			return refuse("42602", "the name %q must consist of at most 63 lower-case letters, digits and underscores", name)
		case name != old && have.schemas[old]:
			return refuse("55000", "the schema %s is installed as %s; call ledgerd_uninstall() first", usual, old)
		}
	}
	have.choose(chosen)
	var script strings.Builder
	used := make(map[string]bool)
	for _, usual := range schemas {
		name := have.names.of(usual)
		ours, exists := have.schemas[name]
		switch taken := exists && !ours && !have.blank[name]; {
		case name == "" || name == Name && have.roles[name]: // nearly every cluster has the role postgres
		case used[name]:
			return refuse("22023", "two schemas would have the name %s", name)
		case taken && private(name), !ours && name == atomicSchema && have.roles[name]:
			return refuse("42P06", "the node needs the name %s for a schema; rename your schema or role", name)
		case taken, have.roles[name] && !private(name):
			return refuse("42P06", `a schema or a role has the name %s; choose another name, as in CALL ledgerd_install('{"%s": "ledger_%[2]s"}')`, name, usual)
		case exists && !ours: // as Rails makes it from the schema.rb of a database with our objects
			fmt.Fprintf(&script, "DROP SCHEMA %s RESTRICT;\n", quoteName(name))
			delete(have.schemas, name)
		}
		if used[name] = true; !private(name) && !have.roles[name] {
			have.names[usual] = name // as if it were chosen, so that a later role does not take it away
		}
	}
	have.planAll(&script, o)
	names, _ := json.Marshal(have.names) // never fails for texts
	fmt.Fprintf(&script, "COMMENT ON SCHEMA %s IS %s", foreignSchema, quoteText(string(names)))
	return script.String(), nil
}

// choose adds names. A chosen name holds even if a role has it too.
func (have *inventory) choose(names schemaNames) {
	for usual, name := range names {
		have.names[usual] = name
		delete(have.roles, name)
	}
}

// private reports whether the node runs the contents of a schema as a superuser. No user may own it.
func private(schema string) bool { return schema == foreignSchema || schema == atomicSchema }
