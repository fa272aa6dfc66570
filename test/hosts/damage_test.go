package hosts

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/hosted"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// This file changes hosts behind the drivers' backs.

// remove deletes a frame.
func remove(t *testing.T, h *Host, name string, position uint64) (err error) {
	switch s := h.Servers.(type) {
	case *PostgresServers:
		_, err = s.Admin().Exec(t.Context(), "DELETE FROM ledgerd_frames WHERE name = $1 AND position = $2", name, position)
	case *ZooKeeperServers:
		err = s.Admin().Delete(fmt.Sprintf("/ledgerd/%s/%010d", name, position), -1)
	case *BucketServers:
		_, err = s.Request(http.MethodDelete, fmt.Sprintf("/ledgerd/%s/frames/%020d", name, position))
	}
	return err
}

// mark sets Bounds.First, and deletes no frame.
func mark(t *testing.T, h *Host, name string, first uint64) (err error) {
	text := hosted.Cursor{Position: first}.Text()
	switch s := h.Servers.(type) {
	case *PostgresServers:
		_, err = s.Admin().Exec(t.Context(), "UPDATE ledgerd_sequences SET first = $2 WHERE name = $1", name, first)
	case *ZooKeeperServers:
		_, err = s.Admin().Set("/ledgerd/"+name+"/first", text, -1)
	case *BucketServers:
		_, err = s.Request(http.MethodPut, "/ledgerd/"+name+"/first", text...)
	}
	return err
}

// firstSequence returns the name of the sequence of epoch 1.
func firstSequence(t *testing.T, h *Host) string {
	var names []byte
	var err error
	switch s := h.Servers.(type) {
	case *PostgresServers:
		err = s.Admin().QueryRow(t.Context(), "SELECT string_agg(name, ' ') FROM ledgerd_sequences").Scan(&names)
	case *ZooKeeperServers:
		var children []string
		children, _, err = s.Admin().Children("/ledgerd")
		names = fmt.Append(nil, children)
	case *BucketServers:
		names, err = s.Request(http.MethodGet, "?list-type=2")
	}
	require.NoError(t, err)
	return string(regexp.MustCompile(`[0-9a-f]{8}-1-[0-9a-f]{32}`).Find(names))
}

// empty deletes a sequence.
func empty(t *testing.T, h *Host, name string) {
	switch s := h.Servers.(type) {
	case *PostgresServers:
		postgres.Exec(t, s.Admin(), "DROP TABLE ledgerd_sequences, ledgerd_frames")
	case *ZooKeeperServers:
		admin, node := s.Admin(), "/ledgerd/"+name
		children, _, err := admin.Children(node)
		for _, child := range children {
			err = cmp.Or(err, admin.Delete(node+"/"+child, -1))
		}
		require.NoError(t, cmp.Or(err, admin.Delete(node, -1)))
	case *BucketServers:
		list, err := s.Request(http.MethodGet, "?list-type=2")
		require.NoError(t, err)
		for _, key := range regexp.MustCompile(`<Key>(.*?)</Key>`).FindAllSubmatch(list, -1) {
			_, err := s.Request(http.MethodDelete, "/"+string(key[1]))
			require.NoError(t, err)
		}
	}
}

// fill leaves a backing store no room for a frame of 1 MiB, until free. reason is a part of the
// driver's error.
func fill(t *testing.T, h *Host) (reason string, free func()) {
	switch s := h.Servers.(type) {
	case *PostgresServers:
		disk := postgres.TempDir(t)
		if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=512k"); err != nil {
			testenv.Missing(t, "the right to mount a tmpfs: %v", err)
		}
		t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
		account := postgres.Account(t)
		require.NoError(t, os.Chown(disk, int(account.Uid), int(account.Gid)))
		move := "ALTER TABLE ledgerd_frames SET TABLESPACE "
		postgres.Exec(t, s.Admin(), "CREATE TABLESPACE small LOCATION '"+disk+"'", move+"small")
		return "No space left", func() { postgres.Exec(t, s.Admin(), move+"pg_default") }
	case *ZooKeeperServers:
		admin, quota := s.Admin(), "/zookeeper/quota/ledgerd"
		for _, node := range [][2]string{{""}, {"/zookeeper_limits", "count=-1,bytes=-1=;byteHardLimit=500000;countHardLimit=-1"}, {"/zookeeper_stats", "count=0,bytes=0"}} {
			_, err := admin.Create(quota+node[0], []byte(node[1]), 0, zk.WorldACL(zk.PermAll))
			require.NoError(t, err)
		}
		return "a hard quota is exceeded", func() { require.NoError(t, admin.Delete(quota+"/zookeeper_limits", -1)) }
	}
	s := h.Servers.(*BucketServers)
	port := func(name string) string {
		return regexp.MustCompile(` -` + name + `=(\d+)`).FindStringSubmatch(strings.Join(s.command, " "))[1]
	}
	limit := func(megabytes int) {
		shell := exec.CommandContext(testenv.Context(t), s.command[0], "shell", "-master=127.0.0.1:"+port("master.port")+"."+port("master.port.grpc"),
			"-filer=127.0.0.1:"+port("filer.port")+"."+port("filer.port.grpc"))
		shell.Stdin = strings.NewReader(fmt.Sprintf("s3.bucket.quota -name log -op set -sizeMB %d\ns3.bucket.quota.enforce -apply\n", megabytes))
		shell.Env = []string{"HOME=" + t.TempDir()}
		said, err := shell.CombinedOutput()
		require.NoError(t, err, "%s", said)
	}
	require.NoError(t, await(t, h, "ballast").Put(t.Context(), 0, make([]byte, 2<<20)))
	testenv.Eventually(t, "the quota applies", func() bool { // the volumes report their sizes every few seconds
		limit(1)
		_, err := s.Request(http.MethodPut, "/test")
		return err != nil
	})
	return "PUT: status", func() { limit(1000) }
}
