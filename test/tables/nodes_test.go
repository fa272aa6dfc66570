package tables

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewtest"
)

// A node has all tables and plays a log.
type node struct {
	app    *sql.App
	player *view.Player
}

// newNodes starts nodes that play the same log.
func newNodes(t testing.TB, log view.Log, count int) []*node {
	nodes := make([]*node, count)
	for i := range nodes {
		app, err := sql.Kind(nil).Open(view.AppEnv{
			FS: vfs.NewMem(), Dir: "sql",
			Params: func(consensus.Epoch) map[string]string { return map[string]string{"size": "1"} },
		})
		require.NoError(t, err)
		p, stop := viewtest.Play(t, log, "sql", app, false)
		t.Cleanup(func() {
			stop()
			require.NoError(t, app.Close())
		})
		nodes[i] = &node{app.(*sql.App), p}
	}
	return nodes
}

func (n *node) connect(t testing.TB) *sql.Connection {
	c, err := n.app.Connect(t.Context(), n.player, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// sync waits until a node has applied everything that is in the log.
func (n *node) sync(t testing.TB) {
	t.Helper()
	_, err := n.player.Sync(t.Context())
	require.NoError(t, err)
}

// requireEqual checks that all nodes have the same tables.
func requireEqual(t testing.TB, nodes []*node) {
	t.Helper()
	digests := make(map[consensus.Digest]bool)
	for _, n := range nodes {
		n.sync(t)
		digest, err := n.app.Digest()
		require.NoError(t, err)
		digests[digest] = true
	}
	require.Len(t, digests, 1, "the nodes differ")
}

// exec runs statements in the current transaction, and returns the rows of all.
func exec(c *sql.Connection, text string) (rows []string, err error) {
	for text != "" {
		s, rest, err := c.Prepare(text)
		if err != nil || s == nil {
			return rows, err
		}
		for s.Step() {
			var values []string
			for i := range s.ColumnCount() {
				values = append(values, s.ColumnText(i))
			}
			rows = append(rows, strings.Join(values, "|"))
		}
		if err := s.Err(); err != nil {
			return nil, err
		}
		text = rest
	}
	return rows, nil
}

// run runs statements in a transaction of their own, and repeats it after conflicts.
func run(t testing.TB, c *sql.Connection, text string) (rows []string) {
	t.Helper()
	require.NoError(t, c.Run(t.Context(), false, func() (err error) {
		rows, err = exec(c, text)
		return err
	}), text)
	return rows
}
