package etcd

import (
	"bytes"
	"context"
	"encoding/binary"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
)

// TestSlowAnswer: the log takes longer than the grace of a lease allows for. The node renews the
// lease once more before it answers a grant or a keep-alive. The log's clock stands still, so no
// lease expires here.
func TestSlowAnswer(t *testing.T) {
	log := apptest.NewLog(consensus.NetworkID{1})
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
	c := node(t, log, settings{})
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

// TestFailedRenewal: the client gets the error of a renewal without sending anything more.
func TestFailedRenewal(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	c := node(t, newLog(), settings{})
	require.NoError(t, second(c.UserAdd(ctx, "root", "secret")))
	require.NoError(t, second(c.UserGrantRole(ctx, "root", "root")))
	require.NoError(t, second(c.AuthEnable(ctx)))
	stream, err := etcdserverpb.NewLeaseClient(c.ActiveConnection()).LeaseKeepAlive(ctx)
	require.NoError(t, err)
	require.NoError(t, stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: 1}))
	_, err = stream.Recv()
	require.ErrorIs(t, rpctypes.Error(err), rpctypes.ErrUserEmpty)
}
