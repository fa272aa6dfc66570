package peers

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/notaryapi"
	"ledgerd/test/process"
)

// BenchmarkNotaryTransfers measures what the notary costs the chain of four Raft members. Both networks run all the
// time, and take turns under the same load, because a difference of two percent needs many turns.
func BenchmarkNotaryTransfers(b *testing.B) {
	binary, r := process.Binary(b), report{yardstick: "ledger alone"}
	var kinds []kind
	for _, app := range []string{"", "notary"} {
		r.kinds = append(r.kinds, cmp.Or(app, r.yardstick))
		kinds = append(kinds, members(cmp.Or(app, r.yardstick), binary, 4, "--engine", "raft", "--apps", app))
	}
	rounds := rounds(b)
	for round := range rounds {
		b.Run(fmt.Sprint(round+1), func(b *testing.B) {
			const turns, each = 6, 200
			loads, took, used := make([]*load, len(kinds)), make([]time.Duration, len(kinds)), make([]time.Duration, len(kinds))
			for i, k := range kinds {
				loads[i] = newLoad(b, k.start(b, b.TempDir()), manySenders)
				loads[i].closed(b, 50, 50)
			}
			for turn := range turns * len(kinds) {
				i := (turn + turn/len(kinds) + round) % len(kinds) // nobody is always the first
				used[i] -= loads[i].s.cpu(b)
				took[i] += loads[i].closed(b, each, 50)
				used[i] += loads[i].s.cpu(b)
			}
			for i, k := range kinds {
				loads[i].check(b)
				r.describe(k.name, loads[i].s.about)
				r.add(k.name, "transfers in batches", "tx/s", turns*each*manySenders/took[i].Seconds())
				r.add(k.name, "transfers in batches, CPU", "µs/tx", microseconds(used[i])/(turns*each*manySenders))
			}
		})
	}
	publish(b, rounds, &r)
}

// BenchmarkNotaryReceipts measures statements in batches, and then the time from a commit to its receipt. Each
// receipt is for a new statement, in a tree of a million leaves.
func BenchmarkNotaryReceipts(b *testing.B) {
	networks := map[string]struct {
		members int
		engine  string
	}{"one node": {1, "local"}, "4 × Raft": {4, "raft"}, "4 × CometBFT": {4, "comet"}}
	r := &report{kinds: []string{"one node", "4 × Raft", "4 × CometBFT"}}
	rounds := takeTurns(b, r.kinds, func(name string) string { return name }, func(b *testing.B, name string) {
		c := process.NewCluster(b, networks[name].members, "--engine", networks[name].engine, "--apps", "notary")
		c.Start()
		r.describe(name, aboutLedgerd(b, c.Binary, fmt.Sprintf("testnet init --nodes %d --engine %s --apps notary", len(c.Nodes), networks[name].engine)))
		call := func(client int, result any, method string, params ...any) {
			node := jsonrpc.NewClient(c.Nodes[client%len(c.Nodes)].HTTP, jsonrpc.ClientOptions{Timeout: time.Minute})
			defer node.Close()
			assert.NoError(b, node.Call(b.Context(), result, method, params...))
		}
		add := func(client, count int) (added notaryapi.Added) {
			hashes := make([]consensus.Digest, count)
			for i := range hashes {
				rand.Read(hashes[i][:])
			}
			call(client, &added, "notary_add", hashes)
			return added
		}

		const clients, batches, batch = 4, 250, 1000
		var work sync.WaitGroup
		began := time.Now()
		for client := range clients {
			work.Go(func() {
				for range batches {
					add(client, batch)
				}
			})
		}
		work.Wait()
		r.add(name, "statements in batches of 1,000", "1/s", clients*batches*batch/time.Since(began).Seconds())

		waits, texts := make([]time.Duration, 1000), make([]string, 1000)
		for i := range waits { // 50 a second, whatever the answers do
			time.Sleep(20 * time.Millisecond)
			work.Go(func() {
				leaf := add(i, 1).Leaf
				committed := time.Now()
				call(i, &texts[i], "notary_getReceipt", notaryapi.Query{Leaf: &leaf})
				waits[i] = time.Since(committed)
			})
		}
		work.Wait()
		r.latencies(name, "from the commit to its receipt", waits)

		var old string // an old leaf has the longest path
		call(0, &old, "notary_getReceipt", map[string]int{"leaf": 1000})
		r.add(name, "the receipt of an old statement", "bytes", float64(len(old)))
		policy, err := receipt.ParsePolicy([]byte(c.Must("notary", "policy", "--rpc", c.Nodes[0].HTTP)))
		require.NoError(b, err)
		c.Stop()
		began = time.Now()
		for _, text := range texts {
			_, err := policy.Verify([]byte(text))
			require.NoError(b, err)
		}
		r.add(name, "to verify a receipt", "µs", microseconds(time.Since(began))/float64(len(texts)))
	})
	publish(b, rounds, r)
}
