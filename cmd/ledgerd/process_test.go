package main

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/big"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/apps/kv"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/node/devkeys"
	"ledgerd/node/home"
	"ledgerd/node/offline"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// asProgram makes this test binary the program itself.
const asProgram = "LEDGERD_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	// The tests start this binary, so that the race detector covers the node.
	os.Setenv(asProgram, "1")
	os.Setenv("GORACE", "atexit_sleep_ms=0")
	os.Exit(m.Run())
}

// daemon is a ledgerd in a process of its own.
type daemon struct {
	*process.Node
	t     *testing.T
	later *testenv.Buffer // stdout after the ready line
}

var readyLine = regexp.MustCompile(`^ready http=(http://127\.0\.0\.1:[0-9]+) ws=(ws://127\.0\.0\.1:[0-9]+)( kv=(http://\S+))?( sql=postgres://\S+)?( kafka=\S+)?( apps=\S+)?$`)

// spawn starts a process and returns when it has printed its ready line.
func spawn(t *testing.T, env []string, args ...string) *daemon {
	t.Helper()
	cmd, later := exec.Command(os.Args[0], args...), new(testenv.Buffer)
	cmd.Env, cmd.Stdout = append(os.Environ(), env...), later
	n, err := process.Spawn(t, nil, cmd, testenv.Timeout)
	require.NoError(t, err)
	t.Cleanup(n.Client.Close)
	require.Regexp(t, readyLine, n.Banner[len(n.Banner)-1])
	return &daemon{n, t, later}
}

// signal sends a signal and returns the exit code; -1 if the signal itself ended the process.
func (p *daemon) signal(s os.Signal) int {
	p.t.Helper()
	require.NoError(p.t, p.Cmd.Process.Signal(s))
	return p.Wait(p.t, testenv.Timeout)
}

// operator returns the URL of a path on the operator's listener. The node's messages must be JSON.
func (p *daemon) operator(path string) string {
	p.t.Helper()
	var m struct{ Msg, URL string }
	// The ready line comes from another pipe, so the message may arrive after it.
	testenv.Eventually(p.t, "the node logs the address of its metrics", func() bool {
		for line := range strings.Lines(p.Stderr()) {
			if strings.HasSuffix(line, "\n") && m.Msg != "metrics" { // the last line may be incomplete
				require.NoError(p.t, json.Unmarshal([]byte(line), &m), "messages are JSON: %s", line)
			}
		}
		return m.Msg == "metrics"
	})
	return strings.TrimSuffix(m.URL, "metrics") + path
}

// head returns the newest block's header.
func (p *daemon) head() *types.Header {
	p.t.Helper()
	h, err := p.Client.HeaderByNumber(p.t.Context(), nil)
	require.NoError(p.t, err)
	return h
}

// get fetches a path of an HTTP server.
func get(t *testing.T, url string) (int, string) {
	t.Helper()
	resp, err := http.Get(url)
	require.NoError(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return resp.StatusCode, string(body)
}

// transfer moves wei between two development accounts and waits for the receipts.
func (p *daemon) transfer(n int) {
	p.t.Helper()
	p.transferFrom(devkeys.Accounts()[0].Key, n)
}

// transferFrom moves wei from an account to a development account.
func (p *daemon) transferFrom(key *ecdsa.PrivateKey, n int) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), testenv.Timeout)
	defer cancel()
	to, c := devkeys.Accounts()[1].Address, p.Client
	id, err := c.ChainID(ctx)
	require.NoError(p.t, err)
	nonce, err := c.PendingNonceAt(ctx, crypto.PubkeyToAddress(key.PublicKey))
	require.NoError(p.t, err)
	for range n {
		raw := signTransfer(p.t, key, id, nonce, to)
		var receipt *types.Receipt
		require.NoError(p.t, c.Client().CallContext(ctx, &receipt, "eth_sendRawTransactionSync", raw))
		require.Equal(p.t, types.ReceiptStatusSuccessful, receipt.Status)
		nonce++
	}
}

// signTransfer returns a signed transfer of one wei, in hexadecimal.
func signTransfer(t *testing.T, key *ecdsa.PrivateKey, chain *big.Int, nonce uint64, to common.Address) string {
	t.Helper()
	tx, err := types.SignNewTx(key, types.LatestSignerForChainID(chain), &types.DynamicFeeTx{
		ChainID: chain, Nonce: nonce, Gas: 21000, To: &to, Value: common.Big1, GasFeeCap: big.NewInt(2 * params.GWei), GasTipCap: common.Big0,
	})
	require.NoError(t, err)
	raw, err := tx.MarshalBinary()
	require.NoError(t, err)
	return fmt.Sprintf("0x%x", raw)
}

