package main

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/ethereum/go-ethereum/common/hexutil"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/listen"
	"ledgerd/test/testenv"
)

// privateKey is the key of whoever has a number.
func privateKey(n int) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(n)}, ed25519.SeedSize))
}

func publicKey(n int) ed25519.PublicKey { return privateKey(n).Public().(ed25519.PublicKey) }

// bank is the name of the member with an id: bank-a, bank-b, …
func bank(id int) string { return "bank-" + string(rune('a'+id-1)) }

// fakeNode simulates a node with two segments. mode decides how it answers a request.
type fakeNode struct {
	mu     sync.Mutex
	mode   string
	asked  int // for the same reconfiguration
	answer map[string]any
}

// stages are the stages of a successful reconfiguration, in order.
var fakeStages = []map[string]any{
	{"stage": "preparing"},
	{"stage": "preparing", "ready": []string{"bank-a"}},
	{"stage": "sealing", "ready": []string{"bank-a", "bank-c"}},
	{"stage": "switching", "base": "0x64"},
	{"stage": "completing", "base": "0x64", "gapMilliseconds": 12.345, "switched": true},
	{"stage": "complete", "base": "0x64", "gapMilliseconds": 12.345, "switched": true, "complete": true, "running": false, "caughtUp": []string{"bank-a", "bank-c"}},
}

func (n *fakeNode) Status() map[string]any { return map[string]any{"trimmed": "0x0"} }

// Read returns a time far in the future, so that times in the output do not depend on the machine's
// clock.
func (n *fakeNode) Read(lo, _ hexutil.Uint64) []map[string]any {
	return []map[string]any{{"lsn": lo, "milliTimestamp": hexutil.Uint64(4_102_444_800_000)}} // 2100-01-01
}

func (n *fakeNode) Segments() []map[string]any {
	member := func(id int, address string) map[string]any {
		return map[string]any{
			"id": hexutil.Uint64(id), "name": bank(id), "nodeKey": hexutil.Bytes(publicKey(id)), "consensusKey": "0x", "peerAddress": address,
		}
	}
	segment := func(epoch, base int, members ...map[string]any) map[string]any {
		return map[string]any{
			"network": hexutil.Bytes(bytes.Repeat([]byte{0xee}, 32)), "epoch": hexutil.Uint64(epoch), "base": hexutil.Uint64(base), "engine": "raft", "faults": "crash",
			"identity": hexutil.Bytes(bytes.Repeat([]byte{byte(epoch)}, 32)),
			"params":   map[string]string{}, "members": members, "admins": []hexutil.Bytes{hexutil.Bytes(publicKey(101)), hexutil.Bytes(publicKey(102))},
			"threshold": 1, "apps": map[string]string{ledger.App: "0x"}, "rules": map[string]any{ledger.App: ledger.Kind().Rules},
		}
	}
	return []map[string]any{
		segment(1, 1, member(1, "a:1"), member(2, "b:1")),
		segment(2, 50, member(1, "a:1"), member(3, "c:1"), member(4, "d:1")),
	}
}

func (n *fakeNode) Tail(*string) hexutil.Uint64 { return 90 }

func (n *fakeNode) Members() []map[string]any {
	return []map[string]any{
		{"id": "0x1", "name": bank(1), "nodeKey": hexutil.Bytes(publicKey(1)), "peerAddress": "a:1", "epoch": "0x2", "version": "v1.2.3", "inSegment": true, "reachable": true, "mayStop": false},
		{"id": "0x3", "name": bank(3), "nodeKey": hexutil.Bytes(publicKey(3)), "peerAddress": "c:1", "epoch": nil, "inSegment": true, "reachable": false, "mayStop": false},
		{"id": "0x2", "name": bank(2), "nodeKey": hexutil.Bytes(publicKey(2)), "peerAddress": "b:1", "epoch": "0x1", "inSegment": false, "reachable": true, "mayStop": n.mode != "needed"},
	}
}

// fakeError is an error with a code.
type fakeError struct {
	code int
	text string
}

func (e fakeError) Error() string  { return e.text }
func (e fakeError) ErrorCode() int { return e.code }

