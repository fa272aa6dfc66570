package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
)

// TestConfinement lets a superuser attack the machines of the writer and of a standby. The third
// node has waived the confinement, and shows that each attack can succeed. The tests of package
// sandbox attack with native code.
func TestConfinement(t *testing.T) {
	t.Parallel()
	outside := postgres.TempDir(t)
	require.NoError(t, os.Chmod(outside, 0o777))
	for _, name := range []string{"listed", "foreign"} {
		require.NoError(t, os.WriteFile(filepath.Join(outside, name), nil, 0o600))
		require.NoError(t, os.Chmod(filepath.Join(outside, name), 0o644))
	}
	source := postgres.StartServer(t, "wal_level=logical")
	listed := strings.Replace(source.Address, "127.0.0.1", "localhost", 1)
	postgres.Exec(t, postgres.Connect(t, postgres.URL(listed, "postgres")), "CREATE TABLE imported AS SELECT 42 AS n", "CREATE PUBLICATION p FOR ALL TABLES")

	r := newRig(t, []string{"LEDGERD_POSTGRES_CONNECT=" + listed, "LEDGERD_POSTGRES_READ=" + outside + "/listed"})
	r.exec(t, 0, "CREATE EXTENSION IF NOT EXISTS dblink; CREATE TABLE IF NOT EXISTS imported (n int)")
	postgres.Exec(t, postgres.Connect(t, r.url(0)), fmt.Sprintf("CREATE SUBSCRIPTION s CONNECTION '%s' PUBLICATION p", postgres.URL(listed, "postgres")))
	r.expect(t, 0, "(TABLE imported) = 42")
	waived := (r.writer(t) + 1) % 3
	r.Nodes[waived].Terminate(t)
	r.Nodes[waived].Start("LEDGERD_POSTGRES_UNCONFINED=true")
	r.settle(t)

	const ownSocket = "format('host=%s port=%s user=postgres', current_setting('unix_socket_directories'), current_setting('port'))"
	dblink := func(to string) string { return "SELECT FROM dblink('" + to + "', 'SELECT 1') AS t(n int)" }
	otherSocket := postgres.Value[string](t, postgres.Connect(t, postgres.Standby(r.url(waived))), "SELECT "+ownSocket)
	for i, node := range r.Nodes {
		c := postgres.Connect(t, postgres.Standby(r.url(i)))
		postgres.Exec(t, c,
			"SELECT pg_read_file('"+outside+"/listed')",
			dblink(postgres.URL(listed, "postgres")),
			dblink(postgres.Value[string](t, c, "SELECT "+ownSocket)),
			"TABLE log.segments",
			`SELECT now() AT TIME ZONE 'Asia/Tokyo', 'a' < 'B' COLLATE "de-x-icu", to_tsvector('german', 'die Häuser'), convert_to('é', 'LATIN2')`,
			"SET jit_above_cost = 0; SELECT sum(n) FROM imported; RESET jit_above_cost")
		for attack, refusal := range map[string]string{
			"COPY (SELECT WHERE false) TO PROGRAM 'true'":    "could not execute command",
			"COPY imported TO '" + outside + "/written'":     "Permission denied",
			"SELECT pg_read_file('" + outside + "/foreign')": "Permission denied",
			"SELECT pg_ls_dir('/proc')":                      "Permission denied",
			"SELECT pg_ls_dir('/dev/shm')":                   "Permission denied",
			dblink(postgres.URL(r.SQL[i], "postgres")):       "could not establish connection",
			dblink(otherSocket):                              "could not establish connection",
		} {
			if _, err := c.Exec(t.Context(), attack); i == waived {
				require.NoError(t, err, attack)
			} else {
				require.ErrorContains(t, err, refusal, attack)
			}
		}
		want := "confinement +postgres: the server is confined"
		if i == waived {
			want = "warning +confinement +postgres: the server is not confined: postgres.unconfined is set"
		}
		findings, _, _ := r.Run("doctor", "--home", node.Home)
		require.Regexp(t, want, findings)
	}
}
