package etcd

import (
	"bytes"
	"encoding/binary"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"ledgerd/consensus"
	"ledgerd/consensus/view/viewtest"
)

// TestSlowAnswer: the log takes longer than the grace of a lease allows for. The node renews the
// lease once more before it answers a grant or a keep-alive. The log's clock stands still, so no
// lease expires here.
func TestSlowAnswer(t *testing.T) {
	log := viewtest.NewLog(consensus.NetworkID{1})
	log.Delay, log.Now = 600*time.Millisecond, func() uint64 { return 1 }
	commands := func() (n int) {
		entries, err := log.Follow(t.Context(), 1, 1000)
		require.NoError(t, err)
		for _, e := range entries {
			if bytes.Contains(e.Record.Payload, binary.AppendUvarint(nil, slowLease)) {
				n++
			}
		}
		return n
	}
	c := node(t, log, Options{})
	granted, err := etcdserverpb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(t.Context(), &etcdserverpb.LeaseGrantRequest{ID: slowLease, TTL: 5})
	require.NoError(t, err)
	require.EqualValues(t, 5, granted.TTL)
	before := commands()
	require.GreaterOrEqual(t, before, 2)
	renewed, err := c.KeepAliveOnce(t.Context(), slowLease)
	require.NoError(t, err)
	require.EqualValues(t, 5, renewed.TTL)
	require.GreaterOrEqual(t, commands()-before, 2)
}

// slowLease is an id that no other bytes of a record equal.
const slowLease = 0x1234_5678_9abc_def0
