package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"ledgerd/consensus"
)

// tunnelProtocol is the name under which a dialler asks for a tunnel (ALPN): a connection between
// two replicas of an application, with the application's own protocol. The dialler first sends the
// application's name, after its length in one byte. The listener closes a tunnel that it cannot serve.
const tunnelProtocol = "ledgerd-tunnel/1"

// A TunnelServer serves one tunnel to an application, from the node with a key. It returns when ctx
// ends, and need not close conn.
type TunnelServer func(ctx context.Context, app string, from ed25519.PublicKey, conn net.Conn)

// ServeTunnels passes the tunnels of nodes that may read to serve; nil refuses them. It returns
// after all calls of the previous server have ended.
func (n *Node) ServeTunnels(serve TunnelServer) { n.tunnels.set(serve, serve != nil) }

// Tunnel connects to an application on a member. ctx bounds only the dial. The error is an
// ErrNotServing. If the member does not serve the application, the first read fails.
func (n *Node) Tunnel(ctx context.Context, to consensus.Member, app string) (net.Conn, error) {
	key, ok := keyOf(to.NodeKey)
	if !ok {
		return nil, fmt.Errorf("%w: %v has no node key", ErrNotServing, to)
	}
	c, err := n.dialTLS(ctx, n.target(place{key, n.opts.Resolve(to)}), tunnelProtocol)
	if err != nil {
		return nil, err
	}
	if _, err := c.Write(append([]byte{byte(len(app))}, app...)); err != nil {
		_ = c.NetConn().Close()
		return nil, fmt.Errorf("%w: %w", ErrNotServing, err)
	}
	return meteredTunnel{c, n.account(key)}, nil
}

// serveTunnel serves a tunnel until either side ends it, or the dialler loses its right to read.
func (n *Node) serveTunnel(_ *http.Server, c *tls.Conn, _ http.Handler) {
	n.serveConn(c, func(r Rights) bool { return r.read }, func(ctx context.Context, caller *session) {
		_ = n.tunnels.use(ctx, func(ctx context.Context, serve TunnelServer) error { // the dialler sees the end
			defer context.AfterFunc(ctx, func() { _ = c.NetConn().Close() })()
			_ = c.SetDeadline(time.Now().Add(n.opts.DialTimeout))
			var length [1]byte
			if _, err := io.ReadFull(c, length[:]); err != nil {
				return err
			}
			app := make([]byte, length[0])
			if _, err := io.ReadFull(c, app); err != nil {
				return err
			}
			_ = c.SetDeadline(time.Time{})
			serve(ctx, string(app), caller.key[:], meteredTunnel{c, n.account(caller.key)})
			return nil
		})
	})
}
