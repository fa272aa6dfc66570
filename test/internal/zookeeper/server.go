// Package zookeeper runs ZooKeeper for tests, and has a client whose user sees every
// message. The client is written from ZooKeeper's documentation and shares no code with
// apps/zookeeper.
package zookeeper

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// Jar is ZooKeeper in Debian's package libzookeeper-java. It names the jars that it needs.
const Jar = "/usr/share/java/zookeeper.jar"

// Java returns the Java runtime, or skips the test if it or ZooKeeper is missing.
func Java(t testing.TB) string {
	t.Helper()
	testenv.Need(t, Jar)
	return testenv.Need(t, "java")
}

// Newest returns the class path of the current ZooKeeper and Curator, which `make zookeeper-programs` installs.
// Only shards have them.
func Newest(t testing.TB) string {
	t.Helper()
	return testenv.Need(t, process.Bin(t, "zookeeper")) + "/*"
}

// A Member is a server of an ensemble of ZooKeeper. It can be killed and started again.
type Member struct {
	*process.Process
	Address string // host:port for clients

	t    testing.TB
	java string
	path string // of the classes
	Dir  string // with zoo.cfg and data
}

// Start starts an ensemble of n of Debian's servers with their defaults, and returns when each of them
// serves. Lines of more extend zoo.cfg.
func Start(t testing.TB, n int, more ...string) []*Member {
	t.Helper()
	return StartFrom(t, Jar+":"+nettyCodec, n, more...)
}

// StartFrom is Start for the ZooKeeper on a class path.
func StartFrom(t testing.TB, path string, n int, more ...string) []*Member {
	t.Helper()
	java := Java(t)
	members, peers, base := make([]*Member, n), make([]string, n), testenv.FreePorts(t, 3*n)
	for i := range members {
		first := base + 3*i
		members[i] = &Member{Address: fmt.Sprintf("127.0.0.1:%d", first), t: t, java: java, path: path, Dir: t.TempDir()}
		peers[i] = fmt.Sprintf("server.%d=127.0.0.1:%d:%d", i+1, first+1, first+2)
	}
	if n == 1 {
		peers = nil // a single server is no ensemble
	}
	for i, m := range members {
		data := filepath.Join(m.Dir, "data")
		require.NoError(t, os.Mkdir(data, 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(data, "myid"), fmt.Append(nil, i+1), 0o600))
		lines := append([]string{
			"tickTime=2000", "initLimit=10", "syncLimit=5", "dataDir=" + data, // as in the example of the package
			"clientPort=" + strconv.Itoa(base+3*i), "clientPortAddress=127.0.0.1", "maxClientCnxns=0", "admin.enableServer=false",
			"authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider", // for ACLs of the scheme sasl
		}, append(more, peers...)...)
		require.NoError(t, os.WriteFile(filepath.Join(m.Dir, "zoo.cfg"), []byte(strings.Join(lines, "\n")+"\n"), 0o600))
		m.Start()
	}
	for _, m := range members {
		Await(t, m.Address)
	}
	return members
}

// nettyCodec is necessary for TLS, and Jar does not name it.
const nettyCodec = "/usr/share/java/netty-codec.jar"

// superDigest makes "super" with the password "test" the user who may do everything.
const superDigest = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="

// Start starts the server, and returns before it serves.
func (m *Member) Start() {
	m.t.Helper()
	cmd := exec.Command(m.java, "-Dfile.encoding=UTF-8", "-Dreadonlymode.enabled=true", "-Dzookeeper.extendedTypesEnabled=true", "-Dzookeeper.DigestAuthenticationProvider.superDigest="+superDigest,
		"-cp", m.path, "org.apache.zookeeper.server.quorum.QuorumPeerMain", filepath.Join(m.Dir, "zoo.cfg"))
	m.Process = process.Launch(m.t, nil, cmd)
}

// Await waits until a server at an address begins sessions.
func Await(t testing.TB, address string) {
	testenv.Retry(t, address+" serves clients of ZooKeeper", func() error {
		// A ZooKeeper that is still starting may accept a connection and never answer.
		c, err := connect(address, Session{Timeout: 10 * time.Second}, time.Second)
		if err != nil {
			return err
		}
		return c.End()
	})
}

// Monitor returns the metrics of a server, or nothing if it does not answer.
func Monitor(address string) string {
	c, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return ""
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Second))
	_, _ = fmt.Fprint(c, "mntr")
	metrics, err := io.ReadAll(c)
	if err != nil { // the answer is incomplete
		return ""
	}
	return string(metrics)
}
