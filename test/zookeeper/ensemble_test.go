package zookeeper

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestEnsemble: under each engine, one steady leader counts its followers, as Solr checks it. /zookeeper/config has
// all members, also a dead one, and its watch fires when a member is removed.
func TestEnsemble(t *testing.T) {
	testenv.Shard(t, "zookeeper-suites")
	for _, engine := range []string{"raft", "paxos", "comet"} {
		t.Run(engine, func(t *testing.T) {
			n := process.NewCluster(t, 5, "--engine", engine, "--apps", "zookeeper", "--chain=false")
			n.Start()
			addresses := n.Addresses(process.PortZooKeeper)
			leaderOf := func(addresses []string) (leader int) {
				testenv.Eventually(t, "one leader with all its followers", func() bool {
					answers := monitor(t, addresses)
					leader = slices.IndexFunc(answers, func(a string) bool { return strings.Contains(a, "zk_server_state\tleader") })
					return leader >= 0 && strings.Count(strings.Join(answers, ""), "zk_server_state\tfollower") == len(addresses)-1 &&
						strings.Contains(answers[leader], fmt.Sprintf("zk_synced_followers\t%d\n", len(addresses)-1))
				})
				return leader
			}
			leader := leaderOf(addresses)
			at := n.Except(n.Nodes[leader])[0]
			connect := func() *zookeeper.Conn {
				c, err := zookeeper.Connect(addresses[at.Index], zookeeper.Session{Timeout: 40 * time.Second})
				require.NoError(t, err)
				t.Cleanup(c.Drop)
				return c
			}
			for range 4 {
				connect() // under CometBFT, each block has another proposer
				require.Equal(t, leader, leaderOf(addresses))
			}
			rest := slices.Delete(slices.Clone(addresses), leader, leader+1)
			n.Kill(n.Nodes[leader])
			leaderOf(rest)

			zookeeper.Await(t, addresses[at.Index])
			c := connect()
			servers := func() (all []string) {
				r, err := c.Call(zookeeper.OpGetData, zookeeper.Request(nil).Text("/zookeeper/config").Bool(true))
				require.NoError(t, err)
				for _, line := range regexp.MustCompile(`(?m)^server\.\d+=[\d.]+:\d+:\d+:participant;(.*)$`).FindAllStringSubmatch(r.Text(), -1) {
					all = append(all, line[1])
				}
				return all
			}
			require.Equal(t, addresses, servers())
			at.Reconfigure("--remove", n.Nodes[leader].Name)
			testenv.Eventually(t, "the event", func() bool {
				a, err := c.Do(zookeeper.OpPing, nil)
				require.NoError(t, err)
				return len(a.Events) == 1
			})
			require.Equal(t, rest, servers())
		})
	}
}

// monitor returns each server's answer to mntr.
func monitor(t *testing.T, addresses []string) (answers []string) {
	for _, address := range addresses {
		conn, err := net.Dial("tcp", address)
		require.NoError(t, err)
		fmt.Fprint(conn, "mntr")
		text, _ := io.ReadAll(conn) // the caller asks again after an incomplete answer
		conn.Close()
		answers = append(answers, string(text))
	}
	return answers
}
