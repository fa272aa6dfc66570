package postgres

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ethereum/go-ethereum/common"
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

const (
	paidEvent    = `{"type": "event", "name": "Paid", "inputs": [{"name": "customer", "type": "address", "indexed": true}, {"name": "invoiceId", "type": "uint256"}]}`
	shippedEvent = `{"type": "event", "name": "Shipped", "inputs": [{"name": "invoiceId", "type": "uint256"}]}`
	openedEvent  = `{"type": "event", "name": "Opened", "inputs": [{"name": "shop", "type": "address"}]}`
	shopABI      = "[" + paidEvent + ", " + shippedEvent + "]"
)

// An eventLog is a log before a contract emits it.
type eventLog struct {
	topics []common.Hash
	data   []byte
}

func logOf(signature string, data common.Hash, topics ...common.Hash) eventLog {
	return eventLog{append([]common.Hash{crypto.Keccak256Hash([]byte(signature))}, topics...), data[:]}
}

func wordOf(n int) common.Hash { return common.BigToHash(big.NewInt(int64(n))) }

func paidLog(invoice int) eventLog {
	return logOf("Paid(address,uint256)", wordOf(invoice), common.BytesToHash(anna[:]))
}

func shippedLog(invoice int) eventLog { return logOf("Shipped(uint256)", wordOf(invoice)) }

// emitting returns code that emits logs.
func emitting(logs ...eventLog) *evm.Program {
	p := evm.New()
	for _, l := range logs {
		p.Mstore(l.data, 0)
		for i := range l.topics {
			p.Push(l.topics[len(l.topics)-1-i][:])
		}
		p.Push(len(l.data)).Push(0).Op(vm.LOG0 + vm.OpCode(len(l.topics)))
	}
	return p
}

// puppet is a contract that deploys its input, and runs that code as its own.
var puppet = evm.New().Op(vm.CALLDATASIZE, vm.PUSH0, vm.PUSH0, vm.CALLDATACOPY, vm.PUSH0, vm.PUSH0, vm.PUSH0, vm.PUSH0,
	vm.CALLDATASIZE, vm.PUSH0, vm.PUSH0, vm.CREATE, vm.GAS, vm.DELEGATECALL).Bytes()

func newIndexRig(t *testing.T, env ...string) *atomicRig {
	r := &atomicRig{rig: newRig(t, append(env, "LEDGERD_APPS_EXPOSE=*"), "--apps", "postgres,kv,topics,atomic", "--permissioned=false")}
	r.In(t).Reconfigure("--app-param", "atomic.ledger=true")
	r.reconnect()
	return r
}

// transact sends a transaction of the first account, and waits for its receipt.
func (r *atomicRig) transact(t *testing.T, to *common.Address, data []byte) (receipt *types.Receipt) {
	t.Helper()
	tx := types.MustSignNewTx(r.Keys(t)[0], types.LatestSignerForChainID(big.NewInt(process.ChainID)), &types.DynamicFeeTx{Nonce: r.nonce, Gas: 8_000_000, To: to, Data: data})
	client := r.Nodes[r.other].Client
	testenv.Retry(t, "a receipt", func() (err error) {
		if receipt, err = client.TransactionReceipt(t.Context(), tx.Hash()); err != nil {
			return cmp.Or(client.SendTransaction(t.Context(), tx), err)
		}
		return nil
	})
	require.Equal(t, types.ReceiptStatusSuccessful, receipt.Status)
	r.nonce++
	return receipt
}

func (r *atomicRig) deploy(t *testing.T) common.Address {
	return r.transact(t, nil, evm.New().ReturnViaCodeCopy(puppet).Bytes()).ContractAddress
}

// emit lets a puppet emit logs in one transaction.
func (r *atomicRig) emit(t *testing.T, from common.Address, logs ...eventLog) *types.Receipt {
	t.Helper()
	receipt := r.transact(t, &from, evm.New().ReturnViaCodeCopy(emitting(logs...).Bytes()).Bytes())
	require.Len(t, receipt.Logs, len(logs))
	return receipt
}

func await(t *testing.T, c *pgx.Conn, receipt *types.Receipt) {
	t.Helper()
	require.Equal(t, receipt.BlockNumber.Int64(), postgres.Value[int64](t, c, "SELECT chain.wait($1)", receipt.TxHash.Hex()))
}

// ownDatabase makes a role with a database, and returns its session.
func (r *atomicRig) ownDatabase(t *testing.T, role string) *pgx.Conn {
	postgres.Exec(t, r.admin, "CREATE ROLE "+role+" LOGIN IN ROLE ledgerd_commit", fmt.Sprintf("CREATE DATABASE %s OWNER %[1]s", role))
	c := postgres.Connect(t, r.urlOf(role, role))
	postgres.Exec(t, c, "CALL ledgerd_install()")
	return c
}

func (r *atomicRig) urlOf(login, database string) string {
	return strings.Replace(postgres.URL(r.SQL[r.other], database), "postgres@", login+"@", 1)
}

