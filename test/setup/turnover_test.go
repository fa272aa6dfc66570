package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/ethclient"
	"github.com/ethereum/go-ethereum/rpc"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"ledgerd/consensus/wait"
	"ledgerd/test/internal/zookeeper"
	"ledgerd/test/testenv"
)

// TestEveryFounderLeaves: under CometBFT and with load on all applications, each founder leaves in turn, and a
// new organisation joins. The clients keep the first network.crt. No acknowledged write is lost, and nothing that
// a founder has taken along opens anything.
func TestEveryFounderLeaves(t *testing.T) {
	testenv.Shard(t, "operations")
	testenv.Postgres(t, "postgres")
	w := newWorld(t, 8)
	w.install("curl", testenv.Need(t, "curl"))
	w.env["LEDGERD_BACKUP_URL"], w.env["LEDGERD_BACKUP_KEY"] = "DIR/backup", "DIR/backup.key"
	at := func(host byte, command string) string {
		t.Logf("%c$ ledgerd %s", host, command)
		return strings.TrimSpace(w.run(fmt.Sprintf("%c$ ledgerd %s", host, command)))
	}
	for i, dir := range w.dirs {
		require.NoError(t, os.Mkdir(filepath.Join(dir, "backup"), 0o700))
		at(byte('a'+i), "backup key backup.key")
	}
	for _, command := range page(t, "Four organisations") {
		w.run(strings.Replace(command, "raft --apps kv,zookeeper", "comet --apps kv,zookeeper,topics,postgres --app-param 'postgres.writers=*'", 1))
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(w.read('a', "network.crt"))
	superuser := func(host byte) login {
		return login{w.Host(int(host - 'a')).Addr.String(), at(host, "clients add postgres postgres:admin --home node --timeout 1m")}
	}
	passwords := []login{superuser('a')}
	var user atomic.Pointer[visitor]
	user.Store(w.visitor(roots, 'd', 'd', passwords[0]))
	progress, finish := startLoad(t, &user)
	progress()

	change := func(signers []byte, flags string) (words string) {
		words, last := at(signers[0], "log reconfigure --home node --propose --key node/admin.key "+flags), ""
		for _, signer := range signers[1:] {
			last = at(signer, "requests sign $REQUEST --home node --key node/admin.key")
		}
		require.Regexp(t, "switched complete|it bans this node", last)
		w.until(string(signers[0])+"$ ledgerd requests show $REQUEST --home node", "state +done")
		return words
	}
	tokens, bootstrap := map[byte]string{}, ""
	for _, founder := range []byte("abcd") {
		heir, newcomer := founder+1, founder+4
		tokens[founder] = at(founder, fmt.Sprintf("clients add token-%c '*:admin' --home node --timeout 1m", founder))
		signers := []byte{heir, heir + 1, heir + 2}
		if founder == 'b' { // this one agrees, and brings the last signature
			signers[2] = founder
		}
		words := change(signers, fmt.Sprintf("--remove-organisation bank-%c --heir bank-%c", founder, heir))
		require.Regexp(t, "handed over .* postgres", words)
		passwords = append(passwords, superuser(heir))
		user.Store(w.visitor(roots, newcomer-1, newcomer-1, passwords[len(passwords)-1]))
		progress()
		if founder != 'd' { // the last one goes on trying
			w.nodes[founder].Kill()
		}

		name := "bank-" + string(newcomer)
		at(newcomer, fmt.Sprintf("card --home node --name %s --host 10.0.0.%d > %[1]s.card", name, newcomer-'a'+1))
		at('a', "authority issue "+name+".card")
		at(newcomer, "start --home node --genesis genesis.json --fingerprint $FINGERPRINT --certificate "+name+".pem"+bootstrap)
		change([]byte{heir, heir + 2}, "--add-organisation "+name+".card")
		bootstrap += " --bootstrap " + name + ".card"
		user.Store(w.visitor(roots, newcomer, newcomer, passwords[len(passwords)-1]))
		progress()
	}
	finish()
	require.NotRegexp(t, "bank-[a-d]", at('h', "organisations --home node"))
	w.until("d$ ledgerd doctor --home node", "bank-e at .* refuses this node")

	for i, founder := range []byte("abcd") {
		host := founder + 4
		stale, own := w.visitor(roots, founder, host, passwords[i]), w.visitor(roots, host, host, passwords[4])
		stale.superuser.host = own.superuser.host
		for app, use := range applications {
			testenv.Retry(t, app, func() error { return own.try(use, fmt.Sprint("last", time.Now().UnixNano()), true) })
			require.Error(t, stale.try(use, "stale", true), "%s of %c", app, founder)
		}
		own.owner = founder
		require.ErrorContains(t, own.try(useChain, "stale", true), "not permitted")
		for _, port := range []string{"8545", "9545/metrics", "2379/v3/kv/range"} {
			for _, proof := range []string{"--oauth2-bearer " + tokens[founder], "--cert node/client.crt --key node/client.key"} {
				body := map[bool]string{false: `--json '{"key":"YQ=="}'`}[port == "9545/metrics"]
				require.Regexp(t, "error: 40[013]", w.ends(22, fmt.Sprintf("%c$ curl -sSf --cacert network.crt %s %s https://%s:%s", founder, proof, body, own.host, port)))
			}
		}
		require.Contains(t, w.ends(2, fmt.Sprintf("%c$ ledgerd log reconfigure --home node --threshold 1 --propose --key %s", host, w.file(founder, "admin.key"))), "does not count")
		w.until(fmt.Sprintf("%c$ ledgerd backup verify --home node", host), "timeline 0 +from lsn")
		require.Contains(t, w.ends(2, fmt.Sprintf("%c$ ledgerd backup verify --home node --from %s/backup", founder, w.dirs[host-'a'])), "another key")
	}
}

// startLoad writes to all applications as the current user. progress waits for a further write to each.
// finish ends the load, and reads every acknowledged write.
func startLoad(t *testing.T, user *atomic.Pointer[visitor]) (progress, finish func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	t.Cleanup(writers.Wait)
	var mu sync.Mutex
	written, last := map[string][]string{}, map[string]error{}
	for app, use := range applications {
		writers.Go(func() {
			for i := 0; wait.Sleep(ctx, 500*time.Millisecond) == nil; i++ {
				id := fmt.Sprint("write", i)
				err := user.Load().try(use, id, true)
				mu.Lock()
				if last[app] = err; err == nil {
					written[app] = append(written[app], id)
				}
				mu.Unlock()
			}
		})
	}
	state := func(app string) (int, error) { mu.Lock(); defer mu.Unlock(); return len(written[app]), last[app] }
	progress = func() {
		for _, app := range slices.Sorted(maps.Keys(applications)) {
			before, _ := state(app)
			testenv.Retry(t, "writes to "+app, func() error {
				if now, err := state(app); now < before+2 { // the first may be of the previous user
					return fmt.Errorf("the last write has ended with %v", err)
				}
				return nil
			})
		}
	}
	return progress, func() {
		cancel()
		writers.Wait()
		for app, ids := range written {
			t.Logf("%s has acknowledged %d writes", app, len(ids))
			for _, id := range ids {
				require.NoError(t, user.Load().try(applications[app], id, false), "%s of %s", id, app)
			}
		}
	}
}

// A visitor uses one node with the first client and the account of an organisation, and with a password of
// PostgreSQL's superuser.
type visitor struct {
	w         *world
	owner     byte
	host      string
	superuser login
	tls       *tls.Config
}

// A login is a password, with a node of its organisation.
type login struct{ host, password string }

func (w *world) visitor(roots *x509.CertPool, owner, host byte, superuser login) *visitor {
	pair, err := tls.X509KeyPair(w.read(owner, "client.crt"), w.read(owner, "client.key"))
	require.NoError(w.t, err)
	return &visitor{w, owner, w.Host(int(host - 'a')).Addr.String(), superuser, &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}}}
}

