package peers

import (
	"fmt"
	"math/big"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts/artifacts"
	"ledgerd/test/process"
)

// A floor is the CPU time of a transfer in go-ethereum's libraries alone: without a protocol, a pool, a
// log, a disk, receipts and indexes.
type floor struct {
	recovery  time.Duration // of the sender, which a network needs once
	execution time.Duration // with the state root of blocks of 1,000, which each member needs
}

func (f floor) of(members int) time.Duration { return f.recovery + time.Duration(members)*f.execution }

// measureFloor runs the load's transfers in this process, which must be idle otherwise.
func measureFloor(t testing.TB) (f floor) {
	const each, block = 25, 1000
	config, self := params.MergedTestChainConfig, server{pids: []int{os.Getpid()}, feeCap: new(big.Int)}
	l := &load{s: &self, chain: types.LatestSigner(config), gas: setupGas, owner: &sender{key: rich}, sent: map[common.Address]int64{}}
	l.token = crypto.CreateAddress(crypto.PubkeyToAddress(rich.PublicKey), 0)
	st, err := state.New(types.EmptyRootHash, state.NewDatabaseForTesting())
	require.NoError(t, err)
	evm := vm.NewEVM(vm.BlockContext{
		CanTransfer: core.CanTransfer, Transfer: core.Transfer, BlockNumber: common.Big1, BaseFee: common.Big0, Random: &common.Hash{},
	}, st, config, vm.Config{})
	rules := config.Rules(common.Big1, true, 0)

	run := func(all []transfer) {
		txs, messages := make([]types.Transaction, len(all)), make([]*core.Message, len(all))
		for i := range all {
			require.NoError(t, txs[i].UnmarshalBinary(all[i].raw))
		}
		begun := self.cpu(t)
		for i := range txs {
			if messages[i], err = core.TransactionToMessage(&txs[i], l.chain, common.Big0); err != nil {
				t.Fatal(err)
			}
		}
		recovered := self.cpu(t)
		for some := range slices.Chunk(messages, block) {
			for _, m := range some {
				if result, err := core.ApplyMessage(evm, m, core.NewGasPool(blockGas)); err != nil || result.Failed() {
					t.Fatal(err, result)
				}
				st.Finalise(rules)
			}
			st.IntermediateRoot(rules)
		}
		n := time.Duration(len(all))
		f = floor{(recovered - begun) / n, (self.cpu(t) - recovered) / n}
	}
	setup := []transfer{l.sign(l.owner, nil, nil, artifacts.Token.Create("Token", "TOK", big.NewInt((manySenders+1)*gift)), 10_000_000)}
	for i := range manySenders {
		l.senders = append(l.senders, &sender{key: senderKey(i)})
		to := crypto.PubkeyToAddress(senderKey(i).PublicKey)
		setup = append(setup, l.sign(l.owner, &l.token, nil, artifacts.Token.Call("transfer", to, big.NewInt(gift)), setupGas))
	}
	run(setup)
	run(slices.Concat(l.transfers(receivers / manySenders)...)) // every receiver has tokens afterwards
	run(slices.Concat(l.transfers(each)...))
	return f
}

// The rows of batches.
const (
	batchesRow = "batches of 50"
	floorRow   = batchesRow + ", least CPU"
)

// batches reports batches of 50, and how far their CPU time is above the floor.
func (l *load) batches(t testing.TB, r *report) {
	f := measureFloor(t)
	least := f.of(len(l.s.pids))
	used := l.throughput(t, r, batchesRow, 200, 50)
	r.add(l.s.name, floorRow, "µs/tx", microseconds(least))
	r.add(l.s.name, floorRow+": recovery", "µs/tx", microseconds(f.recovery))
	r.add(l.s.name, floorRow+": execution and root, each member", "µs/tx", microseconds(f.execution))
	r.add(l.s.name, batchesRow+", CPU / least CPU", "×", float64(used)/float64(least))
}

