package raft_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/logtest"
)

// A cluster is a logtest.Rig of raft members.
type cluster struct {
	*logtest.Rig[*Loglet]
	options func(id uint64, o *Options) // may change a member's
}

var testNetwork = consensus.NetworkID{1, 2, 3}

// newCluster makes a cluster whose members are down.
func newCluster(t *testing.T, members int, options func(uint64, *Options)) *cluster {
	c := &cluster{options: options}
	c.Rig = logtest.NewRig[*Loglet](t, spec(members), func(id uint64) engine.Engine { return newEngine(c.optionsOf(id)) })
	c.Options.NetworkID, c.UnsyncedPercent, c.RetryAfter = testNetwork, 50, 500*time.Millisecond
	return c
}

func startCluster(t *testing.T, members int, options func(uint64, *Options)) *cluster {
	t.Helper()
	c := newCluster(t, members, options)
	c.Start(c.IDs()...)
	return c
}

// inBubble runs a test on a started cluster in simulated time. Waiting costs nothing there, and a
// busy machine causes no election. The setups change the cluster before its members start.
func inBubble(t *testing.T, members int, options func(uint64, *Options), test func(*cluster), setups ...func(*cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, members, options)
		c.Net.Set(logtest.Faults{Min: time.Millisecond, Max: 2 * time.Millisecond})
		for _, setup := range setups {
			setup(c)
		}
		c.Start(c.IDs()...)
		test(c)
	})
}

func (c *cluster) optionsOf(id uint64) Options {
	o := quick()
	o.Self, o.Transport, o.Fetcher = id, c.Net, c
	if c.options != nil {
		c.options(id, &o)
	}
	return o
}

// Fetch implements engine.Fetcher. It asks any member that is up, the hint first.
func (c *cluster) Fetch(ctx context.Context, hint uint64, from, end consensus.LSN) ([]consensus.Entry, error) {
	others := c.Others(hint)
	for _, id := range append(c.Others(others...), others...) {
		if s := c.Store(id); s != nil {
			if entries, err := s.Read(ctx, from, min(end, from+7)); err == nil {
				return entries, nil
			}
		}
	}
	return nil, consensus.ErrUnwritten
}

// leader waits until a member other than these knows that it leads.
func (c *cluster) leader(not ...uint64) (leader uint64) {
	c.Helper()
	c.Eventually(fmt.Sprintf("a leader but for %v", not), func() bool {
		for _, id := range c.Others(not...) {
			if l := c.Loglet(id); l != nil && l.DriverStatus().Role == "leader" {
				leader = id
				return true
			}
		}
		return false
	})
	return leader
}

func (c *cluster) tail(id uint64) consensus.Offset {
	t, err := c.Loglet(id).Tail(c.Context(), consensus.Fast)
	require.NoError(c, err)
	return t.Offset
}
