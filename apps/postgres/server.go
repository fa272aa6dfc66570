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
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"ledgerd/apps/postgres/logfile"
	"ledgerd/apps/postgres/process"
	"ledgerd/apps/postgres/sentry"
	"ledgerd/apps/postgres/wire"
	"ledgerd/consensus/wait"
)

const (
	// nodeRole is the bootstrap superuser, for the node alone. slot is the node's name as a standby,
	// and the name of its replication slot.
	nodeRole = "ledgerd"
	slot     = "ledgerd"

	// The node's sockets for the server. libpq finds a socket by the number of a port.
	portFeed      = 1
	portForeign   = 2
	portRewind    = 3
	portQuestions = 4 // atomic.sql has this number

	stopTimeout = 10 * time.Second // after it, a server gets the next harder signal
)

// A server is PostgreSQL on this node, for one attempt of the supervisor.
type server struct {
	installation
	settings  []string
	temporary bool // the node's data need not survive
	logger    *slog.Logger
	logFile   *logfile.File // may be nil

	home    *os.Root
	lock    *os.File // of home; held until the last process of the server has ended
	sockets string   // a directory with a short path, because a socket's path has 104 bytes at most

	// guard leads the process group of all programs. It ends them when leash is closed, which the
	// system also does after a kill -9 of the node.
	guard *exec.Cmd
	leash io.Closer

	// Set by start.
	port     int
	process  *os.Process
	memory   *os.File // the postmaster's statm in /proc; nil on other systems than Linux
	messages *logfile.Pipe
	exited   chan struct{}
	exit     error // set before exited is closed

	capacities  string         // the lines of postgresql.conf that a reload keeps; set by configure
	demanded    map[string]int // that of the streak
	connections int            // its max_connections; set by configure
	seats       sentry.Seats
	backends    wire.Backends

	health health
	kept   atomic.Pointer[keptSession] // nil unless the server is the writer

	background sync.WaitGroup
	checking   sync.WaitGroup // scrub and watchLogins, which end with the process
	listeners  []net.Listener
}

// SIGQUIT is PostgreSQL's immediate shutdown.
const guardScript = `trap '' QUIT HUP TERM; read line; kill -QUIT 0; kill -CONT 0; rm -rf "$0"`

