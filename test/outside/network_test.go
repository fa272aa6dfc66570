package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestGuide: the whole programs of the guide compile as printed. test/setup also runs them.
func TestGuide(t *testing.T) {
	guide, err := os.ReadFile("../../docs/applications.md")
	require.NoError(t, err)
	programs := regexp.MustCompile("(?s)```go\n(// Command .*?)```").FindAllSubmatch(guide, -1)
	require.Len(t, programs, 2)
	for _, program := range programs {
		file := filepath.Join(t.TempDir(), "main.go")
		require.NoError(t, os.WriteFile(file, program[1], 0o600))
		succeed(t, "go", "vet", file)
	}
}

// TestLinks: a program links none of the large libraries unless it lists their application or engine.
func TestLinks(t *testing.T) {
	linked := succeed(t, "go", "list", "-deps")
	require.Contains(t, linked, "ledgerd/node\n")
	require.NotRegexp(t, `go-ethereum|go.etcd.io/etcd|sqlite|cometbft`, linked)
}

// TestNetwork adds the poll to a running network, and switches to the program's own engine.
func TestNetwork(t *testing.T) {
	t.Parallel()
	votesd := filepath.Join(t.TempDir(), "votesd")
	succeed(t, "go", "build", "-o", votesd)
	n := newNetwork(t, votesd, "--nodes=3", "--apps=counter")
	config := filepath.Join(n.home(2), "config.toml")
	text, err := os.ReadFile(config)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(config, []byte(strings.Replace(string(text), "[votes]", "[votes]\nread_only = true", 1)), 0o600))
	nodes := []*process{n.start(votesd, 0), n.start(votesd, 1), n.start(votesd, 2)}
	n.expect(0, "POST /counters/orders", `200 {"value":1}`)
	n.expect(0, "GET /votes/", "404 the network does not have the application votes; `votesd log reconfigure --apps +votes` adds it")

	n.reconfigure("--apps=+votes")
	n.expect(0, "POST /votes/tea", "200 1")
	n.expect(1, "POST /votes/tea", "200 2")
	n.expect(2, "POST /votes/tea", "405 Method Not Allowed")

	for _, p := range nodes {
		p.end(os.Kill)
	}
	nodes = []*process{n.start(votesd, 0), n.start(votesd, 1), n.start(votesd, 2)}
	n.expect(2, "GET /votes/", `200 {"tea":2}`)

	n.reconfigure("--engine=solo", "--members=node0")
	require.Regexp(t, `engine +solo`, succeed(t, votesd, "log", "status", n.rpc()))
	n.expect(0, "POST /votes/tea", "200 3")
	n.expect(1, "GET /votes/", `200 {"tea":3}`)

	require.Zero(t, nodes[1].end(os.Interrupt))
	require.Equal(t, 2, strings.Count(succeed(t, votesd, "verify", "--home", n.home(1)), "\nequal\n"))
	snapshot := filepath.Join(n.dir, "snapshot")
	succeed(t, votesd, "snapshot", "create", "--home", n.home(1), "--out", snapshot)
	require.NoError(t, os.RemoveAll(filepath.Join(n.home(1), "data")))
	succeed(t, votesd, "snapshot", "restore", "--home", n.home(1), snapshot)
	n.start(votesd, 1)
	n.expect(1, "GET /votes/?local=true", `200 {"tea":3}`)

	nodes[0].end(os.Kill)
	n.start(votesd, 0)
	n.expect(0, "POST /votes/tea", "200 4")
}

