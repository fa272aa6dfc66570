package listen_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
)

// TestProxies: only a named proxy says who the client is, and limits then count that client.
func TestProxies(t *testing.T) {
	port := listentest.Open(t, listen.Options{Proxies: []string{"10.0.0.0/24"}, MaxClientConnections: 1})
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	serving.Go(func() {
		_ = port.ServeWeb(t.Context(), &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Client", r.RemoteAddr)
			w.(http.Flusher).Flush()
			<-r.Context().Done() // the connection stays held
		})}, nil)
	})
	const version2 = "\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c\xc0\x00\x02\x05\x0a\x00\x00\x02\x00\x07\x00\x50"
	version1 := func(ip string) string { return "PROXY TCP4 " + ip + " 10.0.0.2 7 80\r\n" }
	for _, c := range []struct{ from, header, forwarded, want string }{
		{"10.0.0.1", "", "", "200 10.0.0.1:1"},
		{"10.0.0.1", "", "192.0.2.1", "200 192.0.2.1:0"},
		{"10.0.0.1", "", "nonsense, 192.0.2.9, 2001:db8::1, 10.0.0.7", "200 [2001:db8::1]:0"},
		{"10.0.0.1", "", "192.0.2.9, ::ffff:127.0.0.1", "200 10.0.0.1:1"},
		{"10.0.0.1", "", "nonsense", "400 "},
		{"10.0.0.1", version1("192.0.2.4"), "192.0.2.9", "200 192.0.2.4:7"},
		{"10.0.0.1", version1("192.0.2.4"), "", "503 "},
		{"10.0.0.1", version2, "", "200 192.0.2.5:7"},
		{"10.0.0.1", version1("127.0.0.1"), "192.0.2.9", "200 10.0.0.1:1"},
		{"10.0.0.1", version1("nonsense"), "", "closed"},
		{"192.0.2.6", "", "192.0.2.9", "200 192.0.2.6:1"},
		{"192.0.2.7", version1("192.0.2.9"), "", "400 "},
	} {
		port.From(c.from)
		conn, err := net.Dial("tcp", port.Addr().String())
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		request := c.header + "POST / HTTP/1.1\r\nHost: localhost\r\n"
		if c.forwarded != "" {
			request += "X-Forwarded-For: " + c.forwarded + "\r\n"
		}
		_, err = io.WriteString(conn, request+"\r\n")
		require.NoError(t, err)
		got := "closed"
		if answer, err := http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
			got = fmt.Sprint(answer.StatusCode, " ", answer.Header.Get("Client"))
		}
		require.Equal(t, c.want, got, c)
	}
}
