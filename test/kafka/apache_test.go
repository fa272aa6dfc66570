package kafka

import (
	"testing"

	"ledgerd/test/internal/apache"
)

// java returns a program for [command] and [output], as in apache.Java.
func java(t testing.TB, args ...string) []string {
	t.Helper()
	return apache.Java(t, apache.Quick, args...)
}

// startApache starts one small server, as in apache.Start.
func startApache(t testing.TB, properties ...string) *cluster {
	t.Helper()
	small := []string{"log.cleaner.dedupe.buffer.size=8388608", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"}
	return &cluster{nodes: []*node{{address: apache.Start(t, apache.Quick, 1, append(small, properties...)...).Addresses[0]}}}
}