// TestIndex copies events into tables, and commits payments from several threads.
func TestIndex(t *testing.T) {
	t.Parallel()
	r := newIndexRig(t)
	postgres.Exec(t, r.admin, "CREATE ROLE ledgerd_commit")
	t.Run("tables", r.testIndexTables)
	t.Run("refusals", r.testIndexRefusals)
	t.Run("factory", r.testIndexFactory)
	t.Run("large", r.testIndexLargeBlock)
	t.Run("triggers", r.testIndexTriggers)
	t.Run("failures", r.testIndexFailures)
	t.Run("slow", r.testIndexSlowBlock)
	t.Run("outcomes", r.testOutcomes)
	t.Run("threads", r.testThreads)
	t.Run("clients", r.testIndexClients) // closes the network
}

func (r *atomicRig) testIndexTables(t *testing.T) {
	c, shop, stranger := r.ownDatabase(t, "tables"), r.deploy(t), r.deploy(t)
	many := make([]eventLog, 150)
	for i := range many {
		many[i] = paidLog(100 + i)
	}
	dirty := logOf("Paid(address,uint256)", wordOf(2), common.MaxHash)
	first := r.emit(t, shop, paidLog(1), shippedLog(1), dirty, eventLog{})
	r.emit(t, shop, many...)
	r.emit(t, stranger, paidLog(3), shippedLog(3))
	require.Equal(t, "(shop.paid)", sortedRows(t, c, "SELECT chain.index('Shop', abi => $1, address => $2)", "["+paidEvent+"]", shop.Hex()))
	postgres.Exec(t, c, "SELECT chain.index('AllShops', abi => '"+shopABI+"', blocks => true, transactions => true)", "CREATE INDEX ON shop.paid (customer)")
	require.Equal(t, `(all_shops,"not followed") (shop,"not followed")`, sortedRows(t, c, "SELECT name, state FROM chain.indexes()"))
	postgres.Exec(t, c, "SELECT chain.follow('Shop', from_block => 0), chain.follow('AllShops', from_block => "+first.BlockNumber.String()+")")
	await(t, c, r.emit(t, shop, paidLog(4)))

	require.Equal(t, fmt.Sprintf("(%d,0,%s,t,1)", first.BlockNumber, first.TxHash.Hex()),
		sortedRows(t, c, `SELECT block_number, log_index, transaction_hash, time = (SELECT time FROM chain.blocks WHERE number = block_number), invoice_id FROM shop.paid WHERE invoice_id < 4`))
	require.Equal(t, 152, postgres.Value[int](t, c, "SELECT count(*) FROM shop.paid WHERE customer = $1 AND address IN ($2, '')", anna.Hex(), strings.ToLower(shop.Hex())))
	require.Equal(t, 152, postgres.Value[int](t, c, "SELECT count(*) FROM shop.paid JOIN all_shops.paid USING (address, customer, invoice_id)"))
	require.Equal(t, `(1,1,"the ABI has no event with this topic") (2,2,"it does not fit the event Paid: a value is outside the range of its type") (3,0,"the ABI has no event with this topic")`,
		sortedRows(t, c, "SELECT log_index, cardinality(topics), reason FROM shop.rejects"))
	require.Equal(t, "(153,2,1)", sortedRows(t, c, "SELECT (SELECT count(*) FROM all_shops.paid), (SELECT count(*) FROM all_shops.shipped), (SELECT count(*) FROM all_shops.rejects)"))
	for table, columns := range map[string]string{"blocks": "number, hash, parent_hash, time, gas_used, miner", "transactions": `block_number, hash, "from", "to", nonce, input`} {
		require.Equal(t, sortedRows(t, c, fmt.Sprintf("SELECT * FROM (SELECT %s FROM chain.%s) AS t(n) WHERE n >= %d AND n <= (SELECT max(block_number) FROM shop.paid)", columns, table, first.BlockNumber)),
			sortedRows(t, c, fmt.Sprintf("SELECT * FROM (SELECT %s FROM all_shops.%s) AS t(n) WHERE n <= (SELECT max(block_number) FROM shop.paid)", columns, table)))
	}

	// A later ABI, from a build folder. Its table gets the old events too, which are no rejects any more.
	out := filepath.Join(t.TempDir(), "out", "Shop.sol")
	require.NoError(t, cmp.Or(os.MkdirAll(out, 0o700), os.WriteFile(filepath.Join(out, "Shop.json"), []byte(`{"abi": `+shopABI+`}`), 0o600)))
	require.Contains(t, ledgerd(t, "postgres", "index", filepath.Dir(out), "Shop", "--url", r.urlOf("tables", "tables")), "shop.shipped")
	last := r.emit(t, shop, shippedLog(4))
	await(t, c, last)
	require.Equal(t, "(1) (4)", sortedRows(t, c, "SELECT invoice_id FROM shop.shipped"))
	require.Equal(t, "(2) (3)", sortedRows(t, c, "SELECT log_index FROM shop.rejects"))
	awaitRows(t, c, "(0)", "SELECT generation FROM shop._cursors")

	require.Equal(t, "(t)", sortedRows(t, c, `SELECT DISTINCT (SELECT nonce > 0 FROM chain.accounts WHERE address = (SELECT p.address COLLATE "default")) FROM shop.shipped p`))
	ledgerd(t, "postgres", "index", filepath.Dir(out), "Shop", "--name", "Two", "--address", shop.Hex(), "--address", stranger.Hex(), "--url", r.urlOf("tables", "tables"))
	require.Equal(t, 2, postgres.Value[int](t, c, "SELECT jsonb_array_length(definition->'addresses') FROM two._definition"))
	postgres.Exec(t, c, "DROP SCHEMA two CASCADE")

	standby := postgres.Connect(t, postgres.Standby(r.urlOf("tables", "tables")))
	awaitRows(t, standby, "(following) (following)", "SELECT state FROM chain.indexes()")
	await(t, standby, r.emit(t, shop, shippedLog(5)))
	require.Equal(t, 3, postgres.Value[int](t, standby, "SELECT count(*) FROM shop.shipped"))

	// A dump has the rows with their cursor. It restores on a plain server, and goes on in another database.
	dump := filepath.Join(t.TempDir(), "dump")
	postgres.Run(t, "pg_dump", "-Fc", "-f", dump, r.urlOf("tables", "tables"))
	last = r.emit(t, shop, shippedLog(6))
	plain := postgres.StartServer(t, "fsync=off").Address
	postgres.Run(t, "pg_restore", "--no-owner", "--exit-on-error", "-d", postgres.URL(plain, "postgres"), dump)
	restored := r.ownDatabase(t, "restored")
	postgres.Run(t, "pg_restore", "--no-owner", "--exit-on-error", "-d", r.urlOf("restored", "restored"), dump)
	requireCode(t, try(t, restored, "SELECT chain.wait('"+last.TxHash.Hex()+"')"), "55000", "no such index is followed")
	postgres.Exec(t, restored, "SELECT chain.follow('Shop')")
	await(t, restored, last)
	require.Equal(t, "(1) (4) (5) (6)", sortedRows(t, restored, "SELECT invoice_id FROM shop.shipped"))

	requireCode(t, try(t, restored, "CALL ledgerd_uninstall()"), "55006", "chain.unfollow")
	postgres.Exec(t, restored, "SELECT chain.unfollow('Shop')", "CALL ledgerd_uninstall()", "TABLE shop.paid")
	postgres.Exec(t, c, "SELECT chain.unfollow(name) FROM chain.indexes()")
}

