package hosts

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/hosted"
	"ledgerd/test/testenv"
)

// TestBadHosts: `log status` names each fault, the process lives, and no acknowledged write changes.
func TestBadHosts(t *testing.T) {
	testenv.Shard(t, "hosts")
	onEach(t, func(t *testing.T, h *Host) {
		n := begin(t, 1, h)
		n.write(0, 8)
		name, c := firstSequence(t, h), n.dial(0)
		defer c.Close()
		large := func() { testenv.Retry(t, "a large write", func() error { return n.put(c, 1500_000) }) }

		reason, free := fill(t, h)
		require.Error(t, n.put(c, 1500_000))
		n.says(0, reason)
		n.verify(0)
		free()
		large()

		n.login(h.Address, h.User, "hunter2")
		n.Nodes[0].Terminate(t)
		n.Nodes[0].Start()
		n.says(0, "config.toml needs a [[host]]")
		require.NotContains(t, n.Nodes[0].Stderr(), "hunter2")
		n.login(h.Address, h.User, h.Password)
		n.Nodes[0].LoseDisk()
		n.Nodes[0].Start()
		n.verify(0)

		stranger, junk := await(t, h, name), uint64(0)
		testenv.Retry(t, "a stranger writes", func() error {
			b, err := stranger.Bounds(t.Context(), 0)
			require.NoError(t, err)
			junk = b.Next
			return stranger.Put(t.Context(), junk, []byte("junk"))
		})
		n.says(0, "frame "+strconv.FormatUint(junk, 10)+" has 4 bytes")

		require.NoError(t, remove(t, h, name, 4))
		n.Nodes[0].LoseDisk()
		n.Nodes[0].Start()
		n.says(0, "frame 4 is missing")

		empty(t, h, name)
		n.says(0, "there is no sequence")
		require.Error(t, n.put(c, 100))
		n.Nodes[0].Terminate(t)
	})
}

// trimAll writes at node0 until the backing store has trimmed all present frames, and one more.
func trimAll(n *network, h *Host) {
	host, c := await(n.t, h, firstSequence(n.t, h)), n.dial(0)
	defer c.Close()
	bounds := func() hosted.Bounds {
		b, err := host.Bounds(n.t.Context(), 0)
		require.NoError(n.t, err)
		return b
	}
	end := bounds().Next
	testenv.Eventually(n.t, "the backing store is trimmed", func() bool {
		_ = n.put(c, 200_000) // it only needs some writes
		return bounds().First.Position > end+1
	})
}

// TestTrimIgnoresADamagedFirst: only the member knows which frames have other copies.
func TestTrimIgnoresADamagedFirst(t *testing.T) {
	testenv.Shard(t, "hosts")
	for _, h := range []*Host{ZooKeeper(t, 1), Postgres(t, NoStandby), Bucket(t)} {
		fillSequence(t, h, "log")
		s := await(t, h, "log")
		require.NoError(t, mark(t, h, "log", 3))
		require.NoError(t, s.Trim(t.Context(), hosted.Cursor{Position: 2}))
		require.NoError(t, mark(t, h, "log", 2))
		frames, err := s.Read(t.Context(), 2)
		require.NoError(t, err, h.Driver.Name)
		require.NotEmpty(t, frames, h.Driver.Name)
		require.Equal(t, "frame 2 of log", string(frames[0]))
	}
}

// TestBehindTheTrim: a paused writer and an old backup go on after the backing store has trimmed
// their position.
func TestBehindTheTrim(t *testing.T) {
	testenv.Shard(t, "hosts")
	onEach(t, func(t *testing.T, h *Host) {
		n := begin(t, 3, h)
		n.write(2, 3)
		data, backup := filepath.Join(n.Nodes[2].Home, "data"), filepath.Join(t.TempDir(), "data")
		n.Nodes[2].Terminate(t)
		require.NoError(t, os.CopyFS(backup, os.DirFS(data)))
		n.Nodes[2].Start()

		// Alone, node2 is the writer.
		n.Nodes[0].Kill()
		n.Nodes[1].Kill()
		_, stop := n.load(2)
		n.write(2, 3)
		n.Nodes[0].Start()
		n.Nodes[1].Start()
		n.Pause(n.Nodes[2])
		trimAll(n, h)
		n.Resume(n.Nodes[2])
		n.write(2, 3)
		stop()
		n.verify(0)
		n.verify(2)

		n.Nodes[2].LoseDisk()
		require.NoError(t, os.Rename(backup, data))
		n.Nodes[2].Start()
		n.verify(2)
		n.Nodes[0].Kill()
		n.Nodes[1].Kill()
		n.write(2, 3)
	})
}
