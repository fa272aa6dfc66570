package listen_test

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/port"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// TestNamedShares: connections and memory count for a client's name, from whichever address it comes.
func TestNamedShares(t *testing.T) {
	p, accepted := listentest.OpenWithin(t, listen.Options{MaxConnections: 16}, 64<<20), make(chan port.Conn)
	ctx, cancel := context.WithCancel(t.Context())
	var serving sync.WaitGroup
	defer serving.Wait()
	defer cancel()
	serving.Go(func() { p.Serve(ctx, func(c port.Conn) { accepted <- c; <-ctx.Done() }) })
	address := net.IP{192, 0, 2, 0}
	login := func(token string) (port.Conn, error) {
		address[3]++
		p.From(address.String())
		near, err := net.Dial("tcp", p.Addr().String())
		require.NoError(t, err)
		t.Cleanup(func() { near.Close() })
		c := testenv.Receive(t, accepted)
		if _, err := p.Gate().Login(ctx, access.Proof{Secret: token, Connection: c}); err != nil {
			return nil, err
		}
		return c, c.Hold()
	}
	noisy, shop := p.Clients.Token("noisy", "kv:read"), p.Clients.Token("shop", "kv:read")
	var held []port.Conn
	for range 14 {
		c, err := login(noisy)
		require.NoError(t, err)
		held = append(held, c)
	}
	_, err := login(noisy)
	require.Equal(t, access.ConnectionsError{Client: "noisy", Most: 14}, err)
	held[13].Release()
	_, err = login(noisy)
	require.NoError(t, err)
	require.ErrorIs(t, held[13].Hold(), net.ErrClosed, "the idle connection has made room")
	other, err := login(shop)
	require.NoError(t, err)

	p.Clients.Apply(access.Change{Op: access.Set, Name: "noisy", Limits: map[string]string{"test.max_connections": "15"}})
	_, err = login(noisy)
	require.NoError(t, err)

	reserve := func(c port.Conn, bytes int) error {
		r := p.Memory().Open(c.Client(), c)
		t.Cleanup(r.Close)
		return r.Reserve(bytes)
	}
	require.NoError(t, reserve(held[0], 47<<20))
	require.ErrorIs(t, reserve(held[1], 4<<20), port.ErrNoMemory)
	require.NoError(t, reserve(other, 4<<20))
}
