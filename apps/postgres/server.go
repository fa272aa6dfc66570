package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ledgerd/consensus/wait"
)

const (
	// nodeRole is the bootstrap superuser, for the node alone. slot is the node's name as a standby,
	// and the name of its replication slot.
	nodeRole = "ledgerd"
	slot     = "ledgerd"

	// The node's sockets for the server. libpq finds a socket by the number of a port.
	portFeed    = 1
	portForeign = 2
	portRewind  = 3

	stopTimeout = 10 * time.Second // after it, a server gets the next harder signal
)

// A server is PostgreSQL on this node, for one attempt of the supervisor.
type server struct {
	installation
	settings  []string
	temporary bool // the node's data need not survive
	logger    *slog.Logger

	home    *os.Root
	lock    *os.File // of home; held until the last process of the server has ended
	sockets string   // a folder with a short path, because a socket's path has 104 bytes at most

	// guard leads the process group of all programs. It ends them when leash is closed, which the
	// system also does after a kill -9 of the node.
	guard *exec.Cmd
	leash io.Closer

	// Set by start.
	port     int
	process  *os.Process
	memory   *os.File // the postmaster's statm in /proc; nil on other systems than Linux
	messages *messages
	exited   chan struct{}
	exit     error // set before exited is closed

	background sync.WaitGroup
	listeners  []net.Listener
}

// SIGQUIT is PostgreSQL's immediate shutdown.
const guardScript = `trap '' QUIT HUP TERM; read line; kill -QUIT 0; kill -CONT 0; rm -rf "$0"`

// lockHome opens a server's folder. It waits until the processes of an earlier server have ended.
func lockHome(ctx context.Context, dir string) (home *os.Root, lock *os.File, err error) {
	if err = os.MkdirAll(dir, 0o711); err == nil {
		home, err = os.OpenRoot(dir)
	}
	if err != nil {
		return nil, nil, err
	}
	lock, err = home.Open(".")
	for begun, locked := time.Now(), false; err == nil; err = wait.Sleep(ctx, 20*time.Millisecond) {
		if locked, err = tryLock(lock); locked {
			return home, lock, lock.Chmod(0o711) // whatever the umask
		}
		if err != nil || time.Since(begun) > stopTimeout {
			err = cmp.Or(err, fmt.Errorf("processes of an earlier server still use %s; end them", dir))
			break
		}
	}
	lock.Close()
	home.Close()
	return nil, nil, err
}

// open prepares the folders and starts the guard. The caller calls close, also after an error.
func (s *server) open(ctx context.Context, dir string) (err error) {
	if s.home, s.lock, err = lockHome(ctx, dir); err != nil {
		return err
	}
	if s.sockets, err = os.MkdirTemp("/tmp", "ledgerd-postgres-"); err != nil {
		return err
	}
	guard := exec.Command("/bin/sh", "-c", guardScript, s.sockets) //nolint:noctx // close ends it
	confine(guard, 0, -1, -1)
	if s.leash, err = guard.StdinPipe(); err == nil {
		err = guard.Start()
	}
	if err != nil {
		return errors.Join(err, os.Remove(s.sockets))
	}
	s.guard = guard
	service := fmt.Sprintf("[ledgerd]\nhost=%s\nport=%d\ndbname=%s\nuser=%s\n", s.sockets, portForeign, embeddedDatabase, nodeRole)
	return errors.Join(os.Chmod(s.sockets, 0o711), os.Mkdir(s.ownSockets(), 0o700), os.Chown(s.ownSockets(), s.uid, s.gid),
		os.WriteFile(s.serviceFile(), []byte(service), 0o600), os.Chown(s.serviceFile(), s.uid, s.gid),
		s.home.RemoveAll(newDir), s.home.RemoveAll(oldDir))
}

func (s *server) ownSockets() string  { return filepath.Join(s.sockets, "server") }
func (s *server) serviceFile() string { return filepath.Join(s.sockets, "services") }

func socketFile(dir string, port int) string {
	return filepath.Join(dir, fmt.Sprint(".s.PGSQL.", port))
}

// close ends all processes, and waits for the handlers of listen.
func (s *server) close() {
	for _, l := range s.listeners {
		l.Close()
	}
	if s.process != nil {
		s.stop(syscall.SIGQUIT)
		s.messages.pipe.Close()
		s.memory.Close()
	}
	if s.guard != nil {
		s.leash.Close()
		_ = s.guard.Wait() // nothing depends on its result
	}
	s.background.Wait()
	if s.home != nil {
		s.lock.Close()
		s.home.Close()
	}
}

