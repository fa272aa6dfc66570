package atomic

import (
	"context"
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/contracts/artifacts"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A place keeps money.
type place string

const (
	inKey   place = "key"
	inZnode place = "znode"
	inToken place = "token"
	inRow   place = "row"
)

const (
	tellers = 6         // two at each node
	opening = 1_000_000 // the first balance of each account
	journal = "transfers"
)

// An account has a number below tellers. The tokens of an account belong to the teller with its
// number. All tellers share the other accounts.
type account struct {
	In     place
	Number int
}

// path is the name of the account's key or znode.
func (a account) path() string { return fmt.Sprint("/bank/", a.Number) }

// A transfer moves money between two places, and publishes itself in the journal.
type transfer struct {
	ID       int
	From, To account
	Amount   int64
	Doomed   bool // it also creates a znode that exists
}

func (tr transfer) changes() map[account]int64 {
	return map[account]int64{tr.From: -tr.Amount, tr.To: tr.Amount}
}

// A bank has accounts in each place. Tokens that leave an account go to the token's owner, and
// tokens that enter an account come from there.
type bank struct {
	*rig
	places []place
	token  common.Address
	keys   []*ecdsa.PrivateKey // by teller, and then the owner's
	etcd   []*clientv3.Client  // by node
	stop   func()              // ends the tellers' work

	mu struct {
		sync.Mutex
		transfers    int
		acknowledged []int
		refused      []int
		outcomes     map[string]int       // how many transfers ended so, by way and outcome
		newest       map[string]time.Time // start of the newest acknowledged transfer, by way
	}
}

// newBank starts a network and opens the accounts. Without inRow, the network has no PostgreSQL.
func newBank(t *testing.T, places ...place) *bank {
	b, apps := &bank{places: places}, "atomic,kv,topics,zookeeper"
	if b.hasRows() {
		apps += ",postgres"
	}
	b.rig = newRig(t, process.Binary(t), apps)
	b.Reconfigure("--app-param", "atomic.ledger=true")
	b.mu.outcomes, b.mu.newest = map[string]int{}, map[string]time.Time{}
	for _, address := range b.Addresses(process.PortKV) {
		b.etcd = append(b.etcd, dialEtcd(t, address))
	}
	b.keys = b.Keys(t)[:tellers+1]
	chain, owner, znodes := b.Nodes[0].Client, b.keys[tellers], b.znodes(0)
	defer znodes.End()
	b.token = deployToken(t, chain, owner)
	_, err := znodes.Create("/bank", nil, 0)
	require.NoError(t, err)
	for i, key := range b.keys[:tellers] {
		send(t, chain, owner, &b.token, artifacts.Token.Call("transfer", addressOf(key), big.NewInt(opening)))
		send(t, chain, owner, &b.token, artifacts.Token.Call("approve", addressOf(key), big.NewInt(supply)))
		_, err = b.etcd[0].Put(t.Context(), account{Number: i}.path(), fmt.Sprint(opening))
		require.NoError(t, err)
		_, err = znodes.Create(account{Number: i}.path(), fmt.Append(nil, opening), 0)
		require.NoError(t, err)
	}
	if b.hasRows() {
		postgres.Exec(t, postgres.Connect(t, b.url(0)), "SELECT pg_switch_wal()", "CHECKPOINT", // so the writer drops the first image, which would repair anything
			"CREATE TABLE accounts (number int PRIMARY KEY, balance bigint)",
			fmt.Sprintf("INSERT INTO accounts SELECT generate_series(0, %d), %d", tellers-1, opening))
	}
	if testenv.Size(0, 0, 1) > 0 { // the gate has a chain without a period
		b.Reconfigure("--block-period", "1s")
	}
	return b
}

func (b *bank) hasRows() bool { return slices.Contains(b.places, inRow) }

func (b *bank) znodes(i int) (c *zookeeper.Conn) {
	testenv.Retry(b.t, "a session of ZooKeeper", func() (err error) {
		c, err = b.dialZooKeeper(i)
		return err
	})
	return c
}

func (b *bank) dialZooKeeper(i int) (*zookeeper.Conn, error) {
	return zookeeper.Connect(b.Addresses(process.PortZooKeeper)[i], zookeeper.Session{Timeout: 30 * time.Second})
}

// work lets the tellers make transfers at some nodes until stop. Each of three nodes has a teller
// for SQL and one for log_commit.
func (b *bank) work(nodes ...int) {
	ctx, cancel := context.WithCancel(b.t.Context())
	var working sync.WaitGroup
	b.stop = func() { cancel(); working.Wait() }
	b.t.Cleanup(b.stop)
	for number := range tellers {
		tl := &teller{bank: b, number: number, node: nodes[number%len(nodes)]}
		shift := tl.rpcShift
		if b.hasRows() && number < tellers/2 {
			shift = tl.sqlShift
		}
		working.Go(func() {
			for ; ctx.Err() == nil; _ = wait.Sleep(ctx, 100*time.Millisecond) {
				shift(ctx)
			}
		})
	}
	b.awaitCommits()
}

// awaitCommits waits until transfers that begin from now on are acknowledged in both ways.
func (b *bank) awaitCommits() {
	b.t.Helper()
	now := time.Now()
	testenv.Retry(b.t, "the tellers commit", func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.mu.newest[byRPC].Before(now) || b.hasRows() && b.mu.newest[bySQL].Before(now) {
			return fmt.Errorf("the outcomes so far: %v", b.mu.outcomes)
		}
		return nil
	})
}

