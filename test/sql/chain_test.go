package sql

import (
	"context"
	"math/big"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/contracts/artifacts"
	"ledgerd/test/process"
)

// A ledgerNode is a node for development with a token.
type ledgerNode struct {
	*process.Node
	accounts []common.Address
	token    common.Address
}

func startNode(t testing.TB, more ...string) *ledgerNode {
	t.Helper()
	args := append([]string{"--sql", "127.0.0.1:0", "--kv", "", "--artifacts", "../../contracts/artifacts"}, more...)
	n := &ledgerNode{Node: process.Dev(t, process.Binary(t), t.TempDir(), args...)}
	require.NoError(t, n.Client.Client().Call(&n.accounts, "eth_accounts"))
	code := artifacts.Token.Create("Token", "TOK", big.NewInt(1e9))
	n.token = n.send(t, 0, nil, nil, code).ContractAddress
	return n
}

// send sends a transaction from an account and returns the receipt.
func (n *ledgerNode) send(t testing.TB, from int, to *common.Address, value *big.Int, data []byte) *types.Receipt {
	t.Helper()
	var hash common.Hash
	require.NoError(t, n.Client.Client().Call(&hash, "eth_sendTransaction", map[string]any{
		"from": n.accounts[from], "to": to, "value": (*hexutil.Big)(value), "data": hexutil.Bytes(data), "gas": hexutil.Uint64(3_000_000),
	}))
	for {
		if r, err := n.Client.TransactionReceipt(t.Context(), hash); err == nil {
			require.Equal(t, types.ReceiptStatusSuccessful, r.Status)
			return r
		}
		time.Sleep(5 * time.Millisecond)
		require.NoError(t, t.Context().Err())
	}
}

// connect returns a connection of pgx, which uses prepared statements and binary formats.
func (n *ledgerNode) connect(t testing.TB) *pgx.Conn {
	t.Helper()
	c, err := pgx.Connect(t.Context(), n.SQL+"?sslmode=disable&user=tester")
	require.NoError(t, err)
	t.Cleanup(func() { c.Close(context.Background()) })
	return c
}

// value returns the only value of a query's result.
func value[T any](t testing.TB, c *pgx.Conn, sql string, args ...any) (v T) {
	t.Helper()
	require.NoError(t, c.QueryRow(t.Context(), sql, args...).Scan(&v), sql)
	return v
}

