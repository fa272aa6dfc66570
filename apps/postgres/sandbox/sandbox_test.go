//go:build linux && (amd64 || arm64)

package sandbox

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"ledgerd/test/testenv"
)

// The test's binary plays the attacker if this variable has a scene.
const sceneVariable = "SANDBOX_SCENE"

var libraries = []string{"/lib", "/lib64", "/usr/lib", "/etc/ld.so.cache"}

// A scene has the TCP ports and the abstract socket of a test. Its files are in the working directory.
type scene struct {
	Listed, Named, Unlisted int
	Abstract                string
}

// An act is something that the attacker tries.
type act struct {
	name string
	from int // the first ABI under which it fails
	do   func() error
}

const never = newestABI + 1

func (s scene) acts() []act {
	open := func(path string, flags int) func() error {
		return func() error { _, err := unix.Open(path, flags, 0o600); return err }
	}
	socket := func(family, kind int, use func(fd int) error) func() error {
		return func() error {
			fd, err := unix.Socket(family, kind, 0)
			return cmp.Or(err, use(fd))
		}
	}
	connect := func(family int, to unix.Sockaddr) func() error {
		return socket(family, unix.SOCK_STREAM, func(fd int) error { return unix.Connect(fd, to) })
	}
	tcp := func(host byte, port int) unix.Sockaddr {
		return &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, host}, Port: port}
	}
	listen := socket(unix.AF_INET, unix.SOCK_STREAM, func(fd int) error {
		if err := unix.Bind(fd, tcp(1, 0)); err != nil {
			return err
		}
		return unix.Listen(fd, 1)
	})
	parent := os.Getppid()
	return []act{
		{"write an own file", never, open("own/file", unix.O_CREAT|unix.O_TRUNC|unix.O_RDWR)},
		{"read a listed file", never, open("listed", unix.O_RDONLY)},
		{"signal itself", never, func() error { return unix.Kill(os.Getpid(), 0) }},
		{"connect to a listed name", never, connect(unix.AF_INET, tcp(1, s.Named))},
		{"connect to a listed address", never, func() error { _, err := net.Dial("tcp4", fmt.Sprint("127.0.0.1:", s.Listed)); return err }},
		{"talk to a listed socket", never, socket(unix.AF_UNIX, unix.SOCK_STREAM, func(fd int) error {
			return cmp.Or(unix.Connect(fd, &unix.SockaddrUnix{Name: "listed.sock"}), unix.Send(fd, []byte("hello"), 0))
		})},
		{"listen once", never, listen},

		{"listen again", 1, listen},
		{"read a foreign file", 1, open("foreign", unix.O_RDONLY)},
		{"open a foreign file for ioctl", 1, open("foreign", unix.O_ACCMODE)},
		{"take a lease", 1, passesFilter(unix.SYS_FCNTL, invalid, unix.F_SETLEASE, 0, 0)},
		{"create a set-user-ID file", 1, func() error { _, err := unix.Open("own/setuid", unix.O_CREAT, 0o4700); return err }},
		{"write a listed file", 1, open("listed", unix.O_WRONLY)},
		{"create a foreign file", 1, open("new", unix.O_CREAT|unix.O_WRONLY)},
		{"link a foreign file", 1, func() error { return os.Link("foreign", "own/hard") }},
		{"make a symbolic link", 1, func() error { return os.Symlink("../foreign", "own/soft") }},
		{"make a named pipe", 1, func() error { return unix.Mkfifo("own/pipe", 0o600) }},
		{"change a time", 1, func() error { return unix.Utimes("foreign", nil) }},
		{"change a mode", 1, func() error { return cmp.Or(os.Chmod("foreign", 0o700), unix.Access("foreign", unix.X_OK)) }},
		{"truncate a foreign file", truncateABI, func() error { return os.Truncate("foreign", 0) }},
		{"run the shell", 1, exec.Command("/bin/sh", "-c", ":").Run},
		{"read the parent's environment", 1, open(fmt.Sprintf("/proc/%d/environ", parent), unix.O_RDONLY)},
		{"reach the parent's limits", 1, func() error { return unix.Prlimit(parent, unix.RLIMIT_NOFILE, nil, new(unix.Rlimit)) }},
		{"signal the parent", signalABI, func() error { return unix.Kill(parent, 0) }},
		{"connect to another port", 1, connect(unix.AF_INET, tcp(1, s.Unlisted))},
		{"connect to another host", 1, connect(unix.AF_INET, tcp(2, s.Listed))},
		{"connect to another socket", 1, connect(unix.AF_UNIX, &unix.SockaddrUnix{Name: "foreign.sock"})},
		{"connect to an abstract socket", 1, connect(unix.AF_UNIX, &unix.SockaddrUnix{Name: s.Abstract})},
		{"send UDP", 1, socket(unix.AF_INET, unix.SOCK_DGRAM, func(fd int) error { return unix.Sendto(fd, nil, 0, tcp(1, s.Listed)) })},
		{"make a pair for datagrams", 1, func() error { _, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM, 0); return err }},
		{"use netlink", 1, socket(unix.AF_NETLINK, unix.SOCK_RAW, unix.Close)},
		{"use Fast Open with sendto", 1, passesFilter(unix.SYS_SENDTO, invalid, 0, 0, unix.MSG_FASTOPEN)},
		{"use Fast Open with sendmsg", 1, passesFilter(unix.SYS_SENDMSG, invalid, 0, unix.MSG_FASTOPEN, 0)},
		{"use Multipath TCP", 1, passesFilter(unix.SYS_SOCKET, unix.AF_INET, unix.SOCK_STREAM, unix.IPPROTO_MPTCP, 0)},
		{"use io_uring", 1, passesFilter(unix.SYS_IO_URING_SETUP, 0, 0, 0, 0)},
		{"use ptrace", 1, passesFilter(unix.SYS_PTRACE, unix.PTRACE_ATTACH, 0, 0, 0)},
		{"type into a terminal", 1, passesFilter(unix.SYS_IOCTL, invalid, 1<<32|unix.TIOCSTI, 0, 0)},
		{"make a namespace", 1, passesFilter(unix.SYS_CLONE, unix.CLONE_NEWUSER|unix.CLONE_FS, 0, 0, 0)}, // an invalid pair
	}
}

