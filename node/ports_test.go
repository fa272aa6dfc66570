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

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/port"
	"ledgerd/consensus"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// greeter is an application whose interface fails once, and then greets each client.
type greeter struct {
	apps.App
	failed bool
}

func (g *greeter) Serve(ctx context.Context, ln port.Port, _ apps.Log) error {
	if !g.failed {
		g.failed = true
		return errors.New("not yet")
	}
	ln.Serve(ctx, func(c port.Conn) { _, _ = c.Write([]byte("hello")) })
	return nil
}

type oneApp struct {
	app     apps.App
	applier *apply.Applier
}

func (o oneApp) App(string) (apps.App, *apply.Applier) { return o.app, o.applier }

// TestFailedInterface: the interface of an application that has failed is started again, on the
// same port. The node goes on meanwhile.
func TestFailedInterface(t *testing.T) {
	app, err := counter.Open(vfs.NewMem(), "counter", nil)
	require.NoError(t, err)
	applier, stopDispatcher := apptest.Start(t, apptest.NewLog(consensus.NetworkID{1}), counter.App, app, false)
	port := listentest.Open(t, listen.Options{})
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan struct{})
	go func() {
		defer close(served)
		serveClients(ctx, oneApp{&greeter{App: app}, applier}, "greeter", port.Port, port.Port, slog.New(slog.DiscardHandler))
	}()
	testenv.Eventually(t, "a client is greeted", func() bool {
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
	stopDispatcher()
	require.NoError(t, app.Close())
}
