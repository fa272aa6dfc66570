package notarycli

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"filippo.io/torchwood"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/stretchr/testify/require"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps"
	"ledgerd/apps/notary"
	"ledgerd/apps/notary/receipt"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/local"
	"ledgerd/ledger/chainproof"
	"ledgerd/node"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/notaryapi"
)

// A fake is the node of a notary with one member, who signs whatever a test asks for.
type fake struct {
	*testing.T
	url    string
	origin string
	key    ed25519.PrivateKey
	leaves []receipt.Leaf
	hashes []tlog.Hash

	before   func(w http.ResponseWriter, path string) (answered bool) // may answer for the node
	pending  int                                                      // answers of notary_getReceipt before a receipt
	mistaken bool                                                     // each receipt is for leaf 0
}

// newFake also writes the file "policy" to a new working directory.
func newFake(t *testing.T) *fake {
	t.Chdir(t.TempDir())
	f := &fake{T: t}
	f.begin("ledgerd/net/first")
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	f.url = server.URL
	return f
}

// begin gives the notary a new member and an origin, and writes their policy.
func (f *fake) begin(origin string) {
	public, key, _ := ed25519.GenerateKey(nil)
	f.origin, f.key = origin, key
	f.write("policy", fmt.Appendf(nil, "log %v\nwitness a %v\nquorum a\n", receipt.LogKey(origin, public), receipt.MemberKey(origin, "a", public)))
}

func (f *fake) write(name string, content []byte) {
	require.NoError(f, os.WriteFile(name, content, 0o600))
}

func (f *fake) read(name string) []byte {
	content, err := os.ReadFile(name)
	require.NoError(f, err)
	return content
}

// ReadHashes implements tlog.HashReader.
func (f *fake) ReadHashes(indexes []int64) (hashes []tlog.Hash, _ error) {
	for _, i := range indexes {
		hashes = append(hashes, f.hashes[i])
	}
	return hashes, nil
}

func (f *fake) append(l receipt.Leaf) int64 {
	index := int64(len(f.leaves))
	hashes, _ := tlog.StoredHashes(index, l.Append(nil), f)
	f.leaves, f.hashes = append(f.leaves, l), append(f.hashes, hashes...)
	return index
}

// resize cuts the tree, or fills it with statements whose hashes begin with a byte.
func (f *fake) resize(size int, with byte) {
	if size < len(f.leaves) {
		f.leaves, f.hashes = f.leaves[:size], f.hashes[:tlog.StoredHashCount(int64(size))]
	}
	for i := len(f.leaves); i < size; i++ {
		f.append(receipt.Leaf{Kind: receipt.Statement, LSN: consensus.LSN(i + 1), UnixMilli: uint64(i), Hash: consensus.Digest{with}})
	}
}

func (f *fake) checkpoint(size int) []byte {
	root, _ := tlog.TreeHash(int64(size), f)
	text, public := torchwood.Checkpoint{Origin: f.origin, Tree: tlog.Tree{N: int64(size), Hash: root}}.String(), f.key.Public().(ed25519.PublicKey)
	cosignature := append(binary.BigEndian.AppendUint64(nil, 1), ed25519.Sign(f.key, []byte("cosignature/v1\ntime 1\n"+text))...)
	return []byte(text + "\n" + receipt.LogKey(f.origin, public).Line(ed25519.Sign(f.key, []byte(text))) + receipt.MemberKey(f.origin, "a", public).Line(cosignature))
}

func (f *fake) receipt(index int64) receipt.Receipt {
	path, _ := tlog.ProveRecord(int64(len(f.leaves)), index, f)
	return receipt.Receipt{Leaf: f.leaves[index], Index: index, Path: path, Checkpoint: f.checkpoint(len(f.leaves))}
}

