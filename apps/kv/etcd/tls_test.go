package etcd

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/test/testenv"
)

// TestCertificates: with an authority for clients, the common name of a certificate is the user.
// gRPC and HTTP share the port, and a client that offers HTTP/2 gets HTTP/1.
func TestCertificates(t *testing.T) {
	ca, ctx := testenv.NewAuthority(t), t.Context()
	n := startSecureNode(t, ca)
	root := n.connect(clientv3.Config{TLS: ca.Client("root")})
	for _, err := range []error{
		second(root.UserAddWithOptions(ctx, "root", "", &clientv3.UserAddOptions{NoPassword: true})), second(root.UserGrantRole(ctx, "root", "root")),
		second(root.Put(ctx, "k", "v")), second(root.AuthEnable(ctx)), second(root.Put(ctx, "k", "w")),
	} {
		require.NoError(t, err)
	}
	_, err := n.connect(clientv3.Config{TLS: ca.Client("eve")}).Get(ctx, "k")
	require.ErrorIs(t, err, rpctypes.ErrPermissionDenied)

	url := n.port.URL()
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: ca.Client("root"), ForceAttemptHTTP2: true}}
	resp, err := web.Get(url + "/health")
	require.NoError(t, err)
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.JSONEq(t, `{"health":"true","reason":""}`, string(text))
	// The gateway is a client of its own, so a certificate does not log anybody in there.
	resp, err = web.Post(url+"/v3/kv/range", "application/json", bytes.NewBufferString(`{"key":"aw=="}`))
	require.NoError(t, err)
	var refused struct{ Message string }
	require.NoError(t, json.NewDecoder(resp.Body).Decode(&refused))
	require.NoError(t, resp.Body.Close())
	require.Equal(t, "etcdserver: user name is empty", refused.Message)
}
