package atomic

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	clientv3 "go.etcd.io/etcd/client/v3"

	"ledgerd/node/devkeys"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const (
	nodeModules = "../clients/node_modules" // has pg, ethers and cast
	driverJDBC  = "/usr/share/java/postgresql.jar"

	// The access lists of a transaction that anybody may send alone, and of one that is valid only
	// in an atomic record.
	unbound = `[]`
	bound   = `[{"address":"0x0000000000000000000000000000000000000a70","storageKeys":[]}]`
)

var (
	payer    = devkeys.Accounts()[0].Key
	supplier = common.HexToAddress("0xb0b")
)

// A shop is a development node with invoices and a token, and a watcher for each other application.
type shop struct {
	*process.Node
	address string // of the SQL port
	token   common.Address
	paid    []int // invoices

	keys     clientv3.WatchChan
	jobs     testenv.Buffer // kazoo's output
	wantJobs string
	orders   *kgo.Client
}

// TestClients runs the guide's transaction, with a znode added, from each client: first with a
// transfer that reverts, and then with one that succeeds. So a watcher's next event must be the
// second one's.
func TestClients(t *testing.T) {
	t.Parallel()
	s := startShop(t)
	for i, c := range []struct {
		name       string
		pay        func(t *testing.T, invoice, signed string) error
		sign       func(t *testing.T, amount int, accessList string) string
		accessList string
	}{
		{"psql", s.psql, s.cast, bound},
		{"pgx", s.pgx, s.ethers, unbound},
		{"node-postgres", s.nodePostgres, s.ethers, bound},
		{"psycopg", s.python("pay_psycopg.py", "psycopg"), s.cast, unbound},
		{"Django", s.python("pay_django.py", "django", "psycopg2"), s.cast, bound},
		{"JDBC", s.jdbc, s.cast, bound},
	} {
		t.Run(c.name, func(t *testing.T) {
			refused, invoice := 2*i+1, 2*i+2
			signed := c.sign(t, supply+1, c.accessList)
			err := c.pay(t, fmt.Sprint(refused), signed)
			require.ErrorContains(t, err, "LD101")
			require.ErrorContains(t, err, "ledger: ")
			require.Equal(t, types.ReceiptStatusFailed, s.status(t, signed))

			signed = c.sign(t, 1, c.accessList)
			if c.accessList == bound {
				require.ErrorContains(t, s.Client.Client().Call(nil, "eth_sendRawTransaction", signed), "atomic")
			}
			require.NoError(t, c.pay(t, fmt.Sprint(invoice), signed))
			require.Equal(t, types.ReceiptStatusSuccessful, s.status(t, signed))
			s.expect(t, invoice)
		})
	}
	require.NoError(t, s.pgx(t, "100", s.cast(t, 1, bound))) // shows a repetition of the last commit
	s.expect(t, 100)
}

