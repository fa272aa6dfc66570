package feedclient

import (
	"os/exec"
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestNothingOfTheNode: the client does not depend on packages of the node.
func TestNothingOfTheNode(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", ".").Output()
	require.NoError(t, err)
	for name := range strings.FieldsSeq(string(out)) {
		require.False(t, strings.HasPrefix(name, path.Dir("ledgerd/rpc")+"/") && !strings.HasPrefix(name, "ledgerd/rpc/feed/"), "imports %s", name)
		require.NotContains(t, name, "pebble")
		require.NotContains(t, name, "go-ethereum/core")
	}
}
