package paxos

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/logtest"
)

// A cluster is a network in simulated time, with the default timeouts. Nodes are called by their ids.
type cluster struct {
	*testing.T
	spec  consensus.Spec
	opts  leader.Options
	net   *logtest.Network
	nodes map[uint64]*node
	seq   atomic.Uint64

	mu       sync.Mutex
	acked    map[consensus.RecordID]consensus.Offset
	received map[uint64]int // bytes of frames
}

type node struct {
	disk   *vfs.MemFS
	hung   atomic.Pointer[chan struct{}] // fsyncs wait for it
	store  *consensus.Store              // nil: down
	loglet *leader.Loglet
	server consensus.LogServer
}

// inCluster runs a test on a started cluster, whose first member leads. Afterwards all members that
// are up must hold all acknowledged records.
func inCluster(t *testing.T, s shape, test func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{
			T: t, spec: s.spec(t), net: logtest.NewNetwork(1), nodes: map[uint64]*node{},
			acked: map[consensus.RecordID]consensus.Offset{}, received: map[uint64]int{},
		}
		defer c.net.Close()
		c.net.Set(logtest.Faults{Min: time.Millisecond})
		c.net.Spy(func(_, to uint64, frame []byte) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.received[to] += len(frame)
		})
		for place, m := range c.spec.Nodes() {
			if m.NodeKey = fmt.Appendf(nil, "%32d", m.ID); c.spec.IsServer(place) {
				c.spec.Servers[place-s.members] = m
			} else {
				c.spec.Members[place] = m
			}
			c.nodes[m.ID] = &node{disk: vfs.NewCrashableMem()}
		}
		defer c.stop(c.others()...)
		c.start(c.others()...)
		c.append(1, 1, 10)
		test(c)
		c.agree()
	})
}

// others returns the ids of all nodes but these.
func (c *cluster) others(but ...uint64) (ids []uint64) {
	for _, m := range c.spec.Nodes() {
		if !slices.Contains(but, m.ID) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func (c *cluster) storeOptions(fs vfs.FS) consensus.StoreOptions {
	return consensus.StoreOptions{FS: fs, Dir: "log", NetworkID: consensus.NetworkID{1}, Genesis: c.spec, MaxWrite: time.Hour}
}

func (c *cluster) openStore(id uint64) *consensus.Store {
	n := c.nodes[id]
	store, err := consensus.OpenStore(c.Context(), c.storeOptions(errorfs.Wrap(n.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if hung := n.hung.Load(); hung != nil && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData) {
			<-*hung
		}
		return nil
	}))))
	require.NoError(c, err)
	return store
}

func (c *cluster) start(ids ...uint64) {
	for _, id := range ids {
		n, opts := c.nodes[id], c.opts
		n.store, opts.Self, opts.Transport = c.openStore(id), id, c.net
		seg := n.store.Segments()[0]
		if _, member := c.spec.MemberByID(id); !member {
			server, err := startServer(n.store, 1, seg, opts)
			require.NoError(c, err)
			n.server = server
			continue
		}
		require.NoError(c, n.store.Vouch(1))
		l, err := leader.Engine{NewDriver: NewDriver, Options: opts}.Open(c.Context(), n.store, seg)
		require.NoError(c, err)
		n.loglet = l.(*leader.Loglet)
	}
}

func (c *cluster) stop(ids ...uint64) {
	for _, id := range ids {
		switch n := c.nodes[id]; {
		case n.store == nil:
			continue
		case n.loglet != nil:
			require.NoError(c, n.loglet.Close())
		default:
			require.NoError(c, n.server.Close())
		}
		require.NoError(c, c.nodes[id].store.Close())
		c.nodes[id] = &node{disk: c.nodes[id].disk}
	}
}

// crash ends nodes as if their power had failed.
func (c *cluster) crash(ids ...uint64) {
	for _, id := range ids {
		c.net.Silence(id)
		disk := c.nodes[id].disk.CrashClone(vfs.CrashCloneCfg{})
		c.stop(id)
		c.nodes[id].disk = disk
	}
}

// hang makes a node's fsyncs wait until the returned function is called.
func (c *cluster) hang(id uint64) (heal func()) {
	hung := make(chan struct{})
	c.nodes[id].hung.Store(&hung)
	return func() { close(hung) }
}

// try appends a record with a payload of a size, and returns how long that took.
func (c *cluster) try(id uint64, size int, timeout time.Duration) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(c.Context(), timeout)
	defer cancel()
	r, begun := consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: c.seq.Add(1)}, Payload: make([]byte, size)}, time.Now()
	at, err := c.nodes[id].loglet.Append(ctx, r)
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.acked[r.ID] = at
	}
	return time.Since(begun), err
}

// append appends n records one after another, and returns the longest wait.
func (c *cluster) append(id uint64, n, size int) (longest time.Duration) {
	c.Helper()
	for range n {
		took, err := c.try(id, size, time.Minute)
		require.NoError(c, err, "%+v", c.nodes[id].loglet.Status())
		longest = max(longest, took)
	}
	return longest
}

// stands requires that an append through a member is not acknowledged.
func (c *cluster) stands(id uint64) {
	c.Helper()
	_, err := c.try(id, 1, 10*time.Second)
	require.ErrorIs(c, err, context.DeadlineExceeded)
}

// last returns the last entry of a member's log.
func (c *cluster) last(id uint64) consensus.Entry {
	store := c.nodes[id].store
	entries, err := store.Read(c.Context(), store.Next()-1, store.Next())
	require.NoError(c, err)
	return entries[0]
}

func (c *cluster) leaderAt(id uint64) uint64 { return c.nodes[id].loglet.Status().Leader }

// bytesDuring returns the bytes of the frames that are sent to each node while f runs.
func (c *cluster) bytesDuring(f func()) map[uint64]int {
	c.mu.Lock()
	c.received = map[uint64]int{}
	c.mu.Unlock()
	f()
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.received)
}

// agree requires that the members that are up have one log, with each acknowledged record in its place.
func (c *cluster) agree() {
	c.net.Mend()
	ctx, cancel := context.WithTimeout(c.Context(), time.Minute)
	defer cancel()
	digests := map[consensus.Digest]bool{}
	for _, m := range c.spec.Members {
		n := c.nodes[m.ID]
		if n.store == nil {
			continue
		}
		_, err := n.loglet.Tail(ctx, consensus.Consistent)
		require.NoError(c, err, "%v: %+v", m, n.loglet.Status())
		last := consensus.LSN(0)
		for id, at := range c.acked {
			lsn := consensus.LSN(at) + 1
			if last = max(last, lsn); lsn > n.store.Trimmed() {
				entries, err := n.store.Read(ctx, lsn, lsn+1)
				require.NoError(c, err, m)
				require.Equal(c, id, entries[0].Record.ID, m)
			}
		}
		digest, err := n.store.DigestAt(last)
		require.NoError(c, err)
		digests[digest] = true
	}
	require.LessOrEqual(c, len(digests), 1)
}
