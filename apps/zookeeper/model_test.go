package zookeeper

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// A model is the tree as the documentation of ZooKeeper describes it, in the plainest way: a map,
// which is copied before each transaction.
type model map[string]modelNode

type modelNode struct {
	data                 string
	czxid, mzxid, pzxid  int64
	version, made, owner int64 // made: children ever created
}

func (m model) children(path string) (names []string) {
	for other := range m {
		if above, name, _ := split(other); other != root && orRoot(above) == path {
			names = append(names, name)
		}
	}
	return names
}

func (m model) run(c jute.Change, zxid, session int64) (path string, code jute.Code) {
	parent := orRoot(c.Path[:strings.LastIndex(c.Path, "/")])
	n, there := m[c.Path]
	above, parentThere := m[parent]
	switch {
	case c.Op == jute.OpCreate && !parentThere, c.Op != jute.OpCreate && !there:
		return "", jute.NoNode
	case c.Op != jute.OpCreate && c.Version != -1 && int64(c.Version) != n.version:
		return "", jute.BadVersion
	case c.Op == jute.OpDelete && len(m.children(c.Path)) > 0:
		return "", jute.NotEmpty
	}
	switch c.Op {
	case jute.OpCreate:
		path = c.Path
		if c.Mode == jute.PersistentSequential || c.Mode == jute.EphemeralSequential {
			path += fmt.Sprintf("%010d", above.made)
		}
		if _, there := m[path]; there {
			return "", jute.NodeExists
		}
		if above.owner != 0 {
			return "", jute.NoChildrenForEphemerals
		}
		above.made, above.pzxid = above.made+1, zxid
		n = modelNode{data: string(c.Data), czxid: zxid, mzxid: zxid, pzxid: zxid}
		if c.Mode == jute.Ephemeral || c.Mode == jute.EphemeralSequential {
			n.owner = session
		}
		m[parent], m[path] = above, n
	case jute.OpDelete:
		above.pzxid = zxid
		m[parent] = above
		delete(m, c.Path)
	case jute.OpSetData:
		n.data, n.version, n.mzxid = string(c.Data), n.version+1, zxid
		m[c.Path] = n
	}
	return path, jute.OK
}

// TestModel compares the tree with the model over random transactions of two sessions, with a
// restart now and then.
func TestModel(t *testing.T) {
	testenv.NotShort(t)
	for seed := range uint64(5) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			rng, fs := rand.New(rand.NewPCG(seed, 0)), vfs.NewMem()
			s, m := open(t, fs), make(model)
			for path := range s.mu.nodes {
				m[path] = modelNode{}
			}
			lsn := consensus.LSN(0)
			apply := func(command []byte) any {
				lsn++
				b := apps.Batch{Entries: []consensus.Entry{{LSN: lsn}}}
				b.Commands = []apps.Command{{Entry: &b.Entries[0], Payload: command}}
				results, err := s.Apply(t.Context(), b)
				require.NoError(t, err)
				return results[0]
			}
			for session := range int64(2) {
				require.Equal(t, true, apply(OpenSession(session+1, time.Minute, Secret{}, 1, 1)))
			}
			for zxid := int64(3); zxid < 600; zxid++ {
				session := 1 + rng.Int64N(2)
				parts := make([]jute.Change, 1+rng.IntN(3))
				for i := range parts {
					parts[i] = randomChange(rng)
				}
				m = compare(t, m, parts, zxid, session, apply)
				requireSame(t, m, s)
				if rng.IntN(100) == 0 {
					require.NoError(t, s.Close())
					s = open(t, fs)
					requireSame(t, m, s)
				}
			}
			require.NoError(t, s.Close())
		})
	}
}

func randomChange(rng *rand.Rand) jute.Change {
	path := ""
	for range 1 + rng.IntN(3) {
		path += fmt.Sprint("/", rng.IntN(4))
	}
	c := jute.Change{
		Op:   []jute.Op{jute.OpCreate, jute.OpCreate, jute.OpDelete, jute.OpSetData, jute.OpCheck}[rng.IntN(5)],
		Path: path, Data: []byte(fmt.Sprint(rng.IntN(100))), ACL: openACL, Version: int32(rng.IntN(3) - 1),
	}
	if rng.IntN(3) == 0 {
		c.Mode = int32(rng.IntN(jute.EphemeralSequential + 1))
	}
	return c
}

// compare performs a transaction on the tree and on the model, whose new state it returns.
func compare(t *testing.T, m model, parts []jute.Change, zxid, session int64, apply func([]byte) any) model {
	next, codes, paths := maps.Clone(m), make([]jute.Code, len(parts)), make([]string, len(parts))
	failed := false
	for i, c := range parts {
		if failed {
			codes[i] = jute.RuntimeInconsistency
			continue
		}
		paths[i], codes[i] = next.run(c, zxid, session)
		failed = codes[i] != jute.OK
	}
	b := NewBatch(session, 1, nil)
	if len(parts) == 1 {
		b.Add(parts[0].Op, record(parts[0]))
		r := apply(b.Command()).([]Result)[0]
		require.Equal(t, codes[0], r.Err, "%+v", parts[0])
		require.Equal(t, paths[0], r.Path)
	} else {
		var w jute.Writer
		for _, c := range parts {
			w.MultiHeader(jute.MultiHeader{Type: c.Op})
			w = append(w, record(c)...)
		}
		w.MultiHeader(jute.MultiHeader{Done: true})
		b.Add(jute.OpMulti, w)
		for i, r := range apply(b.Command()).([]Result)[0].Multi {
			require.Equal(t, codes[i], r.Err, "part %d of %+v", i, parts)
			if !failed {
				require.Equal(t, paths[i], r.Path)
			}
		}
	}
	if failed {
		return m
	}
	return next
}

func requireSame(t *testing.T, m model, s *Store) {
	require.Len(t, s.mu.nodes, len(m))
	s.View(nil, nil, func(v View) {
		for path, n := range m {
			data, stat, code := v.Data(path)
			require.Equal(t, jute.OK, code, path)
			require.Equal(t, n.data, string(data), path)
			children := m.children(path)
			want := jute.Stat{
				Czxid: n.czxid, Mzxid: n.mzxid, Pzxid: n.pzxid, Version: int32(n.version), EphemeralOwner: n.owner, Aversion: stat.Aversion,
				Cversion: int32(2*n.made) - int32(len(children)), NumChildren: int32(len(children)), DataLength: int32(len(n.data)),
			}
			require.Equal(t, want, stat, path)
			names, _, _ := v.Children(path)
			require.ElementsMatch(t, children, names)
		}
	})
}
