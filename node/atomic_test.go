package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/memstate"
	"ledgerd/apps/kv"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/devkeys"
	"ledgerd/node/offline"
	"ledgerd/node/supervisor"
	"ledgerd/test/testenv"
)

// A payer commits transactions of the first account together with a counter and a key.
type payer struct {
	*testing.T
	*node.Node
	opts node.Options
	stop func() error
}

func newPayer(t *testing.T, withLedger string) *payer {
	p := &payer{T: t, opts: snapshotOptions(t, func(g *genesis.Genesis) {
		g.Network.Add(counter.App, kv.App, consensus.AppAtomic)
		g.Network.Applications[consensus.AppAtomic][ledger.App] = withLedger
		g.GasLimit = 1_000_000
	})}
	p.start()
	return p
}

func (p *payer) start() {
	var err error
	p.Node, err = node.Open(p.Context(), p.opts)
	require.NoError(p, err)
	p.stop = run(p.T, p.Node)
}

// signed returns a bound transaction that runs code.
func signed(nonce, gas uint64, code string) *types.Transaction {
	return types.MustSignNewTx(devkeys.Accounts()[0].Key, types.LatestSignerForChainID(big.NewInt(1337)), &types.DynamicFeeTx{
		ChainID: big.NewInt(1337), Nonce: nonce, Gas: gas, GasFeeCap: common.Big1, Data: common.FromHex(code), AccessList: types.AccessList{{Address: common.HexToAddress("0xa70")}},
	})
}

func (p *payer) raw(tx *types.Transaction) []byte {
	raw, err := tx.MarshalBinary()
	require.NoError(p, err)
	return raw
}

// pay commits tx if the counter has a value.
func (p *payer) pay(tx *types.Transaction, value int) (apply.Committed, error) {
	parts, err := p.Supervisor().Dispatcher().MakeParts(p.Context(), map[string]json.RawMessage{
		ledger.App: fmt.Appendf(nil, `"%#x"`, p.raw(tx)), counter.App: fmt.Appendf(nil, `{"name":"paid","if":%d}`, value),
		kv.App: []byte(`{"success":[{"request_put":{"key":"aw=="}}]}`),
	})
	if err != nil {
		return apply.Committed{}, err
	}
	return p.Supervisor().Dispatcher().Commit(p.Context(), parts)
}

// status returns the status of a transaction, or -1 if no block has it.
func (p *payer) status(tx *types.Transaction) int {
	l := ledgerOf(p.Node)
	for n := range l.CurrentHeader().Number.Uint64() {
		receipts, err := l.ReceiptsByHash(p.Context(), l.HeaderByNumber(n+1).Hash())
		require.NoError(p.T, err)
		for _, r := range receipts {
			if r.TxHash == tx.Hash() {
				return int(r.Status)
			}
		}
	}
	return -1
}

// TestLedgerPart goes through the outcomes of a transaction of the EVM. Afterwards the blocks match the
// log, and a replay has the same votes.
func TestLedgerPart(t *testing.T) {
	p := newPayer(t, "true")
	l, first := ledgerOf(p.Node), signed(0, 100_000, "")
	_, err := p.pay(first, 5)
	require.ErrorIs(t, err, apps.ErrConflict)
	require.Equal(t, -1, p.status(first))

	bound := l.Pool().Add(first)
	require.ErrorContains(t, bound, "binds the transaction")
	lsn, err := p.Log().Append(t.Context(), consensus.Record{App: ledger.App, ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: batch.Encode([][]byte{p.raw(first)})})
	require.NoError(t, err)
	done, err := p.pay(first, 0)
	require.NoError(t, err, "the nonce is free after a refusal, and after a batch with the bound transaction")
	require.Equal(t, 1, p.status(first))
	result, err := json.Marshal(done.Results[ledger.App])
	require.NoError(t, err)
	require.JSONEq(t, fmt.Sprintf(`{"transactionHash":"%v","blockNumber":"0x1"}`, first.Hash()), string(result))
	entries, err := p.Log().Read(t.Context(), lsn, lsn+1)
	require.NoError(t, err)
	outcome, err := l.Outcome(t.Context(), entries[0])
	require.NoError(t, err)
	require.Equal(t, []ledger.SkippedTransaction{{Hash: first.Hash(), Reason: bound.Error()}}, outcome.Skipped)

	reverting := signed(1, 100_000, "5f5ffd")
	_, err = p.pay(reverting, 1)
	require.ErrorContains(t, err, gethvm.ErrExecutionReverted.Error())
	require.Equal(t, 0, p.status(reverting))
	_, err = p.pay(first, 1)
	require.ErrorIs(t, err, core.ErrNonceTooLow)
	_, err = p.pay(signed(2, 1000, ""), 1)
	require.ErrorIs(t, err, core.ErrIntrinsicGas)

	// A Byzantine member's entry: the second transaction finds no room in the block, and the others are no transactions.
	add := []byte(`{"name":"other","add":1}`)
	app, payload := apply.EncodeParts(map[string][][]byte{
		ledger.App:  {[]byte("junk"), p.raw(signed(2, 900_000, "fe")), p.raw(signed(3, 900_000, "")), []byte("junk")},
		counter.App: {add, add, add, add},
	})
	lsn, err = p.Log().Append(t.Context(), consensus.Record{App: app, ID: consensus.RecordID{Session: 1, Seq: 2}, Payload: payload})
	require.NoError(t, err)
	for index := range 4 {
		committed, err := p.Supervisor().Dispatcher().Outcome(testenv.Context(t), lsn, index)
		require.NoError(t, err)
		require.False(t, committed, index)
	}
	_, err = p.pay(signed(3, 900_000, ""), 1)
	require.NoError(t, err, "no refused commit has added to the counter")

	_, err = l.Verify(t.Context(), ledger.VerifyQuery{From: 1, To: 4, Log: p.Log(), Execute: true})
	require.NoError(t, err)
	require.NoError(t, p.stop())
	all, err := offline.Verify(t.Context(), p.opts, noProgress)
	require.NoError(t, err)
	require.Len(t, all, 3)
	for _, v := range all {
		require.True(t, v.Equal, v.App)
	}
}

