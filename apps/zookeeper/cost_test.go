package zookeeper

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/test/testenv"
)

// strict is a Store that stops after a request has panicked, so that the suite notices.
type strict struct{ *Store }

func (s strict) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	all, err := s.Store.Apply(ctx, b)
	for _, one := range all {
		results, _ := one.([]Result)
		for _, r := range results {
			err = cmp.Or(err, r.Panic)
		}
	}
	return all, err
}

// hostile is ZooKeeper's grammar for apptest.
type hostile struct{ apptest.Dice }

func (d hostile) tree() *tree { return d.App.(strict).mu.tree }

// existing returns the path of a node, by a walk from the root.
func (d hostile) existing() (path string) {
	for children := d.tree().get(path).children; children.len() > 0 && !d.Rarely(3); children = d.tree().get(path).children {
		name := children.first()
		children.tree.AscendGreaterOrEqual(fmt.Sprint(d.IntN(1000)), func(next string) bool { name = next; return false })
		path += "/" + name
	}
	return path
}

func (d hostile) acl(room int) []jute.ACL {
	if !d.Rarely(5) {
		return openACL
	}
	id := apptest.Pick(d.Dice, anyone, jute.ID{Scheme: schemeAuth}, jute.ID{Scheme: schemeIP, ID: "10.0.0.0/8"})
	all := make([]jute.ACL, d.Size(min(room/32, apptest.Pick(d.Dice, 1000, 1<<20))))
	for i := range all {
		all[i] = jute.ACL{Perms: int32(32*i + jute.PermAll), ID: id}
	}
	return all
}

// change returns a request of about room bytes at most.
func (d hostile) change(op jute.Op, room int) jute.Change {
	c := jute.Change{Op: op, Path: orRoot(d.existing()), Data: d.Text(room / 2), ACL: d.acl(room / 2), Version: -1, TTL: -1}
	if op == jute.OpDelete || op == jute.OpSetData || op == jute.OpSetACL || op == jute.OpCheck {
		return c
	}
	c.Path, c.Mode = fmt.Sprint(d.existing(), "/", d.IntN(1000)), d.Int32N(jute.Container+1)
	if op == jute.OpCreateTTL {
		c.Mode, c.TTL = apptest.Pick[int32](d.Dice, jute.PersistentTTL, jute.PersistentSequentialTTL), apptest.Pick(d.Dice, 1, maxTTL, d.Number())
	}
	switch d.IntN(12) {
	case 0:
		c.Path += string(d.Text(min(room, 100_000)))
	case 1:
		c.Path = quotas + d.existing() + apptest.Pick(d.Dice, "", limitsName, statsName)
	case 2:
		c.Path = orRoot(d.existing())
	}
	return c
}

func (d hostile) ids() []jute.ID {
	all := make([]jute.ID, d.Size(apptest.Pick(d.Dice, 2, 2, maxIDs, maxIDs+1)))
	for i := range all {
		all[i] = apptest.Pick(d.Dice, jute.ID{Scheme: schemeIP, ID: fmt.Sprint("11.0.0.", i)}, jute.ID{Scheme: schemeSuper},
			jute.ID{Scheme: schemeDigest, ID: fmt.Sprintf("u%s:%d", d.Text(apptest.Pick(d.Dice, 100, 100, 100, 900_000)/len(all)), i)})
	}
	return all
}

func multi(parts ...jute.Change) (w jute.Writer) {
	for _, c := range parts {
		w.MultiHeader(jute.MultiHeader{Type: c.Op})
		w = append(w, record(c)...)
	}
	w.MultiHeader(jute.MultiHeader{Done: true})
	return w
}

func (d hostile) command() []byte {
	session, server := 1+d.Int64N(3), uint64(d.Size(1<<30))
	switch n := d.IntN(20); {
	case d.tree().sessions.all[session] == nil:
		return OpenSession(session, apptest.Pick(d.Dice, 4*time.Second, time.Hour), Secret{}, server, 1)
	case n == 0:
		return OpenSession(d.Int64(), time.Duration(d.Number())*time.Millisecond, Secret{}, server, 1)
	case n == 1:
		return AttachSession(session, Secret{}, server, 1)
	case n == 2:
		return Renew(server, time.Duration(d.Number())*time.Millisecond, slices.Repeat([]Heard{{session, 1, time.Duration(d.Number())}}, d.Size(100_000)))
	}
	b, requests, room := NewBatch(session, 1, d.ids()), 1+d.Size(apptest.Pick(d.Dice, 0, 3, 10_000)), apptest.Pick(d.Dice, 1000, 1000, 2<<20)
	inMulti := []jute.Op{jute.OpCreate, jute.OpCreate, jute.OpCreate2, jute.OpCreateContainer, jute.OpCreateTTL, jute.OpSetData, jute.OpDelete, jute.OpCheck}
	for i := 0; i < requests && b.Len() < 1<<20; i++ {
		switch op := apptest.Pick(d.Dice, append(inMulti, jute.OpSetACL, jute.OpMulti)...); {
		case i == requests-1 && d.Rarely(20):
			b.Add(jute.OpCloseSession, nil)
		case op == jute.OpMulti:
			part := d.change(apptest.Pick(d.Dice, inMulti...), 100)
			if part.Op == jute.OpCreate {
				part.Mode = jute.EphemeralSequential
			}
			b.Add(op, multi(slices.Repeat([]jute.Change{part}, d.Size(min(20_000/requests, 1<<20/len(record(part)))))...))
		default:
			b.Add(op, record(d.change(op, room/requests)))
		}
	}
	if d.Rarely(3) {
		return b.Large()
	}
	return b.Command()
}

