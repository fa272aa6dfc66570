package zookeeper

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// targets are the servers under test:
//
//	dev          ledgerd dev
//	raft, paxos  three members with this engine
//	comet        four members with CometBFT
//	zookeeper    an ensemble of Debian's ZooKeeper: a judge that refuses it is wrong
var targets = testenv.Targets("zookeeper", "dev", "raft", "paxos", "comet")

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
				zookeeper.Await(t, m.Address)
				return nil
			}, func() { m.Kill() }})
		}
		return servers
	case "dev":
		address, dir := testenv.FreeAddress(t), t.TempDir()
		servers = append(servers, newNode(t, address, "dev", "--datadir", dir, "--http", "127.0.0.1:0", "--zookeeper", address))
	default:
		size := map[string]int{"raft": 3, "paxos": 3, "comet": 4}[target] // the fewest that tolerate the loss of one
		network := process.Init(t, process.Binary(t), t.TempDir(), size, "--engine", target, "--apps", "zookeeper")
		for i, address := range network.Addresses(process.PortZooKeeper) {
			servers = append(servers, newNode(t, address, "start", "--home", network.Nodes[i].Home))
		}
	}
	var starting errgroup.Group
	for _, s := range servers {
		starting.Go(s.start)
	}
	require.NoError(t, starting.Wait())
	return servers
}

// newNode returns a ledgerd that has not started yet.
func newNode(t testing.TB, address string, args ...string) *server {
	var running *process.Node
	return &server{
		address: address,
		start: func() (err error) {
			cmd := exec.Command(process.Binary(t), args...)
			running, err = process.TryStart(t, cmd)
			return err
		},
		kill: func() { running.Kill() },
	}
}

// connectString returns the addresses as ZooKeeper's clients take them.
func connectString(servers []*server) string {
	var addresses []string
	for _, s := range servers {
		addresses = append(addresses, s.address)
	}
	return strings.Join(addresses, ",")
}
