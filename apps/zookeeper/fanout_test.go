package zookeeper

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/zookeeper/jute"
)

type countingClient struct{ events, lost int }

func (c *countingClient) Notify(int64, EventType, string, []jute.ACL) { c.events++ }
func (c *countingClient) Lose()                                       { c.lost++ }

// TestFanOutIsBounded: a client gets all events of a change, or else loses its connection once.
func TestFanOutIsBounded(t *testing.T) {
	for entries, lost := range map[int]int{1: 0, 1000: 1} {
		var w watches
		w.init()
		w.maxWork, w.exceeded = 1<<20, func() {}
		clients, events := make([]countingClient, 50), make([]event, 500)
		for i := range clients {
			w.add(&clients[i], watch{WatchRecursive, root})
		}
		for i := range events {
			events[i] = event{nodeDeleted, "/a", make([]jute.ACL, entries)}
		}
		w.trigger(1, events)
		work := 0
		for _, c := range clients {
			require.Equal(t, lost, c.lost)
			require.Equal(t, lost == 0, c.events == len(events))
			work += c.events * entries
		}
		require.LessOrEqual(t, work, w.maxWork)
	}
}
