package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/stretchr/testify/require"

	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// must runs a command that succeeds.
func must(t *testing.T, args ...string) string {
	t.Helper()
	stdout, stderr, code := once(t, args...)
	require.Zero(t, code, "%v: %s", args, stderr)
	return stdout
}

func (p *daemon) awaitStatus(what string, ok func(logapi.Status) bool) {
	p.t.Helper()
	testenv.Eventually(p.t, what, func() bool {
		var status logapi.Status
		require.NoError(p.t, p.Client.Client().Call(&status, "log_status"))
		return ok(status)
	})
}

// TestRecoverCommands: two of three nodes are lost, and the third is recovered alone. Its log is
// shorter than theirs. Then one of the lost nodes returns: the recovery removes its extra entries,
// and it joins again. The other one has lost the end of its log and joins by itself.
func TestRecoverCommands(t *testing.T) {
	testenv.NotShort(t)
	t.Cleanup(http.DefaultClient.CloseIdleConnections)
	dir := filepath.Join(t.TempDir(), "net")
	at := func(name string) string { return filepath.Join(dir, name) }
	key := process.Init(t, os.Args[0], dir, 3, "--engine", "raft", "--permissioned=false").Keys(t)[0]

	var nodes []*daemon
	for i := range 3 {
		nodes = append(nodes, spawn(t, nil, "start", "--home", at(fmt.Sprint("node", i))))
	}
	same := func(a, b *daemon) *types.Header {
		t.Helper()
		want := a.head()
		require.Eventually(t, func() bool { return b.head().Hash() == want.Hash() }, testenv.Timeout, 10*time.Millisecond)
		return want
	}
	nodes[0].transferFrom(key, 3)
	kept := same(nodes[0], nodes[2])
	same(nodes[0], nodes[1])
	require.Zero(t, nodes[1].signal(syscall.SIGTERM))
	require.NoError(t, os.CopyFS(at("log-of-node1"), os.DirFS(filepath.Join(at("node1"), "data", "log"))))
	nodes[1] = spawn(t, nil, "start", "--home", at("node1"))
	same(nodes[0], nodes[1])
	require.Zero(t, nodes[2].signal(syscall.SIGTERM))
	nodes[0].transferFrom(key, 2)
	same(nodes[0], nodes[1])
	// The store has no entry among the last ones, but its position passes them.
	nodes[1].awaitStatus("kv has stored its position", func(s logapi.Status) bool {
		return slices.ContainsFunc(s.Apps, func(a logapi.App) bool { return a.Name == "kv" && a.Durable == s.Tail-1 })
	})
	require.Zero(t, nodes[0].signal(syscall.SIGTERM))
	require.Zero(t, nodes[1].signal(syscall.SIGTERM))

	require.Contains(t, must(t, "log", "recover", "status", "--home", at("node2")), "vouched  true")
	require.NoError(t, os.WriteFile(at("status.json"), []byte(must(t, "log", "recover", "status", "--home", at("node2"), "--json")), 0o600))
	recovery, sig := at("recovery.json"), at("sig.json")
	said := must(t, "log", "recover", "propose", "--status", at("status.json"), "--out", recovery)
	require.Contains(t, said, "1 of the 3 members of epoch 1 survive")
	require.Contains(t, said, "fence node0 ")
	require.Contains(t, said, "fence node1 ")
	must(t, "keys", "new", at("other.key"))
	_, stderr, code := once(t, "keys", "sign", recovery, "--key", at("other.key"), "--out", sig)
	require.Equal(t, int(cli.ExitUsage), code)
	require.Contains(t, stderr, "does not count: the administrators of epoch 1 are")
	require.Contains(t, must(t, "keys", "sign", recovery, "--key", at("admin.key"), "--out", sig), "ends")

	apply := func(node string, more ...string) (string, string, int) {
		return once(t, append([]string{"log", "recover", "apply", "--home", at(node), recovery}, more...)...)
	}
	_, stderr, code = apply("node2", "--yes")
	require.Equal(t, int(cli.ExitError), code)
	require.Contains(t, stderr, "0 good signatures")
	stdout, _, code := apply("node2", "--sig", sig)
	require.Zero(t, code)
	require.Contains(t, stdout, "add --yes")
	require.Contains(t, stdout, "no other node answers")
	_, stderr, code = apply("node2", "--sig", sig, "--yes")
	require.Equal(t, int(cli.ExitError), code)
	require.Contains(t, stderr, "--alone")
	stdout, _, code = apply("node2", "--sig", sig, "--yes", "--alone")
	require.Zero(t, code)
	require.NotRegexp(t, "cut off|confirm with", stdout)
	require.Regexp(t, `applied +the node begins epoch 2`, stdout)
	stdout, _, code = apply("node2", "--sig", sig, "--yes")
	require.Zero(t, code)
	require.Contains(t, stdout, "nothing to do")
	nodes[2] = spawn(t, nil, "start", "--home", at("node2"))
	require.Equal(t, kept.Hash(), nodes[2].head().Hash())
	nodes[2].awaitStatus("a tick for kv has the LSN of an abandoned block", func(s logapi.Status) bool { return s.Tail > s.Base })
	nodes[2].transferFrom(key, 2)

	_, stderr, code = once(t, "start", "--home", at("node0"))
	require.Equal(t, int(cli.ExitCutOff), code, stderr)
	require.Contains(t, stderr, "ledgerd log recover apply")
	stdout, stderr, code = apply("node0", "--sig", sig, "--yes")
	require.Zero(t, code, stderr)
	require.Contains(t, stdout, "cut off")
	require.Contains(t, stdout, "return to lsn")
	cut, err := filepath.Glob(filepath.Join(at("node0"), "data", "*cut-epoch-2-recovery-1*"))
	require.NoError(t, err)
	require.Len(t, cut, 1, "the log's suffix")
	require.Regexp(t, `(?m)^lsn=\d+ epoch=1 .* app=ledger `, must(t, "log", "recover", "entries", cut[0]))
	require.Regexp(t, `(?m)^{"lsn":.*"app":"ledger"`, must(t, "log", "recover", "entries", cut[0], "--json"))
	nodes[0] = spawn(t, nil, "start", "--home", at("node0"))
	same(nodes[2], nodes[0])
	nodes[2].transferFrom(key, 1) // a former member may read but not append
	same(nodes[2], nodes[0])

	// After a power failure, node1's ledger is ahead of its log. When node1 learns of the recovery,
	// its ledger returns to the recovered log.
	log := filepath.Join(at("node1"), "data", "log")
	require.NoError(t, os.RemoveAll(log))
	require.NoError(t, os.Rename(at("log-of-node1"), log))
	nodes[1] = spawn(t, nil, "start", "--home", at("node1"))
	same(nodes[2], nodes[1])
	nodes[1].awaitStatus("kv is repaired", func(s logapi.Status) bool {
		return slices.ContainsFunc(s.Apps, func(a logapi.App) bool { return a.Name == "kv" && a.Problem == "" && a.Applied == s.Tail-1 })
	})
	require.Zero(t, nodes[1].signal(syscall.SIGTERM))
	require.Contains(t, must(t, "verify", "--home", at("node1")), "equal")
	require.Zero(t, nodes[0].signal(syscall.SIGTERM))

	// While node0 is stopped, epoch 2 is sealed and epoch 3 begins. node0 then refuses a recovery
	// of epoch 2.
	must(t, "log", "reconfigure", "--app-param", "ledger.gasLimit=0x2faf080", "--key", at("admin.key"), "--rpc", nodes[2].URL)
	require.Regexp(t, `(?m)^parameter +ledger\.gasLimit=0x2faf080$`, must(t, "log", "status", "--rpc", nodes[2].URL))
	late, lateSig := at("late.json"), at("late.sig.json")
	require.NoError(t, os.WriteFile(at("status0.json"), []byte(must(t, "log", "recover", "status", "--home", at("node0"), "--json")), 0o600))
	must(t, "log", "recover", "propose", "--status", at("status0.json"), "--members", "node0", "--out", late)
	must(t, "keys", "sign", late, "--key", at("admin.key"), "--out", lateSig)
	_, stderr, code = once(t, "log", "recover", "apply", "--home", at("node0"), late, "--sig", lateSig, "--yes", "--alone")
	require.Equal(t, int(cli.ExitError), code)
	require.Contains(t, stderr, "the members of epoch 3 say that it has begun")
	require.Zero(t, nodes[2].signal(syscall.SIGTERM))
	require.Contains(t, must(t, "verify", "--home", at("node0")), "equal")
}
