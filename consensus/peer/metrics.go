package peer

import (
	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus/metric"
)

// Reasons why a frame was dropped, for the metric.
const (
	dropQueue    = "queue"    // the peer's queue is full
	dropAge      = "age"      // the frame waited too long for a connection
	dropLink     = "link"     // the connection broke while the frame was sent
	dropOversize = "oversize" // larger than MaxFrameBytes
	dropEpoch    = "epoch"    // received for an epoch that no engine here has joined
	dropSender   = "sender"   // received from another node than its sender
	dropReceiver = "receiver" // received for another member
	dropRight    = "right"    // received from a member without the right to order
)

type metrics struct {
	drops     *prometheus.CounterVec
	connected prometheus.Gauge
	refused   prometheus.Counter

	sentFrames, receivedFrames, sentBytes, receivedBytes prometheus.Counter

	relayedLinks              prometheus.Gauge
	relayedFrames, relayBytes prometheus.Counter
}

// newMetrics registers the collectors. Nodes with the same registerer share their collectors.
func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	set := metric.NewSet(reg, "peer")
	frames := set.Counters("frames_total", "Engine frames by direction: sent, received.", "direction")
	bytes := set.Counters("frame_bytes_total", "Bytes of engine frames by direction: sent, received.", "direction")
	return &metrics{
		sentFrames: frames.WithLabelValues("sent"), receivedFrames: frames.WithLabelValues("received"),
		sentBytes: bytes.WithLabelValues("sent"), receivedBytes: bytes.WithLabelValues("received"),
		drops:     set.Counters("dropped_frames_total", "Engine frames that were not carried, by reason.", "reason"),
		connected: set.Gauge("connected", "Nodes to which this node has a direct stream for frames."),
		refused:   set.Counter("refused_total", "Handshakes refused: unknown nodes, other networks, wrong certificates."),

		relayedLinks:  set.Gauge("relayed_links", "Nodes to which this node has a stream for frames through a relay."),
		relayedFrames: set.Counter("relayed_frames_total", "Engine frames that this node has sent through a relay."),
		relayBytes:    set.Counter("relay_bytes_total", "Bytes that this node has relayed between other nodes."),
	}, set.Err()
}

func (m *metrics) sent(frames, bytes int, relayed bool) {
	m.sentFrames.Add(float64(frames))
	m.sentBytes.Add(float64(bytes))
	if relayed {
		m.relayedFrames.Add(float64(frames))
	}
}

func (m *metrics) dropped(reason string, frames int) {
	if frames > 0 {
		m.drops.WithLabelValues(reason).Add(float64(frames))
	}
}
