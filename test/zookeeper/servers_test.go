package zookeeper

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/process"
	"ledgerd/test/internal/zookeeper"
)

// targets are the servers under test:
//
//	dev          ledgerd dev
//	raft, comet  three members with Raft, or four with CometBFT
//	zookeeper    an ensemble of Debian's ZooKeeper: a judge that refuses it is wrong
var targets = strings.Fields(cmp.Or(os.Getenv("LEDGERD_ZOOKEEPER_TARGETS"), "dev"))

// A server can be killed and started again.
type server struct {
	address string       // for clients of ZooKeeper
	start   func() error // returns after the server serves
	kill    func()
}

// kazooSettings are the settings that kazoo's suite gives its own servers.
var kazooSettings = []string{"reconfigEnabled=true", "4lw.commands.whitelist=*", "initLimit=4", "syncLimit=2"}

// start starts a target.
func start(t testing.TB, target string) []*server {
	t.Helper()
	var servers []*server
	switch target {
	case "zookeeper":
		for _, m := range zookeeper.Start(t, 3, kazooSettings...) {
			servers = append(servers, &server{m.Address, func() error {
				m.Start()
				return zookeeper.Await(m.Address)
			}, m.Kill})
		}
		return servers
	case "dev":
		address, dir := fmt.Sprintf("127.0.0.1:%d", process.FreePorts(t, 1)), t.TempDir()
		servers = append(servers, newNode(t, address, "dev", "--datadir", dir, "--http", "127.0.0.1:0", "--zookeeper", address))
	default:
		servers = newNetwork(t, target)
	}
	errs := make([]error, len(servers))
	var starting sync.WaitGroup
	for i, s := range servers {
		starting.Go(func() { errs[i] = s.start() })
	}
	starting.Wait()
	for _, err := range errs {
		require.NoError(t, err)
	}
	return servers
}

// newNode returns a ledgerd that has not started yet.
func newNode(t testing.TB, address string, args ...string) *server {
	var running *process.Node
	return &server{
		address: address,
		start: func() (err error) {
			cmd := exec.Command(process.Binary(t), args...)
			cmd.Env = append(os.Environ(), "LEDGERD_ZOOKEEPER_SUPER_DIGEST="+zookeeper.SuperDigest)
			running, err = process.TryStart(t, cmd)
			return err
		},
		kill: func() { running.Kill() },
	}
}

// newNetwork returns the fewest members with which an engine survives the loss of one. They have not
// started yet.
func newNetwork(t testing.TB, engine string) (members []*server) {
	t.Helper()
	size := 3
	if engine == "comet" {
		size = 4
	}
	dir, base := filepath.Join(t.TempDir(), "net"), process.FreePorts(t, 10*size)
	_, stderr, code := process.Run(t, process.Binary(t), "testnet", "init", "--dir", dir, "--nodes", strconv.Itoa(size), "--engine", engine,
		"--apps", "zookeeper", "--base-port", strconv.Itoa(base))
	require.Equal(t, 0, code, stderr)
	for i := range size {
		address := fmt.Sprintf("127.0.0.1:%d", base+10*i+process.PortZooKeeper)
		members = append(members, newNode(t, address, "start", "--home", filepath.Join(dir, fmt.Sprint("node", i))))
	}
	return members
}

// connectString returns the addresses as ZooKeeper's clients take them.
func connectString(servers []*server) string {
	var addresses []string
	for _, s := range servers {
		addresses = append(addresses, s.address)
	}
	return strings.Join(addresses, ",")
}
