package testnet

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestPartitions applies the faults of partitions.toml, whose nodes are on their own hosts:
// connections that are cut in one or both directions, or on and off.
func TestPartitions(t *testing.T) {
	testenv.GateAndShard(t, "raft")
	play(t, "partitions.toml")
}

// TestPartitionsComet is the same for members that order with CometBFT.
func TestPartitionsComet(t *testing.T) {
	testenv.Shard(t, "comet")
	play(t, "partitions.toml", "--engine", "comet")
}

// TestPartitionsPaxos is the same for Paxos.
func TestPartitionsPaxos(t *testing.T) {
	testenv.Shard(t, "paxos")
	play(t, "partitions.toml", "--engine", "paxos")
}

// disconnect cuts the connections between nodes and the others, in one or both directions.
func (c *cluster) disconnect(what string, nodes []*node) error {
	some, rest := c.Sides(nodes...)
	var errs []error
	if what != testnet.Deafen {
		errs = append(errs, c.Hosts.Cut(some, rest))
	}
	if what != testnet.Mute {
		errs = append(errs, c.Hosts.Cut(rest, some))
	}
	return errors.Join(errs...)
}

func indexes(nodes []*node) (all []int) {
	for _, n := range nodes {
		all = append(all, n.Index)
	}
	return all
}

// flapping is the time for which a flapping connection is cut, and then connected.
const flapping = 200 * time.Millisecond

// flap cuts nodes off and connects them again, and so on until undo.
func (c *cluster) flap(nodes []*node) (undo func()) {
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		ticker := time.NewTicker(flapping)
		defer ticker.Stop()
		for {
			err := c.disconnect(testnet.Cut, nodes)
			<-ticker.C
			if err = errors.Join(err, c.Hosts.Heal()); err != nil {
				ended <- err
				return
			}
			select {
			case <-ticker.C:
			case <-stop:
				ended <- nil
				return
			}
		}
	}()
	return func() {
		c.T.Helper()
		close(stop)
		require.NoError(c.T, <-ended)
	}
}

// meanwhile checks the network during a fault of the connections. Without a quorum, nothing is
// ordered. With a quorum, every client is served by a node that it can reach. For a flapping
// leader, it checks nothing.
func (b *book) meanwhile(f testnet.Fault, moment time.Time) {
	t := b.c.T
	t.Helper()
	switch {
	case f.Node == testnet.Half:
		b.still(time.Now(), f.For)
	case f.Do == testnet.Flap && f.Node == testnet.Leader:
	default:
		var first, last time.Duration
		testenv.Retry(t, "those who are connected serve every client", func() (err error) {
			var all bool
			if first, last, all = b.after(moment); !all {
				err = errors.New("not all are served")
			}
			return err
		})
		t.Logf("%-24s meanwhile: first client served after %v, last after %v", f, first.Round(time.Millisecond), last.Round(time.Millisecond))
	}
}

// still checks that no transaction that was sent after a moment is acknowledged for some time.
// Older transactions may have been ordered before and be acknowledged late.
func (b *book) still(moment time.Time, length time.Duration) {
	b.c.T.Helper()
	<-time.After(length)
	b.mu.Lock()
	defer b.mu.Unlock()
	for client, begun := range b.begun {
		if n := len(begun); n > 0 {
			require.False(b.c.T, begun[n-1].After(moment), "client %d was served by a network without quorum", client)
		}
	}
}

// TestReconfigurePartitioned reconfigures the log while a member is cut off: a member that stays, a
// member that is removed, or the leader. After it is connected again, the member has its new role.
func TestReconfigurePartitioned(t *testing.T) {
	testenv.Shard(t, "raft")
	c := newCluster(t, "partitions.toml")
	c.start(c.Nodes...)
	b := newBook(c)
	members := c.Nodes[:c.manifest.Nodes]
	for i, step := range []struct {
		name  string
		who   string
		flags func(away *node) []string
		role  string // of the one that was away
	}{
		{"a member that stays is away", testnet.Follower, func(*node) []string { return []string{"--members=node3,node2,node1,node0"} }, "orders"},
		{"the leader is away", testnet.Leader, func(*node) []string { return []string{"--members=node0,node1,node2,node3"} }, "orders"},
		{"a member is removed while it is away", testnet.Follower, func(away *node) []string { return []string{"--remove", away.Name} }, "observes"},
	} {
		before := b.count()
		stop := b.load()
		testenv.Retry(t, "the load runs", func() error { return b.more(before, 2*len(c.accounts)) })
		away := c.target(step.who)[0]
		heal := c.do(testnet.Cut, away)
		others := c.only(members...).Except(away)
		begun := time.Now()
		r := c.reconfigure(others[i%len(others)], step.flags(away)...)
		took := time.Since(begun)
		require.EqualValues(t, i+2, r.Epoch)
		c.inEpoch(r.Epoch, "orders", others...)
		moment := time.Now()
		testenv.Retry(t, "every client is served in the new segment", func() error {
			if _, _, all := b.after(moment); !all {
				return errors.New("not all are")
			}
			return nil
		})
		require.EqualValues(t, r.Epoch-1, away.Status().Epoch, "who is away does not know")
		heal()
		begun = time.Now()
		c.inEpoch(r.Epoch, step.role, away)
		back := time.Since(begun)
		require.NoError(t, stop())
		b.verify()
		t.Logf("%-36s complete after %v; back %v after the line; %d acknowledged", step.name, took.Round(time.Millisecond), back.Round(time.Millisecond), b.count()-before)
	}
	c.Stop()
	t.Logf("%d transactions acknowledged in %d blocks, 0 lost, 0 doubled", b.count(), len(b.blocks)-1)
}
