package children

import (
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	evm "github.com/ethereum/go-ethereum/core/vm/program"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/postgres"
	"ledgerd/test/testenv"
)

const sqlPaidABI = `'[{"type": "event", "name": "Paid", "inputs": [{"name": "invoice", "type": "uint256"}]}]'`

// pay emits the events Paid(2 nonce) and Paid(2 nonce + 1) in the parent, and waits for their block.
func (f *sqlFamily) pay(t *testing.T, nonce uint64, value int64) *types.Transaction {
	code := evm.New()
	for i := range uint64(2) {
		code.Push(2*nonce+i).Op(vm.PUSH0, vm.MSTORE).Push(crypto.Keccak256([]byte("Paid(uint256)"))).Push(32).Op(vm.PUSH0, vm.LOG1)
	}
	tx, client := f.sign(t, nonce, code, big.NewInt(value)), f.parent.Nodes[0].Client
	require.NoError(t, client.SendTransaction(t.Context(), tx))
	testenv.Retry(t, "a receipt", func() error { _, err := client.TransactionReceipt(t.Context(), tx.Hash()); return err })
	return tx
}

// requireSettled waits for a payment, and demands that the trigger has fired once for each event up to it, in order.
func (f *sqlFamily) requireSettled(t *testing.T, tx *types.Transaction) {
	t.Helper()
	postgres.Value[int](t, f.conn, "SELECT chain.wait($1, 'Shop')", tx.Hash().Hex())
	require.Equal(t, postgres.Value[[]int](t, f.conn, "SELECT ARRAY(SELECT generate_series(0, $1::int))", 2*tx.Nonce()+1),
		postgres.Value[[]int](t, f.conn, "SELECT ARRAY(SELECT invoice FROM settled ORDER BY id)"))
}

func sqlAwaitState(t *testing.T, c *pgx.Conn, name, pattern string) {
	t.Helper()
	testenv.Retry(t, "the state of the index "+name, func() error {
		const text = "SELECT concat_ws(': ', state, error) FROM chain.indexes() WHERE name = $1"
		if state := postgres.Value[string](t, c, text, name); !postgres.Value[bool](t, c, "SELECT $1::text LIKE $2", state, pattern) {
			return fmt.Errorf("have %q, want %q", state, pattern)
		}
		return nil
	})
}

