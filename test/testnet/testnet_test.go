package testnet

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestRaft applies the faults of raft4.toml.
func TestRaft(t *testing.T) {
	testenv.GateAndShard(t, "raft")
	play(t, "raft4.toml")
}

// TestPaxos does the same with Paxos.
func TestPaxos(t *testing.T) {
	testenv.Shard(t, "paxos")
	play(t, "raft4.toml", "--engine", "paxos")
}

// TestOneMember does the same with one member.
func TestOneMember(t *testing.T) {
	testenv.Shard(t, "raft")
	play(t, "raft1.toml")
}

// TestLocal does the same with the local engine.
func TestLocal(t *testing.T) { play(t, "local1.toml") }

// play starts the network of a manifest with a client for every node, and applies the faults one
// after the other, under load. A fault has ended when every client was served again. Then all nodes
// must have the same chain with all acknowledged transactions. In the gate, play
// applies only every second partition.
func play(t *testing.T, manifest string, flags ...string) {
	c := newCluster(t, manifest, flags...)
	c.start(c.Nodes...)
	b := newBook(c)
	for i := range c.accounts {
		_, err := b.sendAmong(testenv.Context(t), []*node{c.Nodes[i%len(c.Nodes)]}, i, 0, newTransfer())
		require.NoError(t, err, "the node that was asked did not answer")
	}
	b.verify()
	for range rounds() {
		for i, f := range c.manifest.Faults {
			if f.Lines() && i%2 == 1 && !testenv.Long() {
				continue
			}
			b.suffer(f)
			b.verify()
		}
	}
	c.Stop()
	t.Logf("%d transactions acknowledged in %d blocks, 0 lost, 0 doubled", b.count(), len(b.blocks)-1)
}

// suffer applies a fault under load. It logs the time until all clients are served again, without a
// limit, because the machine may be busy.
func (b *book) suffer(f testnet.Fault) {
	t := b.c.T
	t.Helper()
	before := b.count()
	stop := b.load()
	testenv.Retry(t, "the load runs", func() error {
		if n := b.count() - before; n < 5*len(b.c.accounts) {
			return fmt.Errorf("%d acknowledged", n)
		}
		return nil
	})
	nodes := b.c.target(f.Node)
	moment := time.Now()
	undo := b.c.do(f.Do, nodes...)
	if f.Lines() {
		b.meanwhile(f, moment)
	}
	<-time.After(time.Until(moment.Add(f.For))) // the fault's length is part of the scenario
	if f.Lines() {
		moment = time.Now() // the check during the fault has passed; now all clients must be served
	}
	undone := time.Now()
	undo()
	back := time.Since(undone)
	var first, last time.Duration
	testenv.Retry(t, "every client is served again", func() error {
		var all bool
		if first, last, all = b.after(moment); !all {
			return fmt.Errorf("%d acknowledged since", b.count()-before)
		}
		return nil
	})
	require.NoError(t, stop())
	t.Logf("%-24s node %d: first client served again after %v, last after %v; undone in %v; %d acknowledged", f, nodes[0].Index,
		first.Round(time.Millisecond), last.Round(time.Millisecond), back.Round(time.Millisecond), b.count()-before)
}

// four has the networks of four members, with Raft and with CometBFT, for tests that hold for both.
//
// Some tests use only one engine:
//   - TestReconfigure, TestOldMembersOff: they change members. TestCometMembers does it with
//     validators, and TestSwitchEngines changes the engine.
//   - TestOneMember, TestLocal: consensus/logtest tests a single validator.
//   - TestRejoin: a Raft member stays a member after a snapshot, but a validator does not.
//     TestRejoinComet tests that.
//   - TestUp, TestUpReports: they test the supervisor, which is independent of the engine.
var four = []string{"raft4.toml", "comet4.toml"}

// TestQuorum stops two of four members. The others report the lost quorum and order nothing. They
// continue when one member is back.
func TestQuorum(t *testing.T) {
	testenv.GateAndShard(t, "raft")
	for _, manifest := range four {
		t.Run(manifest, func(t *testing.T) { loseQuorum(t, manifest) })
	}
}

