package zookeeper

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// applyAt applies an entry under a version of the rules, at a time of the log's clock.
func applyAt(t *testing.T, s *Store, rules uint32, now time.Duration, commands ...[]byte) []any {
	b := apps.Batch{Entries: []consensus.Entry{{LSN: s.Applied() + 1, Epoch: consensus.Epoch(rules)}}, Rules: rules}
	clock := make([]byte, apps.ClockBytes)
	binary.BigEndian.PutUint64(clock, uint64(now.Milliseconds()))
	require.NoError(t, b.Clock.UnmarshalBinary(clock))
	for _, command := range commands {
		b.Commands = append(b.Commands, apps.Command{Entry: &b.Entries[0], Payload: command, Rules: rules, Client: "shop"})
	}
	b.SetMeters(defaultQuota)
	results, err := s.Apply(t.Context(), b)
	require.NoError(t, err)
	return results
}

func batchOf(op jute.Op, record []byte) *Batch {
	b := NewBatch(1, 1, nil)
	b.Add(op, record)
	return b
}

// TestDefaultBudget: one zxid changes or deletes as many nodes as the longest request can name, and a session
// with as many nodes expires in one zxid.
func TestDefaultBudget(t *testing.T) {
	longest := testenv.Size(128<<10, 256<<10, 1536<<10)
	s := open(t, vfs.NewMem())
	defer s.Close()
	applyAt(t, s, Rules, 0, OpenSession(1, time.Minute, Secret{}, 1, 1))
	nodes := longest / 21 // the bytes of a deletion
	for _, op := range []jute.Op{jute.OpCreate, jute.OpSetData, jute.OpDelete, jute.OpCreate} {
		all := make([]jute.Change, nodes)
		for i := range all {
			all[i] = jute.Change{Op: op, Path: "/" + strconv.FormatInt(int64(i), 36), ACL: openACL, Mode: jute.Ephemeral, Version: -1}
		}
		for parts := range slices.Chunk(all, longest/(9+len(record(all[2000])))) {
			zxid, command, began := s.mu.content.Zxid, batchOf(jute.OpMulti, multi(parts...)).Large(), time.Now()
			r := applyAt(t, s, Rules, 0, command)[0].([]Result)[0]
			require.Equal(t, op, r.Multi[0].Op)
			require.Equal(t, zxid+1, s.mu.content.Zxid)
			t.Logf("%s %d nodes: %v", verbs[op], len(parts), time.Since(began))
		}
	}
	zxid := s.mu.content.Zxid
	applyAt(t, s, Rules, time.Hour)
	require.Len(t, s.mu.nodes, 4)
	require.Equal(t, zxid+1, s.mu.content.Zxid)
}

// TestOldestRules: what the newer rules have changed does not happen before the upgrade.
func TestOldestRules(t *testing.T) {
	for _, version := range []uint32{OldestRules, Rules} {
		s, old := open(t, vfs.NewMem()), version == OldestRules
		apply := func(command []byte) Result {
			results, _ := applyAt(t, s, version, 0, command)[0].([]Result)
			return elementAt(results, 0)
		}
		creating := func(n int) *Batch {
			return batchOf(jute.OpMulti, multi(slices.Repeat([]jute.Change{{Op: jute.OpCreate2, Path: "/n", ACL: openACL, Mode: jute.EphemeralSequential}}, n)...))
		}
		apply(OpenSession(1, time.Minute, Secret{}, 1, 1))
		require.Equal(t, old, apply(creating(1).Large()).Zxid == 0)
		require.Equal(t, old, apply(creating(2000).Command()).Multi[0].Op == jute.OpCreate)
		require.Equal(t, old, apply(creating(5000).Command()).Zxid != 0)
		require.Equal(t, old, apply(creating(maxParts+1).Command()).Err == jute.MarshallingError)
		s.mu.nodes[root].Version = -2
		require.Equal(t, old, apply(request(1, jute.Change{Op: jute.OpSetData, Path: root, Version: -2})).Stat.Version == -1)
		apply(creating(2000).Command())
		applyAt(t, s, version, time.Hour)
		require.Equal(t, old, len(s.mu.nodes) > 4, "the session expires in steps")
		for name, value := range map[string]string{budgetParam: "1GiB", sweepParam: "1s", SessionsParam: "500000"} {
			require.NoError(t, ValidateParams(fmt.Appendf(nil, "{%q:%q}", name, value)))
			require.Error(t, ValidateParams(fmt.Appendf(nil, `{%q:"0"}`, name)))
			require.Equal(t, old, ValidateSpec(consensus.Spec{Rules: map[string]uint32{App: version}}, map[string]string{name: value}) != nil)
		}
		require.NoError(t, s.Close())
	}
}

