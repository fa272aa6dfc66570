package postgres

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
)

// TestPlanOfImport: a table that PostgreSQL would refuse, or whose name a user has, is left out and
// does not stop the others.
func TestPlanOfImport(t *testing.T) {
	table := func(schema, name string, columns ...string) ForeignTable {
		one := ForeignTable{Schema: schema, Name: name}
		for _, column := range columns {
			one.Columns = append(one.Columns, apps.Column{Name: column, Type: "text"})
		}
		return one
	}
	have := inventory{
		schemas: map[string]bool{"ours": true, "theirs": false},
		taken:   map[string]bool{`"ours"."users"`: true, `"ours"."changed"`: true, `"ours"."needed"`: true},
		views:   map[string]imported{"t_1": {`"ours"."changed"`, false}, "t_2": {`"ours"."needed"`, true}},
	}
	var script strings.Builder
	have.plan(&script, []ForeignTable{
		table("theirs", "t", "a"), table("ours", "users", "a"), table("ours", "needed", "a"), table("ours", "changed", "a"),
		table("new", "t", "a"), table("new", "t", "b"), table("new", "twice", "a", "a"), table("new", "empty"), table("new", "zero\x00", "a"),
		table("new", "long", strings.Repeat("a", 64)), table("pg_new", "t", "a"), table(foreignSchema, "t", "a"),
		{Schema: "new", Name: "type", Columns: []apps.Column{{Name: "a", Type: "text); --"}}},
	})
	require.Equal(t, []string{`DROP VIEW "ours"."changed" RESTRICT`, `CREATE VIEW "ours"."changed" ("a")`, `CREATE SCHEMA "new";`, `CREATE VIEW "new"."t" ("a")`},
		regexp.MustCompile(`DROP VIEW \S+ RESTRICT|CREATE VIEW \S+ \S+|CREATE SCHEMA \S+`).FindAllString(script.String(), -1))
}
