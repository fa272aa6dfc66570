package children

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus/wait"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A bank makes deals. Each deal has a key and a payment in the parent. In the child it has a row, or a key and a
// payment on the private chain. Each teller has an account, and a payee, of its own.
type bank struct {
	*child
	keys               []*ecdsa.PrivateKey // on the private chain
	committed, refused atomic.Int64
	outcomes           sync.Map // whether each deal with a known outcome took effect, by its name
}

// TestBank: no deal has only one half, through kills, pauses, switches and refusals in both networks.
func TestBank(t *testing.T) {
	testenv.Shard(t, "children")
	deals, faults := testenv.Number(t, "LEDGERD_DEALS", testenv.Full(600, 5000)), testenv.Number(t, "LEDGERD_FAULTS", testenv.Full(16, 200))
	p := startParent(t, 3)
	b := &bank{child: newChild(t, p, 3, "kv,postgres").start()}
	b.keys = b.Keys(t)
	postgres.Exec(t, connect(t, b.Cluster, "postgres"), "CREATE TABLE deals (name text PRIMARY KEY)")

	ctx, stop := context.WithCancel(t.Context())
	var tellers sync.WaitGroup
	defer tellers.Wait()
	defer stop()
	accounts := p.Keys(t)[:6]
	for i, key := range accounts {
		tellers.Go(func() { b.work(ctx, i, key) })
	}
	for i := range faults {
		goal := int64((i + 1) * deals / faults)
		testenv.Eventually(t, "the tellers work", func() bool { return b.committed.Load() >= goal })
		network := []*process.Cluster{p, b.Cluster}[i%2]
		node := network.Nodes[rand.IntN(len(network.Nodes))]
		if i%8 >= 6 {
			network.Reconfigure("--engine", []string{"paxos", "comet", "raft"}[i/8%3])
		}
		if rand.IntN(3) == 0 {
			network.Pause(node)
			time.Sleep(rand.N(3 * time.Second))
			network.Resume(node)
		} else {
			network.Kill(node)
			time.Sleep(rand.N(time.Second))
			network.Start(node)
		}
	}
	stop()
	tellers.Wait()
	t.Logf("%d faults; deals with a known outcome: %d committed, %d refused", faults, b.committed.Load(), b.refused.Load())
	require.NotZero(t, b.refused.Load())

	conn := connect(t, b.Cluster, "postgres")
	testenv.Eventually(t, "each commit has ended", func() bool { return postgres.Value[int](t, conn, "SELECT count(*) FROM pg_prepared_xacts") == 0 })
	private := keys(t, b.Nodes[0])
	for _, node := range b.Nodes[1:] {
		require.Equal(t, private, keys(t, node))
	}
	all := slices.Sorted(slices.Values(append(postgres.Value[[]string](t, conn, "SELECT ARRAY(TABLE deals)"), private...)))
	require.Equal(t, all, keys(t, p.Nodes[0]))
	for name, committed := range b.outcomes.Range {
		_, found := slices.BinarySearch(all, name.(string))
		require.Equal(t, committed, found, "the deal %s", name)
	}
	for i := range accounts {
		count := func(names []string) int64 {
			return int64(len(slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.HasPrefix(name, fmt.Sprint(i, "/")) })))
		}
		require.Equal(t, []int64{count(all), count(private)}, []int64{balance(t, p, payeeOf(i)), balance(t, b.Cluster, payeeOf(i))}, "teller %d", i)
	}
	compared := b.compare()
	require.Equal(t, []int{len(all), 0, 0}, []int{compared.Matched, len(compared.OnlyInChild), len(compared.OnlyInParent) + len(compared.Strangers)})
	b.Verify()
	p.Verify()
}

func payeeOf(teller int) common.Address {
	return common.BigToAddress(big.NewInt(int64(0xbe4700 + teller)))
}

var errRefused = errors.New("the commit is refused")

// work makes deals until ctx ends. One in ten reverts in the parent, and one in ten is refused in the child.
func (b *bank) work(ctx context.Context, teller int, key *ecdsa.PrivateKey) {
	at, to := b.Nodes[teller%len(b.Nodes)], payeeOf(teller)
	for serial := 0; wait.Sleep(ctx, 10*time.Millisecond) == nil; serial++ {
		name, there, here := fmt.Sprint(teller, "/", serial), &to, &to
		switch serial % 10 {
		case 3:
			there = nil
		case 7:
			here = nil
		}
		one, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
		payment, err := signAt(one, b.parent.Nodes[at.Index], key, there)
		if err == nil && teller%2 == 0 {
			err = b.dealInRows(one, at, name, payment, here == nil)
		} else if err == nil {
			err = b.dealInKeys(one, at, name, payment, b.keys[teller], here)
		}
		if cancel(); err == nil {
			b.committed.Add(1)
			b.outcomes.Store(name, true)
		} else if errors.Is(err, errRefused) {
			b.refused.Add(1)
			b.outcomes.Store(name, false)
		}
	}
}

func signAt(ctx context.Context, at *process.Replica, key *ecdsa.PrivateKey, to *common.Address) (hexutil.Bytes, error) {
	nonce, err := call[hexutil.Uint64](ctx, at, "eth_getTransactionCount", crypto.PubkeyToAddress(key.PublicKey), "pending")
	return sign(key, uint64(nonce), to, nil), err
}

func (b *bank) dealInKeys(ctx context.Context, at *process.Replica, name string, payment hexutil.Bytes, key *ecdsa.PrivateKey, to *common.Address) error {
	private, err := signAt(ctx, at, key, to)
	if err != nil {
		return err
	}
	_, err = commit(ctx, at, object{"kv": put(name, ""), "ledger": private, "parent": object{"ledger": payment, "kv": put(name, "")}})
	if r, _ := logapi.RefusalOf(err); r.Class != "" {
		return errRefused
	}
	return err
}

func (b *bank) dealInRows(ctx context.Context, at *process.Replica, name string, payment hexutil.Bytes, refused bool) error {
	c, err := pgx.Connect(ctx, sqlURL(at, "postgres"))
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	more := ""
	if refused { // by the private chain, for its nonce
		more = fmt.Sprintf(", chain.send('%v')", sign(b.keys[9], 7, &payee, nil))
	}
	_, err = c.Exec(ctx, fmt.Sprintf("BEGIN; INSERT INTO deals VALUES ('%s'); SELECT parent.send('%v'), parent.put('%[1]s', '')%[3]s; COMMIT", name, payment, more))
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Severity == "ERROR" && refusal.Code != "40003" {
		return errRefused
	}
	return err
}