// once runs a command that is expected to end by itself.
func once(t *testing.T, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return process.Run(t, os.Args[0], args...)
}

// TestDevKeepsNothing is `ledgerd dev` without arguments, from its ready line to its clean end.
func TestDevKeepsNothing(t *testing.T) {
	tmp := t.TempDir()
	p := spawn(t, []string{"TMPDIR=" + tmp}, "dev", "--http", "127.0.0.1:0")

	ready := 0
	for _, line := range p.Banner {
		if strings.HasPrefix(line, "ready") {
			ready++
		}
	}
	require.Equal(t, 1, ready)
	banner := strings.Join(p.Banner, "\n")
	for i, a := range devkeys.Accounts() {
		require.Contains(t, banner, fmt.Sprintf("(%d) %s", i, a.Address))
		require.Contains(t, banner, fmt.Sprintf("(%d) %s", i, a.Hex()))
	}

	c := p.Client
	id, err := c.ChainID(t.Context())
	require.NoError(t, err)
	require.Equal(t, uint64(1337), id.Uint64())
	for _, a := range devkeys.Addresses() {
		balance, err := c.BalanceAt(t.Context(), a, nil)
		require.NoError(t, err)
		require.Equal(t, "10000000000000000000000", balance.String())
	}
	p.transfer(1)
	require.Equal(t, uint64(1), p.head().Number.Uint64())

	var version string
	require.NoError(t, c.Client().CallContext(t.Context(), &version, "web3_clientVersion"))
	require.True(t, strings.HasPrefix(version, "anvil-compatible-ledgerd/v"+strings.TrimPrefix(cli.ReadVersion().Version, "v")), version)
	var hash common.Hash
	require.NoError(t, c.Client().CallContext(t.Context(), &hash, "eth_sendTransaction", map[string]any{
		"from": devkeys.Addresses()[3], "to": devkeys.Addresses()[4], "value": "0x1",
	}), "the node signs for the accounts")

	ws, err := gethrpc.DialContext(t.Context(), "ws"+strings.TrimPrefix(p.URL, "http"))
	require.NoError(t, err, "the websocket is on the same port")
	ws.Close()

	for path, want := range map[string]string{"/healthz": "ok", "/readyz": "ready", "/metrics": "ledgerd_build_info{"} {
		status, body := get(t, p.URL+path)
		require.Equal(t, http.StatusOK, status, path)
		require.Contains(t, body, want)
	}
	_, metrics := get(t, p.URL+"/metrics")
	for _, name := range []string{"go_goroutines", "process_open_fds", "ledgerd_ledger_head_block 2", "ledgerd_app_applied_lsn"} {
		require.Contains(t, metrics, name)
	}

	require.Equal(t, 0, p.signal(syscall.SIGTERM))
	left, err := os.ReadDir(tmp)
	require.NoError(t, err)
	require.Empty(t, left, "something was kept")
	require.NotContains(t, p.Stderr(), "level=WARN")
	require.NotContains(t, p.Stderr(), "level=ERROR")
}

// TestTranscript: the terminal shows what a developer looks for: the call, console.log, the reason
// of a failure, also of a call and an estimate.
func TestTranscript(t *testing.T) {
	p := spawn(t, nil, "dev", "--http", "127.0.0.1:0")
	c, from := p.Client.Client(), devkeys.Addresses()[0]
	send := func(to *common.Address, data string, more map[string]any) (receipt *types.Receipt) {
		t.Helper()
		args := map[string]any{"from": from, "to": to, "data": data}
		maps.Copy(args, more)
		var hash common.Hash
		require.NoError(t, c.Call(&hash, "eth_sendTransaction", args))
		require.Eventually(t, func() bool { return c.Call(&receipt, "eth_getTransactionReceipt", hash) == nil && receipt != nil }, testenv.Timeout, 5*time.Millisecond)
		return receipt
	}
	// It passes its input to the console, and reverts with the input if it gets ether.
	created := send(nil, "0x6029600a5f3960295ff3365f5f375f5f365f73000000000000000000636f6e736f6c652e6c6f675afa5034602557005b365ffd", nil)
	logged := "0x41304fac0000000000000000000000000000000000000000000000000000000000000020000000000000000000000000000000000000000000000000000000000000000568656c6c6f000000000000000000000000000000000000000000000000000000"
	send(&created.ContractAddress, logged, nil)
	reason := "0x08c379a00000000000000000000000000000000000000000000000000000000000000020000000000000000000000000000000000000000000000000000000000000000d796f75207368616c6c206e6f7400000000000000000000000000000000000000"
	failing := map[string]any{"value": "0x1", "gas": "0x30d40"}
	send(&created.ContractAddress, reason, failing)
	require.Error(t, c.Call(new(any), "eth_call", map[string]any{"from": from, "to": created.ContractAddress, "data": reason, "value": "0x1"}))
	for _, line := range []string{
		fmt.Sprintf("%s created %s", from, created.ContractAddress),
		"console.log: hello",
		"  failed: you shall not",
		"eth_call failed: you shall not",
	} {
		require.Eventually(t, func() bool { return strings.Contains(p.later.String(), line) }, testenv.Timeout, 5*time.Millisecond, line)
	}
}

