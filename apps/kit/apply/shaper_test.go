package apply

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestShaper lets eight clients send commands for ten seconds. The log needs 10 ms for each.
func TestShaper(t *testing.T) {
	const latency, unshaped = 10 * time.Millisecond, 8000
	entry := func(app string, author uint64, payload []byte) consensus.Entry {
		return consensus.Entry{Record: consensus.Record{App: app, Author: author, Payload: payload}}
	}
	transfer, large := entry("ledger", 0, []byte("tx")), make([]byte, 1<<20)
	for name, c := range map[string]struct {
		beside []consensus.Entry
		size   int
		want   int
	}{
		"alone":               {nil, len(large), unshaped},
		"beside ticks":        {[]consensus.Entry{entry(consensus.AppClock, 1, nil), entry(consensus.AppLog, 0, nil)}, len(large), unshaped},
		"small commands":      {[]consensus.Entry{transfer}, 100, unshaped},
		"large commands":      {[]consensus.Entry{transfer}, laneBytes, 250},
		"huge commands":       {[]consensus.Entry{transfer}, len(large), 100},
		"at two nodes":        {[]consensus.Entry{transfer, entry("kv", 1, large), entry("kv", 2, large)}, laneBytes, 143},
		"a quarter of a lane": {[]consensus.Entry{transfer}, laneBytes / 4, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, end := newShaper(), time.Now().Add(10*time.Second)
				var sent atomic.Int64
				var clients sync.WaitGroup
				for range 8 {
					clients.Go(func() {
						for time.Now().Before(end) {
							p.observe("kv", c.beside, time.Now())
							answered, _ := p.admit(t.Context(), c.size)
							time.Sleep(latency)
							sent.Add(1)
							answered()
						}
					})
				}
				clients.Wait()
				require.InDelta(t, c.want, sent.Load(), 9)
			})
		})
	}
}

// TestShaperOnASlowLog: the shaping goes on while another application waits long for its next entry. One
// slow command, as in an election, does not prolong it.
func TestShaperOnASlowLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newShaper()
		p.observe("kv", []consensus.Entry{{Record: consensus.Record{App: "ledger"}}}, time.Now())
		time.Sleep(2 * recently)
		p.measure(largeBytes, time.Second)
		require.Zero(t, p.senders())
		p.measure(largeBytes, time.Second)
		require.Equal(t, 1, p.senders())
		time.Sleep(2 * maxSlowRest)
		require.Zero(t, p.senders())
	})
}
