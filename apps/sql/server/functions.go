package server

import (
	"slices"
	"strconv"
	"strings"

	"ledgerd/apps/sql/dialect"
	"ledgerd/apps/sql/functions"
)

// compute is the functions.Session of a client.
func (c *session) compute(f *functions.Function, args []any) (any, error) {
	switch f.Name {
	case "now", "transaction_timestamp":
		return c.now, nil
	case "version":
		return "PostgreSQL " + serverVersion + " (ledgerd " + c.server.opts.Version + ")", nil
	case "current_database":
		return ownDatabase, nil
	case "current_user", "session_user":
		return c.role.name, nil
	case "getdatabaseencoding":
		return "UTF8", nil
	case "pg_backend_pid":
		return c.id, nil
	case "pg_is_in_recovery":
		return false, nil
	case "current_schema":
		if path := c.path(false); path != nil {
			return path[0], nil
		}
		return nil, nil
	case "current_schemas":
		return "{" + strings.Join(c.path(args[0] == int64(1)), ",") + "}", nil
	case "current_setting":
		return c.currentSetting(canonical(args[0].(string)), len(args) > 1 && args[1] == int64(1))
	case "set_config":
		return c.setConfig(args)
	case "pg_table_is_visible":
		if r := c.relation(args[0]); r.Table != nil {
			return c.named[r.Name].oid == r.oid, nil
		}
		return nil, nil
	case "to_regclass":
		if r := c.relation(args[0]); r.Table != nil {
			return r.oid, nil
		}
		return nil, c.missing(args[0].(string), nil)
	case "pg_type_is_visible":
		return true, listedIn(c.typeRows(), "oid", args[0])
	case "pg_encoding_to_char":
		return "UTF8", listedIn([]record{{"encoding": 6}}, "encoding", args[0])
	case "pg_tablespace_location":
		return "", listedIn([]record{{"oid": tablespaceOID}}, "oid", args[0])
	case "pg_get_userbyid":
		return lookUp(c.roles(), "oid", args[0], "rolname")
	case ".cast":
		return c.castAlias(f, args[0])
	}
	return c.hasPrivilege(f.Name, args)
}

func (c *session) currentSetting(key string, mayBeMissing bool) (any, error) {
	if value, known := c.settings[key]; known {
		return value, nil
	}
	if mayBeMissing && strings.Contains(key, ".") {
		return nil, nil
	}
	return nil, unknownSetting(key)
}

func (c *session) setConfig(args []any) (any, error) {
	name, _ := args[0].(string)
	key := canonical(name)
	value, given := args[1].(string)
	if !given {
		value = c.initial[key]
	}
	err := c.configure(key, value, args[2] == int64(1))
	return c.settings[key], err
}

// lookUp returns a column of the row that has a value in another column. PostgreSQL has more rows,
// so a missing one is refused.
func lookUp(rows []record, column string, value any, wanted string) (any, error) {
	if i := slices.IndexFunc(rows, func(r record) bool { return textOfGo(r[column]) == textOfGo(value) }); i >= 0 {
		return rows[i][wanted], nil
	}
	return nil, dialect.Unsupported("objects that the catalogue lacks, such as " + textOfGo(value) + ",")
}

func listedIn(rows []record, column string, value any) error {
	_, err := lookUp(rows, column, value, column)
	return err
}

// relation finds a table by OID or by name. The result is zero if there is none.
func (c *session) relation(by any) relation {
	all := c.relations()
	if name, ok := by.(string); ok {
		path := functions.ParsePath(name)
		if len(path) == 3 && path[0] == ownDatabase {
			path = path[1:]
		}
		return c.named[strings.Join(path, ".")]
	}
	if i := slices.IndexFunc(all, func(r relation) bool { return int64(r.oid) == by }); i >= 0 {
		return all[i]
	}
	return relation{}
}

// missing returns certain if PostgreSQL would lack a table as well, and otherwise a refusal.
func (c *session) missing(name string, certain error) error {
	if path := functions.ParsePath(name); len(path) == 0 || len(path) > 2 || strings.HasPrefix(path[len(path)-1], "pg_") || path[0] == "information_schema" {
		return dialect.Unsupported("names of tables such as " + strconv.Quote(name))
	}
	return certain
}

// castAlias converts between a text and regclass or regnamespace.
func (c *session) castAlias(f *functions.Function, v any) (any, error) {
	name, fromText := v.(string)
	if oid, err := strconv.ParseUint(name, 10, 32); err == nil {
		return int64(oid), nil
	}
	switch r := c.relation(v); {
	case f.Result.Name == "regnamespace":
		return lookUp(c.namespaces(), "nspname", strings.Join(functions.ParsePath(name), "."), "oid")
	case f.Args[0].Name == "regnamespace":
		return lookUp(c.namespaces(), "oid", v, "nspname")
	case r.Table == nil && fromText:
		return nil, c.missing(name, dialect.Errorf(dialect.UndefinedTable, "relation %q does not exist", name))
	case r.Table == nil:
		return nil, listedIn(nil, "oid", v)
	case fromText:
		return r.oid, nil
	case c.named[r.Name].oid == r.oid:
		return functions.QuoteIdent(r.Name), nil
	default:
		return functions.QuoteIdent(r.Schema) + "." + functions.QuoteIdent(r.Name), nil
	}
}

// privileges has the answers of each function. All roles have the same privileges.
var privileges = map[string]map[string]bool{
	"has_table_privilege":      {"select": true, "insert": false, "update": false, "delete": false, "truncate": false, "references": false, "trigger": false},
	"has_any_column_privilege": {"select": true, "insert": false, "update": false, "references": false},
	"has_schema_privilege":     {"usage": true, "create": false},
	"has_database_privilege":   {"connect": true, "create": false, "temp": false, "temporary": false},
}

// hasPrivilege takes an optional role, an object, and a list of privileges of which one is enough.
func (c *session) hasPrivilege(function string, args []any) (has bool, err error) {
	if len(args) == 3 {
		if err := listedIn(c.roles(), "rolname", args[0]); err != nil {
			return false, err
		}
		args = args[1:]
	}
	for wanted := range strings.SplitSeq(strings.ToLower(args[1].(string)), ",") {
		granted, known := privileges[function][strings.TrimSpace(wanted)]
		if has = has || granted; !known {
			return false, dialect.Unsupported("privileges such as " + strconv.Quote(wanted))
		}
	}
	column := "oid"
	if _, byName := args[0].(string); byName {
		column = "nspname"
	}
	switch {
	case function == "has_schema_privilege":
		return has, listedIn(c.namespaces(), column, args[0])
	case function == "has_database_privilege":
		return has, listedIn([]record{{"oid": databaseOID, "nspname": ownDatabase}}, column, args[0])
	case c.relation(args[0]).Table == nil:
		return has, listedIn(nil, column, args[0])
	}
	return has, nil
}