func (r *atomicRig) testIndexRefusals(t *testing.T) {
	c, shop := r.ownDatabase(t, "refusals"), r.deploy(t).Hex()
	postgres.Exec(t, c, "CREATE TABLE paid ()", fmt.Sprintf("SELECT chain.index('Shop', '%s', '%s'), chain.follow('Shop', 1)", shopABI, shop))
	unknown := common.MaxHash.Hex()
	for _, one := range [][3]string{
		{`chain.index('a b', 'ABI')`, "42602", "letters"},
		{`chain.index('public', 'ABI')`, "42501", "belongs to the role"},
		{`chain.index('Refusals', 'ABI')`, "42P07", "would hide public.paid"},
		{`chain.index('Other', 'ABI', repeat(',', 1000000))`, "22023", "at most 10000 addresses"},
		{`chain.index('Other', '{')`, "22023", "want an ABI"},
		{`chain.index('Other', '[]')`, "22023", "nothing to index"},
		{`chain.index('Other', '[{"type": "event", "name": "A", "inputs": [{"type": "fixed128x18"}]}]')`, "22023", "not supported"},
		{`chain.index('Other', 'ABI', '0x70997970C51812dc3a010c7d01b50e0d17dc79c8')`, "22023", "checksum"},
		{`chain.index('Other', 'ABI', factory => '` + shop + `', child => 'Paid.invoiceId')`, "22023", "of the type address"},
		{`chain.index('Shop', 'ABI', '` + anna.Hex() + `')`, "55000", "other addresses"},
		{`chain.follow('Shop', 2)`, "55000", "begins at block 1"},
		{`chain.follow('Other')`, "42704", "no index"},
		{`chain.skip('Shop')`, "55000", "has failed"},
		{`chain.wait('0x1')`, "22023", "64 hexadecimal"},
		{`chain.wait('` + unknown + `', timeout => '0')`, "57014", "no block has"},
		{`1; UPDATE atomic.indexes SET owner = 'postgres'`, "42501", ""},
	} {
		requireCode(t, try(t, c, "SELECT "+strings.Replace(one[0], "ABI", shopABI, 1)), one[1], one[2])
	}
	require.Empty(t, sortedRows(t, c, "SELECT chain.index('Shop', $1)", shopABI), "a repetition changes nothing")
	admin := postgres.Connect(t, r.urlOf("postgres", "refusals"))
	requireCode(t, try(t, admin, "SELECT chain.follow('Shop')"), "42501", "logged in as its owner")

	// Another role's index, stale row or open transaction holds nothing up.
	postgres.Exec(t, admin, "CREATE ROLE eve LOGIN; GRANT CREATE ON DATABASE refusals TO eve")
	eve := postgres.Connect(t, r.urlOf("eve", "refusals"))
	postgres.Exec(t, eve, fmt.Sprintf("SELECT chain.index(n, '%s'), chain.follow(n) FROM unnest('{gone,odd,kept}'::text[]) AS n", shopABI),
		`DROP SCHEMA gone CASCADE; DROP TABLE odd._cursors; GRANT USAGE ON SCHEMA odd TO PUBLIC; ALTER SCHEMA odd RENAME TO "Very odd"`,
		"BEGIN; SELECT chain.retry('kept'), chain.index('fresh', blocks => true)")
	postgres.Exec(t, c, "SELECT chain.retry('Shop')", "BEGIN; SELECT chain.index('Another', blocks => true); ROLLBACK")
	await(t, c, r.emit(t, common.HexToAddress(shop), shippedLog(1)))
	postgres.Exec(t, eve, "ROLLBACK")
	postgres.Exec(t, admin, "SELECT chain.unfollow(name) FROM chain.indexes() WHERE owner = 'eve'", "DROP SCHEMA kept CASCADE")

	// The triggers of another role's table must not run as the index's owner.
	postgres.Exec(t, admin, "ALTER TABLE shop.paid OWNER TO ledgerd_commit")
	r.emit(t, common.HexToAddress(shop), paidLog(1))
	awaitRows(t, c, "(stopped,t)", "SELECT state, error LIKE '%belongs to another role%' FROM chain.indexes()")
	postgres.Exec(t, admin, "ALTER TABLE shop.paid OWNER TO refusals")
	postgres.Exec(t, c, "UPDATE shop._cursors SET last_hash = ''", "SELECT chain.retry('Shop')")
	awaitRows(t, c, "(stopped,t)", "SELECT state, error LIKE '%this chain does not have%' FROM chain.indexes()")
	for _, want := range []float64{1, 0} {
		testenv.Eventually(t, "the metric counts the index", func() bool {
			postgres.Exec(t, admin, "SELECT atomic.wake()") // spares the wait for the next review
			return r.metric(t, r.writer(t), "ledgerd_postgres_failing_indexes") == want
		})
		postgres.Exec(t, c, "SELECT chain.unfollow('Shop')")
	}
}

