package sql

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ledgerd/contracts/artifacts"
	"ledgerd/test/internal/emitter"
	"ledgerd/test/testenv"
)

// TestPlans runs random queries on the virtual tables, and on copies without indexes. The answers
// must be equal byte for byte, whichever conditions and orders a table handles by itself.
func TestPlans(t *testing.T) {
	c := startBusyNode(t).connect(t)
	for table, indexed := range map[string]string{
		"chain.blocks":            "number hash time",
		"chain.transactions":      "block_number transaction_index hash time from to",
		"chain.receipts":          "block_number transaction_index transaction_hash",
		"chain.logs":              "block_number log_index transaction_hash time address topic0 topic1 topic2",
		"chain.token_transfers":   "block_number log_index transaction_hash address from to",
		"events.token_transfer":   "block_number log_index from to value",
		"log.entries":             "lsn application",
		"kv.current":              "key revision",
		"kv.history":              "revision key",
		"pg_catalog.pg_namespace": "oid nspname",
	} {
		t.Run(table, func(t *testing.T) {
			g := queries{Rand: rand.New(rand.NewPCG(1, 2))}
			for name := range strings.FieldsSeq(indexed) {
				g.columns = append(g.columns, `"`+name+`"`)
			}
			g.rows = rawRows(t, c, "SELECT "+strings.Join(g.columns, ", ")+" FROM "+table, pgtype.TextFormatCode)
			require.Greater(t, len(g.rows), 3)
			for range 200 {
				query, ordered := g.query()
				format := int16(g.IntN(2))
				got := rawRows(t, c, strings.ReplaceAll(query, "TABLE", table), format)
				want := rawRows(t, c, "WITH copied AS MATERIALIZED (SELECT * FROM "+table+" LIMIT 1000000) "+strings.ReplaceAll(query, "TABLE", "copied"), format)
				if !ordered {
					slices.SortFunc(got, slices.Compare)
					slices.SortFunc(want, slices.Compare)
				}
				require.Equal(t, want, got, query)
			}
		})
	}
}

// TestLargeBlocks reads blocks whose log index has hints, also after they were replaced, and
// groups more logs than a table keeps in memory.
func TestLargeBlocks(t *testing.T) {
	n := startNode(t)
	c := n.connect(t)
	contract := n.send(t, 0, nil, nil, emitter.Code).ContractAddress
	var snapshot string
	require.NoError(t, n.Client.Client().Call(&snapshot, "evm_snapshot"))
	n.send(t, 0, &contract, nil, emitter.Input(0, 250))
	const find = "SELECT log_index FROM chain.logs WHERE topic1 IN ($1, $2)"
	seven, nine := emitter.Word(7).Hex(), emitter.Word(9).Hex()
	require.Equal(t, []int64{7, 107, 207}, values(t, c, find, seven, nil))
	require.Equal(t, []int64{7, 9, 107, 109, 207, 209}, values(t, c, find, seven, nine))
	require.Equal(t, []int64{107}, values(t, c, find+" AND topic2 = $3", seven, nine, emitter.Word(107).Hex()))

	require.NoError(t, n.Client.Client().Call(nil, "evm_revert", snapshot))
	n.send(t, 0, &contract, nil, emitter.Input(8, 20))
	require.Empty(t, values(t, c, find, seven, nil))
	require.Equal(t, []int64{1}, values(t, c, find, nine, nil))

	for range 30 {
		n.send(t, 0, &contract, nil, emitter.Input(0, 1000))
	}
	const count = "SELECT count(*) FROM chain.logs WHERE block_number BETWEEN 4 AND $1 GROUP BY topic1"
	require.Equal(t, slices.Repeat([]int64{20}, 100), values(t, c, count, 5))
	require.Equal(t, slices.Repeat([]int64{300}, 100), values(t, c, count, 33))
}

