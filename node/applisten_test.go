package node

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/counter"
	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewtest"
)

// greeter is an application whose interface fails once, and then greets each client.
type greeter struct {
	view.App
	failed bool
}

func (g *greeter) Serve(ctx context.Context, l net.Listener, _ *view.Player) error {
	defer l.Close()
	if !g.failed {
		g.failed = true
		return errors.New("no certificate")
	}
	defer context.AfterFunc(ctx, func() { l.Close() })()
	for {
		conn, err := l.Accept()
		if err != nil {
			return nil
		}
		_, _ = conn.Write([]byte("hello"))
		conn.Close()
	}
}

// TestFailedInterface: the interface of an application that has failed is started again, on the
// same port. The node goes on meanwhile.
func TestFailedInterface(t *testing.T) {
	app, err := counter.Open(vfs.NewMem(), "counter", nil)
	require.NoError(t, err)
	player, stopHost := viewtest.Play(t, viewtest.NewLog(consensus.NetworkID{1}), counter.App, app, false)
	port, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	n := &Node{opts: Options{Logger: slog.New(slog.DiscardHandler)}}
	n.apps.running = map[string]running{"greeter": {app: &greeter{App: app}, player: player}}
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan struct{})
	go func() {
		defer close(served)
		n.serveClients(ctx, "greeter", port.(*net.TCPListener))
	}()
	eventually(t, "a client is greeted", func() bool {
		conn, err := net.Dial("tcp", port.Addr().String())
		if err != nil {
			return false
		}
		defer conn.Close()
		text, _ := io.ReadAll(conn)
		return string(text) == "hello"
	})
	stop()
	<-served
	require.NoError(t, port.Close())
	stopHost()
	require.NoError(t, app.Close())
}
