package process

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/gofrs/flock"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// A Host runs processes and has its own loopback. *netns.Host implements it.
type Host interface {
	Start(cmd *exec.Cmd) error
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// A Process is a program that runs at most until the test ends.
type Process struct {
	Cmd *exec.Cmd

	stderr testenv.Buffer
	ended  chan struct{} // closed when the process has ended and Cmd.ProcessState is set
}

// Launch starts a program on a host (nil: this machine). If the test fails, it logs the program's
// messages, which include the standard output unless cmd.Stdout is set.
func Launch(t testing.TB, host Host, cmd *exec.Cmd) *Process {
	t.Helper()
	p := &Process{Cmd: cmd, ended: make(chan struct{})}
	if cmd.Stderr = &p.stderr; cmd.Stdout == nil {
		cmd.Stdout = cmd.Stderr
	}
	require.NoError(t, start(host, cmd))
	go func() {
		defer close(p.ended)
		_ = cmd.Wait() // the code tells
	}()
	t.Cleanup(func() {
		p.Kill()
		if strings.Contains(p.Stderr(), "WARNING: DATA RACE") { // a killed process has no exit code for it
			t.Error("the race detector reported a race in the process")
		}
		if t.Failed() {
			t.Logf("messages of %v:\n%s", cmd.Args, p.Stderr())
		}
	})
	return p
}

// Stderr returns the messages of the process so far.
func (p *Process) Stderr() string { return p.stderr.String() }

// Kill ends the process with SIGKILL, if it still runs, and waits for its end.
func (p *Process) Kill() {
	_ = p.Cmd.Process.Kill()
	<-p.ended
}

// Terminate asks the process to stop and demands that it does so cleanly.
func (p *Process) Terminate(t testing.TB) {
	t.Helper()
	require.NoError(t, p.Cmd.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 0, p.Wait(t, testenv.Timeout), "a clean stop ends with code 0:\n%s", p.Stderr())
}

// AwaitMessage waits until the messages of the process contain a text.
func (p *Process) AwaitMessage(t testing.TB, text string) {
	t.Helper()
	testenv.Eventually(t, fmt.Sprintf("%v logs %q", p.Cmd.Args, text), func() bool { return strings.Contains(p.Stderr(), text) })
}

// alive reports whether the process has started and not ended. p may be nil.
func (p *Process) alive() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// Wait waits for the end of the process and returns its exit code, or -1 if a signal ended it.
func (p *Process) Wait(t testing.TB, within time.Duration) int {
	t.Helper()
	select {
	case <-p.ended:
	case <-time.After(within):
		t.Fatalf("%v still runs after %v", p.Cmd.Args, within)
	}
	return p.Cmd.ProcessState.ExitCode()
}

// Resident returns the resident memory of the process in bytes on Linux, and 0 on other systems.
func (p *Process) Resident() int64 { return memory(p.Cmd.Process.Pid, "VmRSS:") }

// Private returns the part of [Process.Resident] that is not mapped from files, such as the program.
func (p *Process) Private() int64 { return memory(p.Cmd.Process.Pid, "RssAnon:") }

// PeakResident returns the most that [Process.Resident] has been for a process.
func PeakResident(pid int) int64 { return memory(pid, "VmHWM:") }

func memory(pid int, field string) int64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(text), field)
	var kib int64
	if _, err := fmt.Sscan(rest, &kib); err != nil {
		return 0
	}
	return kib << 10
}

// Run runs a command that ends by itself.
func Run(t testing.TB, binary string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return RunOn(t, nil, binary, args...)
}

// RunOn is Run on a host (nil: this machine).
func RunOn(t testing.TB, host Host, binary string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return run(t, host, exec.Command(binary, args...))
}

// Must is Run for a command that must succeed. It returns the standard output.
func Must(t testing.TB, binary string, args ...string) string {
	t.Helper()
	stdout, stderr, code := Run(t, binary, args...)
	require.Zero(t, code, "%v:\n%s%s", args, stdout, stderr)
	return stdout
}

func run(t testing.TB, host Host, cmd *exec.Cmd) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	require.NoError(t, start(host, cmd))
	// In the soak, a command may replay hours of load.
	late := time.AfterFunc(testenv.Full(testenv.Timeout, time.Hour), func() { _ = cmd.Process.Kill() })
	_ = cmd.Wait() // the code tells
	require.True(t, late.Stop(), "%v did not end by itself:\n%s", cmd.Args, &errs)
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

func start(host Host, cmd *exec.Cmd) error {
	if host == nil {
		return cmd.Start()
	}
	return host.Start(cmd)
}

// ChainID is the chain id of `ledgerd dev`.
const ChainID = 1337

// A Node is a running ledgerd that serves.
type Node struct {
	*Process
	Banner []string // the standard output up to and including the ready line
	URL    string   // http://127.0.0.1:...
	KV     string   // http://127.0.0.1:..., "" if the node serves no clients of etcd
	SQL    string   // postgres://127.0.0.1:.../ledger, "" if the node serves no SQL
	Client *ethclient.Client
}

// Dev starts `ledgerd dev --datadir home` on a free port. Gas is free.
func Dev(t testing.TB, binary, home string, more ...string) *Node {
	t.Helper()
	return Start(t, exec.Command(binary, append([]string{"dev", "--datadir", home, "--http", "127.0.0.1:0", "--base-fee", "0"}, more...)...))
}

// Start starts a node and returns after its ready line. If there is no ready line, it fails the
// test with the process's messages. At the end of the test, it kills the process.
func Start(t testing.TB, cmd *exec.Cmd) *Node {
	t.Helper()
	n, err := TryStart(t, cmd)
	require.NoError(t, err)
	return n
}

