package zookeeper

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewtest"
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
	reopen := func() view.App {
		before, _ := s.Digest()
		require.NoError(t, s.Close())
		s = open(t, fs)
		after, _ := s.Digest()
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
		require.ErrorContains(t, viewtest.Import(t, func() view.App { return s }, lockItems(change)...), want)
		require.Len(t, s.mu.nodes, 4)
		require.Zero(t, s.mu.content.Zxid)
	}
	require.NoError(t, viewtest.Import(t, reopen, lockItems(func(*source) {})...))
	defer reopen().Close()
	require.EqualValues(t, 9, s.mu.content.Zxid)
	deadline, _ := s.Deadline()
	require.Equal(t, s.Clock().Now()+4*time.Second+grace, deadline)
	require.Contains(t, s.mu.nodes, "/lock/4")
	(&player{tree: s.mu.tree, now: deadline, watches: &s.watches}).passTime()
	require.NotContains(t, s.mu.nodes, "/lock/4", "its client has not come")
}
