package metric

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
)

func TestRequests(t *testing.T) {
	registry := prometheus.NewRegistry()
	first, second := NewSet(registry, "a"), NewSet(registry, "b")
	first.Requests("p").Observe("get", OK, time.Millisecond)
	second.Requests("p").Observe("get", Failed, time.Second)
	second.Requests("p").Count("watch", Refused)
	require.NoError(t, second.Err())
	require.Equal(t, map[string]float64{
		"ledgerd_request_seconds method=get protocol=p":                  2,
		"ledgerd_requests_total method=get outcome=ok protocol=p":        1,
		"ledgerd_requests_total method=get outcome=refused protocol=p":   0,
		"ledgerd_requests_total method=get outcome=failed protocol=p":    1,
		"ledgerd_requests_total method=watch outcome=ok protocol=p":      0,
		"ledgerd_requests_total method=watch outcome=refused protocol=p": 1,
		"ledgerd_requests_total method=watch outcome=failed protocol=p":  0,
	}, testenv.Metrics(t, registry))
}

func TestMethodsAreBounded(t *testing.T) {
	registry := prometheus.NewRegistry()
	r := NewSet(registry, "").Requests("p")
	for i := range maxMethods + 100 {
		r.Count(fmt.Sprint(i), OK)
	}
	values := testenv.Metrics(t, registry)
	require.Len(t, values, int(outcomes)*(maxMethods+1))
	require.EqualValues(t, 100, values["ledgerd_requests_total method=other outcome=ok protocol=p"])
}

func BenchmarkObserve(b *testing.B) {
	r := NewSet(nil, "").Requests("p")
	for b.Loop() {
		begin := time.Now()
		r.Observe("eth_sendRawTransaction", OK, time.Since(begin))
	}
}
