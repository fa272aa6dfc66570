package move

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"ledgerd/contracts"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestMoveWithBlocks: every old block is served as its client has made it, and the log continues the
// chain. The node can verify and rebuild all of it.
func TestMoveWithBlocks(t *testing.T) {
	for chain, blocks := range map[string][]*types.Block{"clique": exported(t, "clique"), "bft": exported(t, "bft"), "raft": exported(t, "raft")} {
		t.Run(chain, func(t *testing.T) {
			t.Parallel()
			home, export, last := newHome(t, genesisOf(chain)), file(t, encode(t, blocks...)), uint64(len(blocks)-1)
			early := importInto(t, home, file(t, encode(t, blocks[:4]...)))
			done := importInto(t, home, file(t, encode(t, blocks[4:]...)))
			require.Equal(t, len(blocks)-4, done.Blocks, "a second import adds the blocks that came meanwhile")
			require.NotEqual(t, early.Network, done.Network)

			n := startWithAll(t, home)
			transfers := n.checkOldBlocks(blocks)
			require.Equal(t, done.Head, n.hashOf(last))
			receipt := n.checkToken(last)
			n.checkTraces(transfers[len(transfers)-1].TxHash)
			n.checkTraces(receipt.TxHash)
			n.checkReaders(len(transfers)+1, receipt)
			require.Contains(t, run(t, "compare", n.URL, n.URL, "--samples", "0"), "equal")
			n.Terminate(t)

			require.Contains(t, run(t, "verify", "--home", home), "equal")
			require.Zero(t, importInto(t, home, export).Blocks, "the same import changes nothing")
			require.NoError(t, os.RemoveAll(filepath.Join(home, "data", "apps", "ledger-1")))
			require.Contains(t, refusesToStart(t, home), "this node lacks that block; add it with `ledgerd import`")
			require.Equal(t, done.Network, importInto(t, home, export).Network)
			n = start(t, home)
			testenv.Eventually(t, "the ledger is rebuilt from the log", func() bool { return n.hashOf(receipt.BlockNumber.Uint64()) == receipt.BlockHash })
		})
	}
}

// TestBeneficiaryOfGoQuorum: a fixed account gets the fees and rewards, while contracts see the
// proposer as the coinbase.
func TestBeneficiaryOfGoQuorum(t *testing.T) {
	t.Parallel()
	home, blocks := newHome(t, genesisOf("paid")), exported(t, "paid")
	importInto(t, home, "testdata/paid/blocks.rlp.gz")
	n := start(t, home, "LEDGERD_RPC_NAMESPACES=eth,debug")
	last := len(blocks) - 1
	for len(blocks[last].Transactions()) == 0 {
		last--
	}
	require.Equal(t, common.BytesToHash(validator[:]), n.view(uint64(last), "coinbase()"))
	var roots []common.Hash
	n.ask(&roots, "debug_intermediateRoots", n.hashOf(uint64(last)))
	require.Equal(t, []common.Hash{blocks[last].Root()}, roots, "a trace pays the same account")
}

// startWithAll starts a node with tracers and SQL.
func startWithAll(t *testing.T, home string) node {
	return start(t, home, "LEDGERD_SQL_LISTEN=127.0.0.1:0", "LEDGERD_SQL_TRUST_LOCAL=true", "LEDGERD_RPC_JS_TRACERS=true", "LEDGERD_RPC_NAMESPACES=eth,debug,trace,ledger")
}