func (r *atomicRig) testIndexFactory(t *testing.T) {
	c, factory, stranger := r.ownDatabase(t, "factory"), r.deploy(t), r.deploy(t)
	// open makes a child whose constructor emits an event before the factory does.
	open := func(invoice int) common.Address {
		creation := emitting(paidLog(invoice)).ReturnViaCodeCopy(puppet).Bytes()
		p := evm.New().Mstore(creation, 0).Push(len(creation)).Op(vm.PUSH0, vm.PUSH0, vm.CREATE, vm.PUSH0, vm.MSTORE)
		p.Push(crypto.Keccak256([]byte("Opened(address)"))).Push(32).Op(vm.PUSH0, vm.LOG1)
		return r.transact(t, &factory, evm.New().ReturnViaCodeCopy(p.Bytes()).Bytes()).Logs[0].Address
	}
	old := open(1)
	first := r.emit(t, old, paidLog(2))
	young := open(3)
	r.emit(t, stranger, paidLog(4), logOf("Opened(address)", common.BytesToHash(stranger[:])), paidLog(5))
	postgres.Exec(t, c, fmt.Sprintf("SELECT chain.index('Mall', '%s', factory => '%v', factory_abi => '[%s]', child => 'Opened.shop', transactions => true), chain.follow('Mall', %d)",
		shopABI, factory, openedEvent, first.BlockNumber))
	open(6)
	await(t, c, r.emit(t, young, paidLog(7)))
	require.Equal(t, "(2) (3) (6) (7)", sortedRows(t, c, "SELECT invoice_id FROM mall.paid"))
	require.Equal(t, "(3,2,4)", sortedRows(t, c, "SELECT (SELECT count(*) FROM mall.children), (SELECT count(*) FROM mall.opened), (SELECT count(*) FROM mall.transactions)"))
	postgres.Exec(t, c, "SELECT chain.retry('Mall')") // a new fill reads the children
	await(t, c, r.emit(t, old, shippedLog(2)))
	require.Equal(t, "(2)", sortedRows(t, c, "SELECT invoice_id FROM mall.shipped"))
	postgres.Exec(t, c, "SELECT chain.unfollow('Mall')")
}