func startShop(t *testing.T) *shop {
	python := testenv.Python(t, "kazoo")
	if _, err := os.Stat(nodeModules); err != nil {
		testenv.Missing(t, "%s; `make atomic` installs it", nodeModules)
	}
	s, zooKeeper, kafka := &shop{wantJobs: "[]\n"}, testenv.FreeAddress(t), testenv.FreeAddress(t)
	s.Node, s.address = postgres.StartDev(t, process.Binary(t), "--zookeeper", zooKeeper, "--kafka", kafka, "--kv", testenv.FreeAddress(t), "--apps-http", "")
	s.token = deployToken(t, s.Client, payer)
	postgres.Exec(t, postgres.Connect(t, s.url()), "CREATE TABLE invoices AS SELECT generate_series(1, 100) AS id, false AS paid")

	s.keys = dialEtcd(t, s.KV).Watch(t.Context(), "/billing/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	require.True(t, testenv.Receive(t, s.keys).Created)
	s.orders = consumer(t, kafka, "orders")
	watch := exec.Command(python, "testdata/watch.py", zooKeeper)
	watch.Stdout = &s.jobs
	process.Launch(t, nil, watch)
	testenv.Eventually(t, "kazoo watches", func() bool { return s.jobs.String() == s.wantJobs })
	return s
}

func (s *shop) url() string { return postgres.URL(s.address, "postgres") }

// expect checks that the payment of an invoice is the only change since the last call.
func (s *shop) expect(t *testing.T, invoice int) {
	t.Helper()
	s.paid = append(s.paid, invoice)
	require.Equal(t, s.paid, postgres.Value[[]int](t, postgres.Connect(t, s.url()), "SELECT ARRAY(SELECT id FROM invoices WHERE paid ORDER BY id)"))
	require.EqualValues(t, len(s.paid), tokens(t, s.Client, s.token, supplier))

	events := testenv.Receive(t, s.keys).Events
	require.Len(t, events, 1)
	require.Equal(t, fmt.Sprint(invoice), string(events[0].Kv.Value))

	messages := poll(t, s.orders)
	require.Len(t, messages, 1)
	require.Equal(t, fmt.Sprint(invoice, " paid"), fmt.Sprintf("%s %s", messages[0].Key, messages[0].Value))

	s.wantJobs += strings.ReplaceAll(fmt.Sprintln(s.paid), " ", ", ")
	testenv.Eventually(t, "kazoo's watch fires", func() bool { return strings.Count(s.jobs.String(), "\n") > len(s.paid) })
	require.Equal(t, s.wantJobs, s.jobs.String())
}

// status returns the status of a transaction's receipt, which must exist when COMMIT has returned.
func (s *shop) status(t *testing.T, signed string) uint64 {
	t.Helper()
	receipt, err := s.Client.TransactionReceipt(t.Context(), crypto.Keccak256Hash(hexutil.MustDecode(signed)))
	require.NoError(t, err)
	return receipt.Status
}

func (s *shop) cast(t *testing.T, amount int, accessList string) string {
	found, _ := filepath.Glob(nodeModules + "/@foundry-rs/cast-*/bin/cast") // npm's wrapper loses the exit code
	require.NotEmpty(t, found)
	return strings.TrimSpace(postgres.Output(t, command(t, found[0], "mktx", "--rpc-url", s.URL, "--private-key", hexutil.Encode(crypto.FromECDSA(payer)),
		"--gas-limit", "100000", "--access-list="+accessList, s.token.Hex(), "transfer(address,uint256)", supplier.Hex(), fmt.Sprint(amount))))
}

func (s *shop) ethers(t *testing.T, amount int, accessList string) string {
	return strings.TrimSpace(postgres.Output(t, command(t, testenv.Need(t, "node"), "testdata/sign.cjs",
		s.URL, hexutil.Encode(crypto.FromECDSA(payer)), s.token.Hex(), supplier.Hex(), fmt.Sprint(amount), accessList)))
}

func (s *shop) psql(t *testing.T, invoice, signed string) error {
	return run(t, postgres.Program(t, "psql"), "-X", "-v", "ON_ERROR_STOP=1", "-v", "id="+invoice, "-v", "signed="+signed, "-f", "testdata/pay.sql", s.url())
}

func (s *shop) pgx(t *testing.T, invoice, signed string) error {
	return pgx.BeginFunc(t.Context(), postgres.Connect(t, s.url()), func(tx pgx.Tx) error {
		var b pgx.Batch
		b.Queue("UPDATE invoices SET paid = true WHERE id = $1", invoice)
		b.Queue("SELECT kv.put('/billing/last', $1), topics.publish('orders', $1, 'paid')", invoice)
		b.Queue("SELECT zookeeper.create($1, 'ship')", "/jobs/"+invoice)
		b.Queue("SELECT chain.send($1)", signed)
		return tx.SendBatch(t.Context(), &b).Close()
	})
}

func (s *shop) nodePostgres(t *testing.T, invoice, signed string) error {
	return run(t, testenv.Need(t, "node"), "testdata/pay.cjs", s.url(), invoice, signed)
}

func (s *shop) python(script string, modules ...string) func(*testing.T, string, string) error {
	return func(t *testing.T, invoice, signed string) error {
		return run(t, testenv.Python(t, modules...), "testdata/"+script, s.url(), invoice, signed)
	}
}

func (s *shop) jdbc(t *testing.T, invoice, signed string) error {
	return run(t, testenv.Need(t, "java"), "-cp", testenv.Need(t, driverJDBC), "testdata/Pay.java",
		"jdbc:postgresql://"+s.address+"/postgres?user=postgres", invoice, signed)
}

func command(t *testing.T, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(testenv.Context(t), name, args...)
	cmd.Env = append(os.Environ(), "NODE_PATH="+nodeModules)
	return cmd
}

// run returns a program's output as an error if the program fails.
func run(t *testing.T, name string, args ...string) error {
	out, err := command(t, name, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}
