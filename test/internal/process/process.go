// Package process runs the real ledgerd binary for tests.
package process

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"
)

// ChainID is the chain id of `ledgerd dev`.
const ChainID = 1337

// Patience is the time limit for operations that take a fraction of a second on an idle machine.
const Patience = time.Minute

// Node is a running ledgerd that serves.
type Node struct {
	URL    string // http://127.0.0.1:...
	KV     string // http://127.0.0.1:..., "" if the node serves no clients of etcd
	SQL    string // postgres://127.0.0.1:.../ledger, "" if the node serves no SQL
	Client *ethclient.Client
	Cmd    *exec.Cmd

	stderr *buffer
	ended  chan struct{} // closed when the process has ended and Cmd.ProcessState is set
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
	return TryStartOn(t, nil, cmd, Patience)
}

// A Host runs processes and has its own loopback. *netns.Host implements it.
type Host interface {
	Start(cmd *exec.Cmd) error
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// TryStartOn is TryStart on a host (nil: this machine) with another time limit.
func TryStartOn(t testing.TB, host Host, cmd *exec.Cmd, patience time.Duration) (*Node, error) {
	t.Helper()
	n := &Node{Cmd: cmd, stderr: new(buffer), ended: make(chan struct{})}
	cmd.Stderr = n.stderr
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, start(host, cmd))
	t.Cleanup(func() {
		n.Kill()
		if t.Failed() {
			t.Logf("stderr of %v:\n%s", cmd.Args, n.Stderr())
		}
	})
	ready := make(chan map[string]string, 1)
	go func() {
		defer close(n.ended)
		ready <- readyURLs(stdout)
		_, _ = io.Copy(io.Discard, stdout)
		_ = cmd.Wait()
	}()
	select {
	case urls := <-ready:
		n.URL, n.KV, n.SQL = urls["http"], urls["kv"], urls["sql"]
	case <-time.After(patience):
		n.Kill()
		t.Fatalf("not ready after %v:\n%s", patience, n.Stderr())
	}
	if n.URL == "" {
		<-n.ended
		return nil, &Ended{Code: cmd.ProcessState.ExitCode(), Stderr: n.Stderr()}
	}
	n.Client, err = dial(host, n.URL)
	require.NoError(t, err)
	if !strings.HasPrefix(n.URL, "https:") { // only the test knows the authority
		_, err = n.Client.ChainID(t.Context())
		require.NoError(t, err, "it said that it serves")
	}
	return n, nil
}

func start(host Host, cmd *exec.Cmd) error {
	if host == nil {
		return cmd.Start()
	}
	return host.Start(cmd)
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

// readyURLs reads up to the ready line and returns the URLs in it by their names. There are none if
// the output ends before.
func readyURLs(stdout io.Reader) map[string]string {
	urls := make(map[string]string)
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		if rest, ok := strings.CutPrefix(lines.Text(), "ready "); ok {
			for field := range strings.FieldsSeq(rest) {
				name, url, _ := strings.Cut(field, "=")
				urls[name] = url
			}
			return urls
		}
	}
	return urls
}

// Ended is the error of a process that ended before it was ready.
type Ended struct {
	Code   int // -1: by a signal
	Stderr string
}

func (e *Ended) Error() string { return fmt.Sprintf("ended with code %d:\n%s", e.Code, e.Stderr) }

// Run runs a command that ends by itself.
func Run(t testing.TB, binary string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return RunOn(t, nil, binary, args...)
}

// RunOn is Run on a host (nil: this machine).
func RunOn(t testing.TB, host Host, binary string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	require.NoError(t, start(host, cmd))
	_ = cmd.Wait() // the code tells
	require.NoError(t, ctx.Err(), "%v did not end by itself:\n%s", args, &errs)
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// Stderr is what the process has said so far.
func (n *Node) Stderr() string { return n.stderr.String() }

// Kill ends the process with SIGKILL, if it still runs, and waits for its end.
func (n *Node) Kill() {
	_ = n.Cmd.Process.Signal(syscall.SIGKILL)
	<-n.ended
}

// Wait waits for the end of the process and returns its exit code, or -1 if a signal ended it.
func (n *Node) Wait(t testing.TB, within time.Duration) int {
	t.Helper()
	select {
	case <-n.ended:
	case <-time.After(within):
		t.Fatalf("still running after %v:\n%s", within, n.Stderr())
	}
	return n.Cmd.ProcessState.ExitCode()
}

// Terminate asks the process to stop and demands that it does so cleanly.
func (n *Node) Terminate(t testing.TB) {
	t.Helper()
	n.Client.Close()
	require.NoError(t, n.Cmd.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 0, n.Wait(t, Patience), "a clean stop ends with code 0:\n%s", n.Stderr())
}

// Resident returns the resident memory of the process in bytes on Linux, and 0 on other systems.
func (n *Node) Resident() int64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", n.Cmd.Process.Pid))
	var size, resident int64
	if err != nil {
		return 0
	}
	if _, err := fmt.Sscan(string(text), &size, &resident); err != nil {
		return 0
	}
	return resident * int64(os.Getpagesize())
}

// buffer collects what a process writes while a test reads it.
type buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}