// testIndexLargeBlock: a block with more rows than a batch holds is stored in pieces, with and without triggers.
func (r *atomicRig) testIndexLargeBlock(t *testing.T) {
	const logs, size = 40, 20_000 // each zero becomes a component with a long name
	c, shop := r.ownDatabase(t, "large"), r.deploy(t)
	p := evm.New().Push(32).Op(vm.PUSH0, vm.MSTORE).Push(size/32 - 2).Push(32).Op(vm.MSTORE)
	for range logs {
		p.Push(crypto.Keccak256([]byte("Zeros((bool)[])"))).Push(size).Op(vm.PUSH0, vm.LOG1)
	}
	receipt := r.transact(t, &shop, evm.New().ReturnViaCodeCopy(p.Bytes()).Bytes())
	abi := `[{"type": "event", "name": "Zeros", "inputs": [{"name": "list", "type": "tuple[]", "components": [{"type": "bool", "name": "` + strings.Repeat("n", 450) + `"}]}]}]`
	postgres.Exec(t, c, fmt.Sprintf("SELECT chain.index('a', '%s', '%v'), chain.index('b', '%[1]s', '%[2]v', transactions => true)", abi, shop), `
		CREATE FUNCTION whole() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ASSERT (SELECT count(*) FROM b.zeros) = 40; RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER whole AFTER INSERT ON b.zeros INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION whole();
		SELECT chain.follow('a'), chain.follow('b')`)
	await(t, c, receipt)
	require.Equal(t, fmt.Sprintf("(%d,%d)", logs, size/32-2),
		sortedRows(t, c, "SELECT count(*), min(jsonb_array_length(list)) FROM a.zeros JOIN b.zeros USING (log_index, time, transaction_hash, list) WHERE time > '2020-01-01'"))
	postgres.Exec(t, c, "SELECT chain.unfollow('a'), chain.unfollow('b')")
}

func (r *atomicRig) testIndexTriggers(t *testing.T) {
	c, shop := r.ownDatabase(t, "triggers"), r.deploy(t)
	var logs []eventLog
	for i := range 140 { // more keys than an atomic commit may have
		logs = append(logs, paidLog(i), shippedLog(i))
	}
	r.emit(t, shop, logs[:140]...)
	r.emit(t, shop, logs[140:]...)
	postgres.Exec(t, c, fmt.Sprintf("SELECT chain.index('Shop', '%s', '%v')", shopABI, shop), "LISTEN events", `
		CREATE TABLE seen (n serial, what text, who text, later bigint);
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			RESET ROLE; RESET SESSION AUTHORIZATION;
			INSERT INTO seen (what, who, later) SELECT TG_NAME || NEW.invoice_id, current_user, count(*) FROM shop.paid WHERE invoice_id > NEW.invoice_id;
			PERFORM kv.put(TG_NAME || '/' || NEW.invoice_id, ''), topics.publish(TG_NAME, NULL, NEW.invoice_id::text), pg_notify('events', TG_NAME);
			RETURN NULL;
		END $$;
		CREATE TRIGGER a AFTER INSERT ON shop.paid FOR EACH ROW EXECUTE FUNCTION note();
		CREATE TRIGGER b AFTER INSERT ON shop.shipped FOR EACH ROW EXECUTE FUNCTION note();
		CREATE CONSTRAINT TRIGGER late AFTER INSERT ON shop.shipped INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note();
		SELECT chain.follow('Shop')`)
	await(t, c, r.emit(t, shop, paidLog(140), shippedLog(140)))
	require.Equal(t, "(triggers,423)", sortedRows(t, c, "SELECT who, count(*) FROM seen GROUP BY who"))
	require.Equal(t, sortedRows(t, c, "SELECT string_agg('a' || g || 'b' || g, '' ORDER BY g), 0 FROM generate_series(0, 140) g"),
		sortedRows(t, c, "SELECT string_agg(what, '' ORDER BY n), sum(later) FROM seen WHERE what NOT LIKE 'late%'"), "in the order of the chain")
	_, err := c.WaitForNotification(testenv.Context(t))
	require.NoError(t, err)
	awaitRows(t, r.admin, "(423,1)", "SELECT count(*), max(version) FROM kv.current WHERE key LIKE '%/%'")
	for _, topic := range []string{"a", "b", "late"} {
		awaitRows(t, r.admin, "(141,t)", `SELECT count(*), bool_and(convert_from(value, 'UTF8') = "offset"::text) FROM topics.messages WHERE topic = '`+topic+"'")
	}
	postgres.Exec(t, c, "SELECT chain.unfollow('Shop')")
}