// startBusyNode returns an idle node with some rows in each table.
func startBusyNode(t *testing.T) *ledgerNode {
	n := startNode(t, "--kv", "127.0.0.1:0")
	store, err := clientv3.New(clientv3.Config{Endpoints: []string{n.KV}, Logger: zap.NewNop()})
	require.NoError(t, err)
	defer store.Close()
	for i := range 12 {
		n.send(t, i%4, &n.token, nil, artifacts.Token.Call("transfer", n.accounts[(i+1)%4], big.NewInt(int64(100-i))))
		n.send(t, i%3, &n.accounts[i%5], common.Big1, nil)
		require.NoError(t, n.Client.Client().Call(nil, "evm_increaseTime", i%2*10))
		_, err := store.Txn(t.Context()).Then(clientv3.OpPut(fmt.Sprint("a", i%5), "1"), clientv3.OpPut("b", "2")).Commit()
		require.NoError(t, err)
	}
	// A constructor emits TransferBatch of ERC-1155 with two equal transfers, which share a log.
	const lists = "6040600052" + "6040602052" + "6002604052"
	const topic = "4a39dc06d4c0dbc64b70af90fd698a233a518aa5d07e595d983b8c0526c8f7fb"
	n.send(t, 0, nil, nil, common.FromHex(lists+"333333"+"7f"+topic+"60a06000a4"))

	// The log grows until the notary has marked the last entry, and has signed that mark.
	c := n.connect(t)
	var mark []int64
	testenv.Eventually(t, "the notary marks the last entry", func() bool {
		mark = values(t, c, "SELECT leaf FROM notary.leaves WHERE lsn > (SELECT max(lsn) FROM log.entries WHERE application = 'ledger') ORDER BY leaf DESC")
		return len(mark) > 0
	})
	testenv.Retry(t, "the notary signs the mark", func() error {
		return n.Client.Client().Call(nil, "notary_getReceipt", map[string]any{"leaf": mark[0]})
	})
	return n
}

const null = "NULL"

