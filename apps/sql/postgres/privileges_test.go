package postgres

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestPrivileges: the catalogue tells a client whether a role may change a table.
func TestPrivileges(t *testing.T) {
	inMemory := func(o *Options) { o.Database = func() Database { return noTables{} } }
	c := connect(t, serveRoles(t, inMemory, "anna", "grafana read")["anna"])
	works(t, c, "BEGIN; CREATE TABLE notes (n int)")
	for call, want := range map[string]string{
		"has_table_privilege('notes', 'INSERT')":                  "t",
		"has_table_privilege('chain.blocks', 'INSERT')":           "f",
		"has_table_privilege('grafana', 'notes', 'INSERT')":       "f",
		"has_column_privilege('grafana', 'notes', 'n', 'SELECT')": "t",
	} {
		require.Equal(t, "may:bool\n"+want+"\n", perform(t, c, "SELECT "+call+" AS may"), call)
	}
	require.Contains(t, perform(t, c, "SELECT has_table_privilege('nobody', 'notes', 'SELECT')"), `role "nobody" does not exist`)
}
