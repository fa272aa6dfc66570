package postgres

import (
	"cmp"
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
)

// TestAsPostgreSQL uses one network as its clients would use a PostgreSQL server. The clients
// connect to the nodes that are not the writer's.
//
// LEDGERD_POSTGRES_TARGET=dev selects `ledgerd dev`, and =plain a plain server, to check the tests.
func TestAsPostgreSQL(t *testing.T) {
	s := startSite(t, cmp.Or(os.Getenv("LEDGERD_POSTGRES_TARGET"), "raft"))
	d := s.newDatabase(t, "")
	t.Run("password", d.testPassword)
	t.Run("statements", d.testStatements)
	t.Run("locks", d.testLocks)
	t.Run("notify", d.testNotify)
	t.Run("copy", d.testCopy)
	t.Run("pipeline", d.testPipeline)
	t.Run("pgbench", d.testPgbench)
	t.Run("programs", s.testPrograms)
	t.Run("dump", s.testDump)
	t.Run("pg_repack", s.testRepack)
}

// A site is one PostgreSQL cluster that clients reach at two addresses.
type site struct {
	first, second string // host:port
	databases     int    // how many newDatabase has made
}

func startSite(t *testing.T, target string) *site {
	var address string
	switch target {
	case "raft":
		others := postgres.StartNetwork(t, process.Binary(t)).Others(t)
		return &site{first: others[0], second: others[1]}
	case "dev":
		_, address = postgres.StartDev(t, process.Binary(t))
	default:
		require.Equal(t, "plain", target, "LEDGERD_POSTGRES_TARGET")
		address = postgres.StartServer(t).Address
	}
	return &site{first: address, second: address}
}

// A database belongs to a role with the same name. The role has a password and no other rights.
type database struct {
	name          string
	first, second string // the role's URLs for the site's addresses
}

// newDatabase makes a role and its database. options continue CREATE DATABASE.
func (s *site) newDatabase(t *testing.T, options string) database {
	s.databases++
	name := fmt.Sprint("app", s.databases)
	postgres.Exec(t, postgres.Connect(t, postgres.URL(s.first, "postgres")),
		fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD 'secret-%[1]s'", name),
		fmt.Sprintf("CREATE DATABASE %s OWNER %[1]s %s", name, options))
	url := func(address string) string {
		return fmt.Sprintf("postgresql://%s:secret-%[1]s@%s/%[1]s", name, address)
	}
	return database{name, url(s.first), url(s.second)}
}
