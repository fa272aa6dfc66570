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
	testenv.Shard(t, "etcd-users")
	c := newCluster(t, "raft4.toml")
	c.start(c.Nodes...)
	pair := etcd.StartPair(t, c.Addresses(process.PortKV)...)
	for _, engine := range []string{"comet", "paxos", "raft"} {
		pair.Write(pair.Primary(""), 10)
		var switching sync.WaitGroup
		switching.Go(func() { c.reconfigure(c.Nodes[1], "--engine", engine) })
		killed, moment := pair.Kill(), time.Now()
		second := pair.Primary(killed)
		t.Logf("%s took over %v after %s was killed, while the log moved to %s", second, time.Since(moment).Round(time.Millisecond), killed, engine)
		switching.Wait()
		pair.Check(second)
		pair.Write(second, 10)
		pair.Restart(killed)
	}
	pair.Check(pair.Primary(""))
	c.Stop()
}