func loseQuorum(t *testing.T, manifest string) {
	c := newCluster(t, manifest)
	c.start(c.Nodes...)
	b := newBook(c)
	_, err := b.submit(t.Context(), 0, 0)
	require.NoError(t, err)

	leader := c.Leader().Index
	a, z := c.Nodes[(leader+1)%4], c.Nodes[(leader+2)%4]
	asked := c.Nodes[(leader+3)%4]
	c.do(testnet.Kill, a)
	missing := regexp.MustCompile(fmt.Sprintf(`(?ms)^needs +3 of 4 members$.*^nodes +missing: node%d; present: `, a.Index))
	testenv.Retry(t, "log status names who is missing", func() error {
		stdout, stderr, code := c.Run("log", "status", "--rpc", asked.HTTP)
		if code != 0 || !missing.MatchString(stdout) {
			return fmt.Errorf("code %d\n%s%s", code, stdout, stderr)
		}
		return nil
	})
	stdout, _, _ := c.Run("log", "status", "--rpc", asked.HTTP)
	require.Regexp(t, fmt.Sprintf(`(?m)^node%d +missing +`, a.Index), stdout)
	if c.manifest.Engine == "raft" {
		require.Regexp(t, fmt.Sprintf(`(?m)^leader +node%d$`, leader), stdout)
		require.Regexp(t, fmt.Sprintf(`(?m)^node%d +leads +`, leader), stdout)
		require.Regexp(t, fmt.Sprintf(`(?m)^node%d +follows +[0-9]+ +[0-9]+ +v\S+ +\S+iB +- +[0-9]+ to execute, clock `, z.Index), stdout)
	} else { // members take turns
		require.Regexp(t, `(?m)^leader +node[0-3]( \(this node\))?$`, stdout)
		require.Regexp(t, fmt.Sprintf(`(?m)^node%d +(leads|follows) +[0-9]+ +[0-9]+ +v\S+ +\S+iB +- +-$`, z.Index), stdout)
		require.Regexp(t, `(?m)^detail +height [0-9]+, .*round [0-9]+$`, stdout)
	}
	stdout = c.Must("log", "members", "--rpc", asked.HTTP)
	require.Equal(t, 5, strings.Count(stdout, "\n"), stdout)
	_, err = b.submit(t.Context(), 0, asked.Index)
	require.NoError(t, err, "three of four order")

	c.do(testnet.Kill, z)
	for _, n := range []*node{c.Nodes[leader], asked} {
		testenv.Retry(t, "a member without quorum is not ready", func() error { return readyz(c, n, http.StatusServiceUnavailable) })
		_, err := n.Running().Client.BlockNumber(t.Context())
		require.NoError(t, err, "it can still be read")
	}
	ctx, cancel := context.WithTimeout(t.Context(), attempt)
	_, err = b.submit(ctx, 1, asked.Index)
	cancel()
	require.Error(t, err, "two of four have ordered")

	c.start(a)
	testenv.Retry(t, "ready again", func() error { return readyz(c, asked, http.StatusOK) })
	_, err = b.submit(t.Context(), 1, asked.Index)
	require.NoError(t, err)
	c.start(z)
	b.verify()
	c.Stop()
}

// readyz returns nil if a node's /readyz has this status.
func readyz(c *cluster, n *node, want int) error {
	resp, err := http.Get("http://" + n.Address(testnet.PortMetrics) + "/readyz")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != want {
		return fmt.Errorf("status %d: %s", resp.StatusCode, body)
	}
	return nil
}

// TestNoMember: a node orders only with the key and the log of a member. Any other node observes
// and reports the reason.
func TestNoMember(t *testing.T) {
	testenv.Shard(t, "raft")
	for _, manifest := range four {
		t.Run(manifest, func(t *testing.T) { startNoMember(t, manifest) })
	}
}

func startNoMember(t *testing.T, manifest string) {
	c := newCluster(t, manifest)
	c.start(c.Nodes...)
	b := newBook(c)
	_, err := b.submit(t.Context(), 0, 0)
	require.NoError(t, err)

	n := c.Nodes[(c.Leader().Index+1)%4]
	c.Stop(n)
	stdout := c.Must("verify", "--home", n.Home)
	require.Contains(t, stdout, "equal")
	require.NoError(t, os.RemoveAll(filepath.Join(n.Home, "data")))
	c.start(n)
	stdout = c.Must("log", "status", "--rpc", n.HTTP)
	require.Regexp(t, `(?m)^epoch .*; this node observes$`, stdout)
	require.Regexp(t, `(?m)^notice .*no permission to vote`, stdout)
	_, err = b.submit(t.Context(), 1, n.Index)
	require.NoError(t, err, "it hands on what it is sent")
	b.verify()

	c.Stop(n)
	key := filepath.Join(n.Home, "node.key")
	require.NoError(t, os.Rename(key, key+".old"))
	c.Must("keys", "new", key)
	c.start(n)
	testenv.Retry(t, "a stranger is let in by nobody", func() error { return readyz(c, n, http.StatusServiceUnavailable) })
	_, err = n.Running().Client.BlockNumber(t.Context())
	require.NoError(t, err, "what it has can be read")
	c.Stop()
}

// supervisor is a running `ledgerd testnet up`.
type supervisor struct {
	cmd    *exec.Cmd
	stdout *bufio.Scanner
	stderr *testenv.Buffer
	urls   map[int]string
	pids   map[int]int
	file   string // accounts.json
}

var readyLine = regexp.MustCompile(`^ready node=([0-9]+) http=(http://\S+) ws=ws://\S+ kv=http://\S+ apps=http://\S+ pid=([0-9]+)$`)