// TestDevChain: the flags that describe a new chain also describe it at later starts.
func TestDevChain(t *testing.T) {
	const mnemonic = "legal winner thank year wave sausage worth useful legal winner thank yellow"
	dir, port := filepath.Join(t.TempDir(), "chain"), fmt.Sprint(testenv.FreePorts(t, 1))
	args := []string{"dev", "--datadir", dir, "--port", port, "--accounts", "3", "--balance", "7", "--mnemonic", mnemonic, "--base-fee", "5", "--gas-limit", "20000000", "--block-time", "1"}
	p := spawn(t, nil, append(args, "--silent")...)
	require.Len(t, p.Banner, 1, "the ready line")
	require.Equal(t, "http://127.0.0.1:"+port, p.URL)
	var accounts []common.Address
	require.NoError(t, p.Client.Client().CallContext(t.Context(), &accounts, "eth_accounts"))
	want, err := devkeys.Derive(mnemonic, devkeys.Path, 3)
	require.NoError(t, err)
	require.Equal(t, devkeys.AddressesOf(want), accounts)
	balance, err := p.Client.BalanceAt(t.Context(), accounts[2], common.Big0)
	require.NoError(t, err)
	require.Equal(t, big.NewInt(7*params.Ether), balance)
	require.Eventually(t, func() bool { return p.head().Number.Sign() > 0 }, testenv.Timeout, 50*time.Millisecond, "an empty block")
	require.Equal(t, uint64(20_000_000), p.head().GasLimit)
	require.Equal(t, big.NewInt(5), p.head().BaseFee, "too small to fall")
	require.Equal(t, 0, p.signal(syscall.SIGTERM))

	p = spawn(t, nil, args...)
	require.Contains(t, strings.Join(p.Banner, "\n"), fmt.Sprintf("(2) %s (7.000000000000000000 ETH)", accounts[2]))
	require.Equal(t, 0, p.signal(syscall.SIGTERM))
	for _, test := range []struct{ flag, value, text string }{
		{"--mnemonic", devkeys.Mnemonic, "its accounts have another --mnemonic"},
		{"--accounts", "4", "it has 3 accounts, not 4"},
		{"--balance", "8", "its accounts began with 7.000000000000000000 ether, not 8"},
		{"--base-fee", "6", "has 5 for --base-fee, not 6"},
	} {
		_, stderr, code := once(t, append(args, test.flag, test.value)...)
		require.Equal(t, int(cli.ExitMismatch), code, stderr)
		require.Contains(t, stderr, test.text)
	}
}

// TestDevKeepsItsChain stops a chain cleanly and by kill -9, and finds it again both times.
func TestDevKeepsItsChain(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "chain")
	p := spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0", "--chain-id", "31337")
	p.transfer(3)
	first := p.head()
	require.Equal(t, uint64(3), first.Number.Uint64())

	_, stderr, code := once(t, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	require.Equal(t, int(cli.ExitInUse), code, "a second process is refused")
	require.Contains(t, stderr, "data directory "+dir+" is in use by another ledgerd process (process "+fmt.Sprint(p.Cmd.Process.Pid)+")")

	require.Equal(t, 0, p.signal(os.Interrupt))
	p = spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	require.Equal(t, first.Hash(), p.head().Hash())
	id, err := p.Client.ChainID(t.Context())
	require.NoError(t, err)
	require.Equal(t, uint64(31337), id.Uint64(), "the stored genesis decides")

	p.transfer(2)
	second := p.head()
	require.Equal(t, -1, p.signal(syscall.SIGKILL))
	p = spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	require.Equal(t, second.Hash(), p.head().Hash())
	require.Equal(t, 0, p.signal(syscall.SIGTERM))

	_, stderr, code = once(t, "dev", "--datadir", dir, "--http", "127.0.0.1:0", "--chain-id", "1")
	require.Equal(t, int(cli.ExitMismatch), code)
	require.Contains(t, stderr, "its genesis.json has 31337 for --chain-id, not 1")

	stdout := must(t, "verify", "--home", dir, "--json")
	var all []offline.Verification
	require.NoError(t, json.Unmarshal([]byte(stdout), &all))
	require.Len(t, all, 5)
	require.Equal(t, kv.App, all[0].App)
	require.True(t, all[0].Equal)
	require.GreaterOrEqual(t, all[1].LSN, consensus.LSN(5))
	require.Equal(t, offline.Verification{
		App: ledger.App, LSN: all[1].LSN, Stored: second.Hash().Hex(), Replayed: second.Hash().Hex(), Equal: true, Block: new(uint64(5)),
	}, all[1])
}