// rawRows returns the rows of a query as the server has sent them.
func rawRows(t *testing.T, c *pgx.Conn, query string, format int16) (rows [][]string) {
	t.Helper()
	result := c.PgConn().ExecParams(t.Context(), query, nil, nil, nil, []int16{format}).Read()
	require.NoError(t, result.Err, query)
	for _, values := range result.Rows {
		row := make([]string, len(values))
		for i, v := range values {
			if row[i] = string(v); v == nil {
				row[i] = null
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// queries makes random queries with values that a table has.
type queries struct {
	*rand.Rand
	columns []string // the first two are the table's order
	rows    [][]string
}

func (g queries) oneOf(all ...string) string { return all[g.IntN(len(all))] }

// query returns a query on TABLE, and whether it defines the order of its rows.
func (g queries) query() (sql string, ordered bool) {
	from := " FROM TABLE WHERE " + g.condition(2)
	one, other, direction := g.oneOf(g.columns...), g.oneOf(g.columns...), g.oneOf("", " DESC")
	switch g.IntN(12) {
	case 0:
		return fmt.Sprintf("SELECT %s, %s%s ORDER BY 1%s, 2%[4]s LIMIT 7 OFFSET 1", g.columns[0], g.columns[1], from, direction), true
	case 1:
		return fmt.Sprintf("SELECT %s AS x, %s%s ORDER BY x%s, 2", one, other, from, direction), true
	case 2:
		return fmt.Sprintf("SELECT %s, count(*)%s GROUP BY %s ORDER BY 1%s", one, from, g.oneOf("1", one), direction), true
	case 3:
		return fmt.Sprintf("SELECT DISTINCT %s, %s%s", one, other, from), false
	case 4:
		return fmt.Sprintf("SELECT %s%s GROUP BY 1", one, from), false
	case 5:
		return fmt.Sprintf("SELECT a.%s, b.%[1]s FROM (SELECT *%s) a %s JOIN TABLE b ON a.%s = b.%[4]s", one, from, g.oneOf("", "LEFT", "RIGHT", "FULL"), other), false
	case 6:
		return fmt.Sprintf("SELECT %s, %s, max(%s)%s GROUP BY 1, 2 ORDER BY 1 DESC NULLS LAST, 2 NULLS FIRST", one, other, g.columns[0], from), true
	case 7:
		return fmt.Sprintf("SELECT a.%s, b.%[1]s FROM TABLE a JOIN TABLE b ON a.%s = b.%[2]s", one, other), false
	case 8:
		return fmt.Sprintf("SELECT a.%s, b.hash, b.gas_used FROM TABLE a %s JOIN chain.blocks b ON b.number = a.%s", one, g.oneOf("", "LEFT"), g.number()), false
	case 9:
		return fmt.Sprintf("SELECT *%s ORDER BY %s%s", from, g.columns[0], direction), false
	}
	return "SELECT *" + from, false
}

// number returns a column with integers.
func (g queries) number() string {
	if strings.Trim(g.rows[0][0], "0123456789") != "" {
		return g.columns[1]
	}
	return g.columns[0]
}

func (g queries) condition(depth int) string {
	if depth > 0 && g.IntN(4) > 0 {
		return "(" + g.condition(depth-1) + g.oneOf(" OR ", " AND ") + g.condition(depth-1) + ")"
	}
	i := g.IntN(len(g.columns))
	switch g.IntN(5) {
	case 0:
		return g.columns[i] + " IN (" + g.value(i) + ", " + g.value(i) + ")"
	case 1:
		return g.columns[0] + " BETWEEN " + g.value(0) + " AND " + g.value(0)
	case 2:
		return g.columns[i] + g.oneOf(" < ", " <= ", " > ", " >= ") + g.value(i)
	}
	return g.columns[i] + " = " + g.value(i)
}

func (g queries) value(column int) string {
	v := g.rows[g.IntN(len(g.rows))][column]
	switch {
	case v == null:
		return v
	case strings.HasPrefix(v, "0x"):
		return "'" + g.oneOf(v, strings.ToUpper(v)) + "'"
	case strings.Trim(v, "0123456789") != "":
		return "'" + v + "'"
	case g.IntN(3) == 0 && g.columns[column] != `"oid"`:
		return g.oneOf("'"+v+"'", v+".5", v+".0", v+".5::float8", "-1", "1e30", "9223372036854775807", null)
	}
	return v
}

// TestJoinsKeepRows: a join multiplies rows, even if the query uses no column of the other table.
func TestJoinsKeepRows(t *testing.T) {
	n := startNode(t)
	contract := n.send(t, 0, nil, nil, emitter.Code).ContractAddress
	n.send(t, 0, &contract, nil, emitter.Input(0, 2))
	require.Equal(t, []int64{3, 3}, values(t, n.connect(t), `SELECT t.block_number FROM chain.transactions t
		LEFT JOIN chain.logs l ON l.transaction_hash = t.hash WHERE t.block_number = 3`))
}

// TestSuspendedPortals fetches the rows of each kind of table in parts, as JDBC's setFetchSize does.
func TestSuspendedPortals(t *testing.T) {
	c := startBusyNode(t).connect(t)
	for _, table := range []string{"chain.blocks", "chain.receipts", "chain.logs", "log.entries", "kv.history"} {
		for _, between := range []string{"SELECT * FROM chain.blocks WHERE gas_used < 0", "SELECT * FROM events.token_transfer WHERE block_number < 0"} {
			want := value[int](t, c, "SELECT count(*) FROM "+table)
			wire := c.PgConn().Frontend()
			for _, m := range []pgproto3.FrontendMessage{
				&pgproto3.Query{String: "BEGIN"},
				&pgproto3.Parse{Query: "SELECT * FROM " + table}, &pgproto3.Bind{DestinationPortal: "p"}, &pgproto3.Execute{Portal: "p", MaxRows: 2}, &pgproto3.Sync{},
				&pgproto3.Query{String: between},
				&pgproto3.Execute{Portal: "p"}, &pgproto3.Sync{},
				&pgproto3.Query{String: "ROLLBACK"},
			} {
				wire.Send(m)
			}
			require.NoError(t, wire.Flush())
			rows := 0
			for ready := 0; ready < 5; {
				m, err := wire.Receive()
				require.NoError(t, err)
				switch m := m.(type) {
				case *pgproto3.ReadyForQuery:
					ready++
				case *pgproto3.DataRow:
					rows++
				case *pgproto3.ErrorResponse:
					t.Fatalf("%s, %s: %s", table, between, m.Message)
				}
			}
			require.Equal(t, want, rows, table)
		}
	}
}