func (w *world) read(host byte, name string) []byte {
	text, err := os.ReadFile(w.file(host, name))
	require.NoError(w.t, err)
	return text
}

// dial connects from the first host.
func (w *world) dial(ctx context.Context, address string, config *tls.Config) (*tls.Conn, error) {
	conn, err := w.Host(0).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	config = config.Clone()
	config.ServerName, _, _ = net.SplitHostPort(address)
	secure := tls.Client(conn, config)
	return secure, secure.HandshakeContext(ctx)
}

func (v *visitor) dial(ctx context.Context, _, address string) (net.Conn, error) {
	return v.w.dial(ctx, address, v.tls)
}

func (v *visitor) http() *http.Client {
	return &http.Client{Transport: &http.Transport{DialTLSContext: v.dial, DisableKeepAlives: true}}
}

// A usage writes an id to an application, or else returns an error unless the application has it.
type usage func(ctx context.Context, v *visitor, id string, write bool) error

var applications = map[string]usage{"ledger": useChain, "kv": useKeys, "zookeeper": useTree, "topics": useTopics, "postgres": useTables}

func (v *visitor) try(use usage, id string, write bool) error {
	ctx, cancel := context.WithTimeout(v.w.t.Context(), 10*time.Second)
	defer cancel()
	return use(ctx, v, id, write)
}

