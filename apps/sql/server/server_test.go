package server

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/sql/chain"
	"ledgerd/apps/sql/functions"
	"ledgerd/consensus"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
)

// emptyLedger has nothing but a genesis block. The tests call none of the missing methods.
type emptyLedger struct{ chain.Ledger }

var genesis = &types.Header{Number: new(big.Int), TxHash: types.EmptyTxsHash, Time: 1_700_000_000}

func (emptyLedger) CurrentHeader() *types.Header { return genesis }

func (emptyLedger) HeaderByNumber(number uint64) *types.Header {
	if number > 0 {
		return nil
	}
	return genesis
}

func (emptyLedger) HeaderByHash(hash common.Hash) *types.Header {
	if hash != genesis.Hash() {
		return nil
	}
	return genesis
}

func (emptyLedger) ScanHeaders(from, _ uint64, f func(uint64, common.Hash, uint64, []byte)) error {
	raw, err := rlp.EncodeToBytes(genesis)
	if from == 0 {
		f(0, genesis.Hash(), genesis.Time, raw)
	}
	return err
}

func (emptyLedger) Position(*types.Header) (consensus.LSN, consensus.Epoch, bool) {
	return 0, 0, false
}

func (emptyLedger) Wait(context.Context, consensus.LSN) error { return nil }

// emptyLog has no entries.
type emptyLog struct{ chain.Log }

func (emptyLog) Tail(context.Context, consensus.Consistency) (consensus.LSN, error) { return 1, nil }

func testOptions() Options {
	return Options{
		Sync: func(context.Context) error { return nil }, Changed: func() <-chan struct{} { return nil },
		Chain: chain.New(chain.Sources{
			Ledger: emptyLedger{}, Log: emptyLog{}, Events: func() ([]chain.Event, uint64) { return nil, 1 }, Applications: func() []chain.Application { return nil },
		}),
		Timeout: time.Minute, MaxMemory: 64 << 20, MaxRows: 1_000_000, Version: "test", TrustLocal: true,
	}
}

// serve starts a server on a free port, and returns the URL for its clients.
func serve(t testing.TB, change func(*Options)) string {
	return serveOn(t, listen.Options{}, change)
}

func serveOn(t testing.TB, front listen.Options, change func(*Options)) string {
	return serveAt(t, listentest.Open(t, front), change)
}

func serveAt(t testing.TB, port listentest.Port, change func(*Options)) string {
	t.Helper()
	opts := testOptions()
	if change != nil {
		change(&opts)
	}
	server := New(opts)
	ctx, cancel := context.WithCancel(context.Background())
	var serving sync.WaitGroup
	serving.Go(func() { server.Serve(ctx, port) })
	t.Cleanup(func() { cancel(); serving.Wait() })
	return "postgres://tester@" + port.Addr().String() + "/ledger?sslmode=disable"
}

// TestStop stops a server while a client is idle.
func TestStop(t *testing.T) {
	var conn *pgconn.PgConn
	t.Run("server", func(t *testing.T) {
		var err error
		conn, err = pgconn.Connect(t.Context(), serve(t, nil))
		require.NoError(t, err)
	})
	require.Error(t, conn.Ping(t.Context()))
}

// TestAnswers runs the statements in testdata/answers. Their results were recorded from PostgreSQL
// 15: with LEDGERD_POSTGRES=postgres://… the test runs on that server instead, and -rewrite records
// them again.
func TestAnswers(t *testing.T) {
	url := os.Getenv("LEDGERD_POSTGRES")
	if url == "" {
		url = serve(t, nil)
	}
	conn, err := pgconn.Connect(t.Context(), url)
	require.NoError(t, err)
	defer conn.Close(t.Context())
	datadriven.RunTest(t, "testdata/answers", func(t *testing.T, d *datadriven.TestData) string {
		return perform(t, conn, d.Input)
	})
}

// TestRefusals runs the statements in testdata/refusals, which PostgreSQL answers and this server
// does not.
func TestRefusals(t *testing.T) {
	conn, err := pgconn.Connect(t.Context(), serve(t, nil))
	require.NoError(t, err)
	defer conn.Close(t.Context())
	datadriven.RunTest(t, "testdata/refusals", func(t *testing.T, d *datadriven.TestData) string {
		return perform(t, conn, d.Input)
	})
}

// TestGrafana runs the statements that Grafana's data source for PostgreSQL sends: when it is
// saved, for the editor of queries, and for panels.
func TestGrafana(t *testing.T) {
	conn, err := pgconn.Connect(t.Context(), serve(t, nil))
	require.NoError(t, err)
	defer conn.Close(t.Context())
	datadriven.RunTest(t, "testdata/grafana", func(t *testing.T, d *datadriven.TestData) string {
		return perform(t, conn, d.Input)
	})
}

// perform returns the results of statements, a row a line.
func perform(t *testing.T, conn *pgconn.PgConn, sql string) string {
	var out strings.Builder
	results, err := conn.Exec(t.Context(), sql).ReadAll()
	for _, r := range results {
		var names []string
		for _, f := range r.FieldDescriptions {
			names = append(names, fmt.Sprintf("%s:%s", f.Name, functions.TypeByOID(f.DataTypeOID).Name))
		}
		if names != nil {
			fmt.Fprintln(&out, strings.Join(names, " | "))
		}
		for _, row := range r.Rows {
			values := make([]string, len(row))
			for i, v := range row {
				if values[i] = string(v); v == nil {
					values[i] = "NULL"
				}
			}
			fmt.Fprintln(&out, strings.Join(values, " | "))
		}
	}
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		fmt.Fprintf(&out, "%s %s\n", refused.Code, refused.Message)
	} else {
		require.NoError(t, err)
	}
	return out.String()
}