// up runs `ledgerd testnet up` and returns when all its nodes are ready.
func up(t *testing.T, nodes int, args ...string) *supervisor {
	t.Helper()
	s := &supervisor{cmd: exec.Command(process.Binary(t), append([]string{"testnet", "up"}, args...)...), stderr: new(testenv.Buffer), urls: map[int]string{}, pids: map[int]int{}}
	s.cmd.Stderr = s.stderr
	out, err := s.cmd.StdoutPipe()
	require.NoError(t, err)
	s.stdout = bufio.NewScanner(out)
	require.NoError(t, s.cmd.Start())
	t.Cleanup(func() {
		_ = s.cmd.Process.Signal(syscall.SIGTERM) // and with it its nodes
		_ = s.cmd.Wait()
	})
	for len(s.urls) < nodes && s.stdout.Scan() {
		if rest, ok := strings.CutPrefix(s.stdout.Text(), "accounts "); ok {
			s.file = rest
		}
		if m := readyLine.FindStringSubmatch(s.stdout.Text()); m != nil {
			i, err := strconv.Atoi(m[1])
			require.NoError(t, err)
			s.urls[i] = m[2]
			s.pids[i], err = strconv.Atoi(m[3])
			require.NoError(t, err)
		}
	}
	require.Len(t, s.urls, nodes, "%s", s.stderr)
	return s
}

// end sends a signal and returns the exit code.
func (s *supervisor) end(t *testing.T, signal os.Signal) int {
	t.Helper()
	require.NoError(t, s.cmd.Process.Signal(signal))
	for s.stdout.Scan() { // up to its end
	}
	_ = s.cmd.Wait() // the code tells
	return s.cmd.ProcessState.ExitCode()
}

// TestUp runs a temporary network with one command. It stops cleanly and leaves no files.
func TestUp(t *testing.T) {
	m := testnet.Default()
	m.BasePort = freePorts(t, m)
	t.Setenv("TMPDIR", t.TempDir())
	s := up(t, m.Nodes, "--nodes", "4", "--engine", "raft", "--base-port", strconv.Itoa(m.BasePort))
	accounts := readAccounts(t, s.file)
	require.Len(t, accounts, m.Accounts)
	for i := range m.Nodes {
		require.Equal(t, "http://"+address(m.Port(i, 0)), s.urls[i])
		client, err := ethclient.Dial(s.urls[i])
		require.NoError(t, err)
		id, err := client.ChainID(t.Context())
		require.NoError(t, err)
		require.Equal(t, m.ChainID, id.Uint64())
		balance, err := client.BalanceAt(t.Context(), accounts[i].address, nil)
		require.NoError(t, err)
		require.Equal(t, "10000000000000000000000", balance.String())
		client.Close()
	}
	require.Equal(t, 0, s.end(t, os.Interrupt), "%s", s.stderr)
	require.Empty(t, s.stderr.String())
	left, err := os.ReadDir(os.Getenv("TMPDIR"))
	require.NoError(t, err)
	require.Empty(t, left)
}

// TestUpReports: `testnet up` reports a node that ends by itself, and the others continue. It also
// stops paused nodes, and the network can be started again.
func TestUpReports(t *testing.T) {
	m := testnet.Default()
	m.BasePort = freePorts(t, m)
	dir := filepath.Join(t.TempDir(), "net")
	_, stderr, code := process.Run(t, process.Binary(t), "testnet", "up", "--dir", dir)
	require.Equal(t, 2, code, stderr)
	require.Contains(t, stderr, "has no network")

	s := up(t, m.Nodes, "--dir", dir, "--nodes", "4", "--base-port", strconv.Itoa(m.BasePort))
	require.NoError(t, syscall.Kill(s.pids[2], syscall.SIGKILL))
	require.NoError(t, syscall.Kill(s.pids[1], syscall.SIGSTOP))
	testenv.Retry(t, "the death is reported", func() error {
		if text := s.stderr.String(); !strings.Contains(text, "node2 ended by itself (signal: killed)") {
			return errors.New(text)
		}
		return nil
	})
	client, err := ethclient.Dial(s.urls[0])
	require.NoError(t, err)
	defer client.Close()
	_, err = client.BlockNumber(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, s.end(t, syscall.SIGTERM))
	require.NotContains(t, s.stderr.String(), "node 1")

	s = up(t, m.Nodes, "--dir", dir)
	require.Equal(t, 0, s.end(t, syscall.SIGTERM), "%s", s.stderr)
	_, stderr, code = process.Run(t, process.Binary(t), "testnet", "init", "--dir", dir)
	require.Equal(t, 73, code)
	require.Contains(t, stderr, "is not empty")

	// If a node cannot start, `testnet up` stops the others and returns the node's exit code.
	require.NoError(t, os.Remove(filepath.Join(dir, "node3", "genesis.json"))) // three nodes are left of the directory ...
	require.NoError(t, os.Chmod(filepath.Join(dir, "node1", "node.key"), 0o644))
	_, stderr, code = process.Run(t, process.Binary(t), "testnet", "up", "--dir", dir)
	require.Equal(t, 77, code, stderr)
	require.Contains(t, stderr, "node1 ended by itself (exit status 77)")
}
