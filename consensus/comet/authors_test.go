package comet

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/cometbft/cometbft/types"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
	"ledgerd/consensus/usage"
)

// startBudgeted starts four members whose budget is 128 KiB a second.
func startBudgeted(t *testing.T, options func(uint64, *Options)) *cluster {
	c := newClusterOf(t, 4, func(s *consensus.Spec) {
		s.Params = map[string]string{usage.RateParam: "128KiB", "timeout_propose": "5s"} // a busy machine would lose many rounds to large blocks
		for i, name := range []string{"a", "b", "c", "d"} {
			s.Members[i].Name = name
			s.Organisations = append(s.Organisations, consensus.Organisation{Name: name, Nodes: []string{name}})
		}
	}, options)
	c.Start(c.IDs()...)
	return c
}

func signedBy(l *loglet, size int) consensus.Record {
	return l.store.Sign(l.opts.NodeKey, consensus.Record{App: "test", ID: consensus.RecordID{Session: consensus.NewSession()}, Payload: make([]byte, size)})
}

// A greedy member adds a large record to each of its proposals, and sends another one to all pools.
type greedy struct {
	types.PrivValidator
	l         *loglet
	proposals *atomic.Int64
}

const greedyBytes = 512 << 10

func (greedy) begin() {}

func (g greedy) propose(_ int64, txs [][]byte) [][]byte {
	g.proposals.Add(1)
	g.l.pool.addOwn(encodeRecord(signedBy(g.l, greedyBytes)), time.Now())
	return append(txs, encodeRecord(signedBy(g.l, greedyBytes)))
}

// TestGreedyProposer: a member gets no more than its budget, through its own blocks or through the pools.
// Its waiting records, which would fill each block, hold up no other member.
func TestGreedyProposer(t *testing.T) {
	begun, proposals := time.Now(), new(atomic.Int64)
	c := startBudgeted(t, func(id uint64, o *Options) {
		if id == 4 {
			o.byzantineHooks = func(l *loglet, honest types.PrivValidator) byzantineHooks { return greedy{honest, l, proposals} }
		}
	})
	honest := c.Loglet(1)
	_, err := honest.Append(c.Context(), c.Record())
	require.ErrorContains(t, err, "no author")
	for proposals.Load() < 10 {
		_, err := honest.Append(c.Context(), signedBy(honest, 10))
		require.NoError(t, err)
	}
	use := honest.app.usage.Uses()[1]
	require.Equal(t, "d", use.Member)
	require.Positive(t, use.Records, "within its budget, it is served")
	require.LessOrEqual(t, float64(use.Records-1)*greedyBytes, (time.Since(begun).Seconds()+10)*(128<<10))
}

// TestBudgetsHaltNothing: a member that alone knows of a debt gives in when an honest member proposes the
// block again, because that member may be locked on it (invariant 4). It never gives in to a flood of barriers.
func TestBudgetsHaltNothing(t *testing.T) {
	seg := consensus.Segment{Epoch: 1, Spec: newTown(t, 4).spec()}
	seg.Spec.Organisations = []consensus.Organisation{{Name: "all"}}
	a := &app{seg: seg, usage: usage.New(usage.Options{}), overBudget: map[string]int{}}
	b := block{items: []store.Item{{Record: consensus.Record{App: "test", Author: 4}}}}
	require.NoError(t, a.judgeBudgets([]byte("x"), b))
	a.usage.Applied("test", &consensus.Entry{Epoch: 1, UnixMilli: uint64(time.Now().UnixMilli()), Record: b.items[0].Record}, time.Hour, 0)
	require.ErrorIs(t, a.judgeBudgets([]byte("x"), b), consensus.ErrRefused)
	require.ErrorIs(t, a.judgeBudgets([]byte("y"), b), consensus.ErrRefused)
	require.NoError(t, a.judgeBudgets([]byte("x"), b))
	require.ErrorIs(t, a.judgeBudgets([]byte("x"), block{nonces: make([]nonce, 100)}), consensus.ErrTooLarge)
}