func (n *fakeNode) Reconfigure(request hexutil.Bytes, signatures []struct{ Key, Signature hexutil.Bytes }) (map[string]any, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	q, err := consensus.DecodeRequest(request)
	if err != nil {
		return nil, fakeError{-32602, err.Error()}
	}
	good := 0
	for _, s := range signatures {
		if ed25519.Verify(ed25519.PublicKey(s.Key), q.SigningMessage(), s.Signature) {
			good++
		}
	}
	switch {
	case n.mode == "busy":
		return nil, fakeError{-32000, "another reconfiguration is under way on this node, to epoch 3"}
	case good == 0 || n.mode == "refuses":
		return nil, fakeError{-32602, "reconfigure: invalid: 0 good signatures of administrators of epoch 2, want 1"}
	}
	hash := q.Hash()
	n.answer = map[string]any{
		"epoch": hexutil.Uint64(q.Epoch), "request": hexutil.Bytes(hash[:]), "identity": "0x", "engine": q.Spec.Engine, "ready": []string{}, "caughtUp": []string{},
		"base": nil, "gapMilliseconds": nil, "running": true, "switched": false, "complete": false, "superseded": false, "error": nil,
	}
	return n.step(), nil
}

// CheckRequest finds that the request cannot succeed in mode "refuses", and that too few next
// members answer in mode "unready".
func (n *fakeNode) CheckRequest(request hexutil.Bytes) (map[string]any, error) {
	q, err := consensus.DecodeRequest(request)
	if err != nil || n.mode == "refuses" {
		return nil, fakeError{-32602, "invalid: request asks for epoch 3, the next is 4"}
	}
	members := []map[string]any{}
	answer := len(q.Spec.Members)
	for i, m := range q.Spec.Members {
		form := map[string]any{"id": hexutil.Uint64(m.ID), "name": m.Name, "error": nil}
		if n.mode == "unready" && i > 0 {
			form["error"] = "no answer within 5s"
			answer--
		}
		members = append(members, form)
	}
	return map[string]any{"log": nil, "members": members, "answer": answer, "needs": q.Spec.NeedsToBegin(), "enough": answer >= q.Spec.Majority()}, nil
}

func (n *fakeNode) Reconfiguration(hexutil.Uint64) map[string]any {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mode == "forgets" && n.asked == 3 { // once: it was started anew
		n.asked++
		return nil
	}
	return n.step()
}

// step returns the next state of the reconfiguration.
func (n *fakeNode) step() map[string]any {
	stage := n.asked
	n.asked++
	end := func(stage, reason string) {
		n.answer["stage"], n.answer["running"], n.answer["error"] = stage, false, reason
	}
	maps.Copy(n.answer, fakeStages[min(stage, len(fakeStages)-1)])
	switch {
	case n.mode == "unready" && stage == 1:
		end("abandoned", "1 of the next members are ready, it takes 2\nbank-c does not answer")
	case n.mode == "superseded" && stage == 2:
		n.answer["superseded"] = true
		end("abandoned", "epoch 3: another request was sealed first")
	case n.mode == "stuck" && stage == 4:
		end("completing", "no result after 5m0s")
	}
	return n.answer
}

// serve starts the node's server. In mode "dies", the server stops after it has reported two
// stages.
func (n *fakeNode) serve(t *testing.T) string {
	server := gethrpc.NewServer()
	require.NoError(t, server.RegisterName("log", n))
	listener := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.mu.Lock()
		dead := n.mode == "dies" && n.asked >= 3
		n.mu.Unlock()
		if dead {
			panic(http.ErrAbortHandler)
		}
		server.ServeHTTP(w, r)
	}))
	t.Cleanup(func() { listener.Close(); server.Stop() })
	return listener.URL
}