// TestAtomicCommit: the poll and the counters change together, or not at all, also after a kill.
func TestAtomicCommit(t *testing.T) {
	t.Parallel()
	const votesd = "old" // of builds
	n := newNetwork(t, votesd, "--nodes=1", "--apps=atomic,counter,votes")
	p := n.start(votesd, 0)
	n.expect(0, "POST /votes/tea", "200 1")
	n.expect(0, "POST /counters/ballots", `200 {"value":1}`)
	c := logapi.NewClient(strings.TrimPrefix(n.rpc(), "--rpc="), jsonrpc.ClientOptions{})
	defer c.Close()
	vote := func(option string, ballots int) (logapi.Committed, error) {
		return c.Commit(t.Context(), map[string]any{"votes": option, "counter": map[string]any{"name": "ballots", "add": 1, "if": ballots}})
	}
	done, err := vote("tea", 1)
	require.NoError(t, err)
	require.JSONEq(t, "2", string(done.Results["votes"]))
	for app, try := range map[string]func() (logapi.Committed, error){
		"counter": func() (logapi.Committed, error) { return vote("tea", 1) },
		"votes":   func() (logapi.Committed, error) { return vote(strings.Repeat("tea", 11), 2) },
	} {
		_, err = try()
		refusal, _ := logapi.RefusalOf(err)
		require.Equal(t, app, refusal.App, err)
		require.NotNil(t, refusal.LSN, "Apply has refused the part")
	}
	for range 2 {
		n.expect(0, "GET /votes/", `200 {"tea":2}`)
		n.expect(0, "GET /counters/ballots", `200 {"value":2}`)
		p.end(os.Kill)
		p = n.start(votesd, 0)
	}
}

// A network is made by `testnet init`.
type network struct {
	*testing.T
	program, dir string
	port         int // the first of node 0
}

func newNetwork(t *testing.T, program string, flags ...string) network {
	n := network{t, program, filepath.Join(t.TempDir(), "net"), testenv.FreePorts(t, 4*testnet.PortsPerNode)}
	succeed(t, program, append([]string{"testnet", "init", "--dir", n.dir, fmt.Sprint("--base-port=", n.port)}, flags...)...)
	return n
}

func (n network) home(node int) string { return filepath.Join(n.dir, fmt.Sprint("node", node)) }

func (n network) rpc() string { return fmt.Sprint("--rpc=http://127.0.0.1:", n.port) }

func (n network) start(program string, node int) *process {
	return spawn(n.T, program, "start", "--home", n.home(node))
}

func (n network) reconfigure(flags ...string) {
	succeed(n.T, n.program, append([]string{"log", "reconfigure", n.rpc(), "--key", filepath.Join(n.dir, "admin.key")}, flags...)...)
}

// expect checks a node's status and answer. It repeats a request that the node could not serve yet.
func (n network) expect(node int, request, want string) {
	n.Helper()
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequest(method, fmt.Sprintf("http://127.0.0.1:%d%s", n.port+node*testnet.PortsPerNode+testnet.PortApps, path), nil)
	require.NoError(n, err)
	r.Close = true
	testenv.Retry(n, request, func() error {
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		body, _ := io.ReadAll(answer.Body)
		got := fmt.Sprint(answer.StatusCode, " ", strings.TrimSpace(string(body)))
		if got != want && (answer.StatusCode == http.StatusNotFound || answer.StatusCode == http.StatusServiceUnavailable) {
			return fmt.Errorf("the answer is %s", got)
		}
		require.Equal(n, want, got, request)
		return nil
	})
}

type process struct {
	*exec.Cmd
	output testenv.Buffer
}

// spawn starts a program, or this test binary as one of the builds.
func spawn(t *testing.T, program string, args ...string) *process {
	p := &process{Cmd: exec.CommandContext(testenv.Context(t), program, args...)}
	if builds[program] != nil {
		p.Path, p.Err = os.Executable()
	}
	p.Stdout, p.Stderr = &p.output, &p.output
	require.NoError(t, p.Start())
	t.Cleanup(func() {
		if p.end(os.Kill); t.Failed() {
			t.Logf("%v:\n%s", p.Args, &p.output)
		}
	})
	return p
}

// end sends a signal, and returns the exit code.
func (p *process) end(s os.Signal) int {
	_ = p.Process.Signal(s) // it may have ended
	return p.wait()
}

func (p *process) wait() int {
	_ = p.Wait() // the exit code tells
	return p.ProcessState.ExitCode()
}

// succeed runs a command and returns its output.
func succeed(t *testing.T, program string, args ...string) string {
	t.Helper()
	p := spawn(t, program, args...)
	require.Zero(t, p.wait(), p.Args)
	return p.output.String()
}