// checkOldBlocks compares the node's blocks with the export, and returns the token's logs in them.
func (n node) checkOldBlocks(blocks []*types.Block) []types.Log {
	t := n.t
	for number, b := range blocks {
		var got struct {
			Hash, ParentHash common.Hash
			ExtraData        hexutil.Bytes
			Size, Timestamp  hexutil.Uint64
		}
		n.ask(&got, "eth_getBlockByHash", n.hashOf(uint64(number)), false)
		if number+1 < len(blocks) {
			require.Equal(t, blocks[number+1].ParentHash(), got.Hash, "the old client has named the block so")
		}
		require.Equal(t, []any{b.Extra(), b.Size(), b.Time()}, []any{[]byte(got.ExtraData), uint64(got.Size), uint64(got.Timestamp)})
		var raw hexutil.Bytes
		n.ask(&raw, "debug_getRawBlock", got.Hash)
		require.Equal(t, encode(t, b), []byte(raw))
		for _, tx := range b.Transactions() {
			r, err := n.Client.TransactionReceipt(t.Context(), tx.Hash())
			require.NoError(t, err)
			require.Equal(t, got.Hash, r.BlockHash)
		}
	}
	logs, err := n.Client.FilterLogs(t.Context(), ethereum.FilterQuery{Addresses: []common.Address{token}})
	require.NoError(t, err)
	supply := new(big.Int).Exp(big.NewInt(10), big.NewInt(24), nil)
	for i, l := range logs { // the creation, and then one unit in each block
		require.Equal(t, n.hashOf(l.BlockNumber), l.BlockHash)
		require.Equal(t, new(big.Int).Sub(supply, big.NewInt(int64(i))), n.view(l.BlockNumber, "balanceOf(address)", user.Big()).Big())
	}
	return logs
}

// checkToken makes the first transfer after the last imported block, and returns its receipt.
func (n node) checkToken(border uint64) *types.Receipt {
	t := n.t
	before := n.view(border, "balanceOf(address)", user.Big()).Big()
	receipt := n.transfer()
	number := receipt.BlockNumber.Uint64()
	require.Equal(t, before, n.view(number, "getPastVotes(address,uint256)", user.Big(), new(big.Int).SetUint64(border)).Big())
	require.Equal(t, new(big.Int).Sub(before, common.Big1), n.view(number, "balanceOf(address)", user.Big()).Big())
	require.Equal(t, n.hashOf(number-1), n.view(number, "parentHash()"))
	require.NotZero(t, n.view(number, "olderHash()"))
	require.InDelta(t, time.Now().Unix(), n.view(number, "time()").Big().Int64(), 3600, "seconds")

	first, err := n.Client.HeaderByNumber(t.Context(), new(big.Int).SetUint64(border+1))
	require.NoError(t, err)
	require.Equal(t, n.hashOf(border), first.ParentHash)
	for address, account := range contracts.Predeploys() {
		for block, want := range map[uint64][]byte{border: {}, border + 1: account.Code} {
			code, err := n.Client.CodeAt(t.Context(), address, new(big.Int).SetUint64(block))
			require.NoError(t, err)
			require.Equal(t, want, code)
		}
	}
	var history common.Hash
	n.ask(&history, "eth_call", map[string]any{"to": params.HistoryStorageAddress, "data": common.BigToHash(new(big.Int).SetUint64(border))})
	require.Equal(t, first.ParentHash, history, "EIP-2935")
	return receipt
}

// checkTraces traces a transfer, also in the process for JavaScript. The node compares each trace with
// the receipt.
func (n node) checkTraces(tx common.Hash) {
	var call struct{ To common.Address }
	n.ask(&call, "debug_traceTransaction", tx, map[string]any{"tracer": "callTracer"})
	require.Equal(n.t, token, call.To)
	var coinbase string
	n.ask(&coinbase, "debug_traceTransaction", tx, map[string]any{"tracer": `{
		step(log) { if (this.next) this.seen = log.stack.peek(0).toString(16); this.next = log.op.toString() == "COINBASE" }, fault() {}, result() { return this.seen }}`})
	r, err := n.Client.TransactionReceipt(n.t.Context(), tx)
	require.NoError(n.t, err)
	require.Equal(n.t, n.view(r.BlockNumber.Uint64(), "coinbase()"), common.HexToHash(coinbase))
}

