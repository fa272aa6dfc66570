package backup

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

// objects returns the files of one kind in a place, oldest first.
func objects(t *testing.T, place, kind string) []string {
	all, err := filepath.Glob(filepath.Join(place, "*", "*", kind+"-*"))
	require.NoError(t, err)
	return all
}

func change(t *testing.T, path string, f func([]byte) []byte) {
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, f(data), 0o600))
}

func flip(data []byte) []byte {
	data[len(data)-1] ^= 1
	return data
}

// TestBadInputs: each gets a clear error, and changes neither the home nor the backup. The copy and the
// snapshot need the same network.
func TestBadInputs(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	n := newNetwork(t, 1)
	n.backUp(0)
	n.Nodes[0].Start(exposed)
	var positions []string
	for i := range 4 {
		n.put(0, fmt.Sprint("key", i), 1)
		positions = append(positions, fmt.Sprint(n.backedUp(0)))
	}
	home, sound := n.Nodes[0].Home, tree(t, n.place)

	n.restore("--home", "look", "--copy", "--from", n.place, "--until", positions[1])
	look := n.startCopy()
	require.Equal(t, []string{"key0", "key1"}, keysOf(t, look))
	_, err := dialKV(t, look).Put(testenv.Context(t), "k", "v")
	require.ErrorContains(t, err, "the node only reads")
	look.Terminate(t)

	download := []string{"snapshot", "create", "--rpc", n.Nodes[0].HTTP, "--out", "node.snapshot"}
	n.Must(download...)
	n.fails(73, "exists", download...)
	n.fails(75, "in use", "restore", "--home", home, "--key", "admin.key")
	n.Nodes[0].Terminate(t)
	n.fails(73, "data has lsn", "restore", "--home", home, "--key", "admin.key", "--until", positions[1])
	n.Nodes[0].Start(exposed)
	require.Len(t, keysOf(t, n.Nodes[0].Node), 4)
	n.loseDisks()
	require.Subset(t, tree(t, n.place), sound)

	chunk := func(place string) string { all := objects(t, place, "entries"); return all[len(all)-2] }
	for name, c := range map[string]struct {
		spoil   func(t *testing.T, place string)
		code    int
		message string
	}{
		"missing chunk":    {func(t *testing.T, p string) { require.NoError(t, os.Remove(chunk(p))) }, 65, "is missing the entries from lsn"},
		"damaged chunk":    {func(t *testing.T, p string) { change(t, chunk(p), flip) }, 65, "entries-.* is damaged"},
		"cut chunk":        {func(t *testing.T, p string) { require.NoError(t, os.Truncate(chunk(p), 20)) }, 65, "entries-.* is (damaged|foreign)"},
		"damaged snapshot": {func(t *testing.T, p string) { change(t, objects(t, p, "snapshot")[0], flip) }, 65, "snapshot-.* is damaged"},
		"missing snapshot": {func(t *testing.T, p string) { require.NoError(t, os.Remove(objects(t, p, "snapshot")[0])) }, 2, "has none"},
		"foreign writer": {func(t *testing.T, p string) {
			change(t, chunk(p), func(data []byte) []byte { // as package backup draws it
				public, key, _ := ed25519.GenerateKey(nil)
				sum := sha256.Sum256(data[113:])
				message := slices.Concat([]byte("ledgerd/backup/1\x00"), sum[:], []byte(strings.TrimPrefix(chunk(p), p+"/")))
				return slices.Concat(data[:17], public, ed25519.Sign(key, message), data[113:])
			})
		}, 65, "neither a member nor an observer"},
		"later version": {func(t *testing.T, p string) {
			change(t, chunk(p), func(data []byte) []byte { data[15]++; return flip(data) })
		}, 81, "version 2"},
	} {
		t.Run(name, func(t *testing.T) {
			n, place := *n, filepath.Join(t.TempDir(), "place")
			n.Cluster, n.t = n.In(t), t
			require.NoError(t, os.CopyFS(place, os.DirFS(n.place)))
			c.spoil(t, place)
			before, empty := tree(t, place), tree(t, home)
			n.fails(c.code, c.message, "backup", "verify", "--from", place)
			n.fails(c.code, c.message, "restore", "--home", home, "--from", place, "--key", "admin.key")
			require.Equal(t, before, tree(t, place))
			require.Equal(t, empty, tree(t, home))
		})
	}
	restore := []string{"restore", "--home", home, "--key", "admin.key"}
	n.fails(2, "needs an earlier snapshot, and the first one is at lsn", append(restore, "--until", "2001-01-01T00:00:00Z")...)
	n.fails(2, "which ends at lsn", append(restore, "--until", "1000000")...)
	n.fails(2, "which ends at lsn", append(restore, "--until", "2999-01-01T00:00:00Z")...)
	n.fails(2, "signature|administrator", "restore", "--home", home, "--key", "node0/node.key")
	other := newNetwork(t, 1)
	other.fails(78, "want exactly one network", "restore", "--home", "node0", "--key", "admin.key", "--from", n.place)
	stray := filepath.Join(filepath.Dir(chunk(n.place)), "notes.txt")
	require.NoError(t, os.WriteFile(stray, nil, 0o600))
	n.fails(65, "notes.txt is foreign", "backup", "verify", "--home", home)

	n.restoreAll("--key", "admin.key")
	require.Len(t, keysOf(t, n.Nodes[0].Node), 4)
	n.loseDisks()
	n.Must("snapshot", "restore", "--home", home, "node.snapshot")
}