// TestReconfigureCommand runs the command lines in testdata/node against simulated nodes. `node
// name=A mode=M` makes a node with the URL $A. `key file=F n=N` writes key number N, and $KEYn is
// its public key.
func TestReconfigureCommand(t *testing.T) {
	datadriven.Walk(t, "testdata/node", func(t *testing.T, path string) {
		dir := t.TempDir()
		names := []string{"$DIR", dir}
		for n := range 10 {
			names = append(names, fmt.Sprintf("$KEY%d", n), fmt.Sprintf("%x", []byte(publicKey(n))))
		}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "node":
				var name, mode string
				d.ScanArgs(t, "name", &name)
				d.MaybeScanArgs(t, "mode", &mode)
				names = append(names, "$"+name, (&fakeNode{mode: mode}).serve(t))
				return ""
			case "key":
				var file string
				var n int
				d.ScanArgs(t, "file", &file)
				d.ScanArgs(t, "n", &n)
				der, err := x509.MarshalPKCS8PrivateKey(privateKey(n))
				require.NoError(t, err)
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
				return ""
			case "write":
				var file string
				d.ScanArgs(t, "file", &file)
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(strings.NewReplacer(names...).Replace(d.Input)), 0o600))
				return ""
			case "replace": // replace file=F, with the old and the new text as input, one a line
				var file string
				d.ScanArgs(t, "file", &file)
				before, after, _ := strings.Cut(d.Input, "\n")
				text, err := os.ReadFile(filepath.Join(dir, file))
				require.NoError(t, err)
				require.Contains(t, string(text), before)
				require.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(strings.Replace(string(text), before, after, 1)), 0o600))
				return ""
			case "ledgerd":
				var args []string
				for arg := range strings.Lines(d.Input) {
					args = append(args, strings.NewReplacer(names...).Replace(strings.TrimSpace(arg)))
				}
				stdout, stderr, code := command(t, args...)
				if stderr != "" {
					stdout += "stderr: " + stderr
				}
				stdout = regexp.MustCompile(`SIGNATURE --rpc \S+`).ReplaceAllString(stdout, "SIGNATURE --rpc URL")
				return strings.ReplaceAll(stdout, dir, "$DIR") + fmt.Sprintf("exit %d\n", code)
			}
			t.Fatalf("unknown directive %q", d.Cmd)
			return ""
		})
	})
}

// TestTLSFlags: a command reaches a port that has a private authority and demands certificates.
func TestTLSFlags(t *testing.T) {
	ca := testenv.NewAuthority(t)
	cert, key := ca.Issue("node")
	port, err := listen.New(nil, nil, nil).Open(t.Context(), "rpc", listen.Options{Listen: "127.0.0.1:0", Cert: cert, Key: key, ClientCA: ca.File}, listen.HTTPOptions{})
	require.NoError(t, err)
	defer port.Close()
	server, err := jsonrpc.New(jsonrpc.Options{})
	require.NoError(t, err)
	server.RegisterFunc("log_tail", jsonrpc.Getter0(func() string { return "0x7" }))
	go server.Serve(t.Context(), port)
	stdout, stderr, _ := command(t, "log", "tail", "--rpc", port.URL(), "--tls-ca", ca.File, "--tls-cert", cert, "--tls-key", key)
	require.Equal(t, "7\n", stdout, stderr)
	_, stderr, _ = command(t, "log", "tail", "--rpc", port.URL())
	require.Contains(t, stderr, "unknown authority")
	_, stderr, _ = command(t, "log", "tail", "--tls-ca", ca.File)
	require.Contains(t, stderr, "need a URL that begins with https://")
}

// TestRequestAtSingleNode: the node of a plain `ledgerd init` is no member, and makes the checks of a member all the same.
func TestRequestAtSingleNode(t *testing.T) {
	testenv.NotShort(t)
	t.Chdir(t.TempDir())
	m, port := machine{t}, testenv.FreePorts(t, 2)
	m.run(0, "init --home node --apps kv")
	m.edit("node/config.toml", `# listen = "127.0.0.1:8545"`, fmt.Sprintf(`listen = "127.0.0.1:%d"`, port), `# listen = "127.0.0.1:9545"`, `listen = ""`, "2379", fmt.Sprint(port+1))
	defer m.start("start --home node")()
	answer, err := http.Post(fmt.Sprintf("http://127.0.0.1:%d/v3/kv/put", port+1), "application/json", strings.NewReader(`{"key":"aw=="}`))
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	require.Equal(t, http.StatusOK, answer.StatusCode)
	put := regexp.MustCompile(`lsn=(\d+).*app=kv`).FindStringSubmatch(m.run(0, "log read --home node --from 1"))[1]
	const skip = "log reconfigure --home node --key node/admin.key --app-param kv.skip=%s"
	require.Contains(t, m.run(cli.ExitUnchanged, skip, put), "has not failed at that entry")
	require.Contains(t, m.run(cli.ExitUnchanged, skip, "1234"), "the log ends before it")
	m.run(0, skip, put+",force")
}
