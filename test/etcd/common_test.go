package etcd

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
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
	tests := etcd.Program(t, "common")
	if os.Getenv("LEDGERD_TESTNET_ROUNDS") == "" {
		t.Skip("takes ten minutes: played where LEDGERD_TESTNET_ROUNDS is set, as in .ci/long")
	}
	dir := t.TempDir()
	shim, err := filepath.Abs("testdata/etcd.sh")
	require.NoError(t, err)
	for name, target := range map[string]string{"etcd": shim, "ledgerd": binary, "etcdctl": etcd.Program(t, "etcdctl"), "etcdutl": etcd.Program(t, "etcdutl")} {
		require.NoError(t, os.Symlink(target, filepath.Join(dir, name)))
	}
	find := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "go.etcd.io/etcd/tests/v3")
	find.Dir = "programs"
	source, err := find.Output()
	require.NoError(t, err)
	source = bytes.TrimSpace(source)

	// The tests have time limits of a few seconds, which a busy machine exceeds. A difference
	// between ledgerd and etcd fails a test each time.
	failed := []string{"Test.*"}
	for attempt := 1; len(failed) > 0; attempt++ {
		cmd := exec.Command(tests, "-bin-dir", dir, "-test.v", "-test.timeout", "30m",
			"-test.run", "^("+strings.Join(failed, "|")+")$", "-test.skip", "^("+strings.Join(skipped, "|")+")$")
		cmd.Dir = filepath.Join(string(source), "common") // its certificates are beside it
		cmd.Env = append(os.Environ(), "E2E_TEST_MINIMAL=true")
		out, err := cmd.CombinedOutput()
		failed = nil
		for _, test := range ended.FindAllStringSubmatch(string(out), -1) {
			t.Log(test[0])
			if test[1] == "FAIL" {
				failed = append(failed, test[2])
			}
		}
		if err != nil && (len(failed) == 0 || attempt == 3) {
			t.Fatalf("%v: %v\n%s", failed, err, out[max(0, len(out)-20000):])
		}
	}
}

// ended is the line with the result of a test.
var ended = regexp.MustCompile(`(?m)^--- (PASS|FAIL|SKIP): (\w+) \(.*\)`)
