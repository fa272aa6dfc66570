package children

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestCommit: one commit changes keys and the chains of both networks, and each refusal changes neither.
func TestCommit(t *testing.T) {
	testenv.GateAndShard(t, "children")
	p := startParent(t, 1)
	c := newChild(t, p, 1, "kv").start()
	node, own, key := c.Nodes[0], c.Keys(t)[0], p.Keys(t)[0]
	both := func(name string, private, shared any) object {
		return object{"kv": put(name, ""), "ledger": private, "parent": object{
			"ledger": shared, "kv": put(name, ""), "topics": []object{{"topic": "orders", "value": name}}, "notary": []consensus.Digest{{1}},
		}}
	}
	done, err := commit(t.Context(), node, both("first", sign(own, 0, &payee, nil), sign(key, 0, &payee, nil)))
	require.NoError(t, err)
	var shared logapi.Committed
	require.NoError(t, json.Unmarshal(done.Results["parent"], &shared))
	require.Contains(t, string(shared.Results["ledger"]), "transactionHash")

	for _, refused := range []struct {
		parts      object
		app, class string
	}{
		{both("repeated", sign(own, 1, &payee, nil), sign(key, 0, &payee, nil)), "parent", "repeated"},
		{both("gap", sign(own, 1, &payee, nil), sign(key, 5, &payee, nil)), "parent", "nonceTooHigh"},
		{both("reverts there", sign(own, 1, &payee, nil), sign(key, 1, nil, nil)), "parent", "reverted"},
		{both("reverts here", sign(own, 1, nil, nil), sign(key, 2, &payee, nil)), "ledger", "reverted"},
		{object{"kv": put("a", ""), "parent": object{"counter": object{"name": "a"}}}, "parent", "invalid"},
		{object{"kv": put("a", ""), "parent": object{"children": object{"id": 1}}}, "parent", "invalid"},
	} {
		_, err := commit(t.Context(), node, refused.parts)
		r, _ := logapi.RefusalOf(err)
		require.Equal(t, []string{refused.app, refused.class}, []string{r.App, r.Class}, "%v", err)
	}
	c.lines[0].repeat.Store(true) // the parent refuses the repetition
	_, err = commit(t.Context(), node, both("second", sign(own, 2, &payee, nil), sign(key, 2, &payee, nil)))
	require.NoError(t, err)
	for _, network := range []*process.Cluster{p, c.Cluster} {
		require.Equal(t, []string{"first", "second"}, keys(t, network.Nodes[0]))
		require.EqualValues(t, 2, balance(t, network, payee))
	}
	compared := c.compare()
	require.Equal(t, []int{2, 0, 0}, []int{compared.Matched, len(compared.OnlyInChild), len(compared.OnlyInParent)})

	require.Contains(t, p.Refused("parent", "status", "--rpc", p.Nodes[0].HTTP), "has no parent; run `ledgerd parent connect`")
	p.Reconfigure("--app-param", "atomic.enabled=false")
	_, err = commit(t.Context(), node, pair("off"))
	require.ErrorContains(t, err, "atomic commits are off")
	p.Reconfigure("--apps", "-children")
	p.Reconfigure("--apps", "+children")
	compared = c.compare()
	require.Equal(t, []int{2, 0}, []int{compared.TooOld, len(compared.OnlyInChild)}, "the parent has lost only its notes")

	p.Stop()
	testenv.Eventually(t, "the child notices", func() bool { return node.Metric("ledgerd_parent_up") == 0 })
	_, err = commit(t.Context(), node, pair("alone"))
	require.ErrorContains(t, err, "the parent network is not available")
	c.Verify()
}

// begin starts a commit whose outcome the test does not await.
func (c *child) begin(at *process.Replica, parts object) {
	ctx, cancel := context.WithCancel(c.t.Context())
	ended := make(chan struct{})
	go func() { defer close(ended); _, _ = commit(ctx, at, parts) }()
	c.t.Cleanup(func() { cancel(); <-ended })
	testenv.Eventually(c.t, "the line is cut", c.lines[at.Index].cut.Load)
}