// TestReadOnlyRestore: two members come back from a bucket that they may only read, and in which the
// genesis and the beginning of a segment are damaged. Afterwards, a node repairs both.
func TestReadOnlyRestore(t *testing.T) {
	testenv.Shard(t, "operations")
	n := newNetwork(t, 2)
	n.backUp(0)
	n.Start()
	n.put(0, "first", 1)
	n.backedUp(0)
	n.Reconfigure("--apps", "+counter")
	n.put(0, "second", 1)
	n.backedUp(0)
	n.loseDisks()
	var vital []string
	for path := range tree(t, n.place) {
		if !strings.Contains(path, "/copies/") && (strings.Contains(path, "/networks/") || strings.HasSuffix(path, "/segment")) {
			vital = append(vital, path)
		}
	}
	require.Len(t, vital, 2)
	sound := tree(t, n.place)
	for _, path := range vital {
		change(t, path, flip)
	}

	from := readOnlyBucket(t, n.place, func(*http.Request) {})
	first := n.restore("--home", "node0", "--from", from, "--key", "admin.key")
	require.Equal(t, first.Apps, n.restore("--home", "node1", "--from", from, "--recovery", first.Recovery).Apps)
	n.Start()
	n.put(1, "third", 1)
	require.Equal(t, []string{"first", "second", "third"}, keysOf(t, n.Nodes[0].Node))
	last := n.backedUp(0)
	testenv.Eventually(t, "the end is proven", func() bool { return n.Nodes[0].Metric("ledgerd_backup_proven_lsn") >= float64(last) })
	n.loseDisks()
	require.Subset(t, tree(t, n.place), sound)
	for _, from := range []string{from, n.place} {
		n.fails(73, "may have voted", "restore", "--home", "node1", "--from", from, "--recovery", first.Recovery)
	}

	n.set(0, fmt.Sprintf("[backup]\nurl = %q\nretain = '1h'", n.place))
	require.Contains(t, n.Must("backup", "retention", "--home", "node0"), "retain = 168h")
	require.Contains(t, n.Must("backup", "retention", "--home", "node0", "--set"), "retain = 1h")
}

// TestInterruptedRestore: a supervisor starts the node after a power cut or a reboot. It must not begin an empty log.
func TestInterruptedRestore(t *testing.T) {
	testenv.Shard(t, "operations")
	n := newNetwork(t, 1)
	n.backUp(0)
	n.Start()
	n.put(0, "first", 1)
	n.backedUp(0)
	n.loseDisks()
	halfway := make(chan struct{})
	hanging := readOnlyBucket(t, n.place, func(r *http.Request) {
		if _, err := os.Stat(n.Path("node0/snapshots")); err == nil {
			select {
			case halfway <- struct{}{}:
			case <-r.Context().Done():
			}
			<-r.Context().Done()
		}
	})
	for _, signal := range []os.Signal{os.Kill, syscall.SIGTERM} {
		n.wipe(0)
		restore := n.Command("restore", "--home", "node0", "--from", hanging, "--key", "admin.key")
		require.NoError(t, restore.Start())
		testenv.Receive(t, halfway)
		require.NoError(t, restore.Process.Signal(signal))
		require.Error(t, restore.Wait())
		n.fails(2, "was interrupted; run it again", "start", "--home", "node0")
		n.fails(2, "was interrupted; run it again", "log", "recover", "status", "--home", "node0")
		report, err := n.Command("doctor", "--home", "node0").Output()
		require.Error(t, err)
		require.Contains(t, string(report), "was interrupted; run it again")
	}
	n.restoreAll("--key", "admin.key")
	require.Equal(t, []string{"first"}, keysOf(t, n.Nodes[0].Node))

	// A crash may leave the state ahead of the log. That is no divergence, although the restore was a recovery.
	n.put(0, "second", 20)
	n.Nodes[0].Kill()
	_, complaint, _ := n.Run("snapshot", "create", "--home", "node0")
	require.NotContains(t, complaint, "diverged")
}

// readOnlyBucket serves a directory as a bucket that refuses each write, and returns its URL. It calls before with each request.
func readOnlyBucket(t *testing.T, dir string, before func(*http.Request)) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if before(r); r.Method != http.MethodGet {
			w.WriteHeader(http.StatusForbidden)
			return
		} else if key, ok := strings.CutPrefix(r.URL.Path, "/bucket/"); ok {
			http.ServeFileFS(w, r, os.DirFS(dir), key)
			return
		}
		fmt.Fprint(w, "<ListBucketResult>")
		for path := range tree(t, dir) {
			if key := strings.TrimPrefix(path, dir+"/"); strings.HasPrefix(key, r.FormValue("prefix")) {
				fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", key)
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	}))
	t.Cleanup(server.Close)
	return server.URL + "/bucket"
}