func (r *atomicRig) testIndexFailures(t *testing.T) {
	c, shop, other := r.ownDatabase(t, "failures"), r.deploy(t), r.deploy(t)
	postgres.Exec(t, c, fmt.Sprintf("SELECT chain.index('Shop', '%s', '%v'), chain.index('Other', '%[1]s', '%[3]v')", shopABI, shop, other), `
		ALTER ROLE failures SET statement_timeout = '1s'; CREATE TABLE mended (); CREATE TABLE counter AS SELECT 0 AS n;
		CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			UPDATE counter SET n = n + 1;
			CASE WHEN NEW.invoice_id = 3 AND NOT EXISTS (TABLE mended) THEN RAISE 'no invoice 3';
			WHEN NEW.invoice_id = 5 THEN PERFORM pg_sleep(3600);
			WHEN NEW.invoice_id = 7 THEN PERFORM chain.send('0x00');
			ELSE END CASE;
			RETURN NULL;
		END $$;
		CREATE TRIGGER fail AFTER INSERT ON shop.paid FOR EACH ROW EXECUTE FUNCTION fail();
		ALTER TABLE shop.shipped ADD UNIQUE (invoice_id) INITIALLY DEFERRED`)
	var receipts []*types.Receipt
	for i := range 5 {
		receipts = append(receipts, r.emit(t, shop, paidLog(2*i), paidLog(2*i+1)))
	}
	receipts = append(receipts, r.emit(t, shop, shippedLog(1), shippedLog(1)), r.emit(t, shop, paidLog(10)))
	postgres.Exec(t, c, "SELECT chain.follow('Shop'), chain.follow('Other')")
	stops := func(at int, log, text string) {
		t.Helper()
		awaitRows(t, c, fmt.Sprintf("(stopped,%d,%s,t)", receipts[at].BlockNumber, log), "SELECT state, failed_block, failed_log, error LIKE '%"+text+"%' FROM chain.indexes() WHERE name = 'shop'")
	}
	stops(1, "1", "no invoice 3")
	require.Equal(t, "(0) (1)", sortedRows(t, c, "SELECT invoice_id FROM shop.paid"))
	requireCode(t, try(t, c, "SELECT chain.wait('"+receipts[1].TxHash.Hex()+"')"), "55000", "has stopped")
	await(t, c, r.emit(t, other, paidLog(1)))
	postgres.Exec(t, c, "INSERT INTO mended DEFAULT VALUES", "SELECT chain.retry('Shop')")
	stops(2, "1", "statement timeout")
	postgres.Exec(t, c, "SELECT chain.skip('Shop')")
	stops(3, "1", "Only topics.publish")
	postgres.Exec(t, c, "SELECT chain.skip('Shop')")
	stops(5, "", "duplicate key")
	postgres.Exec(t, c, "SELECT chain.skip('Shop')")
	await(t, c, receipts[6])
	require.Equal(t, "(9,9,4)", sortedRows(t, c, "SELECT count(*), (TABLE counter), (SELECT count(*) FROM shop.rejects WHERE reason LIKE '%skipped%') FROM shop.paid"))

	// The node survives a trigger that replaces its statements, or that raises a huge message.
	postgres.Exec(t, c, `CREATE FUNCTION sabotage() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF NEW.invoice_id = 2 THEN
				DEALLOCATE ledgerd2; PREPARE ledgerd2 (text, text, text) AS SELECT;
			ELSIF NEW.invoice_id = 3 THEN
				RAISE NOTICE '%', repeat('x', 5000000);
			END IF;
			RETURN NULL;
		END $$; CREATE TRIGGER sabotage AFTER INSERT ON other.paid FOR EACH ROW EXECUTE FUNCTION sabotage()`)
	await(t, c, r.emit(t, other, paidLog(2)))
	huge := r.emit(t, other, paidLog(3))
	awaitRows(t, c, fmt.Sprintf("(waiting,%d)", huge.BlockNumber), "SELECT state, failed_block FROM chain.indexes() WHERE name = 'other'")
	postgres.Exec(t, c, "SELECT chain.skip('Other')")
	await(t, c, huge)

	// A lock is no failure.
	postgres.Exec(t, c, "ALTER ROLE failures SET lock_timeout = '100ms'", "SELECT chain.retry('Shop')", "BEGIN", "LOCK counter")
	last := r.emit(t, shop, paidLog(11))
	awaitRows(t, c, "(waiting)", "SELECT state FROM chain.indexes() WHERE name = 'shop'")
	postgres.Exec(t, c, "COMMIT")
	await(t, c, last)
	postgres.Exec(t, c, "SELECT chain.unfollow('Shop'), chain.unfollow('Other')")
}

// testIndexSlowBlock: the status shows a block whose triggers take long, and the block still gets through.
func (r *atomicRig) testIndexSlowBlock(t *testing.T) {
	c, shop := r.ownDatabase(t, "slow"), r.deploy(t)
	postgres.Exec(t, c, fmt.Sprintf("SELECT chain.index('Shop', '%s', '%v')", shopABI, shop), `
		ALTER ROLE slow SET statement_timeout = 0; ALTER ROLE slow SET lock_timeout = 0;
		CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END $$;
		CREATE TRIGGER hang AFTER INSERT ON shop.paid FOR EACH ROW EXECUTE FUNCTION hang(); SELECT pg_advisory_lock(1), chain.follow('Shop')`)
	receipt := r.emit(t, shop, paidLog(1))
	awaitRows(t, c, fmt.Sprintf("(waiting,%d,t)", receipt.BlockNumber), "SELECT state, failed_block, error LIKE '%may hang%' FROM chain.indexes()")
	postgres.Exec(t, c, "SELECT pg_advisory_unlock(1)")
	await(t, c, receipt)
	require.Equal(t, "(following)", sortedRows(t, c, "SELECT state FROM chain.indexes()"))
	postgres.Exec(t, c, "SELECT chain.unfollow('Shop')")
}

func (r *atomicRig) payer(t *testing.T) string {
	return crypto.PubkeyToAddress(r.Keys(t)[1].PublicKey).Hex()
}

// signed returns a transaction of the payer. Its code reverts with one byte, or does nothing.
func (r *atomicRig) signed(t *testing.T, nonce uint64, reverts bool, salt int, value *big.Int) []byte {
	code := evm.New().Push(salt).Op(vm.PUSH0, vm.MSTORE8)
	if reverts {
		code.Push(1).Op(vm.PUSH0, vm.REVERT)
	}
	tx := types.MustSignNewTx(r.Keys(t)[1], types.LatestSignerForChainID(big.NewInt(process.ChainID)), &types.DynamicFeeTx{Nonce: nonce, Gas: 100_000, Data: code.Bytes(), Value: value})
	raw, _ := tx.MarshalBinary() // it has just been signed
	return raw
}

