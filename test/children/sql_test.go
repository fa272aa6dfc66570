package children

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	evm "github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// An sqlFamily is a child with PostgreSQL and its parent, each with one node.
type sqlFamily struct {
	*child
	payer string    // an address with funds in the parent
	conn  *pgx.Conn // to the child's database postgres, as its superuser
}

func sqlStart(t *testing.T, parentFlags []string, childFlags ...string) *sqlFamily {
	postgres.Program(t, "postgres")
	p := newParent(t, 1, append(parentFlags, "--permissioned=false")...)
	p.Env = []string{"LEDGERD_APPS_EXPOSE=*", "LEDGERD_RPC_LOG_RESULTS=3", "LEDGERD_SQL_TRUST_LOCAL=true", "LEDGERD_SQL_LISTEN=" + p.Nodes[0].Address(process.PortSQL)}
	c := newChild(t, started(p), 1, "postgres,kv", childFlags...).through(p.Nodes[0]).start()
	return &sqlFamily{c, crypto.PubkeyToAddress(p.Keys(t)[0].PublicKey).Hex(), connect(t, c.Cluster, "postgres")}
}

// sqlFails demands that a text fails with an SQLSTATE and a message, and ends the transaction. It returns the detail.
func sqlFails(t *testing.T, c *pgx.Conn, text, code, message string) string {
	t.Helper()
	_, err := c.Exec(t.Context(), text)
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	require.True(t, ok, "%s: %v", text, err)
	require.Equal(t, code, refusal.Code, "%s: %v", text, err)
	require.Contains(t, refusal.Message, message, text)
	postgres.Exec(t, c, "ROLLBACK")
	return refusal.Detail
}

// sign returns a transaction of the payer, which runs code.
func (f *sqlFamily) sign(t *testing.T, nonce uint64, code *evm.Program, value *big.Int) *types.Transaction {
	return types.MustSignNewTx(f.parent.Keys(t)[0], types.LatestSignerForChainID(big.NewInt(process.ChainID)), &types.DynamicFeeTx{Nonce: nonce, Gas: 200_000, Data: code.Bytes(), Value: value})
}

func sqlSend(tx *types.Transaction) string {
	raw, _ := tx.MarshalBinary() // it has just been signed
	return fmt.Sprintf("SELECT parent.send('%s')", hexutil.Bytes(raw))
}

// TestSQLCommits commits rows together with a parent that has a block period.
func TestSQLCommits(t *testing.T) {
	testenv.Shard(t, "children")
	f := sqlStart(t, []string{"--block-period", "2s"}, "--chain=false")
	postgres.Exec(t, f.conn, "CREATE TABLE orders (id int PRIMARY KEY)")
	t.Run("all applications", f.testAllApplications)
	t.Run("refusals", f.testRefusals)
	t.Run("threads", f.testThreads)

	f.parent.Kill()
	sqlFails(t, f.conn, "BEGIN; INSERT INTO orders VALUES (2); SELECT parent.put('a', ''); COMMIT", "57P03", "parent")
	sqlFails(t, f.conn, fmt.Sprintf("SELECT parent.next_nonce('%s')", f.payer), "57P03", "parent")
	postgres.Exec(t, f.conn, "BEGIN; INSERT INTO orders VALUES (2); SELECT kv.put('a', ''); COMMIT")

	f.parent.Start()
	t.Run("rights", f.testRights)
}

// testRights gives both networks named clients.
func (f *sqlFamily) testRights(t *testing.T) {
	postgres.Exec(t, f.conn, "CREATE ROLE clerk LOGIN; CREATE ROLE other LOGIN")
	token := sqlClose(f.parent.In(t))("child", "children:write", "kv:write", "ledger:read")
	require.NoError(t, os.WriteFile(f.Path("token"), []byte(token), 0o600))
	f.Env = append(f.Env, "LEDGERD_PARENT_TOKEN_FILE="+f.Path("token"))
	f.Stop()
	f.Start()
	login, both := f.closeChild(t), fmt.Sprintf("BEGIN; SELECT parent.put('a', ''), parent.next_nonce('%s'); COMMIT", f.payer)
	other, clerk := login("other", "postgres:write", "kv:write"), login("clerk", "postgres:write", "parent:write")
	sqlFails(t, other, both, "42501", "parent:read")
	sqlFails(t, other, "BEGIN; SELECT parent.put('a', ''); COMMIT", "42501", "parent:write")
	sqlFails(t, clerk, "BEGIN; SELECT parent.add(sha256('')); COMMIT", "42501", "notary:write")
	postgres.Exec(t, clerk, both)
}