// TestOtherGenesis replaces the genesis.json of a chain. The node refuses the data of another
// network.
func TestOtherGenesis(t *testing.T) {
	testenv.NotShort(t)
	dir := filepath.Join(t.TempDir(), "chain")
	p := spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	p.transfer(1)
	require.Equal(t, 0, p.signal(syscall.SIGTERM))

	path := home.Home(dir).Genesis()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	changed := strings.Replace(string(text), `"chainId": 1337`, `"chainId": 1338`, 1)
	require.NotEqual(t, string(text), changed)
	require.NoError(t, os.WriteFile(path, []byte(changed), 0o644))
	_, stderr, code := once(t, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	require.Equal(t, int(cli.ExitMismatch), code, stderr)
	require.Contains(t, stderr, "network")

	require.NoError(t, os.WriteFile(path, text, 0o644))
	p = spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	require.Equal(t, uint64(1), p.head().Number.Uint64(), "nothing was lost")
}

// TestOtherLog replaces the log by the log of another chain with the same genesis. Both start and
// verify notice that the log does not match the ledger.
func TestOtherLog(t *testing.T) {
	testenv.NotShort(t)
	var dirs []string
	for range 2 {
		dir := filepath.Join(t.TempDir(), "chain")
		p := spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0", "--timestamp", "1")
		p.transfer(2)
		require.Equal(t, 0, p.signal(syscall.SIGTERM))
		dirs = append(dirs, dir)
	}
	a, b := home.Home(dirs[0]), home.Home(dirs[1])
	require.NoError(t, os.RemoveAll(a.LogDir()))
	require.NoError(t, os.Rename(b.LogDir(), a.LogDir()))

	stdout, stderr, code := once(t, "verify", "--home", dirs[0])
	require.Equal(t, int(cli.ExitDivergence), code, stderr)
	require.Contains(t, stdout, "first different block: 1 (lsn ")

	_, stderr, code = once(t, "dev", "--datadir", dirs[0], "--http", "127.0.0.1:0")
	require.Equal(t, int(cli.ExitDivergence), code, stderr)
	require.Regexp(t, `at lsn \d the log has digest`, stderr)
}

// TestStart runs a home that init made: two listeners, JSON messages, and the log commands against
// it.
func TestStart(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "node")
	must(t, "init", "--home", dir)
	env := []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0", "LEDGERD_LOG_FORMAT=json"}
	p := spawn(t, env, "start", "--home", dir)
	p.transfer(5)

	metricsURL := p.operator("metrics")
	_, body := get(t, metricsURL)
	require.Contains(t, body, "ledgerd_ledger_head_block 5")
	for path, want := range map[string]string{"healthz": "ok\n", "readyz": "ready\n"} {
		status, body := get(t, p.operator(path))
		require.Equal(t, http.StatusOK, status)
		require.Equal(t, want, body)
	}
	status, _ := get(t, p.URL+"/metrics")
	require.Equal(t, http.StatusNotFound, status, "not on the port that clients reach")
	var hash common.Hash
	err := p.Client.Client().CallContext(t.Context(), &hash, "eth_sendTransaction", map[string]any{
		"from": devkeys.Addresses()[3], "to": devkeys.Addresses()[4], "value": "0x1",
	})
	require.Error(t, err, "a node holds no accounts")

	testLogCommands(t, p)
	require.Equal(t, 0, p.signal(syscall.SIGTERM))
}

