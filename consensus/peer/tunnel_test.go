package peer

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestTunnel(t *testing.T) {
	c := newCluster(t, 2, nil)
	open := func() net.Conn {
		conn, err := c.nodes[1].Tunnel(t.Context(), c.members()[1], "notes")
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	_, err := open().Read(make([]byte, 1))
	require.Error(t, err, "nobody serves tunnels")

	c.nodes[2].ServeTunnels(func(_ context.Context, app string, from ed25519.PublicKey, conn net.Conn) {
		fmt.Fprintf(conn, "%s %v ", app, from.Equal(publicOf(1)))
		_, _ = io.Copy(conn, conn)
	})
	conn, want := open(), "notes true echo"
	fmt.Fprint(conn, "echo")
	got := make([]byte, len(want))
	_, err = io.ReadFull(conn, got)
	require.NoError(t, err)
	require.Equal(t, want, string(got))

	c.seg.Spec.Banned = []ed25519.PublicKey{publicOf(1)}
	c.directory.Set(View{Segments: []consensus.Segment{c.seg}})
	_, err = conn.Read(got)
	require.Error(t, err, "the tunnel outlives the dialler's rights")
}
