package disks

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A network has the application kv, and remembers the acknowledged keys.
type network struct {
	*process.Cluster
	t        *testing.T
	machines []*machine // the members, and then the log servers
	acked    map[string]int
}

// A machine runs a member or a log server.
type machine struct {
	home    string
	member  *process.Replica // nil for a server
	process *process.Process // nil while it is down
}

// forEngines runs a test on a new network of each kind. Each survives one failure.
func forEngines(t *testing.T, test func(*network)) {
	for _, kind := range []string{"raft", "paxos", "servers", "comet"} {
		t.Run(kind, func(t *testing.T) {
			if kind != "raft" {
				testenv.ShardOnly(t)
			}
			test(newNetwork(t, kind))
		})
	}
}

func newNetwork(t *testing.T, kind string, env ...string) *network {
	t.Parallel()
	members, flags := 3, []string{"--engine", kind}
	switch kind {
	case "comet":
		members = 4
	case "servers":
		members, flags = 2, []string{"--engine", "paxos", "--servers", "1"}
	case "local":
		members = 1
	}
	manifest := filepath.Join(t.TempDir(), "manifest.toml")
	require.NoError(t, os.WriteFile(manifest, []byte("dedup_window = 1024\n"), 0o600)) // a trim keeps that many entries
	n := &network{Cluster: process.NewCluster(t, members, append(flags, "--manifest", manifest, "--chain=false", "--apps", "kv")...), t: t, acked: map[string]int{}}
	n.Env = append(env, "LEDGERD_LOG_RESERVE=0B", "LEDGERD_NODE_SCRUB_RATE=64MiB")
	for _, r := range n.Nodes {
		n.machines = append(n.machines, &machine{home: r.Home, member: r})
	}
	for _, s := range n.Servers {
		n.machines = append(n.machines, &machine{home: s.Home})
	}
	for _, m := range n.machines {
		out, err := exec.Command(testenv.Need(t, "mkfs.ext4"), "-q", "-b", "4096", "-d", m.home, m.home+".img", "1G").CombinedOutput()
		require.NoError(t, err, "%s", out)
		n.mount(m)
		require.NoError(t, os.Chmod(m.home, 0o700))
		t.Cleanup(func() { _ = syscall.Unmount(m.home, syscall.MNT_DETACH) })
	}
	n.start(n.machines...)
	n.whole()
	return n
}

func (n *network) mount(m *machine) {
	if out, err := exec.Command("mount", "-o", "loop", m.home+".img", m.home).CombinedOutput(); err != nil {
		testenv.Missing(n.t, "the right to mount a loop device, which root has: %v: %s", err, out)
	}
}

// start starts those of the machines that are down, and does not wait.
func (n *network) start(machines ...*machine) {
	for _, m := range machines {
		if m.process == nil && m.member != nil {
			m.process = m.member.Launch()
		} else if m.process == nil {
			n.Servers[0].Start()
			m.process = n.Servers[0].Process
		}
	}
}

func (n *network) stop(machines ...*machine) {
	for _, m := range machines {
		m.process.Terminate(n.t)
		m.process = nil
	}
}

// powerCut stops the file systems of machines without a flush, and mounts them again.
func (n *network) powerCut(machines ...*machine) {
	const shutdown, noFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	for _, m := range machines {
		dir, err := os.Open(m.home)
		require.NoError(n.t, err)
		if m.process != nil {
			require.NoError(n.t, m.process.Cmd.Process.Signal(syscall.SIGSTOP), "the process has ended")
		}
		require.NoError(n.t, unix.IoctlSetPointerInt(int(dir.Fd()), shutdown, noFlush))
		require.NoError(n.t, dir.Close())
	}
	for _, m := range machines {
		if m.process != nil {
			m.process.Kill()
			m.process = nil
		}
		testenv.Retry(n.t, "unmount", func() error { return syscall.Unmount(m.home, 0) })
		n.mount(m)
	}
}

// files returns the files below a machine's data whose paths contain a text, without the applications'.
func (n *network) files(m *machine, text string) (paths []string) {
	data := filepath.Join(m.home, "data")
	require.NoError(n.t, filepath.WalkDir(data, func(path string, e fs.DirEntry, err error) error {
		if name := path[len(data):]; err == nil && e.Type().IsRegular() && strings.Contains(name, text) && !strings.HasPrefix(name, "/apps") && name != "/server.key" {
			paths = append(paths, path)
		}
		return err
	}))
	return paths
}

// edit changes a file in place, for good.
func (n *network) edit(path string, change func([]byte)) {
	b, err := os.ReadFile(path)
	require.NoError(n.t, err)
	change(b)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_SYNC, 0)
	require.NoError(n.t, err)
	defer f.Close()
	_, err = f.Write(b)
	require.NoError(n.t, err)
}

// value returns the value of a key, which no store can compress.
func value(key string, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8(sha256.Sum256([]byte(key))).Read(b) // never fails
	return b
}

// call calls f with a client of a member that is up, and a deadline.
func (n *network) call(m *machine, f func(context.Context, *clientv3.Client) error) error {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{m.member.Address(process.PortKV)}, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(n.t.Context(), 5*time.Second)
	defer cancel()
	return f(ctx, c)
}

// up returns the members that are up.
func (n *network) up() (members []*machine) {
	for _, m := range n.machines {
		if m.member != nil && m.process != nil {
			members = append(members, m)
		}
	}
	return members
}

// write puts new keys, and returns their values.
func (n *network) write(count, size int) (values [][]byte) {
	n.t.Helper()
	testenv.Retry(n.t, "writes", func() error {
		return n.call(n.up()[0], func(ctx context.Context, c *clientv3.Client) error {
			for len(values) < count {
				key := fmt.Sprint("key-", len(n.acked))
				if _, err := c.Put(ctx, key, string(value(key, size))); err != nil {
					return err
				}
				n.acked[key], values = size, append(values, value(key, size))
			}
			return nil
		})
	})
	return values
}

// read fails the test if a member answers without an acknowledged key.
func (n *network) read(m *machine) error {
	return n.call(m, func(ctx context.Context, c *clientv3.Client) error {
		got, err := c.Get(ctx, "key-", clientv3.WithPrefix())
		if err == nil {
			require.Equal(n.t, len(n.acked), len(got.Kvs), "keys at %s", m.member.Name)
			for _, kv := range got.Kvs {
				require.True(n.t, string(kv.Value) == string(value(string(kv.Key), n.acked[string(kv.Key)])), "%s", kv.Key)
			}
		}
		return err
	})
}

// whole waits until each member that is up has all keys, and the same log as the others.
func (n *network) whole() {
	n.t.Helper()
	var members []*process.Replica
	for _, m := range n.up() {
		m.process.AwaitMessage(n.t, "ready ")
		testenv.Retry(n.t, "keys at "+m.member.Name, func() error { return n.read(m) })
		members = append(members, m.member)
	}
	n.Agree(members...)
}
