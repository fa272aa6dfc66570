package etcd

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"ledgerd/test/testenv"
)

// TestTokens: a token works at every node, and a reader of the log cannot make one.
func TestTokens(t *testing.T) {
	log, ctx := newLog(), testenv.Context(t)
	a, b := node(t, log, settings{}), node(t, log, settings{})
	enableAuth(t, a)
	login, err := a.Authenticate(ctx, "root", "root")
	require.NoError(t, err)
	get := func(at *clientv3.Client, field, token string) error {
		// clientv3 would repeat a call with an invalid token for seconds.
		conn, err := grpc.NewClient(at.Endpoints()[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
		require.NoError(t, err)
		defer conn.Close()
		with := metadata.AppendToOutgoingContext(ctx, field, token)
		return second(etcdserverpb.NewKVClient(conn).Range(with, &etcdserverpb.RangeRequest{Key: []byte("k")}))
	}
	require.NoError(t, get(a, "token", login.Token))
	require.NoError(t, get(b, "token", login.Token))
	require.NoError(t, get(b, "authorization", "Bearer "+login.Token))

	t.Run("not in the log", func(t *testing.T) {
		secret, position, _ := strings.Cut(login.Token, "-")
		entries, err := log.Follow(ctx, 1, 100)
		require.NoError(t, err)
		last := entries[len(entries)-1]
		require.NotContains(t, string(last.Record.Payload), secret)
		stored := regexp.MustCompile(`[0-9a-f]{64}`).FindAll(last.Record.Payload, -1)
		require.Len(t, stored, 1)
		require.ErrorIs(t, get(b, "token", fmt.Sprintf("%s-%s", stored[0], position)), rpctypes.ErrGRPCInvalidAuthToken)
	})
	t.Run("invalid", func(t *testing.T) {
		for _, token := range []string{"", "x", "x.1", "x-1.y", "x-1.1", "x-1.1.2", "x-1.18446744073709551615"} {
			require.ErrorIs(t, get(b, "token", token), rpctypes.ErrGRPCInvalidAuthToken, token)
		}
	})
}