// stop sends a signal for a shutdown and waits for the end. It kills a server that does not obey.
func (s *server) stop(signal os.Signal) {
	_ = s.process.Signal(signal) // it may have ended
	resume(s.process)
	select {
	case <-s.exited:
	case <-time.After(stopTimeout):
		if signal == syscall.SIGINT {
			s.stop(syscall.SIGQUIT)
		} else if signal == syscall.SIGQUIT {
			s.stop(syscall.SIGKILL)
		}
	}
}

// ended returns an error with the last messages if the server has ended.
func (s *server) ended() error {
	select {
	case <-s.exited:
		return fmt.Errorf("%w (%v):\n%s", errServer, cmp.Or(s.exit, errors.New("shut down")), s.messages.last())
	default:
		return nil
	}
}

// dying reports whether the postmaster has begun to end. Its sessions then stop waiting for the log,
// without a warning. Linux frees a process's memory before it tells the sessions, and tells the
// parent last. Other systems leave a short gap.
func (s *server) dying() bool {
	if s.memory == nil {
		return s.ended() != nil
	}
	var pages [1]byte
	n, _ := s.memory.ReadAt(pages[:], 0)
	return n == 0 || pages[0] == '0'
}

var errServer = errors.New("the server has ended")

// listen serves a socket that only the server's user can reach, until ctx ends and close is called.
func (s *server) listen(ctx context.Context, port int, handle func(context.Context, net.Conn)) error {
	name := socketFile(s.sockets, port)
	l, err := new(net.ListenConfig).Listen(ctx, "unix", name+".new")
	if err != nil {
		return err
	}
	s.listeners = append(s.listeners, l)
	s.background.Go(func() {
		for conn, err := l.Accept(); !errors.Is(err, net.ErrClosed); conn, err = l.Accept() {
			if err != nil {
				time.Sleep(100 * time.Millisecond) // too many open files
				continue
			}
			s.background.Go(func() {
				defer conn.Close()
				defer context.AfterFunc(ctx, func() { conn.Close() })()
				handle(ctx, conn)
			})
		}
	})
	return errors.Join(os.Chmod(name+".new", 0o600), os.Chown(name+".new", s.uid, s.gid), os.Rename(name+".new", name))
}

// path returns the path of a folder in home, for the server's programs.
func (s *server) path(dir string) string {
	home, _ := filepath.Abs(s.home.Name()) // fails only without a working directory
	if s.uid >= 0 {
		home = cmp.Or(inheritedHome, home)
	}
	return filepath.Join(home, dir)
}

// command returns a program of PostgreSQL for a data directory in home. It gets none of the node's
// secrets from the environment.
func (s *server) command(ctx context.Context, dir, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(s.bin, program), args...)
	cmd.Dir, cmd.ExtraFiles, cmd.WaitDelay = "/", []*os.File{s.lock}, time.Second
	cmd.Env = []string{
		"PGDATA=" + s.path(dir), "PGSERVICEFILE=" + s.serviceFile(), "LC_ALL=C", "TZ=UTC",
		"PATH=" + os.Getenv("PATH"), "LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH"),
	}
	confine(cmd, s.guard.Process.Pid, s.uid, s.gid)
	return cmd
}

// run runs a program that ends by itself, and returns its output.
func (s *server) run(ctx context.Context, dir, program string, args ...string) ([]byte, error) {
	out, err := s.command(ctx, dir, program, args...).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(out[max(len(out)-1000, 0):]))
	}
	return out, nil
}

// adopt gives a data directory to the server's user, and removes the lock file of a server that has
// ended. The folder itself comes last, so an interrupted call is repeated.
func (s *server) adopt(ctx context.Context, dir string) error {
	info, err := s.home.Stat(dir)
	if err == nil && s.uid >= 0 && owner(info) != s.uid {
		err = walk(ctx, s.home, dir, func(name string, _ fs.DirEntry) error {
			if name == dir {
				return nil
			}
			return s.home.Lchown(name, s.uid, s.gid)
		})
		if err == nil {
			err = s.home.Lchown(dir, s.uid, s.gid)
		}
	}
	return cmp.Or(err, s.home.RemoveAll(path.Join(dir, "postmaster.pid")))
}

// writeFile replaces a file in home by one of the server's user.
func (s *server) writeFile(name, content string) error {
	if err := s.home.RemoveAll(name); err != nil {
		return err
	}
	f, err := s.home.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	return errors.Join(err, f.Chown(s.uid, s.gid), f.Close())
}

