package hosts

import (
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	driver "ledgerd/consensus/hosted/zookeeper"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/testenv"
)

// ZooKeeperServers are the Servers of [ZooKeeper].
type ZooKeeperServers struct {
	Members []*zookeeper.Member

	t testing.TB
}

// ZooKeeper starts an ensemble of n servers. Only the backing store's login has access to /ledgerd. The
// settings extend zoo.cfg.
func ZooKeeper(t testing.TB, n int, settings ...string) *Host {
	t.Helper()
	settings = append(settings, "4lw.commands.whitelist=mntr", "tickTime=500", "enforceQuota=true")
	s := &ZooKeeperServers{Members: zookeeper.Start(t, n, settings...), t: t}
	_, err := s.Admin().Create("/ledgerd", nil, 0, zk.DigestACL(zk.PermAll, user, password))
	require.NoError(t, err)
	return newHost(driver.Driver(), strings.Join(s.addresses(), ","), s)
}

func (s *ZooKeeperServers) addresses() (all []string) {
	for _, m := range s.Members {
		all = append(all, m.Address)
	}
	return all
}

type silent struct{}

func (silent) Printf(string, ...any) {}

// Admin returns a client with the backing store's login.
func (s *ZooKeeperServers) Admin() *zk.Conn {
	c, _, err := zk.Connect(s.addresses(), 10*time.Second, zk.WithLogger(silent{}))
	require.NoError(s.t, err)
	s.t.Cleanup(c.Close)
	testenv.Retry(s.t, "log in to ZooKeeper", func() error { return c.AddAuth("digest", []byte(user+":"+password)) })
	return c
}

// leader waits for a leader, and returns it with its metrics.
func (s *ZooKeeperServers) leader() (leader *zookeeper.Member, metrics string) {
	testenv.Eventually(s.t, "a ZooKeeper leads", func() bool {
		for _, leader = range s.Members {
			if metrics = zookeeper.Monitor(leader.Address); strings.Contains(metrics, "state\tleader") || strings.Contains(metrics, "state\tstandalone") {
				return true
			}
		}
		return false
	})
	return leader, metrics
}

// KillLeader implements Servers.
func (s *ZooKeeperServers) KillLeader() {
	leader, _ := s.leader()
	leader.Kill()
}

// Pause implements Servers.
func (s *ZooKeeperServers) Pause() {
	leader, _ := s.leader()
	require.NoError(s.t, leader.Cmd.Process.Signal(syscall.SIGSTOP))
}

// Isolate implements Servers.
func (s *ZooKeeperServers) Isolate() {
	leader, _ := s.leader()
	for _, m := range s.Members {
		if m != leader {
			require.NoError(s.t, m.Cmd.Process.Signal(syscall.SIGSTOP))
		}
	}
}

// Resume implements Servers.
func (s *ZooKeeperServers) Resume() {
	for _, m := range s.Members {
		_ = m.Cmd.Process.Signal(syscall.SIGCONT) // it may be killed
	}
}

// Restart implements Servers.
func (s *ZooKeeperServers) Restart() {
	for _, m := range s.Members {
		m.Kill()
	}
	for _, m := range s.Members {
		m.Start()
	}
	for _, m := range s.Members {
		zookeeper.Await(s.t, m.Address)
	}
}

// Bytes includes the names of the nodes.
func (s *ZooKeeperServers) Bytes() int64 {
	_, metrics := s.leader()
	found := regexp.MustCompile(`zk_approximate_data_size\t(\d+)`).FindStringSubmatch(metrics)
	require.NotNil(s.t, found, metrics)
	size, err := strconv.ParseInt(found[1], 10, 64)
	require.NoError(s.t, err)
	return size
}
