package notaryrpc

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math/big"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/consensus/network"
	"ledgerd/ledger"
	"ledgerd/ledger/chainproof"
	"ledgerd/ledger/genesis"
	"ledgerd/node"
	"ledgerd/node/devkeys"
	"ledgerd/node/ethrpc"
	"ledgerd/node/home"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/logapi"
	"ledgerd/rpc/notaryapi"
	"ledgerd/test/testenv"
)

var (
	admin     = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	statement = strings.Repeat("ab", 32)
)

type query = map[string]any

// A fixture is a running node with a chain, in a network without members and clients.
type fixture struct {
	*node.Node
	t *testing.T
}

func start(t *testing.T, withNotary bool) fixture {
	program := node.Program{
		Name: "ledgerd", Engines: []engine.Kind{local.Kind()}, Apps: []apps.Kind{ledger.Kind(), notary.Kind()}, Services: []node.Service{ethrpc.Service(), Service()},
	}
	g := genesis.Dev(1337, devkeys.Addresses())
	g.Network.Administrators, g.Network.Threshold = []network.Administrator{{Name: "anna", Key: network.HexKey(admin.Public().(ed25519.PublicKey))}}, 1
	if withNotary {
		g.Network.Add(notary.App)
	}
	require.NoError(t, program.Catalog().Complete(&g.Network))
	file, err := g.File()
	require.NoError(t, err)
	opts := node.Options{Program: program, Config: program.Config(), Genesis: file, Home: home.Home(filepath.Join(t.TempDir(), "node"))}
	opts.Config.RPC.Listen, opts.Config.Metrics.Listen = "127.0.0.1:0", ""
	require.NoError(t, opts.Home.Create(opts.Config.TOML(), file.Text, nil))
	n, err := node.Open(t.Context(), opts)
	require.NoError(t, err)
	started, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- n.Run(t.Context(), func() { close(started) }) }()
	t.Cleanup(func() { require.NoError(t, testenv.Receive(t, ended)) })
	testenv.Receive(t, started)
	return fixture{n, t}
}

// call calls a method as a local client, and repeats it while a receipt is not ready.
func (f fixture) call(result any, method string, params ...any) (err error) {
	client := jsonrpc.NewClient(f.URL("rpc"), jsonrpc.ClientOptions{})
	defer client.Close()
	testenv.Eventually(f.t, method+" answers", func() bool {
		err = client.Call(f.t.Context(), result, method, params...)
		return codeOf(err) != jsonrpc.CodeTimeout
	})
	return err
}

func codeOf(err error) int {
	if e, ok := errors.AsType[*jsonrpc.Error](err); ok {
		return e.Code
	}
	return 0
}

// send returns the receipt of a transaction that creates a contract.
func (f fixture) send(nonce uint64, code string) (r *types.Receipt) {
	raw, err := types.MustSignNewTx(devkeys.Accounts()[0].Key, types.LatestSignerForChainID(big.NewInt(1337)), &types.DynamicFeeTx{
		Nonce: nonce, Gas: 200_000, Data: common.FromHex(code), GasFeeCap: common.Big1,
	}).MarshalBinary()
	require.NoError(f.t, err)
	require.NoError(f.t, f.call(&r, "eth_sendRawTransactionSync", hexutil.Bytes(raw)))
	return r
}

func (f fixture) verify(q query) receipt.Proven {
	var text, policyText string
	require.NoError(f.t, f.call(&text, "notary_getReceipt", q))
	require.NoError(f.t, f.call(&policyText, "notary_getPolicy"))
	policy, err := receipt.ParsePolicy([]byte(policyText))
	require.NoError(f.t, err)
	proven, err := policy.Verify([]byte(text))
	require.NoError(f.t, err)
	return proven
}

func (f fixture) facts(q query) *chainproof.Facts {
	proven := f.verify(q)
	facts, err := chainproof.Verify(common.Hash(proven.Leaf.Hash), proven.Evidence)
	require.NoError(f.t, err)
	return facts
}

// A visitor sends requests to a server from an address, with a header.
type visitor struct {
	server              http.Handler
	addr, header, value string
}