func testLogCommands(t *testing.T, p *daemon) {
	out, stderr, code := command(t, "log", "tail", "--rpc", p.URL)
	require.Equal(t, cli.ExitOK, code, stderr)
	require.Equal(t, "6\n", out)
	out, _, _ = command(t, "log", "tail", "--rpc", p.URL, "--json")
	require.Equal(t, "\"0x6\"\n", out)

	out, _, code = command(t, "log", "status", "--rpc", p.URL)
	require.Equal(t, cli.ExitOK, code)
	require.Regexp(t, `(?m)^engine +local \(ordering\)$`, out)
	require.Regexp(t, `(?m)^tail +6$`, out)
	require.Regexp(t, `(?m)^applied +5$`, out)
	require.Regexp(t, `(?m)^head +block 5 `+p.head().Hash().Hex()+`$`, out)

	out, _, code = command(t, "log", "segments", "--rpc", p.URL)
	require.Equal(t, cli.ExitOK, code)
	require.Regexp(t, `(?m)^1 +local +1 +- +-$`, out)
	out, _, code = command(t, "log", "members", "--rpc", p.URL, "--json")
	require.Equal(t, cli.ExitOK, code)
	require.JSONEq(t, "[]", out)

	out, _, code = command(t, "log", "read", "--rpc", p.URL)
	require.Equal(t, cli.ExitOK, code)
	require.Equal(t, 5, strings.Count(out, "app=ledger"))
	out, _, code = command(t, "log", "read", "--rpc", p.URL, "--from", "2", "--limit", "2", "--json")
	require.Equal(t, cli.ExitOK, code)
	var lsns []string
	for line := range strings.Lines(out) {
		var e struct{ LSN string }
		require.NoError(t, json.Unmarshal([]byte(line), &e))
		lsns = append(lsns, e.LSN)
	}
	require.Equal(t, []string{"0x2", "0x3"}, lsns)
	out, _, code = command(t, "log", "read", "--rpc", p.URL, "--from", "6")
	require.Equal(t, cli.ExitOK, code)
	require.Empty(t, out, "nothing is at the tail yet")
	_, stderr, code = command(t, "log", "read", "--rpc", p.URL, "--from", "5", "--to", "9")
	require.Equal(t, cli.ExitError, code)
	require.Contains(t, stderr, "log_read")
}

// TestAddressInUse: the error names the used port, and the home is unlocked.
func TestAddressInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	dir := filepath.Join(t.TempDir(), "chain")
	_, stderr, code := once(t, "dev", "--datadir", dir, "--http", l.Addr().String())
	require.Equal(t, int(cli.ExitUnavailable), code, stderr)
	require.Contains(t, stderr, l.Addr().String())

	_, stderr, unreachable := command(t, "log", "tail", "--rpc", "http://127.0.0.1:1")
	require.Equal(t, cli.ExitUnavailable, unreachable, stderr)

	p := spawn(t, nil, "dev", "--datadir", dir, "--http", "127.0.0.1:0")
	require.Equal(t, 0, p.signal(syscall.SIGTERM))
}

// TestSignalBeforeReady: SIGTERM during the start stops the process with code 0.
func TestSignalBeforeReady(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out, errs bytes.Buffer
	code := console(&out, &errs).Run(ctx, []string{"dev", "--http", "127.0.0.1:0"})
	require.Equal(t, cli.ExitOK, code, errs.String())
}

// TestTokens: with a secret, a node serves clients with a token on a public address. Without a
// secret, it refuses to start.
func TestTokens(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "node")
	run := func(args ...string) (string, error) {
		out, err := exec.CommandContext(t.Context(), os.Args[0], args...).CombinedOutput()
		return string(out), err
	}
	out, err := run("init", "--home", dir, "--apps", "access")
	require.NoError(t, err, out)
	env := []string{"LEDGERD_RPC_LISTEN=0.0.0.0:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0"}
	refused := exec.CommandContext(t.Context(), os.Args[0], "start", "--home", dir)
	refused.Env = append(os.Environ(), env...)
	text, err := refused.CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(text), "rpc.listen: other machines can reach 0.0.0.0:0 without TLS")

	p := spawn(t, []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0"}, "start", "--home", dir)
	for _, url := range []string{p.URL, strings.Replace(p.URL, "http", "ws", 1)} {
		out, err = run("log", "tail", "--rpc", url)
		require.Error(t, err)
		require.Regexp(t, "401|bad handshake", out)
		out, err = run("log", "status", "--rpc", url, "--home", dir)
		require.NoError(t, err, out)
		require.Contains(t, out, "local")
	}
	token, err := exec.CommandContext(t.Context(), os.Args[0], "clients", "add", "browser", "log:read", "--home", dir, "--rpc", p.URL, "--valid", "1h").Output()
	require.NoError(t, err)
	answer, err := http.Post(p.URL+"/session", "application/json", strings.NewReader(`{"token":"`+strings.TrimSpace(string(token))+`"}`))
	require.NoError(t, err)
	defer answer.Body.Close()
	require.Equal(t, http.StatusOK, answer.StatusCode)
	require.Len(t, answer.Cookies(), 1)
	require.Zero(t, p.signal(syscall.SIGTERM))
}