// pinnedSettings are on the server's command line, where ALTER SYSTEM cannot change them.
func pinnedSettings(s *server) map[string]string {
	return map[string]string{
		// Commits wait for the node, and no crash ends the wait unnoticed.
		"synchronous_standby_names": slot, "synchronous_commit": "on", "restart_after_crash": "off",
		"fsync": strconv.FormatBool(!s.temporary), "full_page_writes": "on", "max_slot_wal_keep_size": "-1",
		// The node reads the warnings (abandonedWait).
		"log_destination": "stderr", "logging_collector": "off", "log_min_messages": "warning", "log_line_prefix": "%e ", "lc_messages": "C",
		// The node is the primary of a standby, and notices by itself when either side hangs.
		"primary_conninfo": fmt.Sprintf("host=%s port=%d user=%s", s.sockets, portFeed, nodeRole), "primary_slot_name": "",
		"hot_standby": "on", "recovery_min_apply_delay": "0", "wal_retrieve_retry_interval": "100ms",
		"wal_sender_timeout": "0", "wal_receiver_timeout": "0",
		"listen_addresses": "127.0.0.1", "port": strconv.Itoa(s.port), "unix_socket_directories": s.ownSockets(), "ssl": "off",
	}
}

// defaultSettings begin postgresql.conf. The operator's settings follow.
const defaultSettings = `# The node writes this file at each start. Use postgres.settings in config.toml.
timezone = UTC
log_timezone = UTC
lc_monetary = 'C.UTF-8'
lc_numeric = 'C.UTF-8'
lc_time = 'C.UTF-8'
default_text_search_config = 'pg_catalog.english'
max_standby_streaming_delay = 5s
client_connection_check_interval = 1s
`

// hba admits the node and the clients for whom it vouches at the socket, and clients with passwords
// at the TCP port. The method md5 uses SCRAM unless the password is stored as MD5.
const hba = `local all all trust
local replication ` + nodeRole + ` trust
host all ` + nodeRole + ` 127.0.0.1/32 reject
host all all 127.0.0.1/32 md5
`

// capacities are the settings that a standby needs at least as high as the writer's, by their names
// in the output of pg_controldata, with their defaults.
var capacities = []struct {
	name, control string
	value         int
}{
	{"max_connections", "max_connections", 200},
	{"max_worker_processes", "max_worker_processes", 8},
	{"max_wal_senders", "max_wal_senders", 10},
	{"max_prepared_transactions", "max_prepared_xacts", 0},
	{"max_locks_per_transaction", "max_locks_per_xact", 64},
}

// configure writes the configuration of a data directory. It undoes ALTER SYSTEM, which would hold
// on one node only.
func (s *server) configure(ctx context.Context, dir string, standby bool) error {
	if err := s.adopt(ctx, dir); err != nil {
		return err
	}
	control, err := s.run(ctx, dir, "pg_controldata")
	if err != nil {
		return fmt.Errorf("%w: %w", errServer, err)
	}
	conf, own := defaultSettings, make(map[string]string)
	for _, line := range s.settings {
		name, value := splitSetting(line)
		conf, own[name] = conf+fmt.Sprintf("%s = '%s'\n", name, strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(value)), value
	}
	for _, c := range capacities {
		if value, err := strconv.Atoi(own[c.name]); err == nil {
			c.value = value
		}
		if m := regexp.MustCompile(c.control + ` setting: +(\d+)`).FindSubmatch(control); m != nil && standby {
			writers, _ := strconv.Atoi(string(m[1]))
			c.value = max(c.value, writers)
		}
		conf += fmt.Sprintf("%s = %d\n", c.name, c.value)
	}
	return errors.Join(s.writeFile(path.Join(dir, "postgresql.conf"), conf), s.writeFile(path.Join(dir, "postgresql.auto.conf"), ""),
		s.writeFile(path.Join(dir, "pg_hba.conf"), hba), s.home.RemoveAll(path.Join(dir, "standby.signal")),
		// CREATE TABLESPACE must fail, because the other nodes lack its folder.
		s.home.Chmod(path.Join(dir, "pg_tblspc"), 0o500))
}

