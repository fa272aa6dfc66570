package peers

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/hosted"
	"ledgerd/test/hosts"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// BenchmarkHosts compares three members on each host with three members of Raft. The hosts run through
// all rounds, as they would in production, and each round has new networks. It needs LEDGERD_SCALE=full.
func BenchmarkHosts(b *testing.B) {
	layouts, on := []layout{threeMembers[0]}, map[string]*hosts.Host{}
	for _, h := range []struct {
		name, flags string
		*hosts.Host
	}{
		{"zookeeper", "", hosts.ZooKeeper(b, 3)}, {"postgres", "", hosts.Postgres(b, hosts.Synchronous)},
		{"bucket, interval=0", " --param interval=0", hosts.Bucket(b)},
	} {
		layouts, on[h.name] = append(layouts, layout{h.name, 3, strings.Join(h.Flags(), " ") + h.flags}), h.Host
	}
	repeat(b, []*ownSequence{newOwnSequence(b, on["zookeeper"])}, 1, 10*time.Second, putFrame) // Java compiles its code
	compareLayouts(b, layouts, true, func(b *testing.B, d *deployment, r *report) {
		h := on[d.name]
		if h != nil {
			r.describe(d.name, strings.ReplaceAll(r.settings[d.name], h.Address, "…"))
			for _, n := range d.Nodes {
				h.Admit(b, n.Home)
			}
		}
		d.Start()
		d.loneAppends(b, r, h)
		l := newLoad(b, serverOf(b, d.name, d.Cluster), fewSenders)
		l.throughput(b, r, "transfers in batches of 50", 200, 50)
		l.check(b)
		if h != nil {
			d.lastMember(b, r)
		}
	})
}

// An ownSequence is a sequence that the benchmark writes through the driver, without ledgerd.
type ownSequence struct {
	hosted.Sequence
	next uint64
}

func newOwnSequence(b *testing.B, h *hosts.Host) *ownSequence {
	s, err := h.Driver.Dial(b.Context(), h.Target(fmt.Sprint("own-", time.Now().UnixNano())))
	require.NoError(b, err)
	b.Cleanup(func() { _ = s.Close() })
	require.NoError(b, s.Create(b.Context()))
	return &ownSequence{Sequence: s}
}

// putFrame is the host's conditional write, with about the bytes of the frame of a put of 100 bytes.
func putFrame(ctx context.Context, s *ownSequence, _ string) error {
	frame := make([]byte, 350)
	_, _ = rand.Read(frame) // never fails
	s.next++
	return s.Put(ctx, s.next-1, frame)
}

// loneAppends lets one client put at the writer, at another member, and directly on the host, in short
// turns. h is nil for Raft.
func (d *deployment) loneAppends(b *testing.B, r *report, h *hosts.Host) {
	conns := d.clients(b, 0, 1, 2)
	repeat(b, conns, 3, 300*time.Millisecond, put(100)) // the members agree on a writer
	var own []*ownSequence
	if h != nil {
		own = append(own, newOwnSequence(b, h))
	}
	var times [3][]time.Duration
	var means []time.Duration // of the writer's appends, in each turn
	for range 3 {
		writer := d.Leader().Index
		for i := range 2 {
			spent, count := d.appends(b, writer)
			more, _ := repeat(b, conns[(writer+i)%3:][:1], 1, 250*time.Millisecond, put(100))
			if times[i] = append(times[i], more...); i == 0 {
				spentAfter, countAfter := d.appends(b, writer)
				means = append(means, (spentAfter-spent)/time.Duration(countAfter-count))
			}
		}
		more, _ := repeat(b, own, len(own), 250*time.Millisecond, putFrame)
		times[2] = append(times[2], more...)
	}
	r.add(d.name, "a lone put at the writer, p50", "ms", p50(times[0]))
	r.add(d.name, "a lone put at another member, p50", "ms", p50(times[1]))
	r.add(d.name, "the append in a lone put at the writer, mean", "ms", p50(means))
	if h != nil {
		r.add(d.name, "the host's own conditional write, p50", "ms", p50(times[2]))
		r.add(d.name, "what the whole put adds to that write", "ms", p50(times[0])-p50(times[2]))
		r.add(d.name, "what the append adds to that write", "ms", p50(means)-p50(times[2]))
	}
}

// appends returns the total time and the number of a node's appends, from its metrics.
func (d *deployment) appends(b *testing.B, node int) (spent time.Duration, count uint64) {
	answer, err := http.Get("http://" + d.Addresses(testnet.PortMetrics)[node] + "/metrics")
	require.NoError(b, err)
	defer answer.Body.Close()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(answer.Body)
	require.NoError(b, err)
	h := families["ledgerd_log_append_seconds"].GetMetric()[0].GetHistogram()
	return time.Duration(h.GetSampleSum() * float64(time.Second)), h.GetSampleCount()
}

// lastMember kills the writer and another member, and at once sends a put to the third.
func (d *deployment) lastMember(b *testing.B, r *report) {
	conns := d.clients(b, 0, 1, 2)
	repeat(b, conns, 3, 300*time.Millisecond, put(100))
	writer, begun := d.Leader().Index, time.Now()
	d.Nodes[writer].Kill()
	d.Nodes[(writer+1)%3].Kill()
	require.NoError(b, put(100)(testenv.Context(b), conns[(writer+2)%3], "key"))
	r.add(d.name, "next acknowledgement after kill -9 of two members", "ms", milliseconds(time.Since(begun)))
}