// testOutcomes: a program can tell the refusals of a payment apart, and has what it needs to go on.
func (r *atomicRig) testOutcomes(t *testing.T) {
	c := postgres.Connect(t, r.url(r.other))
	require.Zero(t, postgres.Value[int](t, c, "SELECT chain.next_nonce($1)", r.payer(t)))
	requireCode(t, try(t, c, "SELECT chain.next_nonce('anna')"), "22023", "40 hexadecimal")
	good, reverting := r.signed(t, 0, false, 1, nil), r.signed(t, 1, true, 7, nil)
	for _, one := range []struct {
		raw        []byte
		code, fact string
		want       any
	}{
		{good, "", "", nil},
		{good, "LD102", "nextNonce", 1.},
		{r.signed(t, 0, false, 2, nil), "40001", "nextNonce", 1.},
		{r.signed(t, 5, false, 1, nil), "LD103", "nextNonce", 1.},
		{r.signed(t, 1, false, 1, new(big.Int).Lsh(big.NewInt(1), 200)), "LD104", "from", strings.ToLower(r.payer(t))},
		{reverting, "LD101", "data", "0x07"},
		{reverting, "LD101", "nextNonce", 2.},
	} {
		postgres.Exec(t, c, "BEGIN")
		hash := postgres.Value[string](t, c, "SELECT chain.send($1::bytea)", one.raw)
		err := try(t, c, "COMMIT")
		if one.code == "" {
			require.NoError(t, err)
			continue
		}
		requireCode(t, err, one.code, "ledger: ")
		var facts map[string]any
		require.NoError(t, json.Unmarshal([]byte(err.(*pgconn.PgError).Detail), &facts))
		require.Equal(t, []any{hash, one.want}, []any{facts["transactionHash"], facts[one.fact]}, one.code)
	}
	err := r.Nodes[r.other].Client.Client().Call(nil, "log_commit", map[string]any{"ledger": hexutil.Bytes(good), "topics": []any{map[string]string{"topic": "a"}}})
	require.Subset(t, err.(interface{ ErrorData() any }).ErrorData(), map[string]any{"class": "repeated"})
}

// testThreads: eight threads pay from one account without a retry, although one payment reverts.
func (r *atomicRig) testThreads(t *testing.T) {
	postgres.Exec(t, r.admin, "CREATE TABLE orders (id int PRIMARY KEY)")
	var threads sync.WaitGroup
	errs, payer := make([]error, 80), r.payer(t)
	for thread := range 8 {
		c, ctx := postgres.Connect(t, r.url(thread%3)), testenv.Context(t)
		threads.Go(func() {
			for id := thread; id < len(errs); id += 8 {
				errs[id] = pgx.BeginFunc(ctx, c, func(tx pgx.Tx) error {
					var nonce uint64
					if err := tx.QueryRow(ctx, "INSERT INTO orders VALUES ($1) RETURNING chain.next_nonce($2)", id, payer).Scan(&nonce); err != nil {
						return err
					}
					_, err := tx.Exec(ctx, "SELECT chain.send($1::bytea)", r.signed(t, nonce, id == 21, id, nil))
					return err
				})
			}
		})
	}
	threads.Wait()
	requireCode(t, errs[21], "LD101", "status 0")
	errs[21] = nil
	require.NoError(t, cmp.Or(errs...))
	require.Equal(t, "(79,82)", sortedRows(t, r.admin, "SELECT count(*), chain.next_nonce($1) FROM orders", payer))
}