func (v visitor) request(method, path string, body io.Reader) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, path, body), httptest.NewRecorder()
	r.RemoteAddr = v.addr + ":1234"
	r.Header.Set("Content-Type", "application/json")
	if v.header != "" {
		r.Header.Set(v.header, v.value)
	}
	v.server.ServeHTTP(w, r)
	return w
}

// code returns the error code of a call with one parameter, or 0.
func (v visitor) code(t *testing.T, method string, param any) int {
	body, err := json.Marshal(query{"jsonrpc": "2.0", "id": 1, "method": method, "params": []any{param}})
	require.NoError(t, err)
	var answer struct{ Error jsonrpc.Error }
	w := v.request(http.MethodPost, "/", strings.NewReader(string(body)))
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &answer), w.Body)
	return answer.Error.Code
}

func (v visitor) get(path string) *httptest.ResponseRecorder {
	return v.request(http.MethodGet, "/notary/"+path, nil)
}

// serve returns a second server for the node's notary. wrap may replace the notary's log.
func (f fixture) serve(opts jsonrpc.Options, chain *ledger.Ledger, wrap func(apps.Log) apps.Log) *jsonrpc.Server {
	server, err := jsonrpc.New(opts)
	require.NoError(f.t, err)
	notaryapi.Register(server, func(ctx context.Context) (*notary.Notary, apps.Log, error) {
		app, log, err := f.AwaitApp(ctx, notary.App)
		if wrap != nil {
			log = wrap(log)
		}
		return app.(*notary.Notary), log, err
	}, chain)
	return server
}

// faultyLog replaces Sync, and fails Propose.
type faultyLog struct {
	apps.Log
	sync    func() error
	propose error
}

func (l faultyLog) Sync(context.Context) (consensus.LSN, error) { return 0, l.sync() }

func (l faultyLog) Propose(context.Context, []byte) (apps.Outcome, error) {
	return apps.Outcome{}, l.propose
}

func (f fixture) faulty(l faultyLog) *jsonrpc.Client {
	client := f.serve(jsonrpc.Options{}, ethrpc.Of(f.Node).Ledger, func(log apps.Log) apps.Log { l.Log = log; return l }).Client()
	f.t.Cleanup(client.Close)
	return client
}