// TestLargeRequestPaysForParents: a short request cannot make the store hold the data of many large nodes at once.
func TestLargeRequestPaysForParents(t *testing.T) {
	s := openIn(t, vfs.NewMem(), "zookeeper", map[string]string{budgetParam: "16MiB"})
	defer s.Close()
	applyAt(t, s, Rules, 0, OpenSession(1, time.Minute, Secret{}, 1, 1))
	var children []jute.Change
	for _, parent := range []string{"/a", "/b", "/c", "/d", "/e", "/f"} {
		applyAt(t, s, Rules, 0, request(1, jute.Change{Op: jute.OpCreate, Path: parent, ACL: openACL, Data: make([]byte, 1_000_000)}))
		children = append(children, jute.Change{Op: jute.OpCreate, Path: parent + "/child", ACL: openACL})
	}
	before := len(s.mu.nodes)
	applyAt(t, s, Rules, 0, batchOf(jute.OpMulti, multi(children...)).Large())
	require.Equal(t, before, len(s.mu.nodes))
	applyAt(t, s, Rules, 0, batchOf(jute.OpMulti, multi(children[0])).Large())
	require.Equal(t, before+1, len(s.mu.nodes))
}

func TestSessionsParam(t *testing.T) {
	s := openIn(t, vfs.NewMem(), "zookeeper", map[string]string{SessionsParam: "1"})
	defer s.Close()
	require.Equal(t, []any{true, false}, applyAt(t, s, Rules, 0, OpenSession(1, time.Minute, Secret{}, 1, 1), OpenSession(2, time.Minute, Secret{}, 1, 1)))
}

func TestContainerCheckInterval(t *testing.T) {
	s := openIn(t, vfs.NewMem(), "zookeeper", map[string]string{sweepParam: "100ms"})
	defer s.Close()
	applyAt(t, s, Rules, 0, OpenSession(1, time.Minute, Secret{}, 1, 1),
		request(1, jute.Change{Op: jute.OpCreateTTL, Path: "/n", ACL: openACL, Mode: jute.PersistentTTL, TTL: 1}))
	deadline, _ := s.Deadline()
	require.Equal(t, 100*time.Millisecond, deadline)
	testenv.Eventually(t, "a reader asks for the sweep", s.SweepOverdue)
	applyAt(t, s, Rules, deadline, NewBatch(1, 1, nil).Command())
	require.False(t, s.SweepOverdue())
	require.Nil(t, s.mu.get("/n"))
}

// TestMonthOfChurn runs with the defaults and an accelerated clock. Each second, a new session takes a lock that
// all share, and one in a new container. Every other client dies without closing its session, and the node
// restarts every ten minutes. No request fails, and the memory is level in the second half.
func TestMonthOfChurn(t *testing.T) {
	testenv.GateAndShard(t, "months")
	const timeout = 30 * time.Second
	seconds := testenv.Size[int64](3600, 3600, 30*24*3600)
	s := openIn(t, vfs.Default, t.TempDir(), nil)
	defer s.Close()
	applyAt(t, s, Rules, 0, OpenSession(seconds+1, timeout, Secret{}, 0, 1), request(seconds+1, jute.Change{Op: jute.OpCreate, Path: "/shared", ACL: openACL}))
	var half [2]int64
	for id := int64(1); id <= seconds; id++ {
		server, lock, client := uint64(id/600), fmt.Sprintf("/job-%08d", id), new(countingClient)
		s.Connect(id, 1, client)
		s.View(client, nil, func(v View) { v.Watch(lock+"/predecessor", WatchData) })
		changes := []jute.Change{
			{Op: jute.OpCreate, Path: "/shared/lock-", ACL: openACL, Mode: jute.EphemeralSequential},
			{Op: jute.OpCreateContainer, Path: lock, ACL: openACL, Mode: jute.Container},
			{Op: jute.OpCreate, Path: lock + "/lock-", ACL: openACL, Mode: jute.EphemeralSequential},
			{Op: jute.OpCloseSession},
		}[:3+id%2]
		results := applyAt(t, s, Rules, time.Duration(id)*time.Second,
			OpenSession(id, timeout, Secret{}, server, 1), request(id, changes...), Renew(server, timeout, []Heard{{Session: id, Conn: 1}}))[1].([]Result)
		if len(results) != len(changes) || slices.ContainsFunc(results, func(r Result) bool { return r.Err != jute.OK }) {
			t.Fatalf("second %d: %+v", id, results)
		}
		s.Disconnect(id, 1, client)
		if id == seconds/2 {
			half = [2]int64{s.Size(), heap()}
		}
	}
	t.Logf("tree and heap: %d bytes after half of the time, and %d at the end", half, [2]int64{s.Size(), heap()})
	require.Equal(t, half[0], s.Size())
	require.Less(t, heap()-half[1], int64(4<<20))
	require.Less(t, len(s.mu.sessions.all)+len(s.mu.sessions.servers)+len(s.mu.dying)+len(s.watches.all)+len(s.watches.clients), 40)
}
