package etcd

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/test/testenv"
)

// TestDamageIsNoAnswer: a read and a stream get an error for a changed value, and not an empty one.
func TestDamageIsNoAnswer(t *testing.T) {
	request, ctx := &etcdserverpb.RangeRequest{Key: []byte("limit")}, testenv.Context(t)
	for _, read := range []func(etcdserverpb.KVClient) error{
		func(c etcdserverpb.KVClient) error { return second(c.Range(ctx, request)) },
		func(c etcdserverpb.KVClient) error {
			stream, err := c.RangeStream(ctx, request)
			require.NoError(t, err)
			return second(stream.Recv())
		},
	} {
		site := nowhere(t)
		site.Fatal = func(error) {} // the applier goes on, as it does for a moment in a node
		n := startNode(t, newLog(), settings{}, site)
		c := n.connect(clientv3.Config{})
		require.NoError(t, second(c.Put(ctx, "limit", "balance=1000000")))
		n.Backend().ForceCommit()
		file, err := os.OpenFile(filepath.Join(site.Dir, "db"), os.O_RDWR, 0)
		require.NoError(t, err)
		content, err := os.ReadFile(file.Name())
		require.NoError(t, err)
		require.NoError(t, second(file.WriteAt(bytes.ReplaceAll(content, []byte("balance=1"), []byte("balance=9")), 0)))
		require.NoError(t, file.Close())
		require.ErrorIs(t, read(etcdserverpb.NewKVClient(c.ActiveConnection())), errFailed)
	}
}