// awaitOutcomes waits until each way has had each kind of outcome.
func (b *bank) awaitOutcomes(outcomes ...string) {
	b.t.Helper()
	testenv.Retry(b.t, "every outcome occurs", func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, outcome := range outcomes {
			if b.mu.outcomes[outcome] == 0 {
				return fmt.Errorf("no %q in %v", outcome, b.mu.outcomes)
			}
		}
		return nil
	})
}

// acknowledgements returns the number of acknowledged transfers.
func (b *bank) acknowledgements() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.mu.acknowledged)
}

// awaitFinished checks that the transactions that are prepared now are finished within 10 s.
func (b *bank) awaitFinished(node int) {
	b.t.Helper()
	const prepared = "SELECT ARRAY(SELECT gid FROM pg_prepared_xacts WHERE prepared < $1)"
	for now := time.Now(); b.hasRows(); time.Sleep(20 * time.Millisecond) {
		asked, left := time.Now(), query[[]string](b.t, b.url(node), prepared, now)
		if len(left) == 0 {
			return
		}
		require.Less(b.t, asked.Sub(now), 10*time.Second, "still prepared: %v", left)
	}
}

// audit ends the tellers' work, and checks each node: the journal has each acknowledged transfer
// once and no refused one, and every balance is what the journal says. So the total is unchanged,
// and no transfer is there in part.
func (b *bank) audit(nodes ...int) {
	t := b.t
	b.stop()
	b.awaitFinished(nodes[0])
	b.drain(nodes)
	t.Logf("outcomes: %v", b.mu.outcomes)
	for _, i := range nodes {
		want, committed := map[account]int64{}, map[int]bool{}
		for _, in := range b.places {
			for number := range tellers {
				want[account{in, number}] = opening
			}
		}
		for _, message := range messages(t, b.Addresses(process.PortKafka)[i], journal) {
			var tr transfer
			require.NoError(t, json.Unmarshal(message, &tr))
			require.False(t, committed[tr.ID] || tr.Doomed || tr.Amount > supply, "node %d has a repeated or impossible transfer: %+v", i, tr)
			committed[tr.ID] = true
			for a, change := range tr.changes() {
				want[a] += change
			}
		}
		for _, id := range b.mu.acknowledged {
			require.True(t, committed[id], "node %d lacks the acknowledged transfer %d", i, id)
		}
		for _, id := range b.mu.refused {
			require.False(t, committed[id], "node %d has the refused transfer %d", i, id)
		}
		got, total := b.balances(i), int64(0)
		require.Equal(t, want, got, "the balances at node %d", i)
		for balance := range maps.Values(got) {
			total += balance
		}
		require.EqualValues(t, len(b.places)*tellers*opening, total)
	}
}

