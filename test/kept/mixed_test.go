package kept

import (
	"fmt"
	"math/big"
	"net/http"
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/test/process"
	"ledgerd/test/testenv"
	"ledgerd/testnet"
)

// A mixedNetwork has members of two releases. Its nodes with an even index begin with the old one.
type mixedNetwork struct {
	*process.Cluster
	t        *testing.T
	old, new string // the binaries
	commits  int64  // acknowledged so far
}

// TestMixedNetwork: a network that release 1.0.0 has made goes on while half of its nodes run this
// program, as in a rolling upgrade. A quorum is three of the four members, so every entry needs both
// releases. Under each engine, both releases lead, take writes and catch up from the other one.
func TestMixedNetwork(t *testing.T) {
	testenv.Shard(t, "upgrade")
	n := &mixedNetwork{t: t, old: process.Release(t, process.FirstRelease), new: process.Binary(t)}
	n.Cluster = process.Init(t, n.old, t.TempDir(), 4, "--engine", "raft", "--observers", "2", "--apps", "atomic,counter,kv,topics,zookeeper")
	for _, r := range n.Nodes {
		r.Binary = []string{n.old, n.new}[r.Index%2]
	}
	n.Start()
	n.Reconfigure("--app-param", "atomic.ledger=true")

	for i, engine := range []string{"raft", "paxos", "comet", "raft"} {
		if i > 0 { // the releases take turns as the command and as the node that conducts the switch
			n.Binary = n.Nodes[i].Binary
			n.Nodes[i].Reconfigure("--engine", engine)
		}
		require.Equal(t, engine, n.Agree().Engine)
		for _, r := range n.Nodes[:4] { // observers only read
			n.commit(r)
		}
		n.useApplications(n.Nodes[i], fmt.Sprint("round", i))
		n.changeLeaders()
		n.Agree()
	}

	// Each node continues on the files of the other release: an upgrade, or the way back.
	for _, r := range n.Nodes {
		process.Must(t, n.new, "may-stop", "--home", r.Home, "--wait", testenv.Timeout.String())
		n.Stop(r)
		r.Binary = []string{n.new, n.old}[r.Index%2]
		n.Start(r)
		n.commit(n.Nodes[r.Index%4])
	}
	n.Agree()
	for _, r := range n.Nodes {
		require.Equal(t, n.commits, must(r.Client.BalanceAt(t.Context(), mixedPayee, nil)).Int64(), r.Name)
		require.NotContains(t, r.Stderr(), "another history", r.Name)
	}
	n.Binary = n.old // it replays the entries of both releases, and compares the states of both
	n.Verify(n.Nodes[:2]...)
	n.Binary = n.new
	n.Verify(n.Nodes[2:4]...)
}

// TestSkipAmongOldMembers: release 1.0.0 would agree to a skip although its application has acknowledged the entry.
func TestSkipAmongOldMembers(t *testing.T) {
	testenv.Shard(t, "upgrade")
	n := &mixedNetwork{old: process.Release(t, process.FirstRelease), new: process.Binary(t)}
	n.Cluster = process.Init(t, n.old, t.TempDir(), 3, "--engine", "raft", "--apps", "counter")
	n.Nodes[0].Binary, n.Nodes[1].Binary, n.Nodes[2].Binary = n.new, n.new, n.old
	n.Start()
	c := clients{T: t, ctx: testenv.Context(t), node: node{n.Nodes[0].Node, map[string]string{"apps": n.Nodes[0].Address(testnet.PortApps)}}}
	c.request(http.MethodPost, "/counters/kept", "")
	_, stderr, code := n.Run(n.Nodes[0].Reconfiguration("--app-param", fmt.Sprint("counter.skip=", n.Nodes[0].Last()))...)
	require.NotZero(t, code)
	require.Contains(t, stderr, "node2 runs version 1.0")
}

// changeLeaders kills and restarts leaders, until a leader of each release has ordered a commit.
func (n *mixedNetwork) changeLeaders() {
	members, led := n.Nodes[:4], map[string]bool{}
	for range 30 {
		leader := n.Leader(members...)
		n.commit(leader)
		led[leader.Binary] = true
		others := slices.DeleteFunc(slices.Clone(members), func(r *process.Replica) bool { return r == leader })
		n.Kill(leader)
		n.commit(n.Leader(others...))
		if n.Start(leader); len(led) == 2 {
			return
		}
	}
	n.t.Fatal("only one release has led")
}

var mixedPayee = common.Address{0xb2}

// commit changes the chain, a key, a topic and a counter in one atomic commit at a node.
func (n *mixedNetwork) commit(at *process.Replica) {
	type object = map[string]any
	transfer := &types.DynamicFeeTx{Nonce: uint64(n.commits), Gas: 21_000, To: &mixedPayee, Value: big.NewInt(1)}
	signed := must(types.MustSignNewTx(n.Keys(n.t)[0], types.LatestSignerForChainID(chainID), transfer).MarshalBinary())
	value := fmt.Sprint("commit", n.commits)
	require.NoError(n.t, at.Client.Client().CallContext(testenv.Context(n.t), nil, "log_commit", object{
		"ledger":  hexutil.Bytes(signed),
		"kv":      object{"success": []object{{"requestPut": object{"key": []byte(value), "value": []byte(value)}}}},
		"topics":  []object{{"topic": "commits", "value": value}},
		"counter": object{"name": "commits", "add": 1, "if": n.commits},
	}), "at %s", at.Name)
	n.commits++
}

// useApplications sends the commands of the kept logs through the applications' own protocols.
func (n *mixedNetwork) useApplications(at *process.Replica, name string) {
	c := connect(n.t, node{at.Node, map[string]string{
		"apps": at.Address(testnet.PortApps), "kv": at.Address(process.PortKV),
		"topics": at.Address(process.PortKafka), "zookeeper": at.Address(process.PortZooKeeper),
	}})
	defer c.close()
	c.useTopics(name)
	c.useTree("/" + name)
	c.useKeys("/" + name)
	require.JSONEq(n.t, fmt.Sprintf(`{"value": %d}`, n.commits), c.request(http.MethodGet, "/counters/commits", ""))
}