// receipts has the hashes of the transactions, and offsets the positions of the messages, by id.
var receipts, offsets sync.Map

func useChain(ctx context.Context, v *visitor, id string, write bool) error {
	raw, err := rpc.DialOptions(ctx, "https://"+v.host+":8545", rpc.WithHTTPClient(v.http()))
	if err != nil {
		return err
	}
	defer raw.Close()
	client := ethclient.NewClient(raw)
	if hash, _ := receipts.Load(id); !write {
		_, err := client.TransactionReceipt(ctx, hash.(common.Hash))
		return err
	}
	key := crypto.ToECDSAUnsafe(common.FromHex(strings.TrimSpace(string(v.w.read(v.owner, "account.key")))))
	chainID, err := client.ChainID(ctx)
	nonce, nonceErr := client.PendingNonceAt(ctx, crypto.PubkeyToAddress(key.PublicKey))
	if err := errors.Join(err, nonceErr); err != nil {
		return err
	}
	tx := types.MustSignNewTx(key, types.LatestSignerForChainID(chainID), &types.LegacyTx{Nonce: nonce, Gas: 30_000, GasPrice: new(big.Int), To: &common.Address{1}, Data: []byte(id)})
	receipts.Store(id, tx.Hash())
	_, err = client.SendTransactionSync(ctx, tx, nil)
	return err
}

func useKeys(ctx context.Context, v *visitor, id string, write bool) error {
	method, want := "range", `"kvs"`
	if write {
		method, want = "put", `"revision"`
	}
	body, _ := json.Marshal(map[string][]byte{"key": []byte("/shared/" + id)})
	q, _ := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+v.host+":2379/v3/kv/"+method, strings.NewReader(string(body)))
	answer, err := v.http().Do(q)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if text, _ := io.ReadAll(answer.Body); !strings.Contains(string(text), want) {
		return fmt.Errorf("%s: %s", answer.Status, text)
	}
	return nil
}

func useTree(ctx context.Context, v *visitor, id string, write bool) error {
	conn, err := v.dial(ctx, "", v.host+":2181")
	if err != nil {
		return err
	}
	defer conn.Close()
	c, err := zookeeper.Begin(conn, zookeeper.Session{Timeout: 10 * time.Second}, 10*time.Second)
	if err == nil && write {
		_, _ = c.Create("/shared", nil, 0) // it may exist
		_, err = c.Create("/shared/"+id, nil, 0)
	} else if err == nil {
		_, _, err = c.Get("/shared/" + id)
	}
	return err
}

func useTopics(ctx context.Context, v *visitor, id string, write bool) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(v.host+":9092"), kgo.Dialer(v.dial), kgo.DisableIdempotentWrite(), kgo.RequestRetries(0), kgo.AllowAutoTopicCreation())
	if err != nil {
		return err
	}
	defer client.Close()
	if offset, _ := offsets.Load(id); !write {
		client.AddConsumePartitions(map[string]map[int32]kgo.Offset{"shared.writes": {0: kgo.NewOffset().At(offset.(int64))}})
		if fetched := client.PollRecords(ctx, 1); fetched.NumRecords() == 0 || string(fetched.Records()[0].Value) != id {
			return fmt.Errorf("offset %d has %v", offset, fetched)
		}
		return nil
	}
	record, err := client.ProduceSync(ctx, &kgo.Record{Topic: "shared.writes", Value: []byte(id)}).First()
	offsets.Store(id, record.Offset)
	return err
}

func useTables(ctx context.Context, v *visitor, id string, write bool) error {
	config, _ := pgx.ParseConfig("postgres://postgres@" + v.superuser.host + "/postgres?sslmode=require")
	config.Password, config.DialFunc, config.TLSConfig = v.superuser.password, v.w.Host(0).DialContext, &tls.Config{RootCAs: v.tls.RootCAs, ServerName: v.superuser.host}
	c, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	if !write {
		return c.QueryRow(ctx, "SELECT id FROM writes WHERE id = $1 AND current_setting('is_superuser')::bool", id).Scan(&id)
	}
	_, err = c.Exec(ctx, "CREATE TABLE IF NOT EXISTS writes (id text); INSERT INTO writes VALUES ('"+id+"')")
	return err
}
