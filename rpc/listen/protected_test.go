package listen_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/port"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// TestProtected: a server that knows nothing of clients gets only those that may write, until they are
// revoked.
func TestProtected(t *testing.T) {
	const greeting = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	for name, serve := range map[string]func(context.Context, port.Port){
		"own protocol": func(ctx context.Context, p port.Port) {
			p.Serve(ctx, func(c port.Conn) { _ = c.Hold(); _, _ = io.Copy(c, c) })
		},
		"gRPC": func(ctx context.Context, p port.Port) {
			_ = p.ServeWeb(ctx, new(http.Server), func(l net.Listener) error {
				c, err := l.Accept()
				if err == nil {
					_, err = io.Copy(c, c)
				}
				return err
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			authority := testenv.NewAuthority(t)
			cert, key := authority.Issue("node")
			port := listentest.Open(t, listen.Options{Cert: cert, Key: key})
			var serving sync.WaitGroup
			serving.Go(func() { serve(t.Context(), port.Protected("app")) })
			t.Cleanup(serving.Wait)
			echo := func(certificates ...tls.Certificate) (net.Conn, error) {
				c, err := tls.Dial("tcp", port.Addr().String(), &tls.Config{RootCAs: authority.Client("any").RootCAs, Certificates: certificates})
				require.NoError(t, err)
				t.Cleanup(func() { c.Close() })
				require.NoError(t, c.SetDeadline(time.Now().Add(testenv.Timeout)))
				_, _ = io.WriteString(c, greeting)
				_, err = io.ReadFull(c, make([]byte, len(greeting)))
				return c, err
			}
			_, err := echo(port.Clients.Certificate("reader", "app:read"))
			require.Error(t, err)
			_, err = echo()
			require.Error(t, err)
			c, err := echo(port.Clients.Certificate("writer", "app:write"))
			require.NoError(t, err)
			port.Clients.Revoke("writer")
			_, err = c.Read(make([]byte, 1))
			require.ErrorIs(t, err, io.EOF)
		})
	}
}
