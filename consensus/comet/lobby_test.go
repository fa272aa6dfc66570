package comet

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/peer/floodguard"
)

// besiege opens connections to an address without a key, and holds them until ctx ends. It reopens
// closed ones. It returns when all of them have been open.
func besiege(ctx context.Context, t *testing.T, wait *sync.WaitGroup, address string, connections int) {
	var open sync.WaitGroup
	for range connections {
		open.Add(1)
		opened := sync.OnceFunc(open.Done)
		wait.Go(func() {
			defer opened()
			for ctx.Err() == nil {
				c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
				if err == nil {
					opened()
					stop := context.AfterFunc(ctx, func() { _ = c.Close() })
					_, _ = io.Copy(io.Discard, c)
					stop()
					_ = c.Close()
				}
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	open.Wait()
	require.NoError(t, ctx.Err())
}

// TestSiege: an unknown node without a key holds connections to the ports of all members, from the
// members' own address. Members that lose each other still find each other again, and continue.
func TestSiege(t *testing.T) {
	c := startCluster(t, 4, nil)
	c.Append(1, 3)
	ctx, cancel := context.WithTimeout(c.Context(), time.Minute)
	var wait sync.WaitGroup
	defer wait.Wait()
	defer cancel()
	for _, m := range c.town.members {
		besiege(ctx, t, &wait, address(m, 1), 64)
	}
	for _, id := range c.IDs() {
		c.town.isolate(id, true)
	}
	c.Eventually("they have lost each other", func() bool {
		for _, l := range c.loglets() {
			if l.connected() > 1 {
				return false
			}
		}
		return true
	})
	for _, id := range c.IDs() {
		c.town.isolate(id, false)
	}
	for range 4 {
		_, err := c.Loglet(1).Append(ctx, c.Record())
		require.NoError(t, err, "a stranger without a key keeps the members apart: %+v", c.Loglet(1).Status().Detail)
	}
}

// TestGreetingIsBound: a greeting for one member is refused by another. A connection with no
// greeting, or a wrong one, is closed before CometBFT's handshake.
func TestGreetingIsBound(t *testing.T) {
	c := startCluster(t, 4, nil)
	c.Append(1, 1)
	identity := c.Store(1).Segments()[0].Identity
	to := c.town.members[1]
	for name, tt := range map[string]struct {
		greeting []byte
		ok       bool
	}{
		"for this member":     {floodguard.Greet(key("node", 0), identity, to.NodeKey), true},
		"for another":         {floodguard.Greet(key("node", 0), identity, c.town.members[2].NodeKey), false},
		"of another epoch":    {floodguard.Greet(key("node", 0), [32]byte{1}, to.NodeKey), false},
		"of a stranger":       {floodguard.Greet(key("stranger", 0), identity, to.NodeKey), false},
		"of the member's own": {floodguard.Greet(key("node", 1), identity, to.NodeKey), false},
	} {
		conn, err := net.Dial("tcp", address(to, 1))
		require.NoError(t, err)
		require.NoError(t, conn.SetDeadline(time.Now().Add(time.Minute)))
		_, err = conn.Write(tt.greeting)
		require.NoError(t, err)
		_, err = conn.Read(make([]byte, 1)) // CometBFT sends its ephemeral key first
		if tt.ok {
			require.NoError(t, err, name)
		} else {
			require.Error(t, err, name)
		}
		require.NoError(t, conn.Close())
	}
}
