package process

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// TestCluster takes a cluster on hosts through each kind of fault. The replicas agree afterwards.
func TestCluster(t *testing.T) {
	testenv.Shard(t, "raft")
	c := NewClusterOnHosts(t, 3, "--engine", "raft", "--apps", "counter,kv")
	c.Start()
	c.Agree()
	add := func(at *Replica) {
		client := http.Client{Transport: &http.Transport{DialContext: at.Host.DialContext, DisableKeepAlives: true}}
		testenv.Eventually(t, "an add succeeds", func() bool {
			answer, err := client.Post("http://"+at.Address(testnet.PortApps)+"/counters/c", "application/json", nil)
			return err == nil && answer.Body.Close() == nil && answer.StatusCode == http.StatusOK
		})
	}
	heal := func(...*Replica) { c.Heal() }
	for _, fault := range [][2]func(...*Replica){{c.Kill, c.Start}, {c.Stop, c.Start}, {c.Pause, c.Resume}, {c.Cut, heal}} {
		victim := c.Leader()
		fault[0](victim)
		heir := c.Leader(c.Except(victim)...)
		add(heir)
		last := heir.Last()
		fault[1](victim)
		c.Agree()
		require.GreaterOrEqual(t, victim.Last(), last)
	}
	require.EqualValues(t, 2, c.Reconfigure("--engine", "paxos").Epoch)
	require.Equal(t, "paxos", c.Agree().Engine)
	require.Positive(t, c.Nodes[1].Metric("go_goroutines"))
	c.Stop()
}
