package children

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/logapi"
	"ledgerd/test/testenv"
)

// TestParentNeverWaits: the parent makes blocks while a dead child has an open commit with a payment of the same account,
// and while a hostile child fills its limit and holds questions for outcomes open. Another organisation's child still commits.
func TestParentNeverWaits(t *testing.T) {
	testenv.Shard(t, "children")
	const limit, payments = 256, 40
	p := startParent(t, 3)
	p.Reconfigure("--organisation", "honest=node1", "--app-param", fmt.Sprint("children.max_outcomes=", limit))
	dead, honest := newChild(t, p, 1, "kv").start(), newChild(t, p, 1, "kv").through(p.Nodes[1]).start()
	dead.Reconfigure("--app-param", "parent.deadline=1m")

	own, key, nonce := p.Nodes[0], p.Keys(t)[0], uint64(0)
	pay := func(situation string) {
		var took []time.Duration
		for range payments {
			began := time.Now()
			receipt, err := call[types.Receipt](t.Context(), p.Nodes[2], "eth_sendRawTransactionSync", transfer(key, nonce))
			require.NoError(t, err, situation)
			require.Equal(t, types.ReceiptStatusSuccessful, receipt.Status)
			took, nonce = append(took, time.Since(began)), nonce+1
		}
		slices.Sort(took)
		t.Logf("%s: a payment takes %v in the median, and at most %v", situation, took[payments/2], took[payments-1])
	}
	pay("without a child")

	dead.lines[0].loseCommit.Store(true)
	dead.begin(dead.Nodes[0], object{"kv": put("open", ""), "parent": object{"ledger": sign(key, nonce, &payee, nil)}})
	dead.Kill()
	var open outcome.Part
	require.NoError(t, json.Unmarshal(lastCommit(t, dead.lines[0])["children"], &open))
	pay("with a dead child")
	state, err := call[outcome.State](t.Context(), p.Nodes[2], "children_getOutcome", open.ID)
	require.NoError(t, err)
	require.Equal(t, outcome.Open, state, "the blocks have not waited for an outcome")

	ctx, stop := context.WithCancel(t.Context())
	var flood sync.WaitGroup
	defer flood.Wait()
	defer stop()
	var serial, accepted, refused atomic.Uint64
	forge := func() outcome.ID {
		id := open.ID
		id.Time, id.Deadline = id.Time+serial.Add(1), uint64(time.Now().Add(time.Minute).UnixMilli())
		id.Apps, id.Transaction = "children+kv", outcome.Key{}
		return id
	}
	repeat := func(threads int, attack func()) {
		for range threads {
			flood.Go(func() {
				for wait.Sleep(ctx, 10*time.Millisecond) == nil {
					attack()
				}
			})
		}
	}
	repeat(200, func() { _, _ = call[any](ctx, own, "children_getOutcome", forge()) }) // the node holds each for five seconds
	repeat(4, func() { _, _ = call[any](ctx, own, "children_getOutcome", forge(), true) })
	repeat(4, func() {
		_, err := commit(ctx, own, object{"children": outcome.Part{ID: forge()}, "kv": put("flood", "")})
		if r, _ := logapi.RefusalOf(err); err == nil {
			accepted.Add(1)
		} else if r.App == "children" && r.Class == "quota" {
			refused.Add(1)
		}
	})
	testenv.Eventually(t, "the flood reaches its limit", func() bool { return refused.Load() > 0 })
	pay("with a hostile child")
	honest.mustCommit(pair("honest"))
	stop()
	flood.Wait()
	require.LessOrEqual(t, accepted.Load(), uint64(limit))
	require.Equal(t, []string{"flood", "honest"}, keys(t, p.Nodes[2]))
	require.EqualValues(t, 3*payments, balance(t, p, payee))
}
