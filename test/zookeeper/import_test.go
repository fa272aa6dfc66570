package zookeeper

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestImport: the files of a real ZooKeeper give the same tree, and its sessions continue.
func TestImport(t *testing.T) {
	t.Parallel()
	importFrom(t, 1)
}

func TestImportEnsemble(t *testing.T) {
	testenv.Shard(t, "zookeeper")
	for _, method := range []string{"gz", "snappy"} {
		t.Run(method, func(t *testing.T) { importFrom(t, 3, "snapshot.compression.method="+method) })
	}
}

func importFrom(t *testing.T, servers int, settings ...string) {
	settings = append(settings, "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider")
	settings = append(settings, "snapCount=100", "preAllocSize=64", "maxSessionTimeout=600000")
	var members []*zookeeper.Member
	if testenv.Long() { // the gate has only Debian's ZooKeeper
		members = zookeeper.StartFrom(t, zookeeper.Newest(t), servers, settings...)
	} else {
		members = zookeeper.Start(t, servers, settings...)
	}
	from, err := zookeeper.Connect(members[0].Address, zookeeper.Session{Timeout: 10 * time.Minute})
	require.NoError(t, err)
	defer from.Drop()
	writeHistory(t, from, members[0].Address)
	want, dir := treeBelow(t, from, "/"), filepath.Join(members[0].Dir, "data")

	address := testenv.FreeAddress(t)
	node := process.Dev(t, process.Binary(t), t.TempDir(), "--zookeeper", address)
	members[0].Kill()
	imports := func(wantText string, succeeds bool, change func(snapshots, logs []string)) {
		t.Helper()
		folder := t.TempDir()
		require.NoError(t, os.CopyFS(folder, os.DirFS(dir)))
		change(byZxid(folder, "snapshot"), byZxid(folder, "log"))
		stdout, stderr, code := process.Run(t, process.Binary(t), "zookeeper", "import", folder, "--rpc", node.URL)
		require.Equal(t, succeeds, code == 0, stderr)
		require.Contains(t, stdout+stderr, wantText)
		require.NotContains(t, stdout, "warning")
	}
	remove := func(files ...string) {
		for _, file := range files {
			require.NoError(t, os.Remove(file))
		}
	}
	imports("need both", false, func(_, logs []string) { remove(logs...) })
	imports("are missing", false, func(snapshots, logs []string) { remove(append(snapshots[1:], logs[1])...) })
	imports("move the file away", false, func(snapshots, _ []string) { os.Truncate(snapshots[len(snapshots)-1], 100) })
	imports("cut off", false, func(_, logs []string) {
		text, _ := os.ReadFile(logs[len(logs)-1])
		os.Truncate(logs[len(logs)-1], int64(len(bytes.TrimRight(text, "\x00"))-3))
	})
	imports(fmt.Sprintf("%#x", from.Session.Zxid), true, func(_, _ []string) {})
	// The logs alone give the same bytes. So does the fuzziest snapshot: the last, named like the first.
	imports("an earlier run", true, func(snapshots, _ []string) { remove(snapshots[1:]...) })
	imports("an earlier run", true, func(snapshots, _ []string) {
		remove(snapshots[:len(snapshots)-1]...)
		require.NoError(t, os.Rename(snapshots[len(snapshots)-1], snapshots[0]))
	})

	to, err := zookeeper.Connect(address, from.Session)
	require.NoError(t, err)
	defer to.Drop()
	require.Equal(t, want, treeBelow(t, to, "/"))
	next, err := to.Create("/lock/n-", nil, 3)
	require.NoError(t, err)
	require.Equal(t, "/lock/n-0000000002", next)
	require.Equal(t, from.Session.Zxid+1, to.Session.Zxid)
}

// byZxid returns the files of a kind in a dataDir, oldest first.
func byZxid(dir, kind string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "version-2", kind+".*"))
	slices.SortStableFunc(files, func(a, b string) int { return len(a) - len(b) })
	return files
}

// writeHistory causes transactions of all types, also failed ones. c then holds a lock.
func writeHistory(t *testing.T, c *zookeeper.Conn, address string) {
	must := func(_ any, err error) { t.Helper(); require.NoError(t, err) }
	acl := append([]zookeeper.ACL{{Permissions: 31, Scheme: "sasl", ID: "kafka"}}, zookeeper.Open...)
	creation := func(path string, mode int32) zookeeper.Request {
		return zookeeper.Request{}.Text(path).Buffer([]byte(path)).ACL(zookeeper.Open).Int(mode)
	}
	must(c.Call(zookeeper.OpCreateContainer, creation("/lock", 4)))
	must(c.Call(zookeeper.OpCreateTTL, creation("/mortal", 5).Long(3_600_000)))
	must(c.Create("/lock/n-", nil, 3))
	other, err := zookeeper.Connect(address, zookeeper.Session{Timeout: 10 * time.Minute})
	require.NoError(t, err)
	must(other.Create("/lock/n-", nil, 3))
	require.NoError(t, other.End())
	random := rand.New(rand.NewPCG(1, 2))
	somewhere := func() string { return fmt.Sprintf("/%d/%d", random.IntN(4), random.IntN(2))[:2+2*random.IntN(2)] }
	for i := range 70 {
		must(c.Do(zookeeper.OpCreate2, creation(somewhere(), random.Int32N(2))))
		must(c.Do(zookeeper.OpSetData, zookeeper.Request{}.Text(somewhere()).Buffer(fmt.Append(nil, i)).Int(-1)))
		must(c.Do(zookeeper.OpSetACL, zookeeper.Request{}.Text(somewhere()).ACL(acl).Int(-1)))
		must(c.Do(zookeeper.OpDelete, zookeeper.Request{}.Text(somewhere()).Int(-1)))
		both := append(zookeeper.Request{}.Int(int32(zookeeper.OpCreate)).Bool(false).Int(-1), creation(somewhere(), 0)...)
		must(c.Do(zookeeper.OpMulti, both.Int(int32(zookeeper.OpDelete)).Bool(false).Int(-1).Text(somewhere()).Int(-1).Int(-1).Bool(true).Int(-1)))
	}
	must(c.Call(zookeeper.OpSetACL, zookeeper.Request{}.Text("/").ACL(acl).Int(-1)))
}

// treeBelow returns a line for each node, with everything that a client can read.
func treeBelow(t *testing.T, c *zookeeper.Conn, at string) (lines []string) {
	if at == "/zookeeper/config" {
		return nil
	}
	data, stat, err := c.Get(at)
	require.NoError(t, err)
	line := fmt.Sprintf("%s %q %+v", at, data, stat)
	r, err := c.Call(zookeeper.OpGetACL, zookeeper.Request{}.Text(at))
	require.NoError(t, err)
	lines = []string{fmt.Sprint(line, r.ACL())}
	names, err := c.Children(at)
	require.NoError(t, err)
	for _, name := range slices.Sorted(slices.Values(names)) {
		lines = append(lines, treeBelow(t, c, path.Join(at, name))...)
	}
	return lines
}
