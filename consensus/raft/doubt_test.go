package raft_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestRetryOutsideWindow: an append is not ordered twice even if its member was cut off while more
// than W entries were ordered, whether or not the leader changes.
func TestRetryOutsideWindow(t *testing.T) {
	const window = 64
	for name, change := range map[string]bool{"the same leader": false, "another leader": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, nil, func(c *cluster) {
				c.Append(1, 1)
				leader := c.leader()
				lone := c.Others(leader)[0]
				rest := c.Others(lone)
				r, before := c.Record(), c.tail(leader)
				// The lone member's messages reach the leader, but no answers come back.
				c.Net.Sever(rest, []uint64{lone})
				type answer struct {
					at  consensus.Offset
					err error
				}
				answers := make(chan answer, 1)
				go func() {
					at, err := c.Loglet(lone).Append(c.Context(), r)
					answers <- answer{at, err}
				}()
				c.Eventually("it is ordered", func() bool { return c.tail(leader) > before })
				c.Cut(lone)
				c.Append(leader, 2*window)
				if change {
					c.Heal()
					// The lone member cannot win, because the third has more of the log.
					c.Cut(leader)
					c.leader(leader)
				}
				c.Heal()
				got := <-answers
				require.NoError(c, got.err)
				require.Equal(c, before, got.at)
				c.Append(lone, 5)
				require.Len(c, c.Agree(), 1+1+2*window+5) // Agree: no record is there twice
			}, func(c *cluster) { c.Options.Window = window })
		})
	}
}