// TryStart is Start for a command that may end before it is ready. The error is then an *Ended.
func TryStart(t testing.TB, cmd *exec.Cmd) (*Node, error) {
	t.Helper()
	return TryStartOn(t, nil, cmd, testenv.Timeout)
}

// TryStartOn is TryStart on a host (nil: this machine) with another time limit.
func TryStartOn(t testing.TB, host Host, cmd *exec.Cmd, timeout time.Duration) (*Node, error) {
	t.Helper()
	n, err := Spawn(t, host, cmd, timeout)
	if err == nil && !strings.HasPrefix(n.URL, "https:") { // only the test knows the authority
		_, err = n.Client.ChainID(t.Context())
		if _, answered := errors.AsType[rpc.Error](err); answered { // a network without a chain
			return n, nil
		}
		if refusal, _ := errors.AsType[rpc.HTTPError](err); refusal.StatusCode == http.StatusUnauthorized { // a network with clients
			return n, nil
		}
		require.NoError(t, err, "it said that it serves")
	}
	return n, err
}

// confineTemp gives `ledgerd dev` a TMPDIR that ends with the test, unless the test has chosen one. A
// killed node cannot remove its temporary data, which take about 70 MB.
func confineTemp(t testing.TB, cmd *exec.Cmd) {
	t.Helper()
	chosen := func(v string) bool { return strings.HasPrefix(v, "TMPDIR=") && v != "TMPDIR="+os.Getenv("TMPDIR") }
	if !slices.Contains(cmd.Args, "dev") || slices.ContainsFunc(cmd.Env, chosen) {
		return
	}
	dir, err := os.MkdirTemp("", "test-") // the name of t.TempDir can be too long for a socket in it
	require.NoError(t, err)
	t.Cleanup(func() { removeAfterKill(t, dir) })
	cmd.Env = append(cmd.Environ(), "TMPDIR="+dir)
}

// removeAfterKill removes a directory of a killed node. PostgreSQL's programs outlive the node for a
// moment, and may add files.
func removeAfterKill(t testing.TB, dir string) {
	t.Helper()
	testenv.Retry(t, "remove "+dir, func() error { return os.RemoveAll(dir) })
}

// awaitServers waits for the end of PostgreSQL's programs in the home that a command names. They lock their
// directory. A later node may have the home, so the wait has a bound and no result.
func awaitServers(args []string) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	at := slices.IndexFunc(args, func(arg string) bool { return arg == "--home" || arg == "--datadir" })
	dirs, _ := filepath.Glob(filepath.Join(args[at+1], "data", "apps", "*", "*.server")) // none without such a flag
	for _, dir := range dirs {
		lock := flock.New(dir, flock.SetFlag(os.O_RDONLY))
		_, _ = lock.TryLockContext(ctx, 10*time.Millisecond)
		lock.Close()
	}
}

// Spawn is TryStartOn without a first request. cmd.Stdout gets the output after the ready line.
func Spawn(t testing.TB, host Host, cmd *exec.Cmd, timeout time.Duration) (*Node, error) {
	t.Helper()
	confineTemp(t, cmd)
	var urls map[string]string
	t.Cleanup(func() { // after the kill, and before the test removes its directories
		if len(urls) > 0 { // otherwise the home may be another node's
			awaitServers(cmd.Args)
		}
	})
	later := cmp.Or(cmd.Stdout, io.Discard)
	r, w := io.Pipe()
	cmd.Stdout = w
	n, stdout := &Node{Process: Launch(t, host, cmd)}, bufio.NewReader(r)
	go func() { <-n.ended; _ = w.Close() }()
	late := time.AfterFunc(timeout, n.Kill)
	urls = n.readReady(stdout)
	go io.Copy(later, stdout) //nolint:errcheck // it ends with the process
	require.True(t, late.Stop(), "not ready after %v", timeout)
	if len(urls) == 0 {
		return nil, &Ended{Code: n.Wait(t, timeout), Stderr: n.Stderr()}
	}
	if n.URL, n.KV, n.SQL = urls["http"], urls["kv"], urls["sql"]; n.URL == "" { // a log server
		return n, nil
	}
	var err error
	n.Client, err = dial(host, n.URL)
	require.NoError(t, err)
	return n, nil
}

// readReady reads up to the ready line and returns the line's URLs by name. There are none if the
// output ends before.
func (n *Node) readReady(stdout *bufio.Reader) map[string]string {
	urls := make(map[string]string)
	for len(urls) == 0 {
		line, err := stdout.ReadString('\n')
		if err != nil {
			break
		}
		n.Banner = append(n.Banner, strings.TrimSuffix(line, "\n"))
		if rest, ok := strings.CutPrefix(line, "ready "); ok {
			for field := range strings.FieldsSeq(rest) {
				name, url, _ := strings.Cut(field, "=")
				urls[name] = url
			}
		}
	}
	return urls
}

func dial(host Host, url string) (*ethclient.Client, error) {
	if host == nil {
		return ethclient.Dial(url)
	}
	client, err := rpc.DialOptions(context.Background(), url, rpc.WithHTTPClient(&http.Client{Transport: &http.Transport{
		DialContext: host.DialContext, MaxIdleConnsPerHost: 100,
	}}))
	if err != nil {
		return nil, err
	}
	return ethclient.NewClient(client), nil
}

// Ended is the error of a process that ended before it was ready.
type Ended struct {
	Code   int // -1: by a signal
	Stderr string
}

func (e *Ended) Error() string { return fmt.Sprintf("ended with code %d:\n%s", e.Code, e.Stderr) }

// Terminate closes the client, and then does what [Process.Terminate] does.
func (n *Node) Terminate(t testing.TB) {
	t.Helper()
	n.Client.Close()
	n.Process.Terminate(t)
}
