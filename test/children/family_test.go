package children

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/parent"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

type object = map[string]any

// newParent makes a shared network, and starts no node. The flags are for `testnet init`.
func newParent(t *testing.T, members int, flags ...string) *process.Cluster {
	return process.NewCluster(t, members, append([]string{"--engine", "raft", "--apps", "children,atomic,kv,topics,notary"}, flags...)...)
}

func startParent(t *testing.T, members int, flags ...string) *process.Cluster {
	return started(newParent(t, members, flags...))
}

// started starts a parent, and lets its ledger take part in atomic commits.
func started(c *process.Cluster) *process.Cluster {
	c.Start()
	c.Reconfigure("--app-param", "atomic.ledger=true")
	return c
}

// A child is a private network. Its node i reaches node i of the parent through lines[i].
type child struct {
	*process.Cluster
	t        *testing.T
	parent   *process.Cluster
	lines    []*line
	hasChain bool
}

// newChild makes a child, and starts no node. The flags are for `testnet init`.
func newChild(t *testing.T, of *process.Cluster, members int, apps string, flags ...string) *child {
	flags = append([]string{"--engine", "raft", "--apps", "parent,atomic," + apps}, flags...)
	c := &child{Cluster: process.Init(t, process.Binary(t), postgres.TempDir(t)+"/net", members, flags...), t: t, parent: of}
	c.hasChain = !slices.Contains(flags, "--chain=false")
	for i, node := range c.Nodes {
		c.lines = append(c.lines, newLine(t, of.Nodes[i%len(of.Nodes)].HTTP))
		node.Env = []string{"LEDGERD_PARENT_URLS=" + c.lines[i].URL, "LEDGERD_APPS_EXPOSE=*", "LEDGERD_POSTGRES_SAME_USER=true"}
	}
	return c
}

// through lets the first node reach a node of the parent without its line, which hides a refused connection.
func (c *child) through(node *process.Replica) *child {
	c.Nodes[0].Env[0] = "LEDGERD_PARENT_URLS=" + node.HTTP
	return c
}

func (c *child) start() *child {
	flags := []string{"--app-param", fmt.Sprintf("parent.network=%x", []byte(c.parent.Nodes[0].Status().Network)), "--app-param", "parent.deadline=4s"}
	if c.hasChain {
		flags = append(flags, "--app-param", "atomic.ledger=true")
	}
	c.Start()
	c.Reconfigure(flags...)
	c.awaitParent()
	return c
}

func (c *child) awaitParent() {
	for _, node := range c.Nodes {
		testenv.Eventually(c.t, node.Name+" reaches the parent", func() bool { return c.status(node).URL != "" })
	}
}

func (c *child) status(at *process.Replica) parent.Status {
	s, _ := call[parent.Status](c.t.Context(), at, "parent_status")
	return s
}

func (c *child) compare() (result parent.Comparison) {
	testenv.Retry(c.t, "the child compares", func() (err error) {
		result, err = call[parent.Comparison](c.t.Context(), c.Nodes[0], "parent_compare")
		return err
	})
	return result
}

func sqlURL(at *process.Replica, database string) string {
	return postgres.URL(at.Address(process.PortSQL), database)
}

// connect logs in at the first node of a network.
func connect(t *testing.T, c *process.Cluster, database string) *pgx.Conn {
	return postgres.Connect(t, sqlURL(c.Nodes[0], database))
}

// keys returns the names of a network's keys, after a consistent read at a node.
func keys(t *testing.T, at *process.Replica) (names []string) {
	names = []string{}
	testenv.Retry(t, at.Name+" reads its keys", func() error {
		response, err := http.Post("http://"+at.Address(process.PortKV)+"/v3/kv/range", "application/json", bytes.NewReader([]byte(`{"key":"AA==","range_end":"AA==","keys_only":true}`)))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		var answer struct{ Kvs []struct{ Key []byte } }
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("status %s", response.Status)
		} else if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
			return err
		}
		for _, pair := range answer.Kvs {
			names = append(names, string(pair.Key))
		}
		return nil
	})
	return names
}

// call needs no running process in at, so it may run during a restart.
func call[T any](ctx context.Context, at *process.Replica, method string, params ...any) (result T, err error) {
	c := jsonrpc.NewClient(at.HTTP, jsonrpc.ClientOptions{Timeout: time.Minute})
	defer c.Close()
	err = c.Call(ctx, &result, method, params...)
	return result, err
}

