package faults

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestAdministratorsChangeTheShare: a new quota or rate holds for the next request. A store that
// refuses all puts gets no entry, and must still learn of its larger quota.
func TestAdministratorsChangeTheShare(t *testing.T) {
	t.Parallel()
	binary, dir, ctx := process.Binary(t), filepath.Join(t.TempDir(), "net"), testenv.Context(t)
	node := process.Init(t, binary, dir, 1, "--apps", "kv").Nodes[0]
	node.Start()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{node.KV}, Logger: zap.NewNop()})
	require.NoError(t, err)
	defer client.Close()
	put := func() error {
		_, err := client.Put(ctx, "k", strings.Repeat("x", 100_000))
		return err
	}
	set := func(parameter string) {
		node.Reconfigure("--app-param", parameter)
		_, err := client.Get(ctx, "k") // the store has passed the end of the segment
		require.NoError(t, err)
	}
	require.NoError(t, put())
	set("kv.quota=128KiB")
	require.ErrorIs(t, put(), rpctypes.ErrNoSpace)
	set("kv.quota=1MiB")
	require.NoError(t, put())
	set("kv.rate=1KiB")
	require.NoError(t, put(), "an idle application may send one command of any size")
	require.ErrorIs(t, put(), rpctypes.ErrTooManyRequests)
}
