package kv

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
)

func grant(id, ttl int64) *request {
	return &request{LeaseGrant: &etcdserverpb.LeaseGrantRequest{ID: id, TTL: ttl}}
}

// TestOrderOfLeases: leases with the same deadline expire in the order of their ids, which clients
// choose.
func TestOrderOfLeases(t *testing.T) {
	s := open(t, t.TempDir())
	perform(t, s, grant(math.MaxInt64, 5), grant(-2, 5), grant(math.MinInt64, 5), grant(1, 5))
	var ids []int64
	for _, one := range s.Leases().Leases() {
		ids = append(ids, int64(one.ID))
	}
	require.Equal(t, []int64{math.MinInt64, -2, 1, math.MaxInt64}, ids)
	require.NoError(t, s.Close())
}
