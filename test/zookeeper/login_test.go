package zookeeper

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestLogins: zkCli and kazoo log in as named clients, at another node than their member's.
func TestLogins(t *testing.T) {
	testenv.Shard(t, "zookeeper")
	network := process.NewCluster(t, 2, "--engine", "raft", "--apps", "zookeeper,access")
	network.Start()
	node, address := network.Nodes[1].Node, network.Addresses(process.PortZooKeeper)[1]
	add := func(name, right string) string {
		stdout := network.Must("clients", "add", name, right, "--home", network.Nodes[0].Home)
		return regexp.MustCompile(`ldg_\w+`).FindString(stdout)
	}
	kafka, boss := add("kafka", "zookeeper:write"), add("boss", "zookeeper:admin")
	zkCli := func(secret string, args ...string) *exec.Cmd {
		args = append([]string{"-cp", zookeeper.Newest(t), "org.apache.zookeeper.ZooKeeperMain", "-server", address}, args...)
		if secret != "" {
			file := filepath.Join(t.TempDir(), "jaas.conf")
			text := fmt.Appendf(nil, `Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="kafka" password=%q; };`, secret)
			require.NoError(t, os.WriteFile(file, text, 0o600))
			args = append([]string{"-Djava.security.auth.login.config=" + file, "-Dzookeeper.fips-mode=false"}, args...)
		}
		return exec.CommandContext(testenv.Context(t), zookeeper.Java(t), args...)
	}
	require.Contains(t, command(t, zkCli(kafka), "create /brokers first auth::cdrwa\ngetAcl /brokers\n", ""), "'sasl,'kafka")
	out, err := zkCli("wrong", "get", "/brokers").CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(out), "AuthFailed")

	require.Contains(t, command(t, zkCli(""), "ls /\naddauth digest boss:"+boss+"\nset /brokers second\n", ""), "Insufficient permission : /\n")
	testenv.Eventually(t, "the node has logged the change", func() bool { return strings.Contains(node.Stderr(), `client=boss call="zookeeper: set`) })

	out, err = exec.CommandContext(testenv.Context(t), testenv.Python(t, "kazoo", "puresasl"), "testdata/kazoo_login.py", address, kafka).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "second\nsecond\n")
}
