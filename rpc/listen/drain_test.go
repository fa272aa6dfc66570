package listen_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/port"
	"ledgerd/rpc/listen"
)

// A proxy has connected, and sends its request just after the stop has begun.
func TestDrainAnswersAcceptedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := addressed{&pipes{next: make(chan func() (net.Conn, error))}}
		port, err := listen.New(port.NewMemory(1<<20), nil, nil).Adopt("rpc", l, listen.Options{}, listen.DefaultHTTPOptions())
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		served := make(chan error, 1)
		go func() {
			served <- port.ServeWeb(ctx, &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}, nil)
		}()
		client, server := net.Pipe()
		l.next <- func() (net.Conn, error) { return remote{server, "127.0.0.1"}, nil }
		drained := make(chan struct{})
		go func() { port.Drain(); close(drained) }()
		time.Sleep(100 * time.Millisecond)
		_, listens := <-l.next
		require.False(t, listens)
		select {
		case <-drained:
			t.Fatal("the connection has not sent its request")
		default:
		}

		begun := time.Now()
		_, err = io.WriteString(client, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
		require.NoError(t, err)
		answer, err := http.ReadResponse(bufio.NewReader(client), nil)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		require.Equal(t, http.StatusOK, answer.StatusCode)
		<-drained
		require.Less(t, time.Since(begun), 10*time.Millisecond)
		stop()
		require.NoError(t, <-served)
		require.NoError(t, port.Close())
	})
}

type addressed struct{ *pipes }

func (addressed) Addr() net.Addr { return &net.TCPAddr{} }