// checkReaders reads the token's transfers from the feed, from SQL and from the explorer's catalog. last
// has the newest one.
func (n node) checkReaders(transfers int, last *types.Receipt) {
	t := n.t
	request, err := http.NewRequestWithContext(testenv.Context(t), http.MethodGet, fmt.Sprintf("%s/feed/sse?kind=log&address=%v&start=earliest", n.URL, token), nil)
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	events := 0
	for lines := bufio.NewScanner(response.Body); !strings.Contains(lines.Text(), last.TxHash.Hex()); {
		require.True(t, lines.Scan(), "the feed has ended after %d events", events)
		events += strings.Count(lines.Text(), `"transactionHash"`)
	}
	require.Equal(t, transfers, events)

	conn, err := pgx.Connect(t.Context(), n.SQL)
	require.NoError(t, err)
	defer conn.Close(t.Context())
	var rows int
	require.NoError(t, conn.QueryRow(t.Context(), "SELECT count(*) FROM chain.logs WHERE time BETWEEN '2020-01-01' AND '2100-01-01'").Scan(&rows))
	require.Equal(t, transfers, rows)

	var listed struct {
		Items []struct{ Timestamp hexutil.Uint64 }
	}
	testenv.Retry(t, "the catalog is built", func() error {
		return n.Client.Client().Call(&listed, "ledger_transfers", map[string]any{"token": token})
	})
	require.Len(t, listed.Items, min(transfers, 25))
	for _, transfer := range listed.Items {
		require.LessOrEqual(t, uint64(transfer.Timestamp), uint64(time.Now().Add(time.Hour).Unix()), "seconds")
	}
}

// TestMoveWithDump: a network begins after the old head, with the state of a dump.
func TestMoveWithDump(t *testing.T) {
	for chain, dump := range map[string]string{"clique": "dump.jsonl", "bft": "dump.json"} {
		t.Run(chain, func(t *testing.T) {
			t.Parallel()
			home, blocks := newHome(t, genesisOf(chain)), exported(t, chain)
			done := importInto(t, home, "--state", filepath.Join("testdata", chain, dump), file(t, encode(t, blocks[5:]...)))
			require.EqualValues(t, len(blocks)-1, done.Block)

			n := startWithAll(t, home)
			require.Equal(t, done.Head, n.hashOf(done.Block))
			require.Zero(t, n.hashOf(done.Block-1), "older blocks are null")
			run(t, "permissions", "show", "--rpc", n.URL) // searches the logs
			receipt := n.checkToken(done.Block)
			n.checkReaders(1, receipt)
			var logs []any
			n.ask(&logs, "eth_getLogs", map[string]string{"fromBlock": "earliest"})
			require.Len(t, logs, len(receipt.Logs))
			for _, method := range []string{"eth_getLogs", "trace_filter"} {
				require.ErrorContains(t, n.Client.Client().Call(&logs, method, map[string]string{"fromBlock": "0x1"}), "pruned history unavailable")
			}
			for _, method := range []string{
				"eth_getBlockReceipts", "eth_getBlockTransactionCountByNumber", "debug_getRawBlock", "debug_getRawReceipts", "debug_traceBlockByNumber", "trace_block",
			} {
				if err := n.Client.Client().Call(new(any), method, hexutil.Uint64(done.Block)); chain == "clique" { // its border has transactions
					require.ErrorContains(t, err, "pruned history unavailable", method)
				} else if !strings.Contains(method, "trace") { // tracers need the parent's state
					require.NoError(t, err, method)
				}
			}
			var holders struct{ Complete *bool }
			n.ask(&holders, "ledger_holders", token)
			require.Equal(t, new(false), holders.Complete)
			if older := receipt.BlockNumber.Uint64() - 4; older < done.Block {
				require.Equal(t, blocks[older+1].ParentHash(), n.view(older+4, "olderHash()"))
			}
			if chain == "bft" {
				large := crypto.CreateAddress(user, transactionsIn(blocks)-1)
				code, err := n.Client.CodeAt(t.Context(), large, nil)
				require.NoError(t, err)
				require.Len(t, code, 30_000)
				n.send(&large, nil)
			}
			n.Terminate(t)
			require.Contains(t, run(t, "verify", "--home", home), "equal")
		})
	}
}

func transactionsIn(blocks []*types.Block) (count uint64) {
	for _, b := range blocks {
		count += uint64(len(b.Transactions()))
	}
	return count
}

