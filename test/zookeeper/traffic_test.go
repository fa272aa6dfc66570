package zookeeper

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/testenv"
)

// TestTrafficJudge tests Traffic on ZooKeeper itself. It must accept kills of servers and notice lost
// data. test/testnet applies Traffic to ledgerd.
func TestTrafficJudge(t *testing.T) {
	testenv.Shard(t, "zookeeper")
	t.Run("kills", func(t *testing.T) {
		members := zookeeper.Start(t, 3)
		var addresses []string
		for _, m := range members {
			addresses = append(addresses, m.Address)
		}
		traffic := zookeeper.StartTraffic(t, 8, addresses...)
		for _, killed := range [][]*zookeeper.Member{members[:1], members[1:2], members} {
			time.Sleep(time.Second) // with requests and without faults
			for _, m := range killed {
				m.Kill()
			}
			time.Sleep(time.Second)
			for _, m := range killed {
				m.Start()
			}
			for _, m := range killed {
				zookeeper.Await(t, m.Address)
			}
		}
		time.Sleep(time.Second)
		require.NoError(t, traffic.Finish())
	})
	t.Run("lost data", func(t *testing.T) {
		m := zookeeper.Start(t, 1)[0]
		traffic := zookeeper.StartTraffic(t, 8, m.Address)
		data, old := filepath.Join(m.Dir, "data"), filepath.Join(m.Dir, "old")
		again := func(change func()) {
			time.Sleep(time.Second)
			m.Kill()
			change()
			m.Start()
			zookeeper.Await(t, m.Address)
		}
		again(func() { require.NoError(t, os.CopyFS(old, os.DirFS(data))) })
		again(func() {
			require.NoError(t, os.RemoveAll(data))
			require.NoError(t, os.Rename(old, data))
		})
		time.Sleep(time.Second)
		err := traffic.Finish()
		require.Error(t, err)
		t.Log(err)
	})
}
