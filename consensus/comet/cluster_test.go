package comet

import (
	"crypto/ed25519"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/logtest"
)

// A cluster is a logtest.Rig whose members live in a town. CometBFT has its own network, so tests
// cut lines with town.isolate, and not with the Rig's Net.
type cluster struct {
	*logtest.Rig[*loglet]
	town *town
}

// newCluster makes a cluster whose members are down. options may change a member's options.
func newCluster(t *testing.T, members int, options func(id uint64, o *Options)) *cluster {
	return newClusterWith(t, members, nil, options)
}

// newClusterWith is newCluster with parameters of the engine.
func newClusterWith(t *testing.T, members int, params map[string]string, options func(id uint64, o *Options)) *cluster {
	return newClusterOf(t, members, func(s *consensus.Spec) { s.Params = params }, options)
}

// newClusterOf is newCluster with a changed spec.
func newClusterOf(t *testing.T, members int, change func(*consensus.Spec), options func(id uint64, o *Options)) *cluster {
	c := &cluster{town: newTown(t, members)}
	spec := c.town.spec()
	change(&spec)
	c.Rig = logtest.NewRig[*loglet](t, spec, func(id uint64) engine.Engine {
		opts := c.town.options(int(id) - 1)
		if options != nil {
			options(id, &opts)
		}
		engine, err := New(opts)
		require.NoError(t, err)
		return engine
	})
	return c
}

func startCluster(t *testing.T, members int, options func(uint64, *Options)) *cluster {
	t.Helper()
	c := newCluster(t, members, options)
	c.Start(c.IDs()...)
	return c
}

func (c *cluster) engine(id uint64) *Engine { return c.Engine(id).(*Engine) }

// loglets returns the loglets of the running members.
func (c *cluster) loglets() (all []*loglet) {
	for _, id := range c.Running() {
		all = append(all, c.Loglet(id))
	}
	return all
}

// connect waits until all running members are connected to each other. An append proves only that a
// quorum is.
func (c *cluster) connect() {
	c.Helper()
	all := c.loglets()
	for _, l := range all {
		c.Eventually("the members are connected", func() bool { return l.connected() == len(all) })
	}
}

// votesKey returns the consensus key of a member.
func votesKey(id uint64) ed25519.PrivateKey { return key("votes", int(id)-1) }