// TestFormsOfDumps: all forms of a dump and of the old head give the same network.
func TestFormsOfDumps(t *testing.T) {
	t.Parallel()
	blocks, lines := exported(t, "clique"), read(t, "testdata/clique/dump.jsonl")
	head := blocks[len(blocks)-1]
	first := newHome(t, genesisOf("clique"))
	second := newHome(t, filepath.Join(first, "genesis.json")) // with the same administrator
	want := importInto(t, first, "--state", file(t, lines), file(t, encode(t, head)))
	asJSON, err := json.Marshal(map[string]any{"result": head.Header()})
	require.NoError(t, err)

	accounts := make(map[string]any) // as a node without preimages knows them
	for _, line := range bytes.Split(bytes.TrimSpace(lines), []byte("\n"))[1:] {
		var a map[string]any
		require.NoError(t, json.Unmarshal(line, &a))
		hashed := make(map[common.Hash]any)
		if storage, ok := a["storage"].(map[string]any); ok {
			for key, value := range storage {
				hashed[crypto.Keccak256Hash(common.FromHex(key))] = value
			}
		}
		delete(a, "address")
		delete(a, "storage")
		a["hashedStorage"], accounts[fmt.Sprintf("pre(%s)", a["key"])] = hashed, a
	}
	dump, err := json.Marshal(map[string]any{"id": 1, "result": map[string]any{"root": head.Root(), "accounts": accounts}})
	require.NoError(t, err)
	require.Equal(t, want, importInto(t, second, "--state", file(t, dump), file(t, asJSON)))
}

// TestCompare: the command finds a chain that has grown since the export, and another chain.
func TestCompare(t *testing.T) {
	t.Parallel()
	blocks := exported(t, "clique")
	nodeWith := func(blocks []*types.Block) node {
		home := newHome(t, genesisOf("clique"))
		importInto(t, home, file(t, encode(t, blocks...)))
		return start(t, home)
	}
	short, long := nodeWith(blocks[:len(blocks)-1]), nodeWith(blocks)
	require.Regexp(t, `blocks +63\nreceipts +45\naccounts +4\nequal`, run(t, "compare", short.URL, long.URL))
	require.NotContains(t, fails(t, "compare", "http://127.0.0.1:1/secret", long.URL), "secret")
	require.NotContains(t, fails(t, "compare", "https//user:secret@127.0.0.1:1", long.URL), "secret")
	require.Contains(t, run(t, "compare", short.URL, "--rpc", long.URL), "equal")
	require.Contains(t, fails(t, "compare", long.URL, short.URL), "the import has not ended with block 64")
	short.transfer()
	require.Contains(t, fails(t, "compare", long.URL, short.URL), "the chains differ in eth_getBlockByNumber[0x40 false]:\nold: {\"Hash\":")
}

// TestWithoutImport: the genesis of another client also begins a chain, with the permissions that it
// has got and a heartbeat for its block period.
func TestWithoutImport(t *testing.T) {
	t.Parallel()
	text := bytes.Replace(read(t, genesisOf("bft")), []byte("{"), fmt.Appendf(nil, `{"ledger": {"permissions": {"restrictSend": true, "administrators": ["%v"]}},`, common.Address{1}), 1)
	home := newHome(t, file(t, text))
	n := start(t, home)
	require.Equal(t, exported(t, "bft")[1].ParentHash(), n.hashOf(0))
	tx := types.MustSignNewTx(userKey, signer, &types.DynamicFeeTx{To: &user, Gas: 21_000})
	require.ErrorContains(t, n.Client.SendTransaction(t.Context(), tx), "not permitted")
	testenv.Eventually(t, "two heartbeats", func() bool { return n.hashOf(2) != common.Hash{} })
	n.Terminate(t)
	require.Contains(t, fails(t, "import", "--home", home, file(t, encode(t, beforeLargeContract(t)...))), "begin again")
}