// drain waits until transfers whose tellers have left are applied or lost: the journal has not grown
// for a second, and each node has applied the log.
func (b *bank) drain(nodes []int) {
	for before, length := -1, 0; ; before = length {
		if length = len(messages(b.t, b.Addresses(process.PortKafka)[nodes[0]], journal)); length == before {
			break
		}
		time.Sleep(time.Second)
	}
	for _, i := range nodes {
		b.awaitApplied(i)
	}
}

// awaitApplied waits until each application of a node has applied all entries so far.
func (b *bank) awaitApplied(i int) {
	b.t.Helper()
	var tail consensus.LSN
	testenv.Retry(b.t, "the tail", func() (err error) {
		tail, err = b.Nodes[i].Log().Tail(b.t.Context(), consensus.Consistent)
		return err
	})
	b.Nodes[i].Reach(tail - 1)
}

// awaitServers waits until the servers of some nodes have replayed all WAL so far.
func (b *bank) awaitServers(nodes ...int) {
	b.t.Helper()
	mark := query[string](b.t, b.url(nodes[0]), "SELECT pg_logical_emit_message(true, 'mark', '')::text")
	for _, i := range nodes {
		testenv.Eventually(b.t, "the standby catches up", func() bool {
			return query[bool](b.t, postgres.Standby(b.url(i)), "SELECT NOT pg_is_in_recovery() OR coalesce(pg_last_wal_replay_lsn() >= $1::pg_lsn, false)", mark)
		})
	}
}

// balances reads all accounts from a node's own state.
func (b *bank) balances(i int) map[account]int64 {
	t, all, znodes := b.t, map[account]int64{}, b.znodes(i)
	defer znodes.End()
	for number, key := range b.keys[:tellers] {
		path := account{Number: number}.path()
		found, err := b.etcd[i].Get(testenv.Context(t), path)
		require.NoError(t, err)
		data, _, err := znodes.Get(path)
		require.NoError(t, err)
		all[account{inKey, number}], all[account{inZnode, number}] = amount(found.Kvs[0].Value), amount(data)
		all[account{inToken, number}] = tokens(t, b.Nodes[i].Client, b.token, addressOf(key))
	}
	if b.hasRows() {
		b.awaitServers(i)
		own := postgres.Standby(b.url(i))
		require.Zero(t, query[int](t, own, "SELECT count(*) FROM pg_prepared_xacts"), "prepared at node %d", i)
		for number, balance := range query[[]int64](t, own, "SELECT ARRAY(SELECT balance FROM accounts ORDER BY number)") {
			all[account{inRow, number}] = balance
		}
	}
	return all
}

// amount reads the value of a key or znode. Junk gives 0, which the audit notices.
func amount(value []byte) int64 {
	n, _ := strconv.ParseInt(string(value), 10, 64)
	return n
}

// verify stops the nodes of an idle bank. Each application must have the state hash that a replay
// of the log gives, and the same one on all nodes.
func (b *bank) verify(nodes ...int) {
	var replicas []*process.Replica
	for _, i := range nodes {
		replicas = append(replicas, b.Nodes[i])
	}
	fingerprints := map[string]string{}
	for i, states := range b.Verify(replicas...) {
		require.Greater(b.t, len(states), len(b.places), states)
		for _, v := range states {
			if v.App == "postgres" || v.App == "zookeeper" { // takeovers and expiring sessions go on while nodes stop
				v.App += fmt.Sprint(" at ", v.LSN)
			}
			if first, ok := fingerprints[v.App]; ok {
				require.Equal(b.t, first, v.Stored, "%s on node %d", v.App, nodes[i])
			}
			fingerprints[v.App] = v.Stored
		}
	}
}
