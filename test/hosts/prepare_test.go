package hosts

import (
	"crypto/ed25519"
	"crypto/tls"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/go-zookeeper/zk"
	"github.com/minio/minio-go/v7/pkg/signer"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/hosted"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// prepare returns the answer of a new member's Prepare for a segment on a backing store.
func prepare(t *testing.T, h *Host) error {
	public, key, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	engine, err := hosted.New(h.Driver, engine.Env{NodeKey: key, Login: func(string) (engine.Login, error) { return h.Login, nil }})
	require.NoError(t, err)
	spec := consensus.Spec{Engine: h.Driver.Name, Params: maps.Clone(h.Params), Members: []consensus.Member{{ID: 1, NodeKey: public}}}
	spec.Params["address"] = h.Address
	return engine.Prepare(t.Context(), nil, consensus.Segment{Spec: spec})
}

func refused(t *testing.T, h *Host, reason string) {
	t.Helper()
	err := prepare(t, h)
	require.ErrorIs(t, err, consensus.ErrUnfit)
	require.ErrorContains(t, err, reason)
	require.NotContains(t, err.Error(), h.Password)
}

func TestPrepareOnPostgres(t *testing.T) {
	refused(t, Postgres(t, NoStandby, "fsync=off"), "fsync=off")

	h := Postgres(t, Asynchronous)
	require.NoError(t, prepare(t, h))
	admin := h.Servers.(*PostgresServers).Admin()
	postgres.Exec(t, admin, "REVOKE INSERT ON ledgerd_frames FROM "+user)
	refused(t, h, "permission denied")
	clear(h.Params)
	refused(t, h, "no standby is synchronous")
	postgres.Exec(t, admin, "ALTER DATABASE log SET synchronous_commit = off")
	refused(t, h, "synchronous_commit=off")
	h.TLS = new(tls.Config)
	refused(t, h, "refused TLS")
}

func TestPrepareOnZooKeeper(t *testing.T) {
	h := ZooKeeper(t, 1)
	require.NoError(t, prepare(t, h))
	_, err := h.Servers.(*ZooKeeperServers).Admin().SetACL("/ledgerd", zk.DigestACL(zk.PermRead|zk.PermAdmin, user, password), -1)
	require.NoError(t, err)
	refused(t, h, "cannot write")
	h.Address += "/another/path"
	require.NoError(t, prepare(t, h))
}

func TestPrepareOnBucket(t *testing.T) {
	testenv.Shard(t, "hosts")
	h := Bucket(t)
	servers := h.Servers.(*BucketServers)
	h.User = "reader"
	refused(t, h, "lacks a right")
	h.User = user
	require.NoError(t, prepare(t, h))
	h.Address = servers.url + "-misspelt"
	refused(t, h, "the bucket does not exist")

	store, err := url.Parse(servers.url)
	require.NoError(t, err)
	through := func(proxy http.Handler) {
		s := httptest.NewServer(proxy)
		t.Cleanup(s.Close)
		h.Address = s.URL + "/log/ledgerd"
	}
	for header, reason := range map[string]string{"If-None-Match": "3 of 3 writers have won", "If-Match": "ignores If-Match"} {
		through(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: store.Host})
			r.Out.Header.Del(header)
			r.Out = signer.SignV4(*r.Out, user, password, "", "us-east-1")
		}})
		refused(t, h, reason)
	}

	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the driver follows a redirect") }))
	defer elsewhere.Close()
	through(http.RedirectHandler(elsewhere.URL, http.StatusTemporaryRedirect))
	refused(t, h, "status 307")
}

// TestOwnPostgres: the database of the application postgres stops with the Seal.
func TestOwnPostgres(t *testing.T) {
	testenv.Shard(t, "hosts")
	running := postgres.StartNetwork(t, process.Binary(t))
	n := &network{Cluster: running.Cluster, t: t}
	address := running.SQL[1] + "/postgres"
	n.login(address, "postgres", "")
	require.Contains(t, n.Refused(n.Nodes[0].Reconfiguration("--engine", "postgres", "--param", "address="+address)...), "its own backing store")
	n.login(running.SQL[1]+"/ledger", "postgres", "")
	require.Contains(t, n.Refused(n.Nodes[0].Reconfiguration("--engine", "postgres", "--param", "address="+running.SQL[1]+"/ledger")...), "only imitates PostgreSQL")
}