func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := strings.TrimPrefix(r.URL.Path, "/notary/")
	tile, err := torchwood.ParseTilePath(path)
	var data []byte
	switch {
	case f.before != nil && f.before(w, path):
	case r.Method == http.MethodPost:
		data, _ = json.Marshal(f.call(r))
	case err != nil:
		data = f.checkpoint(len(f.leaves))
	case int(tile.N)*torchwood.TileWidth+tile.W > len(f.leaves)>>(torchwood.TileHeight*max(tile.L, 0)):
		http.NotFound(w, r)
	case tile.L >= 0:
		data, _ = tlog.ReadTileData(tile, f)
	default:
		for _, l := range f.leaves[tile.N*torchwood.TileWidth:][:tile.W] {
			data, _ = torchwood.AppendTileEntry(data, l.Append(nil))
		}
	}
	_, _ = w.Write(data)
}

func (f *fake) call(r *http.Request) map[string]any {
	var hashes []consensus.Digest
	var q notaryapi.Query
	var request struct{ Params []json.RawMessage }
	_ = json.NewDecoder(r.Body).Decode(&request)
	if json.Unmarshal(request.Params[0], &hashes) == nil {
		return map[string]any{"result": map[string]any{"leaf": f.append(receipt.Leaf{Kind: receipt.Statement, Hash: hashes[0]})}}
	} else if f.pending > 0 {
		f.pending--
		return map[string]any{"error": jsonrpc.Error{Code: jsonrpc.CodeTimeout, Message: "waits for \x1b[2Jbank-b"}}
	}
	index := int64(len(f.leaves) - 1) // for a hash
	if _ = json.Unmarshal(request.Params[0], &q); f.mistaken {
		index = 0
	} else if q.Leaf != nil {
		index = int64(*q.Leaf)
	}
	return map[string]any{"result": string(f.receipt(index).Encode())}
}

// run runs a command that must end with a code. It returns stdout after a success, and otherwise stderr.
func (f *fake) run(want cli.ExitCode, line string) string {
	f.Helper()
	var stdout, stderr bytes.Buffer
	console := cli.Console{
		Program:    node.Program{Name: "ledgerd", Apps: []apps.Kind{notary.Kind()}, Engines: []engine.Kind{local.Kind()}},
		Extensions: []cli.Extension{Extension()}, Stdout: &stdout, Stderr: &stderr, Getenv: func(string) string { return "" },
	}
	code := console.Run(f.Context(), strings.Fields("notary "+strings.ReplaceAll(line, "$RPC", "--rpc "+f.url)))
	require.Equal(f, want, code, "%s: %s", line, &stderr)
	require.NotContains(f, stdout.String()+stderr.String(), "\x1b")
	if code == cli.ExitOK {
		return stdout.String()
	}
	require.Empty(f, stdout.String())
	return stderr.String()
}

func TestAddNeverLosesTheSalt(t *testing.T) {
	f := newFake(t)
	f.resize(3, 1)
	f.write("document", []byte("a contract"))
	f.pending = 2
	f.write("receipt", []byte(f.run(cli.ExitOK, "add document $RPC")))
	require.Contains(t, f.run(cli.ExitOK, "verify receipt document --policy policy"), "the document was notarised at 1970-01-01T00:00:00.000Z; 1 of 1 members have signed\n")

	for code, fault := range map[cli.ExitCode]func(){cli.ExitUnavailable: func() { f.pending = 1 }, cli.ExitData: func() { f.mistaken = true }} {
		fault()
		_, later, found := strings.Cut(f.run(code, "add document --wait 0s $RPC"), "\n  ledgerd notary ")
		require.True(t, found)
		f.mistaken = false
		f.write("receipt", []byte(f.run(cli.ExitOK, later)))
		f.run(cli.ExitOK, "verify receipt document --policy policy")
	}
}

func TestRenew(t *testing.T) {
	f := newFake(t)
	f.write("document", []byte("a contract"))
	f.write("old", []byte(f.run(cli.ExitOK, "add document $RPC")))
	f.begin(f.origin)
	f.run(cli.ExitData, "verify old document --policy policy")
	f.write("new", []byte(f.run(cli.ExitOK, "receipt --renew old $RPC")))
	f.run(cli.ExitOK, "verify new document --policy policy")
	f.resize(0, 0)
	f.resize(5, 1)
	require.Contains(t, f.run(cli.ExitDivergence, "receipt --renew old $RPC"), "has lost the leaf")
}

