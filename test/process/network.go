package process

import (
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// The offsets of the ports that `ledgerd testnet` gives to applications with a protocol of their own.
const (
	PortKV = testnet.PortApps + 1 + iota
	PortSQL
	PortZooKeeper
	PortKafka
)

// A Network is the result of `ledgerd testnet init`.
type Network struct {
	Accounts string // the path of accounts.json
	Nodes    []struct{ Home, HTTP string }
	Servers  []*Server

	binary string
}

// Init makes a network in dir, on free ports unless flags has a --base-port. It starts no node.
func Init(t testing.TB, binary, dir string, members int, flags ...string) *Network {
	t.Helper()
	processes := members
	for i, flag := range flags {
		if slices.Contains([]string{"--observers", "--servers", "--spare-servers"}, flag) {
			more, err := strconv.Atoi(flags[i+1])
			require.NoError(t, err)
			processes += more
		}
	}
	stdout, stderr, code := Run(t, binary, append([]string{
		"testnet", "init", "--dir", dir, "--json", "--nodes", fmt.Sprint(members), "--base-port", fmt.Sprint(testenv.FreePorts(t, 10*processes)),
	}, flags...)...)
	require.Zero(t, code, stderr)
	n := &Network{binary: binary}
	require.NoError(t, json.Unmarshal([]byte(stdout), n))
	return n
}

// Addresses returns host:port of each node's port with an offset.
func (n *Network) Addresses(offset int) (all []string) {
	for _, node := range n.Nodes {
		first := netip.MustParseAddrPort(strings.TrimPrefix(node.HTTP, "http://"))
		all = append(all, fmt.Sprintf("%v:%d", first.Addr(), int(first.Port())+offset))
	}
	return all
}

// Keys returns the keys of the funded accounts.
func (n *Network) Keys(t testing.TB) (keys []*ecdsa.PrivateKey) {
	text, err := os.ReadFile(n.Accounts)
	require.NoError(t, err)
	var accounts []struct{ PrivateKey hexutil.Bytes }
	require.NoError(t, json.Unmarshal(text, &accounts))
	for _, a := range accounts {
		keys = append(keys, crypto.ToECDSAUnsafe(a.PrivateKey))
	}
	return keys
}

// A Server is a log server of a Network.
type Server struct {
	Name, Home, Card string
	Metrics          string     // the URL of /metrics
	*Process         `json:"-"` // the newest; nil before the first start
}

// Start runs `ledgerd logserver start` on a host (nil: this machine), and returns after the ready line.
// command is the binary, after a wrapper if there is one. If the process ends before, the error is an
// *Ended.
func (s *Server) Start(t testing.TB, host Host, command ...string) error {
	t.Helper()
	n, err := Spawn(t, host, exec.Command(command[0], slices.Concat(command[1:], []string{"logserver", "start", "--home", s.Home})...), testenv.Timeout)
	if err == nil {
		s.Process = n.Process
	}
	return err
}

// Start starts the log servers, and then all nodes at the same time, because a node is ready only
// after a quorum has started. A wrapper, such as env or prlimit with its arguments, runs each process.
func (n *Network) Start(t testing.TB, wrapper ...string) []*Node {
	t.Helper()
	for _, s := range n.Servers {
		require.NoError(t, s.Start(t, nil, slices.Concat(wrapper, []string{n.binary})...))
	}
	nodes := make([]*Node, len(n.Nodes))
	var starting errgroup.Group
	for i, node := range n.Nodes {
		args := slices.Concat(wrapper, []string{n.binary, "start", "--home", node.Home})
		starting.Go(func() (err error) {
			nodes[i], err = TryStart(t, exec.Command(args[0], args[1:]...))
			return err
		})
	}
	require.NoError(t, starting.Wait())
	return nodes
}