func TestNotary(t *testing.T) {
	f := start(t, true)
	chain := ethrpc.Of(f.Node).Ledger
	stored, reverted := f.send(0, "602a60015560075f5fa1"), f.send(1, "5f5ffd")
	var added notaryapi.Added
	require.NoError(t, f.call(&added, "notary_add", []string{strings.Repeat("cd", 32), statement}))
	ofTx, ofAccount, ofHash := query{"transaction": stored.TxHash}, query{"account": stored.ContractAddress}, query{"hash": statement}
	f.verify(ofHash)
	f.verify(ofAccount)

	t.Run("receipts", func(t *testing.T) {
		f := fixture{f.Node, t}
		proven := f.verify(ofHash)
		require.Equal(t, []any{int64(added.Leaf + 1), consensus.LSN(added.LSN)}, []any{proven.Index, proven.Leaf.LSN})
		require.Equal(t, proven.Leaf, f.verify(query{"leaf": added.Leaf + 1}).Leaf)

		tx := f.facts(ofTx).Transaction
		require.Equal(t, []any{stored.TxHash, devkeys.Addresses()[0], stored.ContractAddress}, []any{tx.Hash, tx.From, *tx.Created})
		require.Equal(t, stored.Logs[0].Topics, tx.Events[0].Topics)
		require.False(t, f.facts(query{"transaction": reverted.TxHash}).Transaction.Succeeded)

		one := common.Hash{31: 1}
		facts := f.facts(query{"account": stored.ContractAddress, "slots": []common.Hash{one, {}}})
		require.Equal(t, reverted.BlockHash, facts.Block.Hash)
		require.Equal(t, []chainproof.Slot{{}, {Key: one, Value: common.Hash{31: 42}}}, facts.Account.Slots)
		require.False(t, f.facts(query{"account": stored.ContractAddress, "block": "earliest"}).Account.Exists)
		require.Equal(t, stored.BlockHash, f.facts(query{"block": "0x1"}).Block.Hash)
	})

	t.Run("refusals", func(t *testing.T) {
		f := fixture{f.Node, t}
		for code, queries := range map[int][]query{
			jsonrpc.CodeNotFound: {
				{"leaf": 1000}, {"hash": strings.Repeat("00", 32)}, {"hash": statement, "after": "2999-01-01T00:00:00Z"}, {"transaction": common.Hash{1}}, {"block": "0x99"},
			},
			jsonrpc.CodeInvalidParams: {
				{}, {"leaf": 0, "hash": statement}, {"transaction": stored.TxHash, "block": "0x1"}, {"leaf": 0, "witness": 1}, {"leaf": 0, "witnesses": 1},
				{"leaf": 0, "witnesses": -2}, {"leaf": "0xffffffffffffffff"}, {"hash": "ab"}, {"leaf": 0, "after": "2031-01-01T00:00:00Z"},
				{"block": "0x1", "slots": []common.Hash{{}}}, {"account": common.Address{}, "slots": make([]common.Hash, chainproof.MaxSlots+1)},
			},
		} {
			for _, q := range queries {
				require.Equal(t, code, codeOf(f.call(nil, "notary_getReceipt", q)), q)
			}
		}
		for _, hashes := range [][]string{{}, {"ab"}, make([]string, notary.MaxStatements+1)} {
			require.Equal(t, jsonrpc.CodeInvalidParams, codeOf(f.call(nil, "notary_add", hashes)))
		}
		require.ErrorContains(t, f.serve(jsonrpc.Options{}, nil, nil).Client().Call(t.Context(), nil, "notary_getReceipt", ofTx), "the network has no chain")
		only := func(namespace string) visitor {
			return visitor{server: f.serve(jsonrpc.Options{Namespaces: []string{namespace}}, chain, nil), addr: "127.0.0.1"}
		}
		require.Equal(t, jsonrpc.CodeUnauthorized, only("notary").code(t, "notary_getReceipt", ofTx))
		require.Equal(t, jsonrpc.CodeMethodNotFound, only("eth").code(t, "notary_getReceipt", ofTx))
		require.NotEqual(t, http.StatusOK, only("eth").get("checkpoint").Code)
	})

	t.Run("a lagging node", func(t *testing.T) { // invariant 1 of notaryapi
		cutOff := f.faulty(faultyLog{sync: func() error { return apps.ErrNoQuorum }})
		for _, q := range []query{ofHash, ofTx, ofAccount} {
			require.NoError(t, cutOff.Call(t.Context(), nil, "notary_getReceipt", q))
		}
		late := strings.Repeat("ef", 32)
		for _, q := range []query{{"hash": late}, {"leaf": 1000}, {"transaction": common.Hash{1}}, {"block": "0x99"}} {
			require.Equal(t, jsonrpc.CodeTimeout, codeOf(cutOff.Call(t.Context(), nil, "notary_getReceipt", q)), q)
		}
		lagging := f.faulty(faultyLog{sync: func() error {
			return errors.Join(f.call(nil, "notary_add", []string{late}), f.call(nil, "notary_getReceipt", query{"hash": late}))
		}})
		require.NoError(t, lagging.Call(t.Context(), nil, "notary_getReceipt", query{"hash": late}))
	})

	t.Run("failed writes", func(t *testing.T) {
		for cause, class := range map[error]string{consensus.ErrUnknownFate: "", apps.ErrQuota: "quota", apps.ErrBusy: "busy", apps.ErrNotWriter: "denied", apps.ErrStopped: "stopped"} {
			err := f.faulty(faultyLog{propose: cause}).Call(t.Context(), nil, "notary_add", []string{statement})
			refusal, _ := logapi.RefusalOf(err)
			require.Equal(t, class, refusal.Class)
			require.Equal(t, class == "", logapi.UnknownFate(err), cause)
		}
	})

	t.Run("files", func(t *testing.T) {
		server, _ := f.RPC()
		v := visitor{server: server, addr: "127.0.0.1"}
		for path, want := range map[string]string{"checkpoint": "text/plain; charset=utf-8", "tile/0/000.p/1": "application/octet-stream"} {
			w := v.get(path)
			require.Equal(t, []any{http.StatusOK, want, "private, no-store"}, []any{w.Code, w.Header().Get("Content-Type"), w.Header().Get("Cache-Control")})
		}
		require.Equal(t, http.StatusNotFound, v.get("tile/0/000").Code)
		require.Equal(t, http.StatusMethodNotAllowed, v.request(http.MethodPut, "/notary/checkpoint", nil).Code)
	})

	t.Run("rights", func(t *testing.T) {
		clients := accesstest.New(t)
		server := f.serve(jsonrpc.Options{Gate: clients.Gate(access.GateOptions{Public: true})}, chain, nil)
		// may returns which of six requests succeed. The others must be refused for a lack of rights.
		may := func(v visitor) (allowed []string) {
			for _, c := range []struct {
				name, method string
				param        any
			}{
				{"add", "notary_add", []string{statement}}, {"hash", "notary_getReceipt", ofHash}, {"tx", "notary_getReceipt", ofTx},
				{"account", "notary_getReceipt", ofAccount}, {"policy", "notary_getPolicy", 0},
			} {
				if code := v.code(t, c.method, c.param); code == 0 {
					allowed = append(allowed, c.name)
				} else {
					require.Equal(t, jsonrpc.CodeUnauthorized, code, c.name)
				}
			}
			code := v.get("tile/entries/000.p/1").Code
			if code == http.StatusOK {
				return append(allowed, "leaves")
			}
			require.Contains(t, []int{http.StatusUnauthorized, http.StatusForbidden}, code)
			return allowed
		}
		require.Equal(t, strings.Fields("add hash tx account policy leaves"), may(visitor{server: server, addr: "127.0.0.1"}))
		require.Equal(t, strings.Fields("tx account policy"), may(visitor{server: server, addr: "192.0.2.1"}))
		require.Empty(t, may(visitor{server, "127.0.0.1", "Origin", "https://other.example"}))
		for rights, want := range map[string]string{
			"notary:write,ledger:read":           "add hash tx account policy leaves",
			"notary:read":                        "hash policy leaves",
			"ledger:write":                       "",
			"notary:read,ledger:read,rpc:notary": "hash policy leaves",
			"notary:read,ledger:read,rpc:notary_getReceipt,rpc:eth":                                   "hash tx account",
			"notary:read,ledger:read,rpc:notary_getReceipt,rpc:eth_getBlockByNumber,rpc:eth_getProof": "hash account",
		} {
			v := visitor{server, "127.0.0.1", "Authorization", "Bearer " + clients.Token("berta", rights)}
			require.Equal(t, want, strings.Join(may(v), " "), rights)
		}
		token := clients.Token("page", "notary:write")
		page := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Header.Set("Origin", "https://other.example")
			server.ServeHTTP(w, r)
		})
		require.Equal(t, strings.Fields("hash policy leaves"), may(visitor{page, "127.0.0.1", "Authorization", "Bearer " + token}))
	})
}

