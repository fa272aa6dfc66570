package etcd

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/testenv"
)

// TestRobustnessJudge shows that the robustness test accepts an etcd that suffers faults, and
// refuses one that has lost its data. test/testnet applies it to ledgerd.
func TestRobustnessJudge(t *testing.T) {
	testenv.Shard(t, "etcd")
	for _, traffic := range []string{"leases", "kubernetes"} {
		t.Run(traffic, func(t *testing.T) {
			members := newCluster(t, 3)
			test := record(t, members, traffic)
			time.Sleep(time.Second)
			members[0].Kill()
			time.Sleep(time.Second)
			members[0].start()
			members[0].ready()
			require.NoError(t, members[1].Cmd.Process.Signal(syscall.SIGSTOP))
			time.Sleep(time.Second)
			require.NoError(t, members[1].Cmd.Process.Signal(syscall.SIGCONT))
			time.Sleep(time.Second)
			require.NoError(t, test.Finish())
		})
	}
	t.Run("lost data", func(t *testing.T) {
		m := newCluster(t, 1)[0]
		test := record(t, []*member{m}, "puts")
		time.Sleep(time.Second)
		m.Kill()
		old := filepath.Join(t.TempDir(), "old")
		require.NoError(t, os.CopyFS(old, os.DirFS(m.dir)))
		m.start()
		m.ready()
		time.Sleep(time.Second)
		m.Kill()
		m.dir = old
		m.start()
		m.ready()
		time.Sleep(2 * time.Second)
		require.ErrorContains(t, test.Finish(), "linearization: Failure")
	})
}

func record(t *testing.T, members []*member, traffic string) *etcd.Robustness {
	var endpoints, data []string
	for _, m := range members {
		m.start()
		endpoints, data = append(endpoints, m.address), append(data, m.dir)
	}
	for _, m := range members {
		m.ready()
	}
	return etcd.StartRobustness(t, "ROBUSTNESS_TRAFFIC="+traffic, "ROBUSTNESS_ENDPOINTS="+strings.Join(endpoints, ","), "ROBUSTNESS_DATA="+strings.Join(data, ","),
		"TMPDIR="+t.TempDir()) // the history of an expected failure need not be kept
}