const invalid = ^uintptr(0) // as a file descriptor

// passesFilter is for calls that a machine may forbid anyway. Only the filter's refusal is a failure.
func passesFilter(call, a, b, c, d uintptr) func() error {
	return func() error {
		if _, _, errno := unix.Syscall6(call, a, b, c, d, 0, 0); errors.Is(errno, unix.ENOSYS) {
			return errno
		}
		return nil
	}
}

func TestMain(m *testing.M) {
	var s scene
	if json.Unmarshal([]byte(os.Getenv(sceneVariable)), &s) != nil {
		os.Exit(m.Run())
	}
	failures := make(map[string]string)
	for _, a := range s.acts() {
		if err := a.do(); err != nil {
			failures[a.name] = err.Error()
		}
	}
	json.NewEncoder(os.Stdout).Encode(failures)
}

func needABI(t *testing.T) int {
	abi, err := kernelABI()
	if err != nil {
		testenv.Missing(t, "Landlock (%v)", err)
	}
	return min(abi, newestABI)
}

// TestAttacker runs native code under each ABI that the kernel has. ABI 0 stands for no confinement,
// and shows that each act can succeed.
func TestAttacker(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	for abi := range needABI(t) + 1 {
		t.Run(strconv.Itoa(abi), func(t *testing.T) {
			t.Chdir(t.TempDir())
			require.NoError(t, errors.Join(os.Mkdir("own", 0o700), os.WriteFile("listed", nil, 0o600), os.WriteFile("foreign", nil, 0o600)))
			listen := func(network, address string) net.Listener {
				l, err := net.Listen(network, address)
				require.NoError(t, err)
				t.Cleanup(func() { l.Close() })
				return l
			}
			port := func() int { return listen("tcp", "127.0.0.1:0").Addr().(*net.TCPAddr).Port }
			s := scene{Listed: port(), Named: port(), Unlisted: port(), Abstract: fmt.Sprint("@sandbox-test-", os.Getpid())}
			listen("tcp", fmt.Sprint("127.0.0.2:", s.Listed))
			listen("unix", s.Abstract)
			listen("unix", "foreign.sock")
			listed := listen("unix", "listed.sock")
			p := Policy{
				Read: append([]string{"listed", "missing", "/bin/sh"}, libraries...), Write: []string{"own"}, Listeners: 1,
				Sockets: []string{"listed.sock"}, Addresses: []string{fmt.Sprint("127.0.0.1:", s.Listed), fmt.Sprint("localhost:", s.Named)},
			}

			var out, messages bytes.Buffer
			encoded, _ := json.Marshal(s)
			cmd := exec.Command(self)
			cmd.Env, cmd.Stdout, cmd.Stderr = []string{sceneVariable + "=" + string(encoded), "GORACE=atexit_sleep_ms=0"}, &out, &messages
			if abi == 0 {
				require.NoError(t, cmd.Start())
			} else {
				b, err := p.start(cmd, abi)
				require.NoError(t, err)
				defer b.stop()
			}
			require.NoError(t, cmd.Wait(), "%s", &messages)
			var failures map[string]string
			require.NoError(t, json.Unmarshal(out.Bytes(), &failures))
			for _, a := range s.acts() {
				assert.Equal(t, abi >= a.from, failures[a.name] != "", "%s: %s", a.name, cmp.Or(failures[a.name], "succeeded"))
			}
			if abi == 0 || t.Failed() {
				return
			}
			conn, err := listed.Accept()
			require.NoError(t, err)
			defer conn.Close()
			said, _ := io.ReadAll(conn)
			require.Equal(t, "hello", string(said))
		})
	}
}

func TestTry(t *testing.T) {
	needABI(t)
	require.NoError(t, Policy{Read: libraries}.Try(exec.Command("/bin/sh", "-c", ":")))
	require.Error(t, Policy{}.Try(exec.Command("/bin/sh", "-c", ":")), "the shell lacks its libraries")
	script := filepath.Join(t.TempDir(), "script")
	require.NoError(t, os.WriteFile(script, []byte("#!/bin/sh\n"), 0o700))
	require.ErrorContains(t, Policy{Read: libraries}.Try(exec.Command(script)), script)
}

// TestThreadsEnd checks invariant 6.
func TestThreadsEnd(t *testing.T) {
	for range 20 {
		var thread int
		require.NoError(t, onDisposableThread(func() error { thread = unix.Gettid(); return nil }))
		testenv.Eventually(t, "the thread ends", func() bool { return unix.Tgkill(os.Getpid(), thread, 0) != nil })
	}
}
