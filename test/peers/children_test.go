package peers

import (
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
)

// A family is a parent of three Raft members, and a child of one node with PostgreSQL.
type family struct {
	parent *process.Cluster
	sql    string
	pay    []func() hexutil.Bytes // signs the next payment of an account
}

const familyClients = 16

// newFamily starts both networks. Each request of the child takes a further round trip.
func newFamily(b *testing.B, roundTrip time.Duration) *family {
	p := process.NewCluster(b, 3, "--engine", "raft", "--apps", "children,atomic,kv", "--accounts", fmt.Sprint(familyClients))
	p.Start()
	p.Reconfigure("--app-param", "atomic.ledger=true")
	address := p.Nodes[0].HTTP
	if target, _ := url.Parse(address); roundTrip > 0 {
		proxy := httputil.NewSingleHostReverseProxy(target)
		proxy.Transport = &http.Transport{MaxIdleConnsPerHost: familyClients}
		proxy.ModifyResponse = func(*http.Response) error { time.Sleep(roundTrip / 2); return nil }
		far := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(roundTrip / 2)
			proxy.ServeHTTP(w, r)
		}))
		b.Cleanup(far.Close)
		address = far.URL
	}
	c := process.Init(b, p.Binary, postgres.TempDir(b)+"/net", 1, "--engine", "local", "--chain=false", "--apps", "parent,atomic,postgres,kv")
	c.Env = []string{"LEDGERD_PARENT_URLS=" + address}
	c.Start()
	c.Reconfigure("--app-param", fmt.Sprintf("parent.network=%x", []byte(p.Nodes[0].Status().Network)))
	f := &family{parent: p, sql: postgres.URL(c.Nodes[0].Address(process.PortSQL), "postgres")}
	postgres.Exec(b, postgres.Connect(b, f.sql), "CREATE TABLE deals (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY)")
	for _, key := range p.Keys(b) {
		var nonce uint64
		f.pay = append(f.pay, func() hexutil.Bytes {
			raw, _ := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(process.ChainID)), &types.DynamicFeeTx{
				Nonce: nonce, Gas: 30_000, To: new(common.HexToAddress("0xbe47")), Value: common.Big1, AccessList: types.AccessList{{Address: common.HexToAddress("0xa70")}},
			}).MarshalBinary()
			nonce++
			return raw
		})
	}
	return f
}

// deal commits a row with a function's write. Like a driver, it sends each statement by itself.
func deal(b *testing.B, c *pgx.Conn, function string) {
	for _, text := range []string{"BEGIN", "INSERT INTO deals DEFAULT VALUES", "SELECT " + function, "COMMIT"} {
		_, err := c.Exec(b.Context(), text)
		assert.NoError(b, err)
	}
}

// BenchmarkChildLone compares one commit across both networks with one atomic commit in each. The three take turns.
func BenchmarkChildLone(b *testing.B) {
	const sum, across = "one commit in each", "across both"
	r, rounds := report{kinds: []string{sum, across}, yardstick: sum}, rounds(b)
	for round := range rounds {
		b.Run(fmt.Sprint(round+1), func(b *testing.B) {
			f := newFamily(b, 0)
			conn, log := postgres.Connect(b, f.sql), f.parent.Nodes[0].Log()
			defer log.Close()
			key := map[string]any{"success": []any{map[string]any{"requestPut": map[string]any{"key": []byte("k")}}}}
			var sums, wholes []time.Duration
			for range 1100 {
				first, second := f.pay[0](), f.pay[0]()
				began := time.Now()
				deal(b, conn, "kv.put('k', '')")
				_, err := log.Commit(b.Context(), map[string]any{"kv": key, "ledger": first})
				require.NoError(b, err)
				middle := time.Now()
				deal(b, conn, fmt.Sprintf("parent.send('%v')", second))
				sums, wholes = append(sums, middle.Sub(began)), append(wholes, time.Since(middle))
			}
			r.latencies(sum, "a row and a payment", sums[100:])
			r.latencies(across, "a row and a payment", wholes[100:])
			r.describe(sum, "a row with `kv.put` in the child, and then `log_commit` of a payment with a key in the parent")
			r.describe(across, "a row with `parent.send`")
		})
	}
	publish(b, rounds, &r)
}

// BenchmarkChildFar measures how the commits of several clients overlap, with the parent 100 ms away.
func BenchmarkChildFar(b *testing.B) {
	name := func(clients int) string { return fmt.Sprint(clients, " × PostgreSQL") }
	r := report{kinds: []string{name(1), name(familyClients)}, yardstick: name(1)}
	rounds := takeTurns(b, []int{1, familyClients}, name, func(b *testing.B, clients int) {
		const each = 100
		f := newFamily(b, 100*time.Millisecond)
		var conns []*pgx.Conn
		for i := range clients {
			conns = append(conns, postgres.Connect(b, f.sql))
			deal(b, conns[i], fmt.Sprintf("parent.send('%v')", f.pay[i]()))
		}
		var work sync.WaitGroup
		began := time.Now()
		for i, conn := range conns {
			work.Go(func() {
				for range each {
					deal(b, conn, fmt.Sprintf("parent.send('%v')", f.pay[i]()))
				}
			})
		}
		work.Wait()
		r.add(name(clients), "a row and a payment", "1/s", float64(each*clients)/time.Since(began).Seconds())
		r.describe(name(clients), "each client has a connection and an account of its own")
	})
	publish(b, rounds, &r)
}
