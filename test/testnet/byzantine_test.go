package testnet

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// lies are what the lying member of TestByzantine tells, by turns or all the time (comet.Lies).
var lies = []string{
	"two-votes", "two-proposals", "flood",
	"empty-block", "junk-block", "oversize-block", "swollen-block", "future-block", "forked-block", "doubled-block", "seal-block",
}

// TestByzantine: one of four members lies in all known ways, under load and also after a restart.
// There is no fork, blocks continue, and no acknowledged transaction is lost. The evidence names
// the Byzantine member, and the administrator removes it.
func TestByzantine(t *testing.T) {
	testenv.Shard(t, "comet")
	lying := process.Byzantine(t)
	const variable = "LEDGERD_BYZANTINE"
	for path, want := range map[string]bool{lying: true, process.Binary(t): false} {
		program, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, want, bytes.Contains(program, []byte(variable)), "whether a program can lie: %s", path)
	}
	c := newCluster(t, "comet4.toml")
	const byzantine = 2
	honest := []*node{c.Nodes[0], c.Nodes[1], c.Nodes[3]}
	c.Nodes[byzantine].Binary, c.Nodes[byzantine].Env = lying, []string{variable + "=" + strings.Join(lies, ",")}
	c.start(c.Nodes...)
	b := newBook(c)
	stop := b.load()
	for range 2 {
		testenv.Retry(t, "it has told every lie", func() error {
			said := c.Nodes[byzantine].Running().Stderr()
			for _, lie := range lies {
				if !strings.Contains(said, "lie="+lie) {
					return fmt.Errorf("not %s; %d transactions", lie, b.count())
				}
			}
			return nil
		})
		before := b.count()
		testenv.Retry(t, "the load goes on", func() error { return b.more(before, 2*len(c.accounts)) })
		c.do(testnet.Kill, c.Nodes[byzantine])()
	}
	for _, n := range honest {
		n.Await("finds the evidence", func(s logapi.Status) bool { return strings.Contains(s.Loglet.Warning, "node2: DUPLICATE_VOTE") })
		require.Positive(t, n.Metric("ledgerd_comet_evidence"))
		require.Contains(t, n.Running().Stderr(), `offender=node2 kind=DUPLICATE_VOTE`)
	}
	require.NoError(t, stop())
	b.verify()

	r := c.reconfigure(c.Nodes[0], members(honest...))
	c.inEpoch(r.Epoch, "orders", honest...)
	c.inEpoch(r.Epoch, "observes", c.Nodes[byzantine])
	_, err := b.submit(t.Context(), 0, 0)
	require.NoError(t, err)
	b.verify()
	c.Stop()
	t.Logf("%d transactions acknowledged in %d blocks, 0 lost, 0 doubled", b.count(), len(b.blocks)-1)
}