// TestSenderDies: the other parties learn the outcome from their own nodes, although one of four may lie.
func TestSenderDies(t *testing.T) {
	testenv.Shard(t, "children")
	p := startParent(t, 4, "--engine", "comet")
	c := newChild(t, p, 4, "kv", "--engine", "comet").start()
	want := []string{}
	for i, arrives := range []bool{false, true} {
		sender, name := c.Nodes[i], fmt.Sprint("key", i)
		c.lines[i].loseCommit.Store(!arrives)
		c.lines[i].loseAnswer.Store(arrives)
		c.begin(sender, pair(name))
		if c.Kill(sender); arrives {
			want = append(want, name)
		}
		for _, node := range append(c.Except(sender), p.Nodes[0]) {
			require.Equal(t, want, keys(t, node))
		}
		c.Start(sender) // its line stays cut, so it follows the votes in the log
		require.Equal(t, want, keys(t, sender))
		c.lines[i].cut.Store(false)
	}
	c.Verify()
}

// TestStranger: another member of the parent knows an id before its sender has used it.
func TestStranger(t *testing.T) {
	testenv.Shard(t, "children")
	p := startParent(t, 3)
	c := newChild(t, p, 1, "kv").start()
	c.Reconfigure("--app-param", "parent.deadline=1m")
	c.lines[0].loseCommit.Store(true)
	c.begin(c.Nodes[0], pair("key"))
	parts := lastCommit(t, c.lines[0])
	var part outcome.Part
	require.NoError(t, json.Unmarshal(parts["children"], &part))

	stranger := p.Nodes[1]
	_, err := call[any](t.Context(), stranger, "log_commit", parts)
	require.ErrorContains(t, err, "may send this commit")
	state, err := call[outcome.State](t.Context(), stranger, "children_getOutcome", part.ID, true)
	require.NoError(t, err)
	require.Equal(t, outcome.Open, state)
	part.ID.Sender = outcome.SenderOf(stranger.Name, "")
	_, err = commit(t.Context(), stranger, object{"children": part, "kv": put("forged", "")})
	require.NoError(t, err)

	c.lines[0].cut.Store(false)
	require.Empty(t, keys(t, c.Nodes[0]))
	compared := c.compare()
	require.Equal(t, []int{0, 0, 1}, []int{compared.Matched, len(compared.OnlyInParent), len(compared.Strangers)})
}

// TestLongWait: while the parent does not answer, a child serves what the open commit does not need, and stops cleanly.
func TestLongWait(t *testing.T) {
	testenv.Shard(t, "children")
	p := startParent(t, 1)
	c := newChild(t, p, 1, "kv,postgres,counter,topics").start()
	node, conn := c.Nodes[0], connect(t, c.Cluster, "postgres")
	postgres.Exec(t, conn, "CREATE TABLE rows (n int)")
	c.lines[0].loseAnswer.Store(true)
	c.begin(node, object{"kv": put("key", ""), "ledger": sign(c.Keys(t)[0], 0, &payee, nil), "parent": object{"kv": put("key", "")}})
	testenv.Eventually(t, "the ledger waits", func() bool { return strings.Contains(c.Must("log", "status", "--rpc", node.HTTP), "ledger waits") })

	wei, err := call[string](t.Context(), node, "eth_getBalance", payee, "latest")
	require.NoError(t, err)
	require.Equal(t, "0x0", wei)
	require.EqualValues(t, 1, node.Metric("ledgerd_parent_open_commits"))
	postgres.Exec(t, conn, "INSERT INTO rows VALUES (1)")
	_, err = commit(t.Context(), node, object{"counter": object{"name": "a"}, "topics": []object{{"topic": "a", "value": "b"}}})
	require.NoError(t, err)
	c.Reconfigure("--engine", "paxos")
	c.Stop()

	c.Start()
	c.lines[0].cut.Store(false)
	require.Equal(t, []string{"key"}, keys(t, node))
	require.EqualValues(t, 1, balance(t, c.Cluster, payee))
	c.Verify()
}

// TestObserverIsTheLastResort: a child returns to the member, because only a member can end an open commit.
func TestObserverIsTheLastResort(t *testing.T) {
	testenv.Shard(t, "children")
	p := startParent(t, 1, "--observers", "1")
	c := newChild(t, p, 1, "kv")
	node, observer := c.Nodes[0], p.Nodes[1].HTTP
	node.Env[0] += "," + observer
	c.start().lines[0].loseCommit.Store(true)
	testenv.Eventually(t, "the child uses the member", func() bool { return c.status(node).Sender != "" })
	c.begin(node, pair("key"))
	testenv.Eventually(t, "the child uses the observer", func() bool { return c.status(node).URL == observer })
	require.Contains(t, c.Refused(node.Reconfiguration("--apps", "-parent")...), "still lacks the votes")
	c.lines[0].cut.Store(false)
	require.Empty(t, keys(t, node))
}