// TestChainTables compares the tables of the chain with what the node answers over JSON-RPC.
func TestChainTables(t *testing.T) {
	n := startNode(t)
	ether, _ := new(big.Int).SetString("123456789012345678901", 10)
	paid := n.send(t, 1, &n.accounts[2], ether, nil)
	for i := range 3 {
		n.send(t, 0, &n.token, nil, artifacts.Token.Call("transfer", n.accounts[i+3], big.NewInt(int64(100+i))))
	}
	c := n.connect(t)
	head, err := n.Client.BlockNumber(t.Context())
	require.NoError(t, err)

	require.EqualValues(t, head+1, value[int64](t, c, "SELECT count(*) FROM chain.blocks"))
	block, err := n.Client.HeaderByNumber(t.Context(), paid.BlockNumber)
	require.NoError(t, err)
	require.Equal(t, block.Hash().Hex(), value[string](t, c, "SELECT hash FROM chain.blocks WHERE number = $1", paid.BlockNumber.Int64()))
	require.Equal(t, paid.BlockNumber.Int64(), value[int64](t, c, "SELECT number FROM chain.blocks WHERE hash = $1", block.Hash().Hex()))
	require.EqualValues(t, block.Time, value[time.Time](t, c, "SELECT time FROM chain.blocks WHERE number = $1", paid.BlockNumber.Int64()).Unix())

	require.Equal(t, ether.String(), value[string](t, c, `SELECT value::text FROM chain.transactions WHERE hash = $1`, paid.TxHash.Hex()))
	require.EqualValues(t, 1, value[int64](t, c, `SELECT count(*) FROM chain.transactions WHERE "from" = $1 AND value = $2`, n.accounts[1].Hex(), ether.String()))
	require.EqualValues(t, 0, value[int64](t, c, `SELECT count(*) FROM chain.transactions WHERE value > 123456789012345678901`))
	require.Equal(t, "246913578024691357802", value[string](t, c, `SELECT (value * 2)::text FROM chain.transactions WHERE hash = $1`, paid.TxHash.Hex()))
	require.EqualValues(t, 21_000, value[int64](t, c, "SELECT gas_used FROM chain.receipts WHERE transaction_hash = $1", paid.TxHash.Hex()))

	balance, err := n.Client.BalanceAt(t.Context(), n.accounts[2], nil)
	require.NoError(t, err)
	account := "SELECT balance::text FROM chain.accounts WHERE address = $1"
	require.Equal(t, balance.String(), value[string](t, c, account, n.accounts[2].Hex()))
	require.Equal(t, "Token", value[string](t, c, "SELECT contract FROM chain.accounts WHERE address = $1", n.token.Hex()))

	// The token's constructor makes the first transfer.
	require.Equal(t, "1000000303", value[string](t, c, "SELECT sum(amount)::text FROM chain.token_transfers WHERE address = $1", n.token.Hex()))
	require.Equal(t, "102", value[string](t, c, `SELECT value::text FROM events.token_transfer WHERE "to" = $1`, n.accounts[5].Hex()))
	require.Equal(t, []int64{102, 101, 100, 1e9}, values(t, c, `SELECT value::bigint FROM events.token_transfer ORDER BY block_number DESC, log_index DESC`))
	require.Equal(t, []int64{102, 101}, values(t, c, `SELECT amount::bigint FROM chain.token_transfers ORDER BY block_number DESC LIMIT 2`))

	some := []string{n.accounts[3].Hex(), n.accounts[5].Hex(), "0x00"}
	require.Equal(t, []int64{100, 102}, values(t, c, `SELECT value::bigint FROM events.token_transfer WHERE "to" = ANY($1) ORDER BY value`, some))
	require.Equal(t, []int64{102, 100}, values(t, c, `SELECT amount::bigint FROM chain.token_transfers WHERE "to" IN ($1, $2, $3) ORDER BY block_number DESC`, some[0], some[1], some[2]))
	require.Empty(t, values(t, c, "SELECT log_index FROM chain.logs WHERE address IN ('0x00', 'x')"))

	_, err = c.Exec(t.Context(), "SET ledger.at = "+new(big.Int).Sub(paid.BlockNumber, common.Big1).String())
	require.NoError(t, err)
	before, err := n.Client.BalanceAt(t.Context(), n.accounts[2], new(big.Int).Sub(paid.BlockNumber, common.Big1))
	require.NoError(t, err)
	require.Equal(t, before.String(), value[string](t, c, account, n.accounts[2].Hex()))
	require.EqualValues(t, 0, value[int64](t, c, "SELECT count(*) FROM chain.transactions WHERE hash = $1", paid.TxHash.Hex()))
	_, err = c.Exec(t.Context(), "SET ledger.at = 9999; SELECT * FROM chain.blocks")
	require.ErrorContains(t, err, "SQLSTATE 22023")
	_, err = c.Exec(t.Context(), "SET ledger.at = latest")
	require.NoError(t, err)

	require.EqualValues(t, head, value[int64](t, c, "SELECT count(*) FROM log.entries WHERE application = 'ledger'"))
	require.Equal(t, "local", value[string](t, c, "SELECT engine FROM log.segments"))
}

func values(t testing.TB, c *pgx.Conn, sql string, args ...any) []int64 {
	t.Helper()
	rows, err := c.Query(t.Context(), sql, args...)
	require.NoError(t, err)
	all, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	require.NoError(t, err, sql)
	return all
}

// TestIsolation: all statements of a transaction agree while the chain grows, except under READ
// COMMITTED. A cursor keeps its rows at every level.
func TestIsolation(t *testing.T) {
	n := startNode(t)
	c := n.connect(t)
	for level, added := range map[pgx.TxIsoLevel]int64{"": 0, pgx.Serializable: 0, pgx.RepeatableRead: 0, pgx.ReadCommitted: 1} {
		for _, table := range []string{"chain.blocks", "log.entries WHERE application = 'ledger'"} {
			tx, err := c.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: level})
			require.NoError(t, err)
			before := value[int64](t, c, "SELECT count(*) FROM "+table)
			_, err = tx.Exec(t.Context(), "DECLARE early CURSOR FOR SELECT count(*) FROM "+table)
			require.NoError(t, err)
			n.send(t, 1, &n.accounts[2], common.Big1, nil)
			require.Equal(t, before+added, value[int64](t, c, "SELECT count(*) FROM "+table), "%s %s", level, table)
			require.Equal(t, before, value[int64](t, c, "FETCH early"), "%s %s", level, table)
			require.NoError(t, tx.Commit(t.Context()))
			require.Equal(t, before+1, value[int64](t, c, "SELECT count(*) FROM "+table))
		}
	}
}

