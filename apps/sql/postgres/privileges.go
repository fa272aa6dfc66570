package postgres

import (
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"

	"ledgerd/apps/sql/dialect"
)

// hasPrivilege implements has_table_privilege and the same functions for columns. The arguments are
// an optional role and then the required ones, from the table to the list of privileges. Every role
// may read every table. Only the network's own tables can be changed.
func (c *session) hasPrivilege(arg []sqlite3.Value, required int) (any, error) {
	r := c.role
	if len(arg) == required+1 {
		var err error
		if r, err = c.findRole(arg[0].Text()); err != nil {
			return nil, err
		}
		arg = arg[1:]
	}
	if len(arg) != required {
		return nil, dialect.Errorf(dialect.UndefinedFunction, "wrong number of arguments")
	}
	oid, err := c.regclass(arg[0])
	if oid == nil {
		return nil, err
	}
	if strings.Contains(strings.ToLower(arg[required-1].Text()), "select") { // one of the list is enough
		return true, nil
	}
	return !r.readOnly && slices.ContainsFunc(c.own, func(t relation) bool { return oid == int64(t.oid) }), nil
}

// findRole returns a role of pg_roles by its name or its OID.
func (c *session) findRole(wanted string) (*role, error) {
	for _, r := range c.roles() {
		if name := textOfGo(r["rolname"]); name == wanted || textOfGo(r["oid"]) == wanted {
			return c.server.role(name), nil
		}
	}
	return nil, dialect.Errorf(dialect.UndefinedObject, "role %q does not exist", wanted)
}
