package notary

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/logapi"
	"ledgerd/test/hosts"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A tour has clients that add statements and verify their receipts all the time, and an auditor.
type tour struct {
	*network
	statements       sync.Map // the acknowledged hashes, by the index of their leaves
	receipts, audits atomic.Int64

	auditing   sync.Mutex // keeps the auditor out while its policy is out of date
	policyFile string
}

// TestTour moves a network through all engines, and kills a member under each. Then a node joins by a snapshot, and
// replaces a member.
func TestTour(t *testing.T) {
	testenv.Shard(t, "notary")
	o := &tour{network: newNetwork(t, 3, "--observers", "1")}
	steady, late := o.Nodes[0], o.Nodes[3]
	var moves [][]string
	for _, h := range []*hosts.Host{hosts.ZooKeeper(t, 1), hosts.Postgres(t, hosts.NoStandby), hosts.Bucket(t)} {
		moves = append(moves, h.Flags())
		for _, node := range o.Nodes {
			h.Admit(t, node.Home)
		}
	}
	moves = append(moves, []string{"--engine", "paxos"}, []string{"--engine", "comet"}, []string{"--engine", "raft"})
	o.Env = []string{"LEDGERD_SNAPSHOT_EVERY=50"}
	o.Start(o.Except(late)...)
	for range 17 { // more than the 65,536 leaves of a file
		o.note(o.add(steady, 4096))
	}
	oldest, _ := o.receipt(steady, query{"leaf": logapi.Quantity(1000)})
	firstPolicy, filled := o.policy(steady), steady.Last()
	o.policyFile = o.file(firstPolicy)

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	for _, step := range []func(context.Context) error{o.notariseSome, o.notariseSome, func(context.Context) error { return o.auditOnce(steady) }} {
		load.Go(func() {
			for wait.Sleep(ctx, 200*time.Millisecond) == nil {
				if err := step(ctx); err != nil && ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for i, flags := range moves {
		steady.Reconfigure(flags...)
		o.awaitWork()
		o.receipt(steady, query{"transaction": o.pay(steady).TxHash})
		victim := o.Nodes[1+i%2]
		o.Kill(victim)
		if flags[1] != "comet" { // which needs all of three members
			o.awaitWork()
		}
		o.Start(victim)
	}

	require.NoError(t, os.RemoveAll(filepath.Join(late.Home, "data")))
	late.Start("LEDGERD_NODE_JOIN=snapshot")
	late.AwaitMessage(t, "joined by a snapshot")
	require.Greater(t, consensus.LSN(late.Status().Trimmed), filled, "the snapshot has the closed file")
	o.awaitWork()
	o.changeMembers(steady, "--add", late.Name)
	o.changeMembers(steady, "--remove", o.Nodes[1].Name)
	o.Kill(o.Nodes[1], o.Nodes[2]) // now each checkpoint needs the new member
	for o.awaitWork(); o.receipts.Load() < testenv.Full[int64](10_000, 100_000); {
		o.awaitWork()
	}
	stop()
	load.Wait()
	t.Logf("%d receipts and %d audits", o.receipts.Load(), o.audits.Load())

	o.notarise(late)
	leaves := o.leaves(late)
	for index, hash := range o.statements.Range {
		require.Equal(t, hash, leaves[index.(logapi.Quantity)].Hash, "leaf %v", index)
	}
	old, _ := o.verify(oldest, firstPolicy)
	_, renewed := o.receipt(late, query{"leaf": logapi.Quantity(old.Index)})
	require.Equal(t, old.Leaf, renewed.Leaf)
	require.ElementsMatch(t, []string{steady.Name, late.Name}, renewed.Signed.Members)
	require.NoError(t, o.auditOnce(late))
	o.Verify(steady)
}

func (o *tour) note(hashes []consensus.Digest, added position) {
	for i, hash := range hashes {
		o.statements.Store(added.Leaf+logapi.Quantity(i), hash)
	}
}

// awaitWork waits for further receipts, and for an audit.
func (o *tour) awaitWork() {
	o.t.Helper()
	receipts, audits := o.receipts.Load()+600, o.audits.Load()+1
	testenv.Eventually(o.t, "the clients get receipts, and the auditor works", func() bool {
		require.False(o.t, o.t.Failed())
		return o.receipts.Load() >= receipts && o.audits.Load() >= audits
	})
}

func (o *tour) changeMembers(at *process.Replica, flags ...string) {
	o.auditing.Lock()
	defer o.auditing.Unlock()
	at.Reconfigure(flags...)
	o.notarise(at)
	o.policyFile = o.file(o.policy(at))
}

func (o *tour) auditOnce(at *process.Replica) error {
	o.auditing.Lock()
	defer o.auditing.Unlock()
	if said, err := o.Command(o.audit(at, o.policyFile)...).CombinedOutput(); err != nil {
		return fmt.Errorf("audit: %w: %s", err, said)
	}
	o.audits.Add(1)
	return nil
}

// notariseSome adds statements at a random node, and verifies their receipts. The node may be down, so only a
// false receipt is an error.
func (o *tour) notariseSome(ctx context.Context) error {
	at, hashes := o.Nodes[rand.IntN(len(o.Nodes))], randomHashes(200)
	added, err := call[position](ctx, at, "notary_add", hashes)
	if err != nil {
		return nil //nolint:nilerr // see above
	}
	o.note(hashes, added)
	policy, failure := call[string](ctx, at, "notary_getPolicy")
	texts := make([]string, len(hashes))
	for i := 0; i < len(texts) && failure == nil; i++ {
		texts[i], failure = call[string](ctx, at, "notary_getReceipt", query{"leaf": added.Leaf + logapi.Quantity(i)})
	}
	if hasCode(failure, codeNotFound) {
		return fmt.Errorf("%s lacks a leaf that it has acknowledged: %w", at.Name, failure)
	} else if after, _ := call[string](ctx, at, "notary_getPolicy"); failure != nil || after != policy { // the members have changed
		return nil
	}
	v, err := newVerifiers(policy)
	for i := 0; i < len(texts) && err == nil; i++ {
		var proven receipt.Proven
		if proven, err = v.verify(texts[i]); err != nil || proven.Leaf.Hash != hashes[i] {
			return errors.Join(err, fmt.Errorf("%s has this receipt for %v:\n%s\n%s", at.Name, hashes[i], texts[i], policy))
		}
		o.receipts.Add(1)
	}
	return err
}

// TestStandIn kills the member on duty, twice.
func TestStandIn(t *testing.T) {
	testenv.Shard(t, "notary")
	n := newNetwork(t, 3)
	n.Start()
	log := n.Nodes[0].Log()
	defer log.Close()
	segments, err := log.CheckedSegments(t.Context())
	require.NoError(t, err)
	for range 2 {
		// The member on duty appends the marks too.
		_, mark := n.receipt(n.Nodes[0], query{"block": blockOf(n.pay(n.Nodes[0]))})
		onDuty := n.Nodes[slices.IndexFunc(segments[0].Spec.Members, func(m consensus.Member) bool { return m.ID == mark.Leaf.Author })]
		other := n.Except(onDuty)[1]
		n.Kill(onDuty)
		begun := time.Now()
		_, added := n.add(other, 1)
		_, err := call[string](t.Context(), other, "notary_getReceipt", query{"leaf": added.Leaf})
		took := time.Since(begun)
		t.Logf("without %s, a receipt took %v", onDuty.Name, took)
		require.NoError(t, err)
		require.Less(t, took, 5*time.Second)
		n.Start(onDuty)
		n.Agree()
	}
}

// TestTooFewMembers: on a host, one member can write, but it cannot sign alone.
func TestTooFewMembers(t *testing.T) {
	testenv.Shard(t, "notary")
	h := hosts.Postgres(t, hosts.NoStandby)
	n := newNetwork(t, 3, h.Flags()...)
	for _, node := range n.Nodes {
		h.Admit(t, node.Home)
	}
	n.Start()
	alone := n.Nodes[2]
	_, before := n.notarise(alone)
	n.Kill(n.Except(alone)...)
	_, added := n.add(alone, 1)
	const missing = "these do not sign: node0, node1"
	testenv.Eventually(t, "the status names the members", func() bool {
		said, _, _ := n.Run("log", "status", "--rpc", alone.HTTP)
		return strings.Contains(said, missing)
	})
	_, err := call[string](t.Context(), alone, "notary_getReceipt", query{"leaf": added.Leaf})
	require.True(t, hasCode(err, codePending), err)
	require.ErrorContains(t, err, missing)
	n.receipt(alone, query{"hash": before.Leaf.Hash})

	n.Start(n.Nodes[1])
	n.receipt(alone, query{"leaf": added.Leaf})
	testenv.Eventually(t, "the notice ends", func() bool { return !strings.Contains(n.Must("log", "status", "--rpc", alone.HTTP), "receipts") })
}