// TestLedgerStaysOut: without its own parameter, the ledger takes no part and never waits.
func TestLedgerStaysOut(t *testing.T) {
	p := newPayer(t, "false")
	tx := signed(0, 100_000, "")
	_, err := p.pay(tx, 0)
	require.ErrorContains(t, err, "--app-param atomic.ledger=true")
	_, counters := p.App(counter.App)
	counters.Stop(supervisor.ErrWithout)
	app, payload := apply.EncodeParts(map[string][][]byte{ledger.App: {p.raw(tx)}, counter.App: {[]byte(`{"name":"paid","add":1}`)}})
	lsn, err := p.Log().Append(t.Context(), consensus.Record{App: app, ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: payload})
	require.NoError(t, err)
	_, chain := p.App(ledger.App)
	require.NoError(t, chain.WaitApplied(testenv.Context(t), lsn))
	require.NoError(t, ledgerOf(p.Node).Drain(t.Context()))
	require.Equal(t, -1, p.status(tx))
	require.NoError(t, p.stop())
}

// mute counters stop at their first part, without a vote.
type mute struct{ *counter.Counter }

func (mute) Apply(context.Context, apps.Batch) ([]any, error) { return nil, errors.New("planted") }

// TestWaitWithinAnEntry: the ledger and another application wait for a vote while they hold their locks. The node
// still reports that, and stops in time.
func TestWaitWithinAnEntry(t *testing.T) {
	opts := snapshotOptions(t, func(g *genesis.Genesis) {
		g.Network.Add(counter.App, consensus.AppAtomic, kv.App)
		g.Network.Applications[consensus.AppAtomic][ledger.App] = "true"
	})
	failing, locking := counter.Kind(), apps.Kind{Name: kv.App, Rules: kv.Rules, Format: 1, Parts: &apps.PartKind{}}
	failing.Open = func(env apps.Env) (apps.App, error) {
		c, err := counter.Open(env.FS, env.Dir, env.Fatal)
		return mute{c}, err
	}
	var read func()
	locking.Open = func(env apps.Env) (apps.App, error) {
		app, err := memstate.Open(env, func(apps.Env) stateless { return stateless{} })
		read = func() { _ = memstate.Read(app, func(stateless) {}) }
		env.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "locked"}, func() float64 { read(); return 1 }))
		return app, err
	}
	opts.Program.Apps = []apps.Kind{failing, locking, ledger.Kind()}
	opts.Finish = func(context.Context, *node.Node) error { read(); return nil } // as a port's last request
	p := &payer{T: t, opts: opts}
	p.start()
	app, payload := apply.EncodeParts(map[string][][]byte{ledger.App: {p.raw(signed(0, 100_000, ""))}, counter.App: {{1}}, kv.App: {{1}}})
	_, err := p.Log().Append(t.Context(), consensus.Record{App: app, ID: consensus.RecordID{Session: 1, Seq: 1}, Payload: payload})
	require.NoError(t, err)
	testenv.Eventually(t, "the node is not ready", func() bool { return strings.Contains(fmt.Sprint(p.Ready(t.Context(), "")), "ledger waits at lsn") })
	families, err := p.Gather()
	require.NoError(t, err)
	require.Contains(t, fmt.Sprint(families), "ledgerd_app_waits")
	require.NoError(t, p.stop())
}

type stateless struct{}

func (stateless) Apply(apps.Command) any { return nil }
func (stateless) Save(io.Writer) error   { return nil }
func (stateless) Load(io.Reader) error   { return nil }

// TestDamagedVotes: a node that has lost its votes rebuilds the ledger from the decisions in the log.
func TestDamagedVotes(t *testing.T) {
	p := newPayer(t, "true")
	refused, paid := signed(0, 100_000, "00"), signed(0, 100_000, "")
	_, err := p.pay(refused, 5)
	require.ErrorIs(t, err, apps.ErrConflict)
	done, err := p.pay(paid, 0)
	require.NoError(t, err)
	testenv.Eventually(t, "the decisions are in the log", func() bool { return !p.Supervisor().Dispatcher().Undecided("", done.LSN+1) })
	require.NoError(t, p.stop())

	manifests, err := filepath.Glob(filepath.Join(p.opts.Home.AppsDir(), "votes", "MANIFEST-*"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(manifests[len(manifests)-1], []byte("this is no manifest of pebble"), 0o600))
	require.NoError(t, os.RemoveAll(p.Supervisor().States().FirstDir(ledger.App)))
	p.start()
	require.Equal(t, -1, p.status(refused))
	require.Equal(t, 1, p.status(paid))
	require.NoError(t, p.stop())
}