func TestVerifyRefuses(t *testing.T) {
	f := newFake(t)
	f.resize(3, 1)
	f.write("document", []byte("a contract"))
	f.write("other", []byte("another contract"))
	salted := []byte(f.run(cli.ExitOK, "add document $RPC"))
	f.write("salted", salted)
	f.write("plain", f.receipt(1).Encode())
	f.write("moved", bytes.Replace(salted, []byte("index 3"), []byte("index 2"), 1))
	f.write("escapes", bytes.ReplaceAll(salted, []byte("first"), []byte("\u009b2J")))
	f.write("long", append(salted, make([]byte, receipt.MaxBytes)...))
	empty := f.receipt(f.append(receipt.Leaf{Kind: receipt.Mark}))
	f.write("mark", empty.Encode())
	empty.Evidence = []byte{1}
	f.write("evidence", empty.Encode())
	require.NoError(t, syscall.Mkfifo("fifo", 0o600))

	first, zero := consensus.Digest{1}.String(), consensus.Digest{}.String()
	require.Contains(t, f.run(cli.ExitOK, "verify plain --policy policy --hash "+first), "only the hash is proven")
	require.Contains(t, f.run(cli.ExitOK, fmt.Sprint("verify salted --policy policy --hash ", f.leaves[3].Hash)), "only the hash is proven")
	for _, c := range []struct {
		args string
		code cli.ExitCode
		text string
	}{
		{"salted other", cli.ExitData, "not for this document"},
		{"plain document --json", cli.ExitData, "not for this document"},
		{"moved document", cli.ExitData, "not in the signed tree"},
		{"escapes document", cli.ExitData, "format is wrong"},
		{"long document", cli.ExitData, "at most"},
		{"evidence", cli.ExitData, "names no block"},
		{"plain --hash " + zero, cli.ExitData, "not for the statement"},
		{"mark --hash " + zero, cli.ExitData, "not for the statement"},
		{"plain --tx " + first, cli.ExitData, "not for the transaction"},
		{"plain --account " + common.Address{}.Hex(), cli.ExitData, "not for the account"},
		{"mark --block 0", cli.ExitData, "not for block 0"},
		{"salted", cli.ExitUsage, "name the DOCUMENT"},
		{"- -", cli.ExitUsage, "only one file"},
		{"fifo", cli.ExitUsage, "not a regular file"},
		{"salted /dev/zero", cli.ExitUsage, "not a regular file"},
	} {
		require.Contains(t, f.run(c.code, "verify --policy policy "+c.args), c.text, c.args)
	}
}

func TestVerifyTransaction(t *testing.T) {
	f := newFake(t)
	key, _ := crypto.GenerateKey()
	tx := types.MustSignNewTx(key, types.LatestSignerForChainID(big.NewInt(1)), &types.LegacyTx{To: &common.Address{7}, Value: big.NewInt(5)})
	var evidence [2][]byte
	for status, outcome := range []string{"FAILED and was reverted", "succeeded"} {
		txs, receipts := types.Transactions{tx}, types.Receipts{{Status: uint64(status)}}
		block := types.NewBlock(&types.Header{Number: big.NewInt(812), Time: 60}, &types.Body{Transactions: txs}, receipts, trie.NewStackTrie(nil))
		proof, err := chainproof.ProveTransaction(txs, receipts, 0)
		require.NoError(t, err)
		evidence[status], err = proof.Evidence([]*types.Header{block.Header()})
		require.NoError(t, err)
		r := f.receipt(f.append(receipt.Leaf{Kind: receipt.Mark, Hash: consensus.Digest(block.Hash())}))
		r.Evidence = evidence[status]
		f.write("receipt", r.Encode())
		line, _, _ := strings.Cut(f.run(cli.ExitOK, "verify receipt --policy policy --tx "+tx.Hash().Hex()), "\n")
		require.Equal(t, fmt.Sprintf("transaction %v %s in block 812, at 1970-01-01T00:01:00Z; 1 of 1 members have signed", tx.Hash(), outcome), line)
		require.Contains(t, f.run(cli.ExitOK, "verify receipt --policy policy --json"), fmt.Sprint(`"succeeded": `, status == 1))
		f.run(cli.ExitOK, "verify receipt --policy policy --block 812")
		f.run(cli.ExitData, "verify receipt --policy policy --block 811")
		f.run(cli.ExitData, "verify receipt --policy policy --tx "+block.Hash().Hex())
	}
	failed := f.receipt(0)
	failed.Evidence = evidence[1]
	f.write("receipt", failed.Encode())
	f.run(cli.ExitData, "verify receipt --policy policy")
}

