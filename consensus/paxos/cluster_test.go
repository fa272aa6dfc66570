package paxos

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/store"
)

// A cluster is a logtest.Rig in simulated time, with the default timeouts.
type cluster struct {
	*logtest.Rig[*leader.Loglet]
	opts leader.Options

	mu       sync.Mutex
	received map[uint64]int // bytes of frames
}

// inCluster runs a test on a started cluster, whose first member leads. Afterwards all members that
// are up must hold all acknowledged records.
func inCluster(t *testing.T, s shape, test func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c, spec := &cluster{received: map[uint64]int{}}, s.spec(t)
		for _, nodes := range [][]consensus.Member{spec.Members, spec.Servers} {
			for i := range nodes {
				nodes[i].NodeKey = fmt.Appendf(nil, "%32d", nodes[i].ID)
			}
		}
		c.Rig = logtest.NewRig[*leader.Loglet](t, spec, func(id uint64) engine.Engine {
			return leader.Engine{NewDriver: NewDriver, Options: c.optionsOf(id)}
		})
		c.StartServer = func(id uint64, store *store.Store) (engine.LogServer, error) {
			return startServer(store, 1, store.Segments()[0], c.optionsOf(id))
		}
		c.Options.MaxWrite, c.Timeout = time.Hour, time.Minute
		c.Net.Set(logtest.Faults{Min: time.Millisecond})
		c.Net.Spy(func(_, to uint64, frame []byte) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.received[to] += len(frame)
		})
		c.Start(c.IDs()...)
		c.append(1, 1, 10)
		test(c)
		c.Heal()
		for _, id := range c.Running() { // each member must also answer a consistent read
			c.Agree(id, c.Running()[0])
		}
	})
}

func (c *cluster) optionsOf(id uint64) leader.Options {
	opts := c.opts
	opts.Self, opts.Transport = id, c.Net
	return opts
}

// append appends n records with payloads of a size, one after another, and returns the longest wait.
func (c *cluster) append(id uint64, n, size int) (longest time.Duration) {
	c.Helper()
	for range n {
		r, begun := c.Record(), time.Now()
		r.Payload = make([]byte, size)
		_, err := c.Try(id, r, c.Timeout)
		require.NoError(c, err, "%+v", c.Loglet(id).Status())
		longest = max(longest, time.Since(begun))
	}
	return longest
}

// stands requires that an append through a member is not acknowledged.
func (c *cluster) stands(id uint64) {
	c.Helper()
	_, err := c.Try(id, c.Record(), 10*time.Second)
	require.ErrorIs(c, err, context.DeadlineExceeded)
}

// last returns the last entry of a member's log.
func (c *cluster) last(id uint64) consensus.Entry {
	entries := c.Entries(id)
	return entries[len(entries)-1]
}

func (c *cluster) leaderAt(id uint64) uint64 { return c.Loglet(id).Status().Leader }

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