// start starts the server. A standby gets the timelines of a state; a writer has standby nil.
func (s *server) start(ctx context.Context, standby *state) error {
	err := s.configure(ctx, dataDir, standby != nil)
	if standby != nil {
		err = errors.Join(err, s.writeFile(path.Join(dataDir, "standby.signal"), ""))
		for id := 2; id <= len(standby.Timelines) && err == nil; id++ {
			if name := path.Join(dataDir, "pg_wal", historyFile(id)); !exists(s.home, name) {
				err = errors.Join(s.writeFile(name, standby.history(id)), syncFile(s.home, name))
			}
		}
	}
	if err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	s.port = l.Addr().(*net.TCPAddr).Port
	l.Close() // if another program takes the port first, the server ends and is started again

	var args []string
	pinned := pinnedSettings(s)
	for _, name := range slices.Sorted(maps.Keys(pinned)) {
		args = append(args, "-c", name+"="+pinned[name])
	}
	cmd := s.command(context.WithoutCancel(ctx), dataDir, "postgres", args...) // stop ends it
	messages, stderr, err := newMessages(s.logger)
	if err != nil {
		return err
	}
	defer stderr.Close()
	cmd.Stderr = stderr
	if err := cmd.Start(); err != nil {
		return errors.Join(err, messages.pipe.Close())
	}
	s.process, s.messages, s.exited = cmd.Process, messages, make(chan struct{})
	s.memory, _ = os.Open(fmt.Sprintf("/proc/%d/statm", cmd.Process.Pid))
	s.background.Go(messages.follow)
	s.background.Go(func() { s.exit = cmd.Wait(); close(s.exited) })
	return nil
}

// timeline returns the newest timeline of the data directory.
func (s *server) timeline() int {
	id := 1
	for exists(s.home, path.Join(dataDir, "pg_wal", historyFile(id+1))) {
		id++
	}
	return id
}

// dial connects to the server: to its socket, which asks for no password, or to its TCP port.
func (s *server) dial(ctx context.Context, trusted bool) (net.Conn, error) {
	if !trusted {
		return new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", s.port))
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socketFile(s.ownSockets(), s.port))
	if err == nil && s.uid >= 0 {
		if err = checkListener(conn.(*net.UnixConn), s.uid); err != nil {
			conn.Close()
		}
	}
	return conn, err
}

// connect returns the node's connection to a database, or for database "" a replication connection.
func (s *server) connect(ctx context.Context, database string) (*pgconn.PgConn, error) {
	return connect(ctx, database, func(ctx context.Context) (net.Conn, error) { return s.dial(ctx, true) })
}

func connect(ctx context.Context, database string, dial func(context.Context) (net.Conn, error)) (*pgconn.PgConn, error) {
	config, err := pgconn.ParseConfig("host=/ sslmode=disable target_session_attrs=any user=" + nodeRole)
	if err != nil {
		return nil, err
	}
	// These override what the owner of a database has set for all its sessions.
	config.Database, config.RuntimeParams = database, map[string]string{
		"application_name": slot, "search_path": "pg_catalog", "role": "none", "statement_timeout": "0", "default_transaction_read_only": "off",
		"default_transaction_isolation": "read committed", "synchronous_commit": "on", "client_encoding": "UTF8", "standard_conforming_strings": "on",
	}
	if database == "" {
		config.RuntimeParams = map[string]string{"application_name": slot, "replication": "true"}
	}
	config.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }
	return pgconn.ConnectConfig(ctx, config)
}

// connectAny connects to a database that users have not dropped.
func (s *server) connectAny(ctx context.Context) (*pgconn.PgConn, error) {
	conn, err := s.connect(ctx, "postgres")
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && (refusal.Code == "3D000" || refusal.Code == "55000") {
		return s.connect(ctx, "template1")
	}
	return conn, err
}

// query runs a statement on a new connection, and returns its rows.
func (s *server) query(ctx context.Context, sql string) ([][]string, error) {
	conn, err := s.connectAny(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	return rows(ctx, conn, sql)
}

// rows runs a statement, with texts as its arguments, and returns its rows.
func rows(ctx context.Context, conn *pgconn.PgConn, sql string, args ...string) (all [][]string, err error) {
	var result *pgconn.Result
	if len(args) > 0 {
		values := make([][]byte, len(args))
		for i, arg := range args {
			values[i] = append([]byte{}, arg...) // not NULL
		}
		result = conn.ExecParams(ctx, sql, values, nil, nil, nil).Read()
	} else if results, err := conn.Exec(ctx, sql).ReadAll(); err != nil || len(results) == 0 { // replication has only simple queries
		return nil, err
	} else {
		result = results[0]
	}
	for _, values := range result.Rows {
		row := make([]string, len(values))
		for i, v := range values {
			row[i] = string(v)
		}
		all = append(all, row)
	}
	return all, result.Err
}

// field returns a column of the first row, or "".
func field(rows [][]string, column int) string {
	if len(rows) == 0 || len(rows[0]) <= column {
		return ""
	}
	return rows[0][column]
}

// replicate runs a command of the replication protocol on a new connection, and returns its rows.
func (s *server) replicate(ctx context.Context, command string) ([][]string, error) {
	conn, err := s.connect(ctx, "")
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx)
	return rows(ctx, conn, command)
}