const audit = "audit --policy policy --state state $RPC"

func TestAuditFollowsAnHonestNotary(t *testing.T) {
	f := newFake(t)
	for _, size := range []int{1, 256, 256, 700} {
		f.resize(size, 1)
		f.begin(f.origin) // other members
		require.Contains(t, f.run(cli.ExitOK, audit), fmt.Sprint(size, " leaves; 1 of 1 members"))
		require.Equal(t, f.receipt(int64(size-1)).Encode(), f.read("state"))
	}
	f.before = func(w http.ResponseWriter, path string) bool { // the witnessed checkpoint is an older one
		switch path {
		case notary.CheckpointFile:
			text := f.checkpoint(700)
			_, _ = w.Write(text[:bytes.LastIndex(text, []byte("— "))])
		case notary.WitnessedFile:
			_, _ = w.Write(f.checkpoint(300))
		}
		return strings.HasSuffix(path, notary.CheckpointFile)
	}
	require.Contains(t, f.run(cli.ExitOK, audit), "the first 300 of the 700 leaves")
	require.Equal(t, f.receipt(699).Encode(), f.read("state"))
}

func TestAuditHidesTokenWhileItFollows(t *testing.T) {
	f, status := newFake(t), http.StatusServiceUnavailable
	f.url += "/?access_token=secret"
	f.before = func(w http.ResponseWriter, _ string) bool {
		w.WriteHeader(status)
		status = http.StatusForbidden
		return true
	}
	said := f.run(cli.ExitPermission, audit+" --follow 1ms")
	require.Contains(t, said, "status 503")
	require.NotContains(t, said, "secret")
}

