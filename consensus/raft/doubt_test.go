package raft_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/logtest"
)

// TestRetryOutsideWindow: an append is not ordered twice even if its member was cut off while more
// than W entries were ordered, whether or not the leader changes.
func TestRetryOutsideWindow(t *testing.T) {
	const window = 64
	for name, change := range map[string]bool{"the same leader": false, "another leader": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, nil)
				c.net.Set(logtest.Faults{Min: time.Millisecond, Max: 2 * time.Millisecond})
				for _, id := range c.ids() {
					store, err := consensus.OpenStore(c.ctx, consensus.StoreOptions{FS: c.nodes[id].disk, Dir: "log", NetworkID: testNetwork, Genesis: c.spec, Window: window})
					require.NoError(t, err)
					require.NoError(t, store.Vouch(1))
					l, err := open(store, store.Segments()[0], c.optionsOf(id))
					require.NoError(t, err)
					c.nodes[id].store, c.nodes[id].loglet = store, l
				}
				c.append(1, 1)
				leader := c.leader()
				lone := c.others(leader)[0]
				rest := c.others(lone)
				r, before := c.record(), c.tail(leader)
				// The lone member's messages reach the leader, but no answers come back.
				c.net.Sever(rest, []uint64{lone})
				type answer struct {
					at  consensus.Offset
					err error
				}
				answers := make(chan answer, 1)
				go func() {
					at, err := c.loglet(lone).Append(c.ctx, r)
					answers <- answer{at, err}
				}()
				c.eventually("it is ordered", func() bool { return c.tail(leader) > before })
				c.net.Split([]uint64{lone}, rest)
				c.append(leader, 2*window)
				if change {
					c.net.Mend()
					// The lone member cannot win, because the third has more of the log.
					c.net.Split([]uint64{leader}, c.others(leader))
					c.leader(leader)
				}
				c.net.Mend()
				got := <-answers
				require.NoError(t, got.err)
				require.Equal(t, before, got.at)
				c.append(lone, 5)
				require.Len(t, c.agree(nil), 1+1+2*window+5) // agree: no record is there twice
			})
		})
	}
}
