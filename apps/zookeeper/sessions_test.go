package zookeeper

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// TestDeadlines runs in fake time. A server that renews needs no ticks, and neither does a container
// with children. After the server's death, its session expires a timeout after the next renewal was
// due. The container and a node with a time to live follow, and then the log is idle.
func TestDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 30 * time.Second
		log := apptest.NewLog(consensus.NetworkID{1})
		log.Now = func() uint64 { return uint64(time.Now().UnixMilli()) }
		s := open(t, vfs.NewMem())
		defer s.Close()
		p, stop := apptest.Start(t, log, App, s, false)
		defer stop()
		propose := func(command []byte) consensus.LSN {
			out, err := p.Propose(t.Context(), command)
			require.NoError(t, err)
			return out.LSN
		}
		lifeOf := func(path string, since time.Time) time.Duration {
			for there := true; there; time.Sleep(100 * time.Millisecond) {
				s.mu.RLock()
				there = s.mu.get(path) != nil
				s.mu.RUnlock()
			}
			return time.Since(since)
		}
		propose(OpenSession(1, timeout, Secret{1}, 1, 1))
		created, last := time.Now(), propose(request(1,
			jute.Change{Op: jute.OpCreateContainer, Path: "/locks", ACL: openACL, Mode: jute.Container},
			jute.Change{Op: jute.OpCreate, Path: "/locks/mine", ACL: openACL, Mode: jute.Ephemeral},
			jute.Change{Op: jute.OpCreateTTL, Path: "/mortal", ACL: openACL, Mode: jute.PersistentTTL, TTL: time.Hour.Milliseconds()},
		))
		for range 20 {
			time.Sleep(RenewalSpan(timeout) + RenewEvery)
			last++
			require.Equal(t, last, propose(Renew(1, timeout, nil)), "the log has ticks")
		}
		died := time.Now()
		require.InDelta(t, (RenewalSpan(timeout) + timeout + grace).Seconds(), lifeOf("/locks/mine", died).Seconds(), 1)
		require.Less(t, lifeOf("/locks", time.Now()), defaultSweep+time.Second)
		require.InDelta(t, (time.Hour + defaultSweep/2).Seconds(), lifeOf("/mortal", created).Seconds(), defaultSweep.Seconds()/2+1)
		_, waits := s.Deadline()
		require.False(t, waits)
	})
}