// TestPermissionsAtTheBorder: the administrator's first command works, although no block has created
// the contract yet.
func TestPermissionsAtTheBorder(t *testing.T) {
	t.Parallel()
	section := fmt.Appendf(nil, `{"ledger": {"permissions": {"restrictSend": true, "administrators": ["%v"], "senders": ["%[1]v"]}},`, user)
	home, other := newHome(t, file(t, bytes.Replace(read(t, genesisOf("raft")), []byte("{"), section, 1))), common.Address{1}
	done := importInto(t, home, "testdata/raft/blocks.rlp.gz")
	n := start(t, home, "LEDGERD_RPC_NAMESPACES=eth,ledger")
	var may struct{ MaySend, RestrictSend bool }
	n.ask(&may, "ledger_permissions", other)
	require.True(t, may.RestrictSend && !may.MaySend)
	var simulated []struct{ Timestamp hexutil.Uint64 }
	n.ask(&simulated, "eth_simulateV1", map[string]any{"blockStateCalls": []any{struct{}{}}})
	require.Less(t, uint64(simulated[0].Timestamp), uint64(1e10), "seconds")
	require.Regexp(t, "may send +listed accounts", run(t, "permissions", "show", "--rpc", n.URL))
	require.Zero(t, n.hashOf(done.Block+1))
	run(t, "permissions", "grant", other.Hex(), "send", "--rpc", n.URL, "--key", file(t, fmt.Appendf(nil, "%x", crypto.FromECDSA(userKey))))
	require.Regexp(t, other.Hex()+" +send", run(t, "permissions", "show", "--rpc", n.URL))
}

// newKey makes a key and returns its public half.
func newKey(t *testing.T, dir, name string) string {
	return regexp.MustCompile("[0-9a-f]{64}").FindString(run(t, "keys", "new", filepath.Join(dir, name)))
}

// TestConsortium: the members import on their own and get the same network. A member with one block less
// is not part of it. A new node needs only the genesis file and a snapshot.
func TestConsortium(t *testing.T) {
	t.Parallel()
	blocks, port := beforeLargeContract(t), testenv.FreePorts(t, 12)
	flags := []string{"--genesis", genesisOf("bft"), "--engine", "raft", "--admin", newKey(t, t.TempDir(), "admin.key")}
	var homes []string
	for i := range 3 {
		home := t.TempDir()
		newKey(t, home, "node.key")
		newKey(t, home, "consensus.key")
		member := run(t, "card", "--home", home, "--name", fmt.Sprint("bank-", i), "--host", "127.0.0.1", "--port", fmt.Sprint(port+3*i))
		homes, flags = append(homes, home), append(flags, "--member", strings.TrimSpace(member))
	}
	var ids []string
	for i, home := range homes {
		run(t, append([]string{"init", "--home", home}, flags...)...)
		ids = append(ids, importInto(t, home, file(t, encode(t, blocks[:len(blocks)-i/2]...))).Network.String())
	}
	require.Equal(t, ids[0], ids[1])
	require.NotEqual(t, ids[0], ids[2])
	require.Equal(t, ids[0], importInto(t, homes[2], file(t, encode(t, blocks...))).Network.String())

	observer := t.TempDir()
	observerKey, nodes := newKey(t, observer, "node.key"), make([]node, len(homes))
	var starting errgroup.Group // a node is ready only after a quorum has started
	for i, home := range homes {
		starting.Go(func() (err error) {
			nodes[i].t = t
			nodes[i].Node, err = process.TryStart(t, startCommand(t, home, "LEDGERD_SNAPSHOT_EVERY=2", "LEDGERD_PEER_OBSERVERS="+observerKey))
			return err
		})
	}
	require.NoError(t, starting.Wait())
	receipt := nodes[2].transfer()

	run(t, "init", "--home", observer, "--observer", "--genesis", filepath.Join(homes[0], "genesis.json"))
	joined := start(t, observer, "LEDGERD_NODE_JOIN=snapshot")
	testenv.Eventually(t, "the new node has the transfer", func() bool { return joined.hashOf(receipt.BlockNumber.Uint64()) == receipt.BlockHash })
	var raw hexutil.Bytes
	joined.ask(&raw, "debug_getRawBlock", hexutil.Uint64(3))
	require.Equal(t, encode(t, blocks[3]), []byte(raw))
}
