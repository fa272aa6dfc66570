package zookeeper

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/zookeeper/jute"
)

// lockItems returns the items of a tree with a lock, after a change. test/zookeeper reads real files.
func lockItems(change func(*source)) (items [][]byte) {
	s := newSource(9)
	s.timeouts[-2<<56] = 4000
	s.put(root, &node{acl: openACL})
	s.put("/lock", &node{acl: openACL, data: make([]byte, 600<<10), stat: stat{Created: 5}})
	s.put("/lock/4", &node{acl: openACL, stat: stat{Czxid: 9, Owner: -2 << 56}})
	change(s)
	s.items(func(item []byte) error { items = append(items, item); return nil })
	return items
}

// TestImport: Apply names the fault of an import and stays empty, and restarts change nothing.
func TestImport(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, fs)
	reopen := func() apps.App {
		before, _ := s.StateHash()
		require.NoError(t, s.Close())
		s = open(t, fs)
		after, _ := s.StateHash()
		require.Equal(t, before, after)
		return s
	}
	for want, change := range map[string]func(*source){
		"parent is missing":   func(s *source) { delete(s.nodes, "/lock") },
		"or ephemeral":        func(s *source) { s.put("/lock/4/x", &node{acl: openACL}) },
		"path is invalid":     func(s *source) { s.put("/lock/", &node{acl: openACL}) },
		"does not exist":      func(s *source) { clear(s.timeouts) },
		"after the last zxid": func(s *source) { s.zxid-- },
		"malformed":           func(s *source) { s.nodes[root].Owner = containerOwner },
		"reserved id":         func(s *source) { s.timeouts[-1] = 1 },
		`scheme "own"`:        func(s *source) { s.nodes["/lock"].acl = []jute.ACL{{ID: jute.ID{Scheme: "own"}}} },
	} {
		require.ErrorContains(t, apptest.Import(t, func() apps.App { return s }, lockItems(change)...), want)
		require.Len(t, s.mu.nodes, 4)
		require.Zero(t, s.mu.content.Zxid)
	}
	require.NoError(t, apptest.Import(t, reopen, lockItems(func(*source) {})...))
	defer reopen().Close()
	require.EqualValues(t, 9, s.mu.content.Zxid)
	deadline, _ := s.Deadline()
	require.Equal(t, s.Clock().Now()+4*time.Second+grace, deadline)
	require.Contains(t, s.mu.nodes, "/lock/4")
	(&batchApplier{tree: s.mu.tree, now: deadline, watches: &s.watches}).passTime()
	require.NotContains(t, s.mu.nodes, "/lock/4", "its client has not come")
}

// TestImportMissingEpoch reads the compressed files of a real follower, which got 50 nodes in each
// of three epochs.
func TestImportMissingEpoch(t *testing.T) {
	for removed, want := range map[string]string{
		"nothing":          "{nodes 154} {sessions 0}] <nil>",
		"log.100000001.gz": "seem to be missing between zxid 0x0 and 0x200000001",
		"log.200000001.gz": "between zxid 0x100000034 and 0x300000001; restart",
		"log.300000001.gz": "{warning no digest shows whether transactions are missing between zxid 0x200000034 and 0x300000000;",
	} {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, os.DirFS("testdata/epochs")))
		require.NoError(t, os.RemoveAll(filepath.Join(dir, removed)))
		require.Contains(t, fmt.Sprint(readZooKeeper(t.Context(), []string{dir}, func([]byte) error { return nil })), want)
	}
}