func (f *sqlFamily) testAllApplications(t *testing.T) {
	tx := f.sign(t, 0, evm.New(), nil)
	postgres.Exec(t, f.conn, "BEGIN; INSERT INTO orders VALUES (1)")
	require.Equal(t, tx.Hash().Hex(), postgres.Value[string](t, f.conn, sqlSend(tx)))
	postgres.Exec(t, f.conn, `SELECT parent.put('a', 'old'), parent.put('a', 'public'::bytea), kv.put('a', 'private'), parent.put('b', ''), parent.delete('b'),
		parent.publish('news', 'k', 'one'), parent.publish('news', 'k', 'two'::bytea), parent.add(sha256('order'))`,
		"SAVEPOINT s; SELECT parent.put('c', ''); ROLLBACK TO s", "COMMIT")
	require.Equal(t, "private", postgres.Value[string](t, f.conn, "SELECT kv.get('a') FROM orders"))
	public := connect(t, f.parent, "ledger")
	for query, want := range map[string]string{
		"SELECT string_agg(key || '=' || value, ',') FROM kv.current":                   "a=public",
		"SELECT count(*)::text FROM topics.messages WHERE topic = 'news'":               "2",
		"SELECT count(*)::text FROM notary.leaves WHERE kind = 'statement'":             "1",
		"SELECT string_agg(apps || ' ' || transaction_hash, ',') FROM children.commits": "children+kv+ledger+notary+topics " + tx.Hash().Hex(),
	} {
		require.Equal(t, want, postgres.Value[string](t, public, query), query)
	}
}

func (f *sqlFamily) testRefusals(t *testing.T) {
	const begin = "BEGIN; INSERT INTO orders VALUES (2); SELECT parent.put('refused', ''); "
	for _, refused := range []struct {
		tx   *types.Transaction
		code string
	}{
		{f.sign(t, 0, evm.New(), nil), "LD102"},
		{f.sign(t, 0, evm.New().Op(vm.STOP), nil), "40001"},
		{f.sign(t, 5, evm.New(), nil), "LD103"},
		{f.sign(t, 1, evm.New(), new(big.Int).Lsh(big.NewInt(1), 200)), "LD104"},
		{f.sign(t, 1, evm.New().Op(vm.PUSH0, vm.PUSH0, vm.REVERT), nil), "LD101"},
	} {
		var facts struct{ TransactionHash string }
		require.NoError(t, json.Unmarshal([]byte(sqlFails(t, f.conn, begin+sqlSend(refused.tx)+"; COMMIT", refused.code, "parent: ledger: ")), &facts))
		require.Equal(t, refused.tx.Hash().Hex(), facts.TransactionHash, refused.code)
	}
	send := sqlSend(f.sign(t, 2, evm.New(), nil))
	for _, refused := range []struct{ text, code, message string }{
		{send + "; " + send + "; COMMIT", "22023", "parent: ledger: invalid"},
		{"SELECT parent.add('')", "22023", "32 bytes"},
		{"SELECT parent.next_nonce('anna')", "22023", "40 hexadecimal"},
		{"SELECT atomic.add_parent('zookeeper', '[{}]'); COMMIT", "22023", "zookeeper"},
		{"NOTIFY orders; COMMIT", "0A000", ""},
		{"SELECT atomic.defer()", "0A000", "has a part for parent"},
	} {
		sqlFails(t, f.conn, begin+refused.text, refused.code, refused.message)
	}
	require.Equal(t, 1, postgres.Value[int](t, f.conn, "SELECT count(*) FROM orders"))
	require.Zero(t, postgres.Value[int](t, connect(t, f.parent, "ledger"), "SELECT count(*) FROM kv.current WHERE key = 'refused'"))
}

// testThreads pays from one account without a retry, although most earlier payments are in the open block.
func (f *sqlFamily) testThreads(t *testing.T) {
	var threads sync.WaitGroup
	errs := make([]error, 20)
	for thread := range 4 {
		c, ctx := connect(t, f.Cluster, "postgres"), testenv.Context(t)
		threads.Go(func() {
			for i := thread; i < len(errs); i += 4 {
				errs[i] = pgx.BeginFunc(ctx, c, func(tx pgx.Tx) error {
					var nonce uint64
					if err := tx.QueryRow(ctx, "SELECT parent.next_nonce($1)", f.payer).Scan(&nonce); err != nil {
						return err
					}
					_, err := tx.Exec(ctx, sqlSend(f.sign(t, nonce, evm.New().Push(i), nil)))
					return err
				})
			}
		})
	}
	threads.Wait()
	require.NoError(t, errors.Join(errs...))
	require.Equal(t, 2+len(errs), postgres.Value[int](t, f.conn, "SELECT parent.next_nonce($1)", f.payer))
}

// sqlClose gives a network named clients, and returns a function that adds one and returns its token.
func sqlClose(c *process.Cluster) (add func(name string, rights ...string) string) {
	c.Must("log", "reconfigure", "--home", c.Nodes[0].Home, "--key", "admin.key", "--apps", "+access")
	return func(name string, rights ...string) string {
		return strings.TrimSpace(c.Must(append([]string{"clients", "add", name, "--home", c.Nodes[0].Home}, rights...)...))
	}
}

// closeChild is sqlClose for the child, with a function that logs the new client in.
func (f *sqlFamily) closeChild(t *testing.T) (login func(name string, rights ...string) *pgx.Conn) {
	add, url := sqlClose(f.In(t)), sqlURL(f.Nodes[0], "postgres")
	return func(name string, rights ...string) *pgx.Conn {
		return postgres.Connect(t, strings.Replace(url, "postgres@", name+":"+add(name, rights...)+"@", 1))
	}
}
