package testnet

import (
	"sync"
	"testing"
	"time"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestPatroni kills the primary of two PostgreSQL servers while the log moves to CometBFT. The
// other server takes over with every acknowledged row, and the first one follows it.
func TestPatroni(t *testing.T) {
	testenv.Shard(t, "etcd")
	c := newCluster(t, "raft4.toml")
	c.start(c.nodes...)
	var endpoints []string
	for _, n := range c.nodes {
		endpoints = append(endpoints, address(c.manifest.Port(n.index, process.PortKV)))
	}
	pair := etcd.StartPair(t, endpoints...)
	for _, engine := range []string{"comet", "paxos", "raft"} {
		pair.Write(pair.Primary(""), 10)
		var switching sync.WaitGroup
		switching.Go(func() { c.reconfigure(c.nodes[1], "--engine", engine) })
		killed, moment := pair.Kill(), time.Now()
		second := pair.Primary(killed)
		t.Logf("%s took over %v after %s was killed, while the log moved to %s", second, time.Since(moment).Round(time.Millisecond), killed, engine)
		switching.Wait()
		pair.Check(second)
		pair.Write(second, 10)
		pair.Restart(killed)
	}
	pair.Check(pair.Primary(""))
	c.stop(c.nodes...)
}
