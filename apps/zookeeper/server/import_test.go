package server

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// snapshotFile is from Debian's ZooKeeper 3.8.0, after these commands of zkCli and a restart:
//
//	create /app settings, set /app "settings 0" and so on to 2, set / root
//	create /queue, create -s /queue/n- five times, delete the first four
//	create /secret x digest:alice:UNQNrEr7MFtbStMmmn9r0VfF9jo=:cdrwa    (password 1)
//	create -c /container x, create -t 3600000 /mortal y, create -e /alive
const snapshotFile = "testdata/snapshot.16"

func importInto(t *testing.T, address, file string) (Imported, error) {
	conn, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer conn.Close()
	return Import(t.Context(), conn, file, func(int, int) {})
}

// TestImport: the nodes of a ZooKeeper come over with data, versions, times, ACLs and the numbers
// of sequential nodes. Only ephemeral nodes stay behind.
func TestImport(t *testing.T) {
	address := node(t, newLog(), settings{})
	done, err := importInto(t, address, snapshotFile)
	require.NoError(t, err)
	require.Equal(t, Imported{Nodes: 7, Skipped: 1}, done)

	c := connect(t, address, nil)
	_, r := c.call(jute.OpGetChildren, getting("/", false))
	require.Equal(t, []string{"app", "container", "mortal", "queue", "secret", "zookeeper"}, r.Strings())
	_, r = c.call(jute.OpGetData, getting("/app", false))
	require.Equal(t, "settings 2", r.String())
	s := r.Stat()
	require.EqualValues(t, 3, s.Version)
	require.EqualValues(t, 0x1a2a1c047f8, s.Ctime)
	_, r = c.call(jute.OpGetData, getting("/", false))
	require.Equal(t, "root", r.String())

	code, r := c.call(jute.OpCreate, creating("/queue/n-", jute.PersistentSequential))
	require.Equal(t, jute.OK, code)
	require.Equal(t, "/queue/n-0000000005", r.String())
	code, _ = c.call(jute.OpGetData, getting("/secret", false))
	require.Equal(t, jute.NoAuth, code)
	c.call(jute.OpAuth, authenticating("alice:1"))
	code, _ = c.call(jute.OpGetData, getting("/secret", false))
	require.Equal(t, jute.OK, code)

	_, err = importInto(t, address, snapshotFile)
	require.ErrorIs(t, err, errNotEmpty)
}

// TestImportDamaged: a file that is no snapshot, or not as ZooKeeper wrote it, changes nothing.
func TestImportDamaged(t *testing.T) {
	address := node(t, newLog(), settings{})
	text, err := os.ReadFile(snapshotFile)
	require.NoError(t, err)
	flipped := append([]byte(nil), text...)
	flipped[0xb4] ^= 1
	for _, bad := range [][]byte{nil, text[:len(text)/2], flipped, []byte("PK\x03\x04 something else")} {
		file := filepath.Join(t.TempDir(), "snapshot")
		require.NoError(t, os.WriteFile(file, bad, 0o600))
		_, err := importInto(t, address, file)
		require.ErrorIs(t, err, consensus.ErrCorrupt)
	}
	_, r := connect(t, address, nil).call(jute.OpGetChildren, getting("/", false))
	require.Equal(t, []string{"zookeeper"}, r.Strings())
}
