package ledger_test

import (
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
)

// TestOutcome: every transaction of an entry is either in the entry's block or skipped, and the
// reason is known. The outcomes of all entries together are the chain.
func TestOutcome(t *testing.T) {
	const records = 60
	dir := t.TempDir()
	h := new(history)
	l := open(t, dir, ledger.Options{})
	replay(t, l, h, records)
	check := func(l *ledger.Ledger) {
		t.Helper()
		blocks, skipped := make(map[uint64]int), 0
		for i := range records {
			e := consensus.Entry{LSN: consensus.LSN(i + 1), Record: consensus.Record{App: ledger.App, Payload: h.payload(i)}}
			out := must(l.Outcome(t.Context(), e))
			raws, _ := batch.Decode(e.Record.Payload, batch.Limits{})
			require.Equal(t, len(raws), out.Transactions+len(out.Skipped), "lsn %d", e.LSN)
			require.Equal(t, out.Transactions > 0, out.Block != nil, "lsn %d", e.LSN)
			hashes := make(map[common.Hash]int)
			for _, raw := range raws {
				hashes[crypto.Keccak256Hash(raw)]++
			}
			for _, s := range out.Skipped {
				require.NotEmpty(t, s.Reason)
				require.Positive(t, hashes[s.Hash])
				hashes[s.Hash]--
			}
			skipped += len(out.Skipped)
			if out.Block != nil {
				require.LessOrEqual(t, out.Block.Time, l.CurrentHeader().Time)
				blocks[out.Block.Number.Uint64()] += out.Transactions
			}
		}
		require.Positive(t, skipped)
		for number := uint64(1); number <= l.CurrentHeader().Number.Uint64(); number++ {
			require.Equal(t, len(must(l.BlockByNumber(t.Context(), number)).Transactions()), blocks[number], "block %d", number)
		}
	}
	check(l)
	require.NoError(t, l.Close())
	l = open(t, dir, ledger.Options{})
	defer l.Close()
	check(l)
	require.Nil(t, must(l.Outcome(t.Context(), consensus.Entry{LSN: records + 1, Record: consensus.Record{Payload: h.payload(0)}})).Block, "beyond the head")
}

// TestComputationIsDear: an author pays about the time that code takes, and little for gas that buys space.
func TestComputationIsDear(t *testing.T) {
	for name, tt := range map[string]struct {
		to           *common.Address
		code         string
		milliseconds float64
	}{
		"ecrecover":         {nil, "5b5f5f5f5f60015afa505f56", 25.5},
		"KECCAK256":         {nil, "5b5f5f20505f56", 25.5},
		"one slot":          {nil, "5b5a5f555f56", 25},
		"new slots":         {nil, "5b5a5a555f56", 4.5},
		"a large contract":  {nil, "6110005ff3", 1.7},
		"a large log":       {nil, "6180005fa0", 1.26},
		"data without code": {new(address(1)), strings.Repeat("ff", 20_000), 0.82},
	} {
		s := newScript(t, withPeriod)
		s.send(1, sign(0, &types.LegacyTx{Gas: 1_000_000, To: tt.to, Data: common.FromHex(tt.code)}))
		b := apps.Batch{Entries: s.entries, Costs: make([]apps.Cost, 1)}
		_, err := s.fresh().Apply(t.Context(), b)
		require.NoError(t, err)
		require.InEpsilon(t, tt.milliseconds, b.Costs[0].Work.Seconds()*1000, 0.05, name)
		require.Equal(t, 24_575*time.Microsecond, ledger.Kind().MaxWork(s.entries[0].Record))
	}
}

// TestWorkOfOneEntry: where members may lie, an entry ends after a second of its author's work, also if the
// permissions refuse its transactions after their run. The next entry of the group is not affected.
func TestWorkOfOneEntry(t *testing.T) {
	for name, code := range map[string]string{"included": "fe", "refused": "5f5f5ff0"} {
		for faults, want := range map[consensus.FaultModel]int{consensus.CrashFaults: 0, consensus.ByzantineFaults: 2} {
			slow := common.Address{0x51}
			s := newScript(t, func(g *genesis.Genesis) {
				g.Alloc[slow] = types.Account{Code: common.FromHex(code), Balance: new(big.Int)}
				g.Ledger.Permissions = &genesis.Permissions{RestrictDeploy: true, Administrators: []common.Address{address(5)}}
				g.Complete()
			})
			spec := &s.begin("{}").Spec
			spec.Faults, spec.Organisations, spec.Params = faults, organisations("a=5"), map[string]string{"author_work": "10ms"}
			call := func(from int) []byte { return sign(from, &types.LegacyTx{Gas: 300_000, To: &slow}) }
			s.add(1, ledger.App, batch.Encode([][]byte{call(0), call(1), call(2), call(3)}), batch.Encode(nil), batch.Encode([][]byte{count(4, 0)}))
			l := s.play(s.fresh())
			out := must(l.Outcome(t.Context(), s.entries[0]))
			require.Equal(t, name == "refused", out.Transactions == 0)
			require.Equal(t, want, strings.Count(fmt.Sprint(out.Skipped), "author_work"), name)
			require.Equal(t, 1, must(l.Outcome(t.Context(), s.entries[2])).Transactions)
		}
	}
}
