package zookeeper

import (
	"strings"
	"testing"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// targets are the servers under test:
//
//	dev          ledgerd dev
//	raft, paxos  three members with this engine
//	comet        four members with CometBFT
//	zookeeper    an ensemble of ZooKeeper: a judge that refuses it is wrong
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
		for _, m := range zookeeper.StartFrom(t, zookeeper.Newest(t), 3, kazooSettings...) {
			servers = append(servers, &server{m.Address, func() error {
				m.Start()
				zookeeper.Await(t, m.Address)
				return nil
			}, func() { m.Kill() }})
		}
		return servers
	case "dev":
		address := testenv.FreeAddress(t)
		return startNodes(process.NewDev(t, "--zookeeper", address), address)
	}
	size := map[string]int{"raft": 3, "paxos": 3, "comet": 4}[target] // the fewest that tolerate the loss of one
	c := process.NewCluster(t, size, "--engine", target, "--apps", "zookeeper")
	return startNodes(c, c.Addresses(process.PortZooKeeper)...)
}

// startNodes starts a cluster whose nodes serve clients of ZooKeeper at some addresses.
func startNodes(c *process.Cluster, addresses ...string) (servers []*server) {
	c.Start()
	for i, r := range c.Nodes {
		servers = append(servers, &server{addresses[i], func() error { return r.TryStart() }, func() { r.Kill() }})
	}
	return servers
}

// connectString returns the addresses as ZooKeeper's clients take them.
func connectString(servers []*server) string {
	var addresses []string
	for _, s := range servers {
		addresses = append(addresses, s.address)
	}
	return strings.Join(addresses, ",")
}
