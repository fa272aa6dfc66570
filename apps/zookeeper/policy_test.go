package zookeeper

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// TestPolicy: a lying member knows every id and secret in the log, and still reaches neither the nodes
// nor the sessions of another organisation.
func TestPolicy(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, fs)
	defer func() { s.Close() }()
	as := func(organisation string, command []byte) any {
		b := apps.Batch{Entries: []consensus.Entry{{LSN: s.Applied() + 1}}}
		b.Commands = []apps.Command{{Entry: &b.Entries[0], Payload: command, Restricted: true, Policy: accesstest.Policy(t, App, organisation, DefaultPolicy)}}
		b.SetMeters(defaultQuota)
		results, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
		return results[0]
	}
	try := func(organisation string, session int64, c jute.Change) jute.Code {
		return as(organisation, request(session, c)).([]Result)[0].Err
	}
	create := func(path string, mode int32) jute.Change {
		return jute.Change{Op: jute.OpCreate, Path: path, ACL: openACL, Mode: mode}
	}
	const ofA, ofB, old = 1, 2, 3
	require.Equal(t, true, as("a", OpenSession(ofA, time.Minute, Secret{}, 1, 1)))
	require.Equal(t, true, as("b", OpenSession(ofB, time.Minute, Secret{}, 1, 1)))
	require.NoError(t, s.Close())
	s = open(t, fs)

	require.Equal(t, time.Duration(0), as("b", AttachSession(ofA, Secret{}, 1, 1)))
	for _, c := range []jute.Change{
		create("/a", jute.Persistent), create("/a/", jute.PersistentSequential), create("/a/x", jute.Ephemeral),
		{Op: jute.OpSetData, Path: "/a/x", Version: -1},
		{Op: jute.OpSetACL, Path: "/a/x", ACL: readACL, Version: -1},
		{Op: jute.OpDelete, Path: "/a/x", Version: -1},
	} {
		require.Equal(t, jute.NoAuth, try("b", ofB, c), c)
		require.Equal(t, jute.SessionMoved, try("b", ofA, c), c)
		require.Equal(t, jute.OK, try("a", ofA, c), c)
		for organisation, want := range map[string]bool{"a": true, "b": false} {
			p := accesstest.Policy(t, App, organisation, DefaultPolicy)
			require.Equal(t, want, Allows(p, c.Op, record(c)), c)
			if c.Op != jute.OpSetACL { // no multi request has it
				require.Equal(t, want, Allows(p, jute.OpMulti, multi(create("/shared", jute.Persistent), c)), c)
			}
		}
	}
	require.Equal(t, jute.NoAuth, try("a", ofA, create("/a", jute.PersistentSequential)), "that would be a sibling of /a")
	require.Equal(t, jute.SessionMoved, try("b", ofA, jute.Change{Op: jute.OpCloseSession}))
	require.Equal(t, jute.NoAuth, try("b", ofB, create("/shared", jute.Ephemeral)))
	require.Equal(t, jute.OK, try("b", ofB, create("/shared", jute.Persistent)))
	require.Equal(t, jute.NoAuth, try("b", ofB, jute.Change{Op: jute.OpSetACL, Path: "/shared", ACL: readACL, Version: -1}))

	gone := Renew(1, time.Minute, []Heard{{ofA, 1, time.Hour}})
	as("b", gone)
	require.EqualValues(t, notQuiet, s.mu.sessions.all[ofA].Heard)
	as("a", gone)
	require.Zero(t, s.mu.sessions.all[ofA].Heard)

	apptest.Apply(t, s, OpenSession(old, time.Minute, Secret{}, 1, 1), request(old, create("/a/lock", jute.Ephemeral)))
	require.Equal(t, time.Duration(0), as("b", AttachSession(old, Secret{}, 1, 1)))
	require.Equal(t, time.Minute, as("a", AttachSession(old, Secret{}, 1, 1)))
	require.Equal(t, jute.OK, try("a", old, create("/a/y", jute.Persistent)))
}

// TestShares: a lying member leaves another organisation its bytes, sessions and servers.
func TestShares(t *testing.T) {
	const quota, sessions = 100 << 10, 1000
	fs := vfs.NewMem()
	s := open(t, fs)
	defer func() { s.Close() }()
	policy := func(organisation string) *access.Policy {
		return accesstest.Policy(t, App, organisation, DefaultPolicy, "a", "b")
	}
	as := func(organisation, client string, command []byte) any {
		b := apps.Batch{Entries: []consensus.Entry{{LSN: s.Applied() + 1}}}
		b.Commands = []apps.Command{{Entry: &b.Entries[0], Payload: command, Client: client, Policy: policy(organisation)}}
		b.SetMeters(quota)
		results, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
		return results[0]
	}
	try := func(organisation, client string, op jute.Op, path string, bytes int) jute.Code {
		c := jute.Change{Op: op, Path: path, Data: make([]byte, bytes), ACL: openACL, Version: -1}
		return as(organisation, client, request(map[string]int64{"a": 5000, "b": 1}[organisation], c)).([]Result)[0].Err
	}
	for i := range int64(maxServers) {
		require.Equal(t, i < maxServers*3/4, as("b", fmt.Sprint(i), OpenSession(i+1, time.Minute, Secret{}, uint64(i), 1)))
	}
	require.Equal(t, jute.OK, try("b", "", jute.OpCreate, "/b", 0))
	for i := range 200 {
		try("b", fmt.Sprint(i), jute.OpCreate, fmt.Sprint("/b/", i), 300)
	}
	require.InDelta(t, quota*3/4, s.Size(), 1000)
	require.NoError(t, s.Close())
	s = open(t, fs)

	require.Nil(t, as("b", "", Renew(5000, time.Minute, nil)))
	require.False(t, s.mu.sessions.hasRoom(share.SenderOf(policy("b"), "new"), sessions))
	require.True(t, s.mu.sessions.hasRoom(share.SenderOf(policy("a"), "shop"), sessions/2), "whatever the others have")
	require.Equal(t, true, as("a", "shop", OpenSession(5000, time.Minute, Secret{}, 1, 1)))
	require.Equal(t, jute.OK, try("a", "shop", jute.OpCreate, "/shared", 10<<10))
	held := s.mu.shares.Of("a/shop")
	require.Equal(t, jute.QuotaExceeded, try("b", "new", jute.OpSetData, "/shared", 11<<10), "it would count for b")
	require.Equal(t, held, s.mu.shares.Of("a/shop"))
	require.Equal(t, jute.OK, try("a", "other", jute.OpSetData, "/shared", 11<<10))
	require.Zero(t, s.mu.shares.Of("a/shop"))
	require.Equal(t, jute.OK, try("b", "", jute.OpDelete, "/shared", 0))
	require.Zero(t, s.mu.shares.Of("a/other"))
	require.Equal(t, jute.OK, try("a", "shop", jute.OpCloseSession, "", 0))
	require.Zero(t, s.mu.sessions.shares.Of("a/shop"))
}
