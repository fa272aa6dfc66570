package zookeeper

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

func open(t testing.TB, fs vfs.FS) *Store { return openIn(t, fs, "zookeeper", nil) }

func openIn(t testing.TB, fs vfs.FS, dir string, params map[string]string) *Store {
	s, err := Open(apps.Env{FS: fs, Dir: dir, Params: func(consensus.Epoch) map[string]string { return params }})
	require.NoError(t, err)
	return s
}

// record returns the record of a request that changes a node.
func record(c jute.Change) []byte {
	var w jute.Writer
	w.String(c.Path)
	switch c.Op {
	case jute.OpCreate, jute.OpCreate2, jute.OpCreateContainer, jute.OpCreateTTL:
		w.Buffer(c.Data)
		w.ACLs(c.ACL)
		w.Int(c.Mode)
		if c.Op == jute.OpCreateTTL {
			w.Long(c.TTL)
		}
	case jute.OpSetData:
		w.Buffer(c.Data)
		w.Int(c.Version)
	case jute.OpSetACL:
		w.ACLs(c.ACL)
		w.Int(c.Version)
	case jute.OpDelete, jute.OpCheck:
		w.Int(c.Version)
	}
	return w
}

func request(session int64, all ...jute.Change) []byte {
	b := NewBatch(session, 1, nil)
	for _, c := range all {
		b.Add(c.Op, record(c))
	}
	return b.Command()
}

// TestContract runs the suite that every application must pass. The history has all kinds of
// commands, and sessions that expire on the way.
func TestContract(t *testing.T) {
	apptest.Run(t, apptest.Harness{
		App:     App,
		Records: 400,
		Parts:   &apps.PartKind{},
		Part: func(i int) []byte {
			command, err := MakePart(t.Context(), nil, nil, fmt.Appendf(nil, `[{"op":"create","path":"/part-","sequential":true},
				{"op":"check","path":"/p%d","mzxid":0}, {"op":%q,"path":"/p%d"}]`, i%11, []string{"create", "set", "delete"}[i%3], i%5))
			require.NoError(t, err)
			return command
		},
		Hostile: func(d apptest.Dice) []byte { return hostile{d}.command() },
		New: apptest.InMemory(apps.Kind{Name: App, Open: func(e apps.Env) (apps.App, error) {
			s, err := Open(e)
			return strict{s}, err
		}}),
		Payload: func(i int) []byte {
			session := int64(i/40 + 1) // a new session every 40 commands; it expires within 24
			create := func(op jute.Op, mode int32, ttl int64) []byte {
				return request(session, jute.Change{Op: op, Path: fmt.Sprint("/n-", i), ACL: openACL, Mode: mode, TTL: ttl})
			}
			switch i % 20 {
			case 0:
				return OpenSession(session, 4*time.Second, Secret{1}, uint64(i), 1)
			case 1:
				return create(jute.OpCreate, jute.EphemeralSequential, -1)
			case 2:
				return create(jute.OpCreateTTL, jute.PersistentTTL, 3000)
			case 3:
				return create(jute.OpCreateContainer, jute.Container, -1)
			case 4:
				return request(session, jute.Change{Op: jute.OpCreate, Path: fmt.Sprintf("/n-%d/child", i-1), ACL: openACL})
			case 5:
				return request(session, jute.Change{Op: jute.OpDelete, Path: fmt.Sprintf("/n-%d/child", i-2), Version: -1})
			case 6:
				return Renew(uint64(i/20*20), 4*time.Second, []Heard{{session, 1, time.Second}})
			case 7:
				return AttachSession(session, Secret{1}, uint64(i/20*20), 1)
			case 8:
				return []byte("nonsense")
			}
			return request(session,
				jute.Change{Op: jute.OpCreate, Path: "/counter", ACL: openACL},
				jute.Change{Op: jute.OpSetData, Path: "/counter", Data: []byte(fmt.Sprint(i)), Version: -1},
			)
		},
	})
}

// TestQuota: a quota counts the nodes and bytes of its part of the tree.
func TestQuota(t *testing.T) {
	s := open(t, vfs.NewMem())
	defer s.Close()
	apply := func(command []byte) any { return apptest.Apply(t, s, command)[0] }
	require.Equal(t, true, apply(OpenSession(1, time.Minute, Secret{}, 1, 1)))
	change := func(op jute.Op, path, data string) {
		r := apply(request(1, jute.Change{Op: op, Path: path, Data: []byte(data), ACL: openACL, Version: -1}))
		require.Equal(t, jute.OK, r.([]Result)[0].Err, path)
	}
	use := func() string {
		return string(s.mu.nodes["/zookeeper/quota/a/zookeeper_stats"].data)
	}
	change(jute.OpCreate, "/a", "12345")
	change(jute.OpCreate, "/ab", "123")
	change(jute.OpCreate, "/zookeeper/quota/a", "")
	change(jute.OpCreate, "/zookeeper/quota/a/zookeeper_limits", "count=5,bytes=-1")
	change(jute.OpCreate, "/zookeeper/quota/a/zookeeper_stats", "count=0,bytes=0")
	require.Equal(t, "count=1,bytes=5", use())
	change(jute.OpCreate, "/a/b", "1")
	change(jute.OpSetData, "/a/b", "1234")
	require.Equal(t, "count=2,bytes=9", use())
	change(jute.OpDelete, "/a/b", "")
	change(jute.OpSetData, "/ab", "")
	require.Equal(t, "count=1,bytes=5", use())
	change(jute.OpDelete, "/zookeeper/quota/a/zookeeper_limits", "")
	change(jute.OpSetData, "/a", "")
	require.Equal(t, "count=1,bytes=5", use())
}

// TestRecovery: a recovery skips zxids once, and ends the sessions with their nodes.
func TestRecovery(t *testing.T) {
	fs := vfs.NewMem()
	s := open(t, fs)
	create := func(session int64, path string, recovery uint64) Result {
		b := apps.Batch{Entries: []consensus.Entry{{LSN: s.Applied() + 1}}, Recovery: recovery}
		b.Commands = []apps.Command{{Entry: &b.Entries[0], Awaited: true,
			Payload: request(session, jute.Change{Op: jute.OpCreate, Path: path, ACL: openACL, Mode: jute.Ephemeral})}}
		b.SetMeters(s.DefaultQuota())
		results, err := s.Apply(t.Context(), b)
		require.NoError(t, err)
		return results[0].([]Result)[0]
	}
	apptest.Apply(t, s, OpenSession(1, time.Minute, Secret{}, 1, 1))
	require.EqualValues(t, 2, create(1, "/lock", 0).Zxid)
	require.Equal(t, jute.SessionExpired, create(1, "/late", 2).Err)
	deadline, _ := s.Deadline()
	require.Equal(t, grace, deadline, "the session's nodes wait for its timeout")

	apptest.Apply(t, s, OpenSession(2, time.Minute, Secret{}, 1, 1))
	first := create(2, "/new", 2).Zxid
	require.InDelta(t, 2*apps.RecoveryGap+4, first, 2)
	require.NoError(t, s.Close())
	s = open(t, fs)
	require.Equal(t, first+1, create(2, "/other", 2).Zxid)
	require.NoError(t, s.Close())
}