// testIndexClients: a fill has the rights of its owner's client, and no more.
func (r *atomicRig) testIndexClients(t *testing.T) {
	c, shop, home := r.ownDatabase(t, "carla"), r.deploy(t), r.Nodes[r.other].Home
	postgres.Exec(t, c, fmt.Sprintf("SELECT chain.index('Shop', '%s', '%v')", shopABI, shop), `
		CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM topics.publish('carla', NULL, ''); RETURN NULL; END $$;
		CREATE TRIGGER tell AFTER INSERT ON shop.shipped FOR EACH ROW EXECUTE FUNCTION tell(); SELECT chain.follow('Shop')`)
	await(t, c, r.emit(t, shop, paidLog(1)))
	ledgerd(t, "log", "reconfigure", "--home", home, "--key", r.Path("admin.key"), "--apps", "+access")
	login := func(name string, rights ...string) *pgx.Conn {
		token := ledgerd(t, append([]string{"clients", "add", name, "--home", home}, rights...)...)
		return postgres.Connect(t, r.urlOf(name+":"+strings.TrimSpace(token), "carla"))
	}
	ledgerd(t, "clients", "add", "anonymous", "ledger:write", "--home", home)
	admin := login("postgres", "*:admin")
	status := func(want, text string) {
		t.Helper()
		awaitRows(t, admin, want, "SELECT state, error LIKE '%"+text+"%', (SELECT count(*) FROM shop.paid) FROM chain.indexes()")
	}
	r.emit(t, shop, paidLog(2))
	status("(waiting,t,1)", "unknown or revoked")
	c = login("carla", "postgres:write")
	status("(waiting,t,1)", "ledger:read")
	requireCode(t, try(t, c, "SELECT chain.follow('Shop')"), "42501", "ledger:read")
	ledgerd(t, "clients", "set", "carla", "postgres:write", "ledger:read", "--home", home)
	status("(following,,2)", "")
	last := r.emit(t, shop, shippedLog(2))
	status("(stopped,t,2)", "topics:write")
	ledgerd(t, "clients", "set", "carla", "postgres:write", "ledger:read", "topics:write", "--home", home)
	testenv.Retry(t, "the right arrives", func() error {
		return try(t, c, "SELECT chain.retry('Shop')", "SELECT chain.wait('"+last.TxHash.Hex()+"')")
	})
	awaitRows(t, admin, "(1)", "SELECT count(*) FROM topics.messages WHERE topic = 'carla'")

	postgres.Exec(t, admin, "ALTER ROLE carla SUPERUSER", "SELECT chain.retry('Shop')")
	status("(waiting,t,2)", "needs the right postgres:admin")
	postgres.Exec(t, admin, "ALTER ROLE carla NOSUPERUSER")
	status("(following,,2)", "")
	ledgerd(t, "clients", "revoke", "carla", "--home", home)
	r.emit(t, shop, paidLog(3))
	status("(waiting,t,2)", "unknown or revoked")
}

// TestIndexThroughTakeovers: a trigger takes effect once for each event, through takeovers and a restore.
func TestIndexThroughTakeovers(t *testing.T) {
	testenv.Shard(t, "indexer")
	place := t.TempDir()
	r := newIndexRig(t, "LEDGERD_BACKUP_URL="+place, "LEDGERD_BACKUP_INTERVAL=50ms")
	shop, events := r.deploy(t), 0
	postgres.Exec(t, r.admin, fmt.Sprintf("SELECT chain.index('Shop', '%s', '%v')", shopABI, shop), `CREATE TABLE counter AS SELECT 0 AS n;
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			UPDATE counter SET n = n + 1;
			PERFORM pg_sleep(0.01), kv.put('paid/' || NEW.invoice_id, ''), topics.publish('paid', NULL, NEW.invoice_id::text);
			RETURN NULL;
		END $$;
		CREATE TRIGGER note AFTER INSERT ON shop.paid FOR EACH ROW EXECUTE FUNCTION note(); SELECT chain.follow('Shop')`)
	// burst emits more than the fill can take at once, so a fault meets it at work.
	burst := func() (last *types.Receipt) {
		for range 8 {
			last = r.emit(t, shop, paidLog(events), paidLog(events+1), paidLog(events+2), paidLog(events+3), paidLog(events+4))
			events += 5
		}
		return last
	}
	check := func() {
		r.reconnect()
		await(t, r.admin, burst())
		require.Equal(t, fmt.Sprintf("(%d,%[1]d)", events), sortedRows(t, r.admin, "SELECT count(*), (TABLE counter) FROM shop.paid"))
		awaitRows(t, r.admin, "(0)", "SELECT count(*) FROM atomic.outbox")
		require.Equal(t, fmt.Sprintf("(%d,1)", events), sortedRows(t, r.admin, "SELECT count(*), max(version) FROM kv.current"))
		require.Equal(t, fmt.Sprintf("(%d,t)", events), sortedRows(t, r.admin, `SELECT count(*), bool_and(convert_from(value, 'UTF8') = "offset"::text) FROM topics.messages WHERE topic = 'paid'`))
	}
	for n := range 30 {
		writer := r.writer(t)
		r.other = (writer + 1) % 3
		burst()
		heal := faults[n%len(faults)].inject(r.rig, writer)
		burst()
		r.exec(t, r.other, "SELECT pg_logical_emit_message(true, 'test', '')") // there is a writer again
		heal()
		r.settle(t)
	}
	check()

	// All disks are lost while the fill is behind. The backup may lack the newest blocks.
	backedUp := r.Nodes[0].Last()
	testenv.Eventually(t, "the backup has the log", func() bool { return r.Nodes[0].Metric("ledgerd_backup_lsn") >= float64(backedUp) })
	burst()
	var servers []int
	for _, node := range r.Nodes {
		servers = append(servers, postgres.Processes(t, node.Home)...)
	}
	r.Kill()
	awaitEnd(t, servers)
	var restored struct{ Recovery string }
	flags := []string{"--key", "admin.key"}
	for _, node := range r.Nodes {
		node.LoseDisk()
		require.NoError(t, os.RemoveAll(filepath.Join(node.Home, "snapshots")))
		require.NoError(t, json.Unmarshal([]byte(r.Must(append([]string{"restore", "--json", "--from", place, "--home", node.Home}, flags...)...)), &restored))
		flags = []string{"--recovery", restored.Recovery}
	}
	r.Start()
	r.reconnect()
	events = postgres.Value[int](t, r.admin, "SELECT count(*) FROM chain.logs")
	r.nonce = uint64(1 + events/5)
	check()
}
