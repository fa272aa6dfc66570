package hosts

import (
	"crypto/ed25519"
	"crypto/tls"
	"maps"
	"testing"

	"github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/hosted"
	"ledgerd/test/internal/postgres"
)

// prepare returns the answer of a new member's Prepare for a segment on a host.
func prepare(t *testing.T, h *Host) error {
	public, key, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	engine, err := hosted.New(h.Driver, consensus.EngineEnv{NodeKey: key, Login: func(string) (consensus.Login, error) { return h.Login, nil }})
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
	h := Bucket(t)
	servers := h.Servers.(*BucketServers)
	h.User = "reader"
	refused(t, h, "lacks a right")
	h.User, h.Address = user, servers.Secure
	refused(t, h, "certificate")
	h.TLS = servers.Authority.Client("")
	require.NoError(t, prepare(t, h))
}
