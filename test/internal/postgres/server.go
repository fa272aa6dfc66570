// Package postgres has what the tests with PostgreSQL share: its programs, plain servers, networks
// with the application postgres, and connections to both.
package postgres

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// Program returns the path of a program of PostgreSQL, such as pg_dump or initdb. It looks in the
// directory POSTGRES_BIN, or else in Debian's directory of the newest version, and then on the PATH.
func Program(t testing.TB, name string) string {
	t.Helper()
	if folder := os.Getenv("POSTGRES_BIN"); folder != "" {
		return testenv.Need(t, filepath.Join(folder, name))
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/[1-9][0-9]/bin/" + name); len(found) > 0 {
		return found[len(found)-1]
	}
	return testenv.Need(t, name)
}

// Run runs a program of PostgreSQL, which must succeed, and returns its standard output.
func Run(t testing.TB, name string, args ...string) string {
	t.Helper()
	return Output(t, exec.CommandContext(t.Context(), Program(t, name), args...))
}

// Output runs a command, which must succeed, and returns its standard output.
func Output(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	require.NoError(t, err, "%v:\n%s%s", cmd.Args, stdout, &stderr)
	return string(stdout)
}

// Account returns the account for a server: the user postgres if this process is root, because
// PostgreSQL refuses to run as root, and otherwise nil for this process's account.
func Account(t testing.TB) *syscall.Credential {
	t.Helper()
	if os.Geteuid() != 0 {
		return nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		testenv.Missing(t, "the user postgres")
	}
	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	require.NoError(t, err)
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	require.NoError(t, err)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// TempDir is t.TempDir for a directory that the user of a server can enter.
func TempDir(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.Chmod(filepath.Dir(dir), 0o711))
	require.NoError(t, os.Chmod(dir, 0o711))
	return dir
}

// A Server is a plain PostgreSQL without ledgerd. It listens on loopback and has data checksums.
// Every role but postgres needs a password.
type Server struct {
	Address string // host:port

	dir     string
	account *syscall.Credential
	options string // of the program postgres
	running bool
}

// StartServer starts an empty server until the test ends. A setting has the form name=value.
func StartServer(t testing.TB, settings ...string) *Server {
	t.Helper()
	s := newServer(t)
	s.run(t, "initdb", "--username=postgres", "--encoding=UTF8", "--locale=C.UTF-8", "--data-checksums", "--no-sync")
	const access = "host all,replication postgres samehost trust\nhost all all samehost scram-sha-256\n"
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "data", "pg_hba.conf"), []byte(access), 0o600))
	s.start(t, append([]string{"timezone=UTC"}, settings...))
	return s
}

// StartStandby starts a synchronous standby of s, and returns when commits on s wait for it.
func (s *Server) StartStandby(t testing.TB) *Server {
	t.Helper()
	standby, c := s.StartAsyncStandby(t), Connect(t, URL(s.Address, "postgres"))
	Exec(t, c, "ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
	testenv.Eventually(t, "the standby is synchronous", func() bool {
		return Value[bool](t, c, "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')")
	})
	return standby
}

// StartAsyncStandby starts a standby of s, and returns when it streams.
func (s *Server) StartAsyncStandby(t testing.TB) *Server {
	t.Helper()
	primary, standby := URL(s.Address, "postgres"), newServer(t)
	standby.run(t, "pg_basebackup", "--dbname="+primary, "--pgdata=data", "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
	standby.start(t, nil)
	c := Connect(t, primary)
	testenv.Eventually(t, "the standby streams", func() bool {
		return Value[bool](t, c, "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE state = 'streaming')")
	})
	return standby
}

// Kill ends the server without a checkpoint, if it runs.
func (s *Server) Kill(t testing.TB) {
	t.Helper()
	if s.running {
		s.Signal(t, syscall.SIGCONT)
		s.running = false
		s.run(t, "pg_ctl", "stop", "--mode=immediate")
	}
}

// Start starts the server, unless it runs.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	if !s.running {
		s.run(t, "pg_ctl", "start", "--log=log", "--options="+s.options)
		s.running = true
	}
}

// Promote makes a standby a primary.
func (s *Server) Promote(t testing.TB) { s.run(t, "pg_ctl", "promote") }

// Signal sends a signal to the server, if it runs. On Linux, its child processes get the signal too.
func (s *Server) Signal(t testing.TB, signal syscall.Signal) {
	t.Helper()
	if !s.running {
		return
	}
	lock, err := os.ReadFile(filepath.Join(s.dir, "data", "postmaster.pid"))
	require.NoError(t, err)
	send := func(process string) {
		pid, err := strconv.Atoi(process)
		require.NoError(t, err)
		_ = syscall.Kill(pid, signal) // a child may have ended
	}
	parent, _, _ := strings.Cut(string(lock), "\n")
	send(parent)
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%s/task/%[1]s/children", parent))
	for child := range strings.FieldsSeq(string(children)) {
		send(child)
	}
}

func newServer(t testing.TB) *Server {
	t.Helper()
	s := &Server{Address: testenv.FreeAddress(t), dir: TempDir(t), account: Account(t)}
	if s.account != nil {
		require.NoError(t, os.Chown(s.dir, int(s.account.Uid), int(s.account.Gid)))
	}
	return s
}

func (s *Server) start(t testing.TB, settings []string) {
	t.Helper()
	host, port, _ := strings.Cut(s.Address, ":")
	s.options = fmt.Sprintf("-h %s -p %s -k ''", host, port)
	for _, setting := range settings {
		s.options += " -c " + setting
	}
	t.Cleanup(func() {
		if t.Failed() {
			messages, _ := os.ReadFile(filepath.Join(s.dir, "log"))
			t.Logf("messages of the server at %s:\n%s", s.Address, messages)
		}
	})
	s.Start(t)
	t.Cleanup(func() { s.Kill(t) })
}

// run runs a program as the server's user. It also works in a cleanup, after t.Context has ended.
func (s *Server) run(t testing.TB, name string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, Program(t, name), args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = s.dir, []string{"PGDATA=data"}, &syscall.SysProcAttr{Credential: s.account}
	Output(t, cmd)
}

// StartPgBouncer pools the transactions for the database postgres at host:port in a number of sessions,
// until the test ends. It returns its own host:port once it serves.
func StartPgBouncer(t testing.TB, server string, sessions int) string {
	t.Helper()
	address, file := testenv.FreeAddress(t), filepath.Join(TempDir(t), "pgbouncer.ini")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, `[databases]
postgres = host=%s user=postgres
[pgbouncer]
listen_addr = %s
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = %d
`, strings.Replace(server, ":", " port=", 1), strings.Replace(address, ":", "\nlisten_port = ", 1), sessions), 0o644))
	cmd := exec.CommandContext(t.Context(), testenv.Need(t, "/usr/sbin/pgbouncer"), file)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: Account(t)}
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	Connect(t, URL(address, "postgres"))
	return address
}
