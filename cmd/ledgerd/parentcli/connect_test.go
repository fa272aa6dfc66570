package parentcli

import (
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/node/home"
	"ledgerd/test/testenv"
)

// TestRootLeavesTheParentsHomeToItsOwner makes a child as root, beside a parent that runs as another user.
func TestRootLeavesTheParentsHomeToItsOwner(t *testing.T) {
	testenv.BeyondGo(t)
	if os.Geteuid() != 0 {
		testenv.Missing(t, "root, to give a directory to another user")
	}
	const user = 65534
	p := &parentNode{url: &url.URL{Host: "127.0.0.1:8545"}}
	p.Home = home.Home(t.TempDir())
	require.NoError(t, os.Chown(string(p.Home), user, -1))
	owner := func(path string) uint32 {
		info, err := os.Stat(path)
		require.NoError(t, err)
		return info.Sys().(*syscall.Stat_t).Uid
	}

	base, err := p.claimPorts("child")
	require.NoError(t, err)
	require.EqualValues(t, user, owner(p.Home.File(portsDir)))
	require.EqualValues(t, user, owner(filepath.Join(p.Home.File(portsDir), strconv.Itoa(base))))

	t.Log("a link gives the owner no file outside of the home")
	outside := t.TempDir()
	require.NoError(t, os.RemoveAll(p.Home.File(portsDir)))
	require.NoError(t, os.Symlink(outside, p.Home.File(portsDir)))
	_, err = p.claimPorts("child")
	require.Error(t, err)
	require.Zero(t, owner(outside))
	made, err := os.ReadDir(outside)
	require.NoError(t, err)
	require.Empty(t, made)

	t.Log("a file of root with the directory's name stays root's")
	require.NoError(t, os.Remove(p.Home.File(portsDir)))
	require.NoError(t, os.WriteFile(p.Home.File(portsDir), nil, 0o600))
	_, err = p.claimPorts("child")
	require.Error(t, err)
	require.Zero(t, owner(p.Home.File(portsDir)))
}