// lockHome opens a server's directory. It waits until the processes of an earlier server have ended.
func lockHome(ctx context.Context, dir string) (home *os.Root, lock *os.File, err error) {
	if err = os.MkdirAll(dir, 0o711); err == nil {
		home, err = os.OpenRoot(dir)
	}
	if err != nil {
		return nil, nil, err
	}
	lock, err = home.Open(".")
	for begun, locked := time.Now(), false; err == nil; err = wait.Sleep(ctx, 20*time.Millisecond) {
		if locked, err = process.TryLock(lock); locked {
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

// open prepares the directories and starts the guard. The caller calls close, also after an error.
func (s *server) open(ctx context.Context, dir string) (err error) {
	if s.home, s.lock, err = lockHome(ctx, dir); err != nil {
		return err
	}
	if s.sockets, err = os.MkdirTemp("/tmp", "ledgerd-postgres-"); err != nil {
		return err
	}
	guard := exec.Command("/bin/sh", "-c", guardScript, s.sockets) //nolint:noctx // close ends it
	process.RunAs(guard, 0, -1, -1)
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
		s.home.RemoveAll(newDir), s.home.RemoveAll(oldDir), s.home.RemoveAll(stageDir))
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
		s.checking.Wait()
		s.messages.Close()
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
	process.Resume(s.process)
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

// terminate ends a session's process, and reports whether it could.
func (s *server) terminate(pid int) bool {
	s.backends.HangUpSoon(pid)
	return process.TerminateChild(s.process.Pid, pid)
}

// ended returns an error with the last messages if the server has ended, or why it has failed.
func (s *server) ended() error {
	select {
	case <-s.exited:
		return fmt.Errorf("%w (%v):\n%s", errServer, cmp.Or(s.exit, errors.New("shut down")), s.messages.Last())
	default:
		return s.health.failure()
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

// path returns the path of a directory in home, for the server's programs.
func (s *server) path(dir string) string {
	home, _ := filepath.Abs(s.home.Name()) // fails only without a working directory
	if s.uid >= 0 {
		home = cmp.Or(process.InheritedHome, home)
	}
	return filepath.Join(home, dir)
}

// command returns a program of PostgreSQL for a data directory in home. launch starts it.
func (s *server) command(ctx context.Context, dir, program string, args ...string) *exec.Cmd {
	cmd := s.program(ctx, s.guard.Process.Pid, program, args...)
	cmd.Env, cmd.ExtraFiles = append(cmd.Env, "PGDATA="+s.path(dir), "PGSERVICEFILE="+s.serviceFile()), []*os.File{s.lock}
	return cmd
}

// run runs a program that ends by itself, and returns its output.
func (s *server) run(ctx context.Context, dir, program string, args ...string) ([]byte, error) {
	return s.output(s.command(ctx, dir, program, args...), dir)
}

// runSingleUser runs a statement for each line of a script, while the server is stopped. It keeps all WAL,
// which pg_rewind or the log may need.
func (s *server) runSingleUser(ctx context.Context, dir, database, script string) error {
	cmd := s.command(ctx, dir, "postgres", "--single", "-c", "wal_keep_size=1TB", "--", database)
	cmd.Stdin = strings.NewReader(script)
	_, err := s.output(cmd, dir)
	return err
}

func (s *server) output(cmd *exec.Cmd, dir string) ([]byte, error) {
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	awaitEnd, err := s.launch(cmd, dir, 0)
	if err == nil {
		err = awaitEnd()
	}
	out := output.Bytes()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), err, bytes.TrimSpace(out[max(len(out)-1000, 0):]))
	}
	return out, nil
}

// adopt gives a data directory to the server's user, and removes the lock file of a server that has
// ended. The directory itself comes last, so an interrupted call is repeated.
func (s *server) adopt(ctx context.Context, dir string) error {
	info, err := s.home.Stat(dir)
	if err == nil && s.uid >= 0 && process.Owner(info) != s.uid {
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

// start starts the server. A standby gets the timelines of a state; a writer has standby nil.
func (s *server) start(ctx context.Context, standby *state) error {
	err := s.configure(ctx, dataDir, standby != nil)
	if standby != nil {
		err = errors.Join(err, s.writeFile(path.Join(dataDir, "standby.signal"), ""))
		for id := 2; id <= len(standby.Timelines) && err == nil; id++ {
			if name := path.Join(dataDir, "pg_wal", historyFile(id)); !exists(s.home, name) {
				err = errors.Join(s.writeFile(name, standby.history(id)), process.SyncFile(s.home, name))
			}
		}
	}
	if err != nil {
		return err
	}
	return s.spawn(ctx)
}

// spawn starts the server with the configuration that its data directory has.
func (s *server) spawn(ctx context.Context) error {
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
	messages, stderr, err := logfile.NewPipe(s.logger, s.logFile, abandonedWait, decodingBegins)
	if err != nil {
		return err
	}
	defer stderr.Close()
	cmd.Stderr = stderr
	awaitEnd, err := s.launch(cmd, dataDir, 2) // the TCP port and the socket
	if err != nil {
		return errors.Join(err, messages.Close())
	}
	s.process, s.messages, s.exited = cmd.Process, messages, make(chan struct{})
	s.memory, _ = os.Open(fmt.Sprintf("/proc/%d/statm", cmd.Process.Pid))
	s.background.Go(messages.Follow)
	s.background.Go(func() { s.exit = awaitEnd(); close(s.exited) })
	s.checking.Go(func() {
		if err := s.scrub(context.WithoutCancel(ctx)); err != nil {
			s.logger.Error("stopping the server", "err", err)
			s.stop(syscall.SIGQUIT)
		}
	})
	s.health.admitted.Store(false) // after a restart
	s.checking.Go(func() { s.watchLogins(context.WithoutCancel(ctx)) })
	return nil
}

// restart shuts the server down, calls change, and starts the server again.
func (s *server) restart(ctx context.Context, signal os.Signal, change func() error) error {
	s.stop(signal)
	s.checking.Wait()
	if err := s.check(); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	s.messages.Close()
	s.memory.Close()
	return s.spawn(ctx)
}

// askToPromote does the work of `pg_ctl promote`, which could not signal the server from its own
// confinement. It reports false while the server starts or is in crash recovery.
func (s *server) askToPromote(ctx context.Context) bool {
	if !exists(s.home, path.Join(dataDir, "postmaster.pid")) { // the signal would end the server
		return false
	}
	control, err := s.run(ctx, dataDir, "pg_controldata")
	return err == nil && bytes.Contains(control, []byte("in archive recovery")) &&
		s.writeFile(path.Join(dataDir, "promote"), "") == nil && s.process.Signal(process.PromoteSignal) == nil
}

// timeline returns the newest timeline of the data directory.
func (s *server) timeline() int {
	id := 1
	for exists(s.home, path.Join(dataDir, "pg_wal", historyFile(id+1))) {
		id++
	}
	return id
}