func commit(ctx context.Context, at *process.Replica, parts object) (logapi.Committed, error) {
	return call[logapi.Committed](ctx, at, "log_commit", parts)
}

func put(key, value string) object {
	return object{"success": []object{{"requestPut": object{"key": []byte(key), "value": []byte(value)}}}}
}

// pair returns the parts of a commit that puts a key in both networks.
func pair(key string) object { return object{"kv": put(key, ""), "parent": object{"kv": put(key, "")}} }

var payee = common.HexToAddress("0xbe47")

// sign returns a bound transaction that pays one wei. Without a recipient, its code reverts.
func sign(key *ecdsa.PrivateKey, nonce uint64, to *common.Address, data []byte) hexutil.Bytes {
	if to == nil {
		data = common.FromHex("0x5f5ffd")
	}
	return signed(key, &types.DynamicFeeTx{Nonce: nonce, To: to, Data: data, AccessList: types.AccessList{{Address: common.HexToAddress("0xa70")}}})
}

// transfer returns a payment of one wei that needs no atomic commit.
func transfer(key *ecdsa.PrivateKey, nonce uint64) hexutil.Bytes {
	return signed(key, &types.DynamicFeeTx{Nonce: nonce, To: &payee})
}

func signed(key *ecdsa.PrivateKey, tx *types.DynamicFeeTx) hexutil.Bytes {
	tx.Gas, tx.Value = 100_000, common.Big1
	raw, _ := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(process.ChainID)), tx).MarshalBinary()
	return raw
}

// balance returns the wei of an account, after all nodes of a network have caught up.
func balance(t *testing.T, c *process.Cluster, of common.Address) int64 {
	c.Agree()
	wei, err := call[hexutil.Big](t.Context(), c.Nodes[0], "eth_getBalance", of, "latest")
	require.NoError(t, err)
	return wei.ToInt().Int64()
}

// A line is the connection from a child's node to a node of the parent. It keeps all that the child has sent.
type line struct {
	*httptest.Server
	cut        atomic.Bool // it refuses all calls, unread
	repeat     atomic.Bool // log_commit arrives twice, and the child gets the second answer
	deaf       atomic.Bool // it refuses the questions for outcomes
	dropCommit atomic.Bool // the next log_commit does not arrive
	loseCommit atomic.Bool // log_commit does not arrive, and the line is then cut
	loseAnswer atomic.Bool // log_commit arrives, and the line is then cut

	mu   sync.Mutex
	sent []byte
}

func newLine(t *testing.T, target string) *line {
	l := new(line)
	l.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		l.mu.Lock()
		l.sent = fmt.Append(l.sent, r.URL, r.Header, string(body))
		l.mu.Unlock()
		commits := bytes.Contains(body, []byte(`"log_commit"`))
		if commits && l.loseCommit.Swap(false) {
			l.cut.Store(true)
		}
		var answer *http.Response
		dropped := commits && l.dropCommit.Swap(false) || l.deaf.Load() && bytes.Contains(body, []byte("children_getOutcome"))
		forward := func() *http.Response {
			forwarded, _ := http.NewRequestWithContext(r.Context(), http.MethodPost, target, bytes.NewReader(body))
			forwarded.Header.Set("Content-Type", "application/json")
			answer, _ := http.DefaultClient.Do(forwarded) // or the connection ends
			return answer
		}
		if err == nil && !dropped && !l.cut.Load() {
			answer = forward()
		}
		if answer != nil && commits && l.repeat.Load() {
			answer.Body.Close()
			answer = forward()
		}
		if answer != nil {
			defer answer.Body.Close()
		}
		if commits && l.loseAnswer.Swap(false) {
			l.cut.Store(true)
		}
		if answer == nil || l.cut.Load() {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(answer.StatusCode)
		_, _ = io.Copy(w, answer.Body) // the child notices
	}))
	t.Cleanup(l.Close)
	return l
}

func (l *line) transcript() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	return bytes.Clone(l.sent)
}

// lastCommit returns the parts of the last log_commit that a child has sent.
func lastCommit(t *testing.T, l *line) logapi.Parts {
	sent := l.transcript()
	var request struct{ Params []logapi.Parts }
	from := bytes.LastIndex(sent, []byte(`{"id":1,"jsonrpc":"2.0","method":"log_commit"`))
	require.NoError(t, json.NewDecoder(bytes.NewReader(sent[from:])).Decode(&request))
	return request.Params[0]
}