// TestSearchPath: search_path finds a table without its schema, also for a prepared statement.
func TestSearchPath(t *testing.T) {
	c := startNode(t).connect(t)
	const count = "SELECT count(*) FROM blocks"
	require.EqualValues(t, 2, value[int64](t, c, count))
	_, err := c.Exec(t.Context(), "SET search_path = log")
	require.NoError(t, err)
	require.EqualValues(t, 1, value[int64](t, c, "SELECT count(*) FROM segments"))
	require.ErrorContains(t, c.QueryRow(t.Context(), count).Scan(new(int64)), "SQLSTATE 42P01")
}

// TestNotifications: LISTEN reports each new row once, from its commit on.
func TestNotifications(t *testing.T) {
	n := startNode(t)
	c := n.connect(t)
	_, err := c.Exec(t.Context(), "BEGIN; LISTEN blocks; ROLLBACK; LISTEN token_transfer")
	require.NoError(t, err)
	for i := range 3 {
		n.send(t, 0, &n.token, nil, artifacts.Token.Call("transfer", n.accounts[1], big.NewInt(int64(7+i))))
	}
	for i := range 3 {
		note, err := c.WaitForNotification(t.Context())
		require.NoError(t, err)
		require.Equal(t, "token_transfer", note.Channel)
		require.Contains(t, note.Payload, `"value":"`+big.NewInt(int64(7+i)).String()+`"`)
	}
	_, err = c.Exec(t.Context(), "LISTEN nothing")
	require.ErrorContains(t, err, "there is no channel")
}

// TestManyBlocks reads more blocks than the node reads ahead: forwards, backwards and with gaps.
func TestManyBlocks(t *testing.T) {
	n := startNode(t)
	c := n.connect(t)
	require.NoError(t, n.Client.Client().Call(nil, "anvil_mine", hexutil.Uint64(699)))
	for order, first := range map[string]int{"ASC": 0, "DESC": 700} {
		rows, _ := c.Query(t.Context(), "SELECT abs(number - $1) FROM chain.blocks ORDER BY number "+order, first)
		numbers, err := pgx.CollectRows(rows, pgx.RowTo[int])
		require.NoError(t, err)
		require.Len(t, numbers, 701)
		for i, number := range numbers {
			require.Equal(t, i, number)
		}
	}
	require.Equal(t, 700, value[int](t, c, "SELECT count(*) FROM chain.blocks a JOIN chain.blocks b ON b.number = a.number + 1 WHERE lower(b.parent_hash) = lower(a.hash)"))
	require.Equal(t, 234, value[int](t, c, "SELECT count(*) FROM chain.blocks a JOIN chain.blocks b ON b.number = a.number * 3"))
}

// TestSeesOwnBlock: a client with a receipt from a node sees the block at the same node.
func TestSeesOwnBlock(t *testing.T) {
	n := startNode(t)
	c := n.connect(t)
	for range 20 {
		r := n.send(t, 0, &n.accounts[1], big.NewInt(1), nil)
		require.Equal(t, r.BlockNumber.Int64(), value[int64](t, c, "SELECT max(number) FROM chain.blocks"))
	}
}

// TestTransactionsOfAnAccount: an impersonated sender has many transactions in one block, and one in the next.
func TestTransactionsOfAnAccount(t *testing.T) {
	n, sender := startNode(t, "--auto-impersonate", "--base-fee", "0"), common.Address{0xab}
	call := func(method string, args ...any) { require.NoError(t, n.Client.Client().Call(nil, method, args...)) }
	call("evm_setAutomine", false)
	var nonces []int64
	for _, count := range []int{300, 1} {
		call("eth_sendTransaction", map[string]any{"from": n.accounts[1], "to": n.accounts[2], "gas": "0x5208"})
		for range count {
			call("eth_sendTransaction", map[string]any{"from": sender, "to": n.accounts[2], "gas": "0x5208"})
			nonces = append(nonces, int64(len(nonces)))
		}
		call("evm_mine")
	}
	const query = `SELECT nonce FROM chain.transactions WHERE "from" = $1 ORDER BY block_number, transaction_index`
	require.Equal(t, nonces, values(t, n.connect(t), query, sender.Hex()))
}
