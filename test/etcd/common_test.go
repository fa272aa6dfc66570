package etcd

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// skipped has the tests of etcd that ask for something that ledgerd does differently.
var skipped = []string{
	"TestAlarm", "TestAlarmlistOnMemberRestart", "TestAuthAlarm", // a quota of 52 KB; the least is 16 MiB
	"TestAuthMemberAdd", "TestAuthMemberRemove", "TestMemberAdd", "TestMemberRemove", // `ledgerd log reconfigure` does that
	"TestAuthJWTOnly", // tokens that another program signs
	"TestAuthority",   // reads the messages of etcd's gRPC library
	// These want the end of a lease within a second; the log's clock takes up to two.
	"TestLeaseGrantTimeToLiveExpired", "TestAuthLeaseTimeToLiveExpired",
}

// TestCommon runs the tests that etcd runs with every kind of cluster, tests/common. Where they
// start an etcd, testdata/etcd.sh starts a ledgerd.
func TestCommon(t *testing.T) {
	testenv.Shard(t, "etcd-users")
	tests := etcd.Program(t, "common")
	dir := t.TempDir()
	shim, err := filepath.Abs("testdata/etcd.sh")
	require.NoError(t, err)
	for name, target := range map[string]string{"etcd": shim, "ledgerd": process.Binary(t), "etcdctl": etcd.Program(t, "etcdctl"), "etcdutl": etcd.Program(t, "etcdutl")} {
		require.NoError(t, os.Symlink(target, filepath.Join(dir, name)))
	}
	// etcd's tests pass no variables on to their servers.
	require.NoError(t, os.WriteFile(filepath.Join(dir, "base-port"), fmt.Append(nil, testenv.FreePorts(t, 7*testnet.PortsPerNode)), 0o600))
	find := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "go.etcd.io/etcd/tests/v3")
	find.Dir = "programs"
	source, err := find.Output()
	require.NoError(t, err)
	source = bytes.TrimSpace(source)

	cmd := exec.Command(tests, "-bin-dir", dir, "-test.v", "-test.timeout", "30m", "-test.skip", "^("+strings.Join(skipped, "|")+")$")
	cmd.Dir = filepath.Join(string(source), "common") // its certificates are beside it
	cmd.Env = append(os.Environ(), "E2E_TEST_MINIMAL=true")
	out, err := cmd.CombinedOutput()
	tail := func(text []byte) []byte { return text[max(0, len(text)-20000):] }
	for _, at := range ended.FindAllIndex(out, -1) {
		if line := out[at[0]:at[1]]; bytes.Contains(line, []byte("FAIL")) {
			t.Errorf("%s", tail(out[:at[1]]))
		} else {
			t.Logf("%s", line)
		}
	}
	require.NoError(t, err, "%s", tail(out))
}

// ended is the line with the result of a test.
var ended = regexp.MustCompile(`(?m)^--- (PASS|FAIL|SKIP): (\w+) \(.*\)`)