// BenchmarkCurves raises the rate of transfers on the kinds of BenchmarkNetworks until the median
// latency is above half a second, and plots the latencies.
func BenchmarkCurves(b *testing.B) {
	all, rates := networks(b), []int{300, 1000, 2000, 3000, 4000, 5000, 6000, 8000}
	row := func(rate int) string { return fmt.Sprint(rate, " a second") }
	r := report{yardstick: geth}
	rounds := takeTurns(b, all, func(k kind) string { return k.name }, func(b *testing.B, k kind) {
		l := newLoad(b, k.start(b, b.TempDir()), manySenders)
		r.describe(k.name, l.s.about)
		for _, rate := range rates {
			latencies, _ := l.open(b, rate, 4*time.Second)
			slices.Sort(latencies)
			r.add(k.name, row(rate)+", p50", "ms", milliseconds(quantile(latencies, 0.5)))
			r.add(k.name, row(rate)+", p99", "ms", milliseconds(quantile(latencies, 0.99)))
			if quantile(latencies, 0.5) > 500*time.Millisecond {
				break
			}
		}
		l.check(b)
	})
	r.order(all)
	publish(b, rounds, &r)
	for _, q := range []string{"p50", "p99"} {
		p := plot{x: axis{name: "transfers a second"}, y: axis{name: "latency, " + q + " (ms)", log: true}}
		for _, k := range r.kinds {
			for _, rate := range rates {
				p.add(k, float64(rate), r.figures(k, row(rate)+", "+q))
			}
		}
		p.publish(b, "latency-"+q)
	}
}

// BenchmarkMembers plots the CPU time of a transfer in batches against the number of members.
func BenchmarkMembers(b *testing.B) {
	binary, counts, engines := process.Binary(b), []int{1, 4, 7}, []string{"raft", "comet"}
	name := func(n int, engine string) string { return fmt.Sprint(n, " × ", engine) }
	var all []kind
	for _, engine := range engines {
		for _, n := range counts {
			all = append(all, members(name(n, engine), binary, n, "--engine", engine))
		}
	}
	var r report
	rounds := takeTurns(b, all, func(k kind) string { return k.name }, func(b *testing.B, k kind) { batchScenario.measure(b, k, &r) })
	r.order(all)
	publish(b, rounds, &r)
	p := plot{x: axis{name: "members"}, y: axis{name: "CPU of all members for a transfer (µs)"}}
	for _, n := range counts {
		var least []float64
		for _, engine := range engines {
			p.add(engine, float64(n), r.figures(name(n, engine), batchesRow+", CPU"))
			least = append(least, r.figures(name(n, engine), floorRow)...)
		}
		p.add("least", float64(n), least)
	}
	p.publish(b, "cost-by-members")
}

// BenchmarkAccounts plots the CPU time of a transfer in batches on one node against the number of
// accounts among which the receivers are drawn.
func BenchmarkAccounts(b *testing.B) {
	binary := process.Binary(b)
	sizes := []size{{"1,000", 1000}, {"10,000", 10_000}, {"100,000", 100_000}, {"1,000,000", 1_000_000}}
	r := report{yardstick: sizes[0].name}
	rounds := takeTurns(b, sizes, func(s size) string { return s.name }, func(b *testing.B, s size) {
		server, _ := startDev(b, s.name, binary, b.TempDir())
		r.describe(s.name, server.about)
		l := newLoad(b, server, manySenders)
		l.airdrop(b, s.n)
		l.holders = s.n
		l.closed(b, 100, 50) // the compactions after the airdrop
		l.throughput(b, &r, batchesRow, 400, 50)
		l.check(b)
	})
	p := plot{x: axis{name: "accounts", log: true}, y: axis{name: "CPU of one node for a transfer (µs)"}}
	for _, s := range sizes {
		r.kinds = append(r.kinds, s.name)
		p.add("ledgerd", float64(s.n), r.figures(s.name, batchesRow+", CPU"))
	}
	publish(b, rounds, &r)
	p.publish(b, "cost-by-accounts")
}