// openWithSession returns a store with the least write_budget.
func openWithSession(t *testing.T) *Store {
	s := openIn(t, vfs.NewMem(), "zookeeper", map[string]string{budgetParam: "16MiB"})
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	apptest.Apply(t, s, OpenSession(1, time.Minute, Secret{}, 1, 1))
	return s
}

// TestSmallRequestsWithLargeCosts: each is refused, and leaves the tree as it was.
func TestSmallRequestsWithLargeCosts(t *testing.T) {
	s := openWithSession(t)
	entries := func(n int, id jute.ID) (acl []jute.ACL) {
		for i := range n {
			acl = append(acl, jute.ACL{Perms: int32(32*i + 1), ID: id})
		}
		return acl
	}
	before, ids := s.Size(), []jute.ID{{Scheme: schemeDigest, ID: strings.Repeat("u", 8000) + ":x"}}
	for want, changes := range map[jute.Code][]jute.Change{
		jute.InvalidACL: {
			{Op: jute.OpCreate, Path: "/copies-of-a-name", ACL: entries(80, jute.ID{Scheme: schemeAuth})},
			{Op: jute.OpSetACL, Path: "/", ACL: entries(30_000, anyone), Version: -1},
		},
		jute.BadArguments: {{Op: jute.OpCreate, Path: "q", ACL: openACL}},
	} {
		for _, c := range changes {
			b := NewBatch(1, 1, ids)
			b.Add(c.Op, record(c))
			require.Equal(t, want, apptest.Apply(t, s, b.Command())[0].([]Result)[0].Err, c.Path)
		}
	}
	b := NewBatch(1, 1, nil)
	b.Add(jute.OpMulti, multi(slices.Repeat([]jute.Change{{Op: jute.OpCreate, Path: "/n", ACL: openACL, Mode: jute.PersistentSequential}}, 10_000)...))
	require.True(t, apptest.Apply(t, s, b.Command())[0].([]Result)[0].Large)
	parts := apptest.Apply(t, s, b.Large())[0].([]Result)[0].Multi
	require.True(t, slices.ContainsFunc(parts, func(r Result) bool { return r.Err == jute.BadArguments }))
	require.Equal(t, before, s.Size())
}

// fill creates nodes below the root with sequential names.
func fill(t *testing.T, s *Store, thousands int, c jute.Change) {
	for range thousands {
		results := apptest.Apply(t, s, request(1, slices.Repeat([]jute.Change{c}, 1000)...))[0].([]Result)
		require.Len(t, results, 1000)
		require.Equal(t, jute.OK, results[999].Err)
	}
}

// TestRemovalTakesSeveralEntries: a session's nodes, nodes with a time to live, and the sessions of a
// dead server all disappear, and no entry removes all of them.
func TestRemovalTakesSeveralEntries(t *testing.T) {
	testenv.NotShort(t)
	for name, prepare := range map[string]func(*Store){
		"closed session": func(s *Store) {
			fill(t, s, 10, jute.Change{Op: jute.OpCreate, Path: "/n", ACL: openACL, Mode: jute.EphemeralSequential})
			results := apptest.Apply(t, s, batchOf(jute.OpCloseSession, nil).Large(), AttachSession(1, Secret{}, 1, 1))
			require.Equal(t, jute.OK, results[0].([]Result)[0].Err)
			require.Nil(t, s.mu.sessions.living(1))
		},
		"time to live": func(s *Store) {
			fill(t, s, 5, jute.Change{Op: jute.OpCreateTTL, Path: "/n", ACL: openACL, Mode: jute.PersistentSequentialTTL, TTL: 1})
		},
		"dead server": func(s *Store) {
			for id := range int64(5000) {
				apptest.Apply(t, s, OpenSession(2+id, time.Minute, Secret{}, 1, 1))
			}
		},
	} {
		s := openWithSession(t)
		prepare(s)
		entries := 0
		for ; len(s.mu.nodes) > 4 || len(s.mu.sessions.all) > 0; entries++ {
			require.Less(t, entries, 20, name)
			applyAt(t, s, Rules, time.Hour)
		}
		require.Greater(t, entries, 1, name)
	}
}

func heap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// TestSizeCoversMemory: the quota bounds the heap, also if a small node comes from a large record.
func TestSizeCoversMemory(t *testing.T) {
	s := openIn(t, vfs.Default, t.TempDir(), nil)
	defer s.Close()
	apptest.Apply(t, s, OpenSession(1, time.Minute, Secret{}, 1, 1))
	fill(t, s, 10, jute.Change{Op: jute.OpCreate, Path: "/n", Data: []byte{1}, ACL: openACL, Mode: jute.EphemeralSequential})
	for i := range 20 {
		apptest.Apply(t, s, request(1, jute.Change{Op: jute.OpCreate, Path: fmt.Sprint("/small", i), Data: []byte{1}, ACL: openACL},
			jute.Change{Op: jute.OpSetData, Path: "/absent", Data: make([]byte, 1<<20)}))
	}
	size, with := s.Size(), heap()
	s.mu.tree = newTree()
	require.Less(t, with-heap(), size)
}
