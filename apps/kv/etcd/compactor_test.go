package etcd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/test/testenv"
)

// TestRetention simulates a day with one revision a second. The store always has the history that the
// settings ask for, and not much more.
func TestRetention(t *testing.T) {
	for _, c := range []struct {
		mode, retention string
		least, most     int64
	}{
		{"periodic", "2", 7200, 8641}, {"periodic", "10m", 600, 721}, {"periodic", "1s", 1, 4},
		{"revision", "100", 100, 200}, {"revision", "10000", 10000, 10301},
		{"periodic", "0", 86400, 86401}, {"revision", "0", 86400, 86401},
	} {
		compactor, ok := settings{AutoCompactionMode: c.mode, AutoCompactionRetention: c.retention}.compactor()
		require.True(t, ok)
		first, longest := int64(-1), int64(0)
		for last := int64(1); last <= 86400; last++ {
			longest = max(longest, last-first)
			if revision := compactor.due(time.Unix(last, 0), first, last); revision > 0 {
				require.GreaterOrEqual(t, last-revision, c.least, c)
				first = revision
			}
		}
		require.LessOrEqual(t, longest, c.most, c)
	}
	for _, bad := range [][2]string{{"revision", "1h"}, {"revision", "-1"}, {"periodic", "-1h"}, {"periodic", "soon"}, {"periodic", "99999999999"}} {
		_, ok := settings{AutoCompactionMode: bad[0], AutoCompactionRetention: bad[1]}.compactor()
		require.False(t, ok, bad)
	}
}

// TestAutoCompaction: a store with users compacts by itself, and its file loses the old values.
func TestAutoCompaction(t *testing.T) {
	site, ctx := nowhere(t), t.Context()
	n := startNode(t, newLog(), settings{AutoCompactionMode: "revision", AutoCompactionRetention: "2", AutoDefragment: true}, site)
	enableAuth(t, n.connect(clientv3.Config{}))
	c := n.connect(clientv3.Config{Username: "root", Password: "root"})
	for _, value := range []string{strings.Repeat("secret", 200_000), "1", "2", "3", "4", "5", "6"} {
		require.NoError(t, second(c.Put(ctx, "k", value)))
	}
	testenv.Eventually(t, "the file is small, and has no old value", func() bool {
		file, err := os.ReadFile(filepath.Join(site.Dir, "db"))
		require.NoError(t, err)
		return n.Keys().FirstRev() > 2 && n.Backend().Size() < 100_000 && !strings.Contains(string(file), "secret")
	})
	require.ErrorIs(t, second(c.Get(ctx, "k", clientv3.WithRev(2))), rpctypes.ErrCompacted)
	kept, err := c.Get(ctx, "k", clientv3.WithRev(6))
	require.NoError(t, err)
	require.Equal(t, "4", string(kept.Kvs[0].Value))
}