func TestAuditAgainstLies(t *testing.T) {
	answer := func(prefix string, write func(http.ResponseWriter)) func(*fake) {
		return func(f *fake) {
			f.resize(600, 1)
			f.before = func(w http.ResponseWriter, path string) bool {
				if strings.HasPrefix(path, prefix) {
					write(w)
				}
				return strings.HasPrefix(path, prefix)
			}
		}
	}
	endless := func(w http.ResponseWriter) {
		for err := error(nil); err == nil; {
			_, err = w.Write(make([]byte, 1<<16))
		}
	}
	for name, c := range map[string]struct {
		lie  func(*fake)
		code cli.ExitCode
		text string
	}{
		"longer fork": {func(f *fake) { f.resize(100, 0); f.resize(600, 2) }, cli.ExitDivergence, "FORK"},
		"equal fork":  {func(f *fake) { f.resize(299, 0); f.resize(300, 2) }, cli.ExitDivergence, "FORK"},
		"shorter fork": {func(f *fake) {
			other := fake{origin: f.origin, key: f.key}
			other.resize(10, 2)
			f.before = func(w http.ResponseWriter, path string) bool {
				if path == notary.CheckpointFile {
					_, _ = w.Write(other.checkpoint(10))
				}
				return path == notary.CheckpointFile
			}
		}, cli.ExitDivergence, "FORK"},
		"rolled back":        {func(f *fake) { f.resize(100, 0); f.append(receipt.Leaf{Kind: receipt.Mark, LSN: 101, UnixMilli: 400}) }, cli.ExitDivergence, "FORK"},
		"no right":           {answer("tile/entries", func(w http.ResponseWriter) { w.WriteHeader(http.StatusForbidden) }), cli.ExitPermission, "status 403"},
		"behind":             {func(f *fake) { f.resize(100, 0) }, cli.ExitUnavailable, "the node is behind"},
		"leaf goes back":     {func(f *fake) { f.append(receipt.Leaf{Kind: receipt.Mark, LSN: 299, UnixMilli: 400}) }, cli.ExitData, "leaf 300 goes back"},
		"time goes back":     {func(f *fake) { f.append(receipt.Leaf{Kind: receipt.Mark, LSN: 400}) }, cli.ExitData, "leaf 300 goes back"},
		"unknown leaf":       {func(f *fake) { f.append(receipt.Leaf{Kind: 9}) }, cli.ExitData, "leaf 300: the format is wrong"},
		"false entry":        {func(f *fake) { f.resize(600, 1); f.leaves[599].Hash[1]++ }, cli.ExitData, "tiles are not those"},
		"false hash":         {func(f *fake) { f.resize(600, 1); f.hashes[tlog.StoredHashIndex(0, 299)][0]++ }, cli.ExitData, "tiles are not those"},
		"other signer":       {func(f *fake) { _, f.key, _ = ed25519.GenerateKey(nil) }, cli.ExitData, "after a change of the members"},
		"node's origin":      {func(f *fake) { f.origin += "x" }, cli.ExitMismatch, "after a recovery"},
		"policy's origin":    {func(f *fake) { f.begin(f.origin + "x") }, cli.ExitMismatch, "with another --state"},
		"endless checkpoint": {answer("checkpoint", endless), cli.ExitData, "at most"},
		"endless entries":    {answer("tile/entries", endless), cli.ExitData, "tiles are not those"},
		"endless hashes":     {answer("tile/0", endless), cli.ExitData, "tiles are not those"},
		"withheld entries":   {answer("tile/entries", func(w http.ResponseWriter) { http.Error(w, "\x1b[2J", http.StatusServiceUnavailable) }), cli.ExitUnavailable, "status 503"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFake(t)
			f.resize(300, 1)
			f.run(cli.ExitOK, audit)
			state := f.read("state")
			c.lie(f)
			require.Contains(t, f.run(c.code, audit), c.text)
			require.Equal(t, state, f.read("state"))

			policy, err := receipt.ParsePolicy(f.read("policy"))
			require.NoError(t, err)
			evidence, _ := filepath.Glob("state.fork-*")
			require.Len(t, evidence, map[bool]int{true: 2}[c.code == cli.ExitDivergence])
			for _, file := range evidence {
				if _, err := policy.Verify(f.read(file)); err != nil {
					_, err = policy.VerifyCheckpoint(f.read(file))
					require.NoError(t, err)
				}
			}
		})
	}
}

// TestAuditOfATwin: a new origin without the administrators is a fork, but only if the members have signed it.
func TestAuditOfATwin(t *testing.T) {
	f := newFake(t)
	f.begin("ledgerd/net/01-aa")
	f.resize(300, 1)
	f.run(cli.ExitOK, audit)
	state := f.read("state")

	f.origin = "ledgerd/net/01-bb"
	require.Contains(t, f.run(cli.ExitDivergence, audit), "FORK: the members have signed a second history")
	evidence, _ := filepath.Glob("state.fork-*")
	require.Len(t, evidence, 1)
	require.Equal(t, f.checkpoint(300), f.read(evidence[0]))
	_, f.key, _ = ed25519.GenerateKey(nil)
	require.Contains(t, f.run(cli.ExitData, audit), "claims a second history")
	f.begin(f.origin)
	require.Contains(t, f.run(cli.ExitDivergence, audit), "FORK: the state has the origin")
	f.begin("ledgerd/net/02-bb")
	f.run(cli.ExitMismatch, audit)
	require.Equal(t, state, f.read("state"))
}
