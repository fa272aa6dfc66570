package hosts

import (
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	driver "ledgerd/consensus/hosted/postgres"
	"ledgerd/test/internal/postgres"
)

// A Standby says how a PostgreSQL is replicated.
type Standby int

const (
	NoStandby    Standby = iota // one server
	Synchronous                 // commits wait for the standby
	Asynchronous                // Host.Params accept that
)

// PostgresServers are the Servers of [Postgres].
type PostgresServers struct {
	Primary, Standby *postgres.Server // Standby is nil without one, and after KillLeader

	t testing.TB
}

// Postgres starts a server with a database that an unprivileged role owns. A setting has the form
// name=value. The address lists the standby too, which KillLeader promotes.
func Postgres(t testing.TB, standby Standby, settings ...string) *Host {
	t.Helper()
	s := &PostgresServers{Primary: postgres.StartServer(t, settings...), t: t}
	postgres.Exec(t, postgres.Connect(t, postgres.URL(s.Primary.Address, "postgres")),
		"CREATE ROLE "+user+" LOGIN PASSWORD '"+password+"'", "CREATE DATABASE log OWNER "+user)
	h := newHost(driver.Driver(), s.Primary.Address+"/log", s)
	switch standby {
	case NoStandby:
		return h
	case Synchronous:
		s.Standby = s.Primary.StartStandby(t)
	case Asynchronous:
		s.Standby, h.Params["async_standbys"] = s.Primary.StartAsyncStandby(t), "allow"
	}
	h.Address = s.Primary.Address + "," + s.Standby.Address + "/log"
	return h
}

// Admin connects the superuser to the log's database on the primary.
func (s *PostgresServers) Admin() *pgx.Conn {
	return postgres.Connect(s.t, postgres.URL(s.Primary.Address, "log"))
}

// KillLeader implements Servers.
func (s *PostgresServers) KillLeader() {
	s.Primary.Kill(s.t)
	if s.Standby != nil {
		s.Primary, s.Standby = s.Standby, nil
		s.Primary.Start(s.t) // a test may have killed it, so that it lacks frames
		s.Primary.Promote(s.t)
	}
}

// Isolate implements Servers.
func (s *PostgresServers) Isolate() { s.Standby.Promote(s.t) }

// Pause implements Servers.
func (s *PostgresServers) Pause() { s.Primary.Signal(s.t, syscall.SIGSTOP) }

// Resume implements Servers.
func (s *PostgresServers) Resume() { s.Primary.Signal(s.t, syscall.SIGCONT) }

// Restart implements Servers.
func (s *PostgresServers) Restart() {
	s.Primary.Kill(s.t)
	if s.Standby != nil {
		s.Standby.Kill(s.t)
		defer s.Standby.Start(s.t)
	}
	s.Primary.Start(s.t)
}

// Bytes implements Servers.
func (s *PostgresServers) Bytes() int64 {
	c := s.Admin()
	defer c.Close(s.t.Context())
	return postgres.Value[int64](s.t, c, "SELECT coalesce(sum(length(frame)), 0) FROM ledgerd_frames")
}
