package listen_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
	"ledgerd/test/testenv"
)

// TestHandlerHasReservation: a handler that knows nothing of reservations is protected from requests
// that are too large, from slow senders and from slow readers.
func TestHandlerHasReservation(t *testing.T) {
	port, answer := listentest.OpenWithin(t, listen.Options{}, 40<<20), make([]byte, 30<<20)
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() {
		served <- port.ServeWeb(ctx, &http.Server{ReadTimeout: testenv.Timeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, err := io.ReadAll(r.Body); err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
			} else if r.Method == http.MethodGet {
				w.Write(answer)
			}
		})}, nil)
	}()
	defer func() { stop(); require.NoError(t, <-served) }()
	post := func(size int) int {
		resp, err := http.Post(port.URL(), "", bytes.NewReader(make([]byte, size)))
		if err != nil {
			return 0 // the port has closed the connection before the client has read the status
		}
		defer resp.Body.Close()
		return resp.StatusCode
	}
	require.Contains(t, []int{0, http.StatusServiceUnavailable}, post(20<<20))

	for i, slow := range []string{"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 8000000\r\n\r\n"} {
		testenv.Eventually(t, "the budget is empty", func() bool { return port.Memory().Stats().Used == 0 })
		conn, err := net.Dial("tcp", port.Addr().String())
		require.NoError(t, err)
		defer conn.Close()
		fmt.Fprint(conn, slow, string(make([]byte, 5000*i)))
		testenv.Eventually(t, "the slow client holds memory", func() bool { return port.Memory().Stats().Used > 29<<20 })
		require.Equal(t, http.StatusOK, post(100_000))
		require.EqualValues(t, i, port.Memory().Stats().Evicted)
		require.Equal(t, http.StatusOK, post(5<<20))
		require.EqualValues(t, i+1, port.Memory().Stats().Evicted)
	}
}
