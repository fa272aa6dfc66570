package main

import (
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts"
	"ledgerd/node/home"
	"ledgerd/node/specs"
	"ledgerd/testnet"
	"ledgerd/testnet/launch"
)

func initNetwork(t *testing.T, dir string, m testnet.Manifest) (*launch.Network, error) {
	return launch.Init(t.Context(), program(), extensions()[0].Chain.Testnet, dir, m)
}

func read(t *testing.T, path string, v any) {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, v))
}

// TestTestnetInit looks at every file of a network.
func TestTestnetInit(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "net")
	m := testnet.Default()
	m.Nodes, m.Accounts, m.ChainID, m.BasePort = 3, 5, 4242, 20000
	n, err := initNetwork(t, dir, m)
	require.NoError(t, err)
	require.Len(t, n.Nodes, 3)

	admin, err := home.ReadKey(n.AdminKey)
	require.NoError(t, err)
	var accounts []struct {
		Address    common.Address
		PrivateKey hexutil.Bytes
	}
	read(t, n.Accounts, &accounts)
	require.Len(t, accounts, 5)
	for _, path := range []string{n.AdminKey, n.Accounts} {
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o600), info.Mode().Perm(), path)
	}

	for i, made := range n.Nodes {
		h := home.Home(made.Home)
		opts, g := loadHome(t, made.Home)
		c := opts.Config
		require.Equal(t, fmt.Sprint("127.0.0.1:", 20000+10*i), c.RPC.Listen)
		require.Equal(t, fmt.Sprint("127.0.0.1:", 20004+10*i), c.Metrics.Listen)
		require.Equal(t, fmt.Sprint("127.0.0.1:", 20005+10*i), c.Apps.Listen)
		id, err := g.NetworkID()
		require.NoError(t, err)
		require.Equal(t, n.NetworkID, id, "one network")
		key, err := home.ReadKey(h.NodeKey())
		require.NoError(t, err)
		member := g.Network.Spec().Members[i]
		require.Equal(t, uint64(i+1), member.ID)
		require.Equal(t, key.Public(), member.NodeKey)
		require.Equal(t, fmt.Sprint("127.0.0.1:", 20001+10*i), member.PeerAddress)
		require.Equal(t, []ed25519.PublicKey{admin.Public().(ed25519.PublicKey)}, g.Network.Spec().Admins)
		require.Equal(t, 1, g.Network.Spec().Threshold)
		require.Equal(t, uint64(4242), g.Config.ChainID.Uint64())

		storage := g.Alloc[contracts.PermissionsAddress].Storage
		require.Equal(t, contracts.RestrictSend|contracts.RestrictDeploy, storage[contracts.RestrictionsSlot].Big().Uint64())
		for j, a := range accounts {
			key, err := crypto.ToECDSA(a.PrivateKey)
			require.NoError(t, err)
			require.Equal(t, crypto.PubkeyToAddress(key.PublicKey), a.Address)
			require.Equal(t, "10000000000000000000000", g.Alloc[a.Address].Balance.String())
			want := contracts.FlagSend | contracts.FlagDeploy
			if j == 0 {
				want |= contracts.FlagAdmin
			}
			require.Equal(t, want, storage[contracts.PermissionsSlot(a.Address)].Big().Uint64())
		}
	}

	_, err = initNetwork(t, dir, m)
	require.ErrorIs(t, err, launch.ErrNotEmpty)
}

// TestTestnetObservers: observers are not members. The genesis names both.
func TestTestnetObservers(t *testing.T) {
	m := testnet.Default()
	m.Nodes, m.Observers, m.BasePort = 3, 2, 20000
	n, err := initNetwork(t, filepath.Join(t.TempDir(), "net"), m)
	require.NoError(t, err)
	require.Len(t, n.Nodes, 5)
	for i, made := range n.Nodes {
		h := home.Home(made.Home)
		opts, g := loadHome(t, made.Home)
		require.Len(t, g.Network.Spec().Members, 3)
		key, err := home.ReadKey(h.NodeKey())
		require.NoError(t, err)
		require.Equal(t, made.NodeKey, hex.EncodeToString(key.Public().(ed25519.PublicKey)))
		_, member := g.Network.Spec().Member(key.Public().(ed25519.PublicKey))
		require.Equal(t, !made.Observer, member)
		require.Equal(t, i >= 3, made.Observer)

		c := opts.Config
		var bootstrap []string
		for _, other := range n.Nodes[3:] {
			if other.Index != i {
				bootstrap = append(bootstrap, other.NodeKey+"@"+other.Peer)
			}
		}
		_, observer := g.Network.Spec().Observer(key.Public().(ed25519.PublicKey))
		require.Equal(t, made.Observer, observer)
		require.Equal(t, bootstrap, c.Peer.Bootstrap)
		require.Equal(t, fmt.Sprint("127.0.0.1:", 20001+10*i), made.Peer)
		listen := ""
		if made.Observer {
			listen = made.Peer
		}
		require.Equal(t, listen, c.Peer.Listen)
		_, err = os.Stat(h.LogDir())
		require.Equal(t, made.Observer, os.IsNotExist(err), "only members have a mark to order with")
	}
}

// TestTestnetOpen: without permissions everybody may send.
func TestTestnetOpen(t *testing.T) {
	m := testnet.Default()
	m.Nodes, m.Engine, m.Permissioned = 1, "local", false
	n, err := initNetwork(t, t.TempDir(), m)
	require.NoError(t, err, "an empty directory is taken")
	_, g := loadHome(t, n.Nodes[0].Home)
	require.Empty(t, g.Network.Spec().Members)
	require.Empty(t, n.Nodes[0].Peer)
	require.Equal(t, common.Hash{}, g.Alloc[contracts.PermissionsAddress].Storage[contracts.RestrictionsSlot])
}

// TestFailedInitLeavesNothing is invariant 1 of package launch.
func TestFailedInitLeavesNothing(t *testing.T) {
	parent := t.TempDir()
	m := testnet.Default()
	m.Engine = "pigeon"
	_, err := initNetwork(t, filepath.Join(parent, "net"), m)
	require.ErrorIs(t, err, specs.ErrUnknown)
	m.Engine = "local"
	_, err = initNetwork(t, filepath.Join(parent, "net"), m)
	require.ErrorContains(t, err, "supports one member")
	left, err := os.ReadDir(parent)
	require.NoError(t, err)
	require.Empty(t, left)

	file := filepath.Join(parent, "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	m.Engine = "raft"
	_, err = initNetwork(t, filepath.Join(file, "net"), m)
	require.ErrorIs(t, err, home.ErrCannotCreate)
}

func TestUpOfNothing(t *testing.T) {
	require.ErrorIs(t, launch.Up(t.Context(), launch.Options{Dir: t.TempDir()}), launch.ErrNoNetwork)
}