// A notary that joins a running network also proves the blocks shortly before its first mark.
func TestAddedLater(t *testing.T) {
	f := start(t, false)
	var sent []*types.Receipt
	for nonce := range uint64(chainproof.MaxHeaders + 1) {
		sent = append(sent, f.send(nonce, ""))
	}
	err := f.call(nil, "notary_add", []string{statement})
	require.ErrorContains(t, err, "`ledgerd log reconfigure --apps +notary` adds it")
	require.Equal(t, jsonrpc.CodeMethodNotFound, codeOf(err))
	server, _ := f.RPC()
	require.Equal(t, http.StatusNotFound, visitor{server: server, addr: "127.0.0.1"}.get("checkpoint").Code)

	first := f.Log().Segments()[0]
	q := consensus.Request{NetworkID: first.Network, Epoch: 2, Spec: first.Spec}
	q.Spec.Apps, q.Spec.Rules = maps.Clone(q.Spec.Apps), maps.Clone(q.Spec.Rules)
	q.Spec.Apps[notary.App], q.Spec.Rules[notary.App] = nil, notary.Kind().Rules
	_, err = f.Log().Reconfigure(t.Context(), q, []consensus.Signature{q.Sign(admin)}, nil)
	require.NoError(t, err)
	require.Equal(t, sent[1].BlockHash, f.facts(query{"transaction": sent[1].TxHash}).Block.Hash)
	require.ErrorContains(t, f.call(nil, "notary_getReceipt", query{"transaction": sent[0].TxHash}), "block 1 is too old")
}
