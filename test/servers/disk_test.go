package servers

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// needed returns a network whose server stores each write, because the second member is down.
func needed(t *testing.T, prepare func(*network)) (*network, *process.Server) {
	n := newNetwork(t, 2, 1)
	prepare(n)
	n.run().write(0, 10, 1000)
	n.Nodes[1].Kill()
	n.write(0, 10, 1000)
	return n, n.Servers[0]
}

// onlyCopy checks that the server has all writes that the second member has missed.
func (n *network) onlyCopy() {
	n.t.Helper()
	n.Nodes[0].LoseDisk()
	n.Servers[0].Start()
	n.Nodes[1].Start()
	n.verify(1)
}

// TestDamagedServerNeverVotes damages copies of a killed server's data. Each copy is refused by
// name. Then the server is replaced, as the message says.
func TestDamagedServerNeverVotes(t *testing.T) {
	testenv.Shard(t, "paxos")
	n, server := needed(t, func(*network) {})
	server.Terminate(t) // now it has tables too
	server.Start()
	n.write(0, 10, 1000)
	server.Kill()
	data := filepath.Join(server.Home, "data")
	require.NoError(t, os.Rename(data, n.Path("intact")))

	glob := func(pattern string) []string {
		files, err := filepath.Glob(filepath.Join(data, pattern))
		require.NoError(t, err)
		require.NotEmpty(t, files, pattern)
		return files
	}
	remove := func(patterns ...string) func() {
		return func() {
			for _, pattern := range patterns {
				for _, path := range glob(pattern) {
					require.NoError(t, os.RemoveAll(path))
				}
			}
		}
	}
	for name, damage := range map[string]func(){
		"the directory is gone":               remove(""),
		"the directory is empty":              remove("*"),
		"the key is gone":                     remove("server.key"),
		"the store is gone":                   remove("log"),
		"the store is empty":                  remove("log/*"),
		"the write-ahead log is gone":         remove("log/*.log*"),
		"and the markers too":                 remove("log/*.log*", "log/synced*"),
		"and the engine's marker too":         remove("log/*.log*", "log/synced-paxos-*"),
		"the tables and the mirrors are gone": remove("log/*.sst*", "log/*.mirror"),
		"another key": func() {
			remove("server.key")()
			n.Must("keys", "new", filepath.Join(data, "server.key"))
		},
	} {
		require.NoError(t, os.CopyFS(data, os.DirFS(n.Path("intact"))))
		require.NoError(t, os.Chmod(filepath.Join(data, "server.key"), 0o600))
		damage()
		for range 2 { // the first start must not repair anything
			var ended *process.Ended
			require.ErrorAs(t, server.TryStart(), &ended, name)
			require.Contains(t, []int{int(cli.ExitNotMember), int(cli.ExitData)}, ended.Code, "%s: %s", name, ended.Stderr)
			require.Contains(t, ended.Stderr, "log server server0 must not vote", name)
			require.Contains(t, ended.Stderr, "log reconfigure --replace", name)
		}
		require.NoError(t, os.RemoveAll(data))
	}

	n.Nodes[1].Start()
	card := strings.TrimSpace(n.Must("logserver", "init", "--home", server.Home))
	require.NotEqual(t, server.Card, card)
	server.Start()
	n.Nodes[0].Reconfigure("--replace", card)
	n.verify(1)
	n.Nodes[1].Kill()
	n.write(0, 10, 1000)
	server.Kill()
	n.onlyCopy()
}

// TestRottenTableOfAServer changes a byte of a stored slot, which the server reads only when a
// new leader asks for it. The parity repairs it.
func TestRottenTableOfAServer(t *testing.T) {
	testenv.Shard(t, "paxos")
	n, server := needed(t, func(*network) {})
	n.write(0, 100, 10_000)
	server.Terminate(t)
	n.Nodes[0].Terminate(t)
	tables, err := filepath.Glob(filepath.Join(server.Home, "data", "log", "*.sst"))
	require.NoError(t, err)
	content, err := os.ReadFile(slices.Max(tables))
	require.NoError(t, err)
	content[len(content)/2] ^= 1
	require.NoError(t, os.WriteFile(slices.Max(tables), content, 0o600))

	n.onlyCopy()
	require.Contains(t, server.Stderr(), "repaired damage")
}

// TestFullDiskEndsTheServer: the server acknowledges nothing that it has not stored.
func TestFullDiskEndsTheServer(t *testing.T) {
	testenv.Shard(t, "paxos")
	var data string
	n, server := needed(t, func(n *network) {
		data = filepath.Join(n.Servers[0].Home, "data")
		require.NoError(t, os.CopyFS(n.Path("data"), os.DirFS(data)))
		if out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size=32m", "ledgerd-test", data).CombinedOutput(); err != nil {
			testenv.Missing(t, "the right to mount a tmpfs, which root has: %v: %s", err, out)
		}
		t.Cleanup(func() { _ = exec.Command("umount", "--lazy", data).Run() })
		require.NoError(t, os.CopyFS(data, os.DirFS(n.Path("data"))))
		require.NoError(t, os.Chmod(filepath.Join(data, "server.key"), 0o600))
	})
	c := n.dial(0)
	defer c.Close()
	testenv.Eventually(t, "the disk is full", func() bool {
		return n.put(t.Context(), c, 200_000) != nil && strings.Contains(server.Stderr(), "no space left on device")
	})
	require.Equal(t, int(cli.ExitStorage), server.Wait(t, testenv.Timeout))
	require.NoError(t, exec.Command("mount", "-o", "remount,size=256m", data).Run())
	n.onlyCopy()
}

// TestHangingDiskEndsTheServer: no fsync of the server returns.
func TestHangingDiskEndsTheServer(t *testing.T) {
	testenv.Shard(t, "paxos")
	n, server := needed(t, func(*network) { testenv.Need(t, "strace") })
	server.Terminate(t)
	server.Start("LEDGERD_LOG_MAX_WRITE=4s")
	n.write(0, 10, 1000)
	hang := exec.Command("strace", "-f", "-e", "trace=fsync,fdatasync,sync_file_range", "-e", "inject=fsync,fdatasync,sync_file_range:delay_enter=600000000",
		"-p", strconv.Itoa(server.Cmd.Process.Pid))
	said, err := hang.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, hang.Start())
	t.Cleanup(func() { _ = hang.Process.Kill(); _ = hang.Wait() })
	lines := bufio.NewScanner(said)
	if !lines.Scan() || !strings.Contains(lines.Text(), "attached") {
		testenv.Missing(t, "the right to trace a process, which root has: %s", lines.Text())
	}
	go func() {
		for lines.Scan() { // or strace would wait
		}
	}()
	c := n.dial(0)
	defer c.Close()
	require.Error(t, n.put(t.Context(), c, 1000), "one copy is not enough")
	server.AwaitMessage(t, "the process ends")
	require.NoError(t, hang.Process.Kill()) // or it holds the threads of a process that has ended
	require.Equal(t, int(cli.ExitStorage), server.Wait(t, testenv.Timeout))
	require.Contains(t, server.Stderr(), "the disk hangs")
	n.onlyCopy()
}