// TestSQLIndex lets a trigger of a child without a chain react to the parent's events. The parent's limit of three
// results cuts each search of several blocks.
func TestSQLIndex(t *testing.T) {
	testenv.Shard(t, "children")
	f := sqlStart(t, nil, "--chain=false")
	for nonce := range uint64(8) {
		f.pay(t, nonce, 0)
	}
	for _, refused := range []struct{ arguments, code, message string }{
		{"NULL", "55000", "no chain of its own"},
		{"network => 'uncle'", "22023", "network must be"},
		{"network => 'parent', blocks => true", "22023", "only events"},
	} {
		sqlFails(t, f.conn, "SELECT chain.index('Shop', "+sqlPaidABI+", "+refused.arguments+")", refused.code, refused.message)
	}
	postgres.Exec(t, f.conn, "SELECT chain.index('Shop', "+sqlPaidABI+", network => 'parent')", "SELECT chain.index('Shop', "+sqlPaidABI+")",
		`CREATE TABLE settled (id serial, invoice int);
		CREATE FUNCTION settle() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO settled (invoice) VALUES (NEW.invoice); RETURN NULL; END $$;
		CREATE TRIGGER settle AFTER INSERT ON shop.paid FOR EACH ROW EXECUTE FUNCTION settle()`, "SELECT chain.follow('Shop')")
	f.requireSettled(t, f.pay(t, 8, 0))
	require.True(t, postgres.Value[bool](t, f.conn, "SELECT bool_and(time > now() - interval '1 hour') AND (SELECT block = head FROM chain.indexes()) FROM shop.paid"))

	tail := f.parent.Nodes[0].Last()
	postgres.Exec(t, f.conn, fmt.Sprintf("SELECT chain.index('Echo', %s, '%v', network => 'parent')", sqlPaidABI, crypto.CreateAddress(common.HexToAddress(f.payer), 5)),
		`CREATE FUNCTION echo() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM parent.put('echo', ''); RETURN NULL; END $$;
		CREATE TRIGGER echo AFTER INSERT ON echo.paid FOR EACH ROW EXECUTE FUNCTION echo()`, "SELECT chain.follow('Echo')")
	sqlAwaitState(t, f.conn, "echo", "stopped: %has a part for parent%")
	require.True(t, postgres.Value[bool](t, f.conn, "SELECT failed_block = (SELECT block_number FROM shop.paid WHERE invoice = 10) FROM chain.indexes() WHERE name = 'echo'"))
	require.Zero(t, postgres.Value[int](t, connect(t, f.parent, "ledger"), "SELECT count(*) FROM log.entries WHERE lsn > $1 AND application <> 'notary'", int64(tail)),
		"an index writes nothing to the parent, whose notary has entries of its own")

	f.parent.Kill()
	sqlAwaitState(t, f.conn, "shop", "waiting: %the parent network%")
	home := f.parent.Nodes[0].Home
	postgres.Output(t, exec.Command("cp", "-a", home, home+".old"))
	f.parent.Start()
	sqlAwaitState(t, f.conn, "shop", "following")
	f.pay(t, 9, 0)
	f.Kill()
	tx := f.pay(t, 10, 0)
	f.Start()
	f.conn = connect(t, f.Cluster, "postgres")
	f.requireSettled(t, tx)

	// The parent loses two blocks of the index, and gets others in their place.
	f.parent.Kill()
	require.NoError(t, os.RemoveAll(home))
	require.NoError(t, os.Rename(home+".old", home))
	f.parent.Start()
	sqlAwaitState(t, f.conn, "shop", "waiting: %the parent has been restored")
	for nonce := range uint64(3) {
		f.pay(t, 9+nonce, 1)
	}
	sqlAwaitState(t, f.conn, "shop", "stopped: this chain does not have the block%")
	require.Equal(t, 22, postgres.Value[int](t, f.conn, "SELECT count(*) FROM settled"))
}

// TestSQLIndexOfBoth follows the child's own chain and the parent's, with a right for each.
func TestSQLIndexOfBoth(t *testing.T) {
	testenv.Shard(t, "children")
	f := sqlStart(t, nil)
	postgres.Exec(t, f.conn, "CREATE ROLE clerk LOGIN; CREATE ROLE other LOGIN; GRANT CREATE ON DATABASE postgres TO clerk, other")
	login := f.closeChild(t)
	clerk, other := login("clerk", "postgres:write", "ledger:read", "parent:read"), login("other", "postgres:write", "ledger:read")
	postgres.Exec(t, other, "SELECT chain.index('Denied', "+sqlPaidABI+", network => 'parent')")
	sqlFails(t, other, "SELECT chain.follow('Denied')", "42501", "parent:read")

	for _, cast := range []string{"", "::text", "::varchar", "::name"} { // no type makes the call ambiguous
		postgres.Exec(t, clerk, fmt.Sprintf("SELECT chain.index('Own'%[1]s, %[2]s), chain.index('Own'%[1]s, %[2]s::varchar)", cast, sqlPaidABI))
	}
	postgres.Exec(t, clerk, "SELECT chain.index('Shop'::text, "+sqlPaidABI+", network => 'parent')")
	sqlFails(t, clerk, "SELECT chain.index('Own', "+sqlPaidABI+", network => 'parent')", "55000", "another network")
	postgres.Exec(t, clerk, "SELECT chain.follow('Own'), chain.follow('Shop')")
	hash := f.pay(t, 0, 0).Hash().Hex()
	block := postgres.Value[int](t, clerk, "SELECT chain.wait($1, 'Shop')", hash)
	require.Equal(t, []int{0, 2}, postgres.Value[[]int](t, clerk, "SELECT ARRAY[(SELECT count(*) FROM own.paid), (SELECT count(*) FROM shop.paid)]"))
	require.Equal(t, []int{0, block}, postgres.Value[[]int](t, clerk, "SELECT ARRAY(SELECT head FROM chain.indexes() ORDER BY name)"))
	sqlFails(t, clerk, "SELECT chain.wait('"+hash+"', timeout => '1ms')", "57014", "no block has")
}
