package notary

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A bank has two branches with the same accounts: one in PostgreSQL, and one in the key-value store, whose tellers
// use log_commit. Each transfer records its hash in its branch and in the notary.
type bank struct {
	*sqlNetwork

	mu       sync.Mutex
	outcomes map[consensus.Digest]bool // whether each transfer with a known outcome took effect
	counts   map[tally]int
}

type tally struct {
	branch    string
	committed bool
}

const accounts, deposit = 4, 100

var errRefused = errors.New("the commit is refused")

// TestBank: a leaf exists exactly if its commit took effect, through refusals and the death of each node.
func TestBank(t *testing.T) {
	testenv.Shard(t, "notary")
	b := &bank{sqlNetwork: startSQL(t, "kv,notary,atomic"), outcomes: make(map[consensus.Digest]bool), counts: make(map[tally]int)}
	postgres.Exec(t, b.conn, "CREATE TABLE accounts (id int PRIMARY KEY, balance int CHECK (balance >= 0)); CREATE TABLE transfers (hash bytea PRIMARY KEY)",
		fmt.Sprintf("BEGIN; INSERT INTO accounts SELECT id, %d FROM generate_series(0, %d) id; SELECT kv.put('account/' || id, balance::text) FROM accounts; COMMIT", deposit, accounts-1))
	ctx, stop := context.WithCancel(t.Context())
	var tellers sync.WaitGroup
	defer tellers.Wait()
	defer stop()
	for _, node := range b.Nodes {
		tellers.Go(func() { b.work(ctx, node, "rows", b.transferRows) })
		tellers.Go(func() { b.work(ctx, node, "keys", b.transferKeys) })
	}
	for range testenv.Full(1, 10) {
		for _, node := range b.Nodes {
			b.awaitWork()
			b.Kill(node)
			b.awaitWork()
			b.Start(node)
		}
	}
	stop()
	tellers.Wait()
	t.Logf("transfers with a known outcome: %v", b.counts)

	c := postgres.Connect(t, b.url(0, "postgres"))
	testenv.Eventually(t, "each commit has ended", func() bool { return postgres.Value[int](t, c, "SELECT count(*) FROM pg_prepared_xacts") == 0 })
	_, last := b.notarise(b.Nodes[0])
	require.Equal(t, []int{accounts * deposit, accounts * deposit}, postgres.Value[[]int](t, c,
		"SELECT ARRAY[(SELECT sum(balance) FROM accounts), (SELECT sum(value::int) FROM kv.current WHERE key LIKE 'account/%')]"))
	recorded, leaves := make(map[consensus.Digest]int), make(map[consensus.Digest]int)
	for _, hash := range postgres.Value[[][]byte](t, c, "SELECT ARRAY(TABLE transfers UNION ALL SELECT decode(value, 'hex') FROM kv.current WHERE key LIKE 'transfer/%')") {
		recorded[consensus.Digest(hash)]++
	}
	for _, leaf := range b.leaves(b.Nodes[0]) {
		if leaf.Kind == receipt.Statement && leaf != last.Leaf {
			leaves[leaf.Hash]++
		}
	}
	require.Equal(t, recorded, leaves)
	for hash, committed := range b.outcomes {
		require.Equal(t, committed, leaves[hash] == 1, "the transfer %v", hash)
	}
}

// work makes transfers at a node until ctx ends. A transfer that has begun runs to its end.
func (b *bank) work(ctx context.Context, at *process.Replica, branch string, transfer func(context.Context, *process.Replica, consensus.Digest, [2]int, int) error) {
	for wait.Sleep(ctx, 10*time.Millisecond) == nil {
		hash := randomHashes(1)[0]
		one, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
		err := transfer(one, at, hash, [2]int(rand.Perm(accounts)), 1+rand.IntN(deposit/2))
		if cancel(); err == nil || errors.Is(err, errRefused) {
			b.mu.Lock()
			b.outcomes[hash] = err == nil
			b.counts[tally{branch, err == nil}]++
			b.mu.Unlock()
		}
	}
}

// awaitWork waits until each branch has had further commits and refusals.
func (b *bank) awaitWork() {
	count := func(of tally) int {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.counts[of]
	}
	for _, of := range []tally{{"rows", true}, {"rows", false}, {"keys", true}, {"keys", false}} {
		goal := count(of) + 10
		testenv.Eventually(b.t, fmt.Sprintf("the tellers work: %+v", of), func() bool { return count(of) >= goal })
	}
}

// transferRows returns errRefused only if the log has refused the commit, for its checked read of the other branch.
func (b *bank) transferRows(ctx context.Context, at *process.Replica, hash consensus.Digest, pair [2]int, amount int) error {
	c, err := pgx.Connect(ctx, b.url(at.Index, "postgres"))
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	_, err = c.Exec(ctx, fmt.Sprintf(`BEGIN; INSERT INTO transfers VALUES (notary.add('\x%v')); SELECT FROM accounts WHERE id IN (%d, %d) ORDER BY id FOR UPDATE;
		UPDATE accounts SET balance = balance + CASE id WHEN %[2]d THEN -%[4]d ELSE %[4]d END WHERE id IN (%[2]d, %[3]d);
		SELECT kv.get_for_update('account/%[2]d'); COMMIT`, hash, pair[0], pair[1], amount))
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && refusal.Code == "40001" && refusal.Detail != "" {
		return errRefused
	}
	return err
}

// transferKeys returns errRefused if a balance has changed since the teller has read it.
func (b *bank) transferKeys(ctx context.Context, at *process.Replica, hash consensus.Digest, pair [2]int, amount int) error {
	c, err := pgx.Connect(ctx, b.url(at.Index, "ledger"))
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	type object = map[string]any
	put := func(key, value string) object {
		return object{"requestPut": object{"key": []byte(key), "value": []byte(value)}}
	}
	compares, puts := []object{}, []object{put(fmt.Sprint("transfer/", hash), hash.String())}
	for i, change := range []int{-amount, amount} {
		key, text := fmt.Sprint("account/", pair[i]), ""
		if err := c.QueryRow(ctx, "SELECT value FROM kv.current WHERE key = $1", key).Scan(&text); err != nil {
			return err
		}
		balance, _ := strconv.Atoi(text) // the sum at the end would be wrong
		compares = append(compares, object{"key": []byte(key), "target": "VALUE", "value": []byte(text)})
		puts = append(puts, put(key, strconv.Itoa(balance+change)))
	}
	_, err = call[any](ctx, at, "log_commit", object{"kv": object{"compare": compares, "success": puts}, "notary": []consensus.Digest{hash}})
	if refusal, ok := errors.AsType[*jsonrpc.Error](err); ok && strings.Contains(fmt.Sprintf("%s", refusal.Data), "conflict") {
		return errRefused
	}
	return err
}
