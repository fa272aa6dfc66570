package rpc

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/rpc/jsonrpc"
)

// BenchmarkSendRawTransaction measures a request from its body to the pool's journal and the answer.
func BenchmarkSendRawTransaction(b *testing.B) {
	for _, size := range []int{1, 50} {
		b.Run(fmt.Sprintf("calls=%d", size), func(b *testing.B) {
			var bodies []string
			for first := 0; first < 500; first += size {
				var calls []string
				for nonce := first; nonce < first+size; nonce++ {
					calls = append(calls, fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":"eth_sendRawTransaction","params":["%v"]}`, rawOf(alice.transfer(uint64(nonce)))))
				}
				if body := strings.Join(calls, ","); size == 1 {
					bodies = append(bodies, body)
				} else {
					bodies = append(bodies, "["+body+"]")
				}
			}
			var server *Service
			b.ReportAllocs()
			for i := 0; b.Loop(); i = (i + 1) % len(bodies) {
				if i == 0 { // with an empty pool
					b.StopTimer()
					chain := newChain(b, false)
					server = newService(b, chain, chain.Pool(), nil, Options{}, jsonrpc.Options{})
					b.StartTimer()
				}
				r, _ := http.NewRequestWithContext(b.Context(), http.MethodPost, "/", strings.NewReader(bodies[i]))
				r.Header.Set("Content-Type", "application/json")
				r.RemoteAddr = "127.0.0.1:1"
				w := httptest.NewRecorder()
				server.rpc.ServeHTTP(w, r)
				require.Equal(b, size, strings.Count(w.Body.String(), `"result"`), w.Body)
			}
		})
	}
}
