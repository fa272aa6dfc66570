package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

// bundle returns a file with a server's certificate and key, which PostgreSQL's user owns.
func bundle(t *testing.T, a *testenv.Authority) string {
	cert, key := a.Issue("server")
	var both []byte
	for _, file := range []string{cert, key} {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		both = append(both, text...)
	}
	file := filepath.Join(postgres.TempDir(t), "server.pem")
	require.NoError(t, os.WriteFile(file, both, 0o600))
	if account := postgres.Account(t); account != nil {
		require.NoError(t, os.Chown(file, int(account.Uid), int(account.Gid)))
	}
	return file
}

// TestTLS: a node refuses a backing store with the certificate of another authority.
func TestTLS(t *testing.T) {
	testenv.Shard(t, "hosts")
	test := func(t *testing.T, h *Host, a *testenv.Authority) {
		n := newNetwork(t, 1, h.Flags()...)
		cert, key := a.Issue("node")
		trust := func(a *testenv.Authority) {
			n.login(h.Address, h.User, h.Password, fmt.Sprintf("ca = %q\ncert = %q\nkey = %q\n", a.File, cert, key))
		}
		trust(testenv.NewAuthority(t))
		n.Start()
		n.says(0, "certificate signed by unknown authority")
		trust(a)
		n.write(0, 3)
	}
	t.Run("postgres", func(t *testing.T) {
		a := testenv.NewAuthority(t)
		file := bundle(t, a)
		test(t, Postgres(t, NoStandby, "ssl=on", "ssl_cert_file="+file, "ssl_key_file="+file), a)
	})
	t.Run("zookeeper", func(t *testing.T) {
		a := testenv.NewAuthority(t)
		h := ZooKeeper(t, 1, "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory", "client.portUnification=true",
			"authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider",
			"ssl.keyStore.location="+bundle(t, a), "ssl.trustStore.location="+a.File)
		test(t, h, a)
	})
	t.Run("bucket", func(t *testing.T) {
		h := Bucket(t)
		s := h.Servers.(*BucketServers)
		h.Address = s.Secure
		test(t, h, s.Authority)
	})
}
