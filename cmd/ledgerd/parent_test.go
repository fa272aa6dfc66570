package main

import (
	"archive/zip"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/parent"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/node/home"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// A machine runs the nodes and the commands of an organisation in the current directory.
type machine struct{ *testing.T }

// run returns the output of a command line, which must end with a code.
func (m machine) run(want cli.ExitCode, format string, args ...any) string {
	m.Helper()
	line := fmt.Sprintf(format, args...)
	stdout, stderr, code := command(m.T, strings.Fields(line)...)
	require.Equal(m, want, code, "%s: %s%s", line, stdout, stderr)
	return stdout + stderr
}

// start returns the function that stops the node.
func (m machine) start(line string) (stop func()) {
	m.Helper()
	self, err := os.Executable()
	require.NoError(m, err)
	n, err := process.Spawn(m.T, nil, exec.Command(self, strings.Fields(line)...), testenv.Timeout)
	require.NoError(m, err)
	n.Client.Close()
	return func() {
		require.NoError(m, n.Cmd.Process.Signal(syscall.SIGTERM))
		require.Zero(m, n.Wait(m.T, testenv.Timeout))
	}
}

// found makes a network of one member from a card, and returns the flags of its first start.
func (m machine) found(dir, cardFlags, genesisFlags string) string {
	m.Helper()
	require.NoError(m, os.WriteFile(dir+".card", []byte(m.run(0, "card --home %s %s", dir, cardFlags)), 0o600))
	require.NoError(m, os.Mkdir(dir+".out", 0o700))
	words := strings.Fields(m.run(0, "genesis %s.card --out %[1]s.out/genesis.json --chain=false %s", dir, genesisFlags))
	return fmt.Sprintf("--home %s --genesis %[1]s.out/genesis.json --fingerprint %s", dir, words[len(words)-1])
}

func (m machine) edit(path string, replacements ...string) {
	text, err := os.ReadFile(path)
	require.NoError(m, err)
	require.NoError(m, os.WriteFile(path, []byte(strings.NewReplacer(replacements...).Replace(string(text))), 0o600))
}

// commit writes a key in a child and in its parent.
func (m machine) commit(child, parentKey string) error {
	client, _, err := console(nil, nil).DialOperator(home.Home(child))
	require.NoError(m, err)
	defer client.Close()
	put := func(key string) any {
		return map[string]any{"success": []any{map[string]any{"requestPut": map[string]any{"key": []byte(key)}}}}
	}
	return client.Call(m.Context(), nil, "log_commit", map[string]any{"kv": put("private"), "parent": map[string]any{"kv": put(parentKey)}})
}

// TestChildren sets up children of a parent with TLS, named clients and a policy, and operates them.
func TestChildren(t *testing.T) {
	testenv.NotShort(t)
	t.Chdir(t.TempDir())
	m, port := machine{t}, testenv.FreePorts(t, 40)
	m.run(0, "init %s", m.found("node", fmt.Sprint("--name bank-a --host localhost --port ", port+7), "--apps kv,atomic --app-param access.policy=default")+" --bind 0.0.0.0")
	m.edit("node/config.toml", ":8545", fmt.Sprint(":", port), "0.0.0.0:9545", "", "0.0.0.0:2379", "", fmt.Sprint("0.0.0.0:", port+7), fmt.Sprint("127.0.0.1:", port+7), "0.0.0.0", "127.0.0.1")
	const initBooks = "init --home books --chain=false --apps kv --parent node --base-port %d"
	require.Contains(t, m.run(cli.ExitUnavailable, initBooks, port+10), "the node must run")
	stopParent := m.start("start --home node")
	require.Contains(t, m.run(cli.ExitUsage, initBooks, port+10), "log reconfigure --apps +children`")
	require.NoDirExists(t, "books")
	m.run(0, "log reconfigure --home node --key node/admin.key --apps +children")
	require.Eventually(t, func() bool { _, _, code := command(t, "children", "list", "--home", "node"); return code == 0 }, testenv.Timeout, 20*time.Millisecond)

	t.Log("one organisation's child")
	made := m.run(0, initBooks, port+10)
	require.Contains(t, made, fmt.Sprint("at https://127.0.0.1:", port), "the child trusts the node's key, although its certificate is for another host")
	trusted, err := os.ReadFile("books/parent.crt")
	require.NoError(t, err)
	require.Equal(t, 1, strings.Count(string(trusted), "BEGIN CERTIFICATE"), "the child trusts no other node and no authority")
	require.Contains(t, made, "with children:write,kv:read,ledger:write,notary:write,kv:write:key//bank-a/*,")
	sender := "bank-a/" + regexp.MustCompile(`child-[0-9a-f]{12}`).FindString(made)
	require.Contains(t, m.run(0, "doctor --home books"), "accepts this node as "+sender)
	m.run(0, "support-bundle --home books --out bundle.zip")
	bundle, err := zip.OpenReader("bundle.zip")
	require.NoError(t, err)
	defer bundle.Close()
	findings, err := fs.ReadFile(bundle, "doctor.json")
	require.NoError(t, err)
	require.Contains(t, string(findings), `"parent"`)
	require.NotContains(t, string(findings), sender)
	m.start("start --home books")()
	require.NoError(t, os.CopyFS("empty", os.DirFS("books/data")))
	stop := m.start("start --home books")
	require.NoError(t, m.commit("books", "/bank-a/1"))
	require.ErrorContains(t, m.commit("books", "/bank-b/1"), "/bank-b/1")
	require.Contains(t, m.run(0, "parent status --home books"), "as "+sender)
	require.Contains(t, m.run(0, "log status --home books"), "no commit waits for the parent")
	require.Contains(t, m.run(0, "log status --home node"), "through "+sender+": 1 commits")
	require.Regexp(t, sender+` +1 `, m.run(0, "children list --home node"))
	require.Regexp(t, `in both +1\n`, m.run(0, "parent compare --home books"))

	t.Log("a token that others could read is replaced")
	require.NoError(t, os.Chmod("books/parent.token", 0o644))
	require.Contains(t, m.run(cli.ExitError, "doctor --home books"), "parent.token has mode 0644")
	leaked, err := os.ReadFile("books/parent.token")
	require.NoError(t, err)
	require.Regexp(t, `(?s)`+filepath.Base(sender)+`.*nothing remains`, m.run(0, "parent connect --home books --parent node"))
	m.run(cli.ExitError, "clients whoami --rpc https://localhost:%d --tls-ca books/parent.crt --token %s", port, leaked)
	for _, command := range []string{"clients whoami", "permissions show"} { // with our client, and with go-ethereum's
		require.NotContains(t, m.run(cli.ExitError, command+" --rpc https://localhost:%d/v3/secret-0123456789?access_token=secret", port), "secret", "an error hides keys and tokens")
	}
	require.NoError(t, m.commit("books", "/bank-a/2"))

	t.Log("with several URLs, the certificates belong to the operator")
	m.edit("books/config.toml", "urls = [", `urls = ["https://127.0.0.1:1", `, `"parent.crt"`, `"../books/parent.crt"`)
	require.Contains(t, m.run(0, "parent connect --home books --parent node"), "nothing remains")
	require.NoError(t, os.WriteFile("books/parent.crt", nil, 0o600))
	require.Contains(t, m.run(cli.ExitError, "parent connect --home books --parent node"), "parent.crt has no certificate")
	require.NoError(t, os.WriteFile("books/parent.crt", trusted, 0o600))

	t.Log("the child loses its data")
	stop()
	require.NoError(t, os.RemoveAll("books/data"))
	require.NoError(t, os.Rename("empty", "books/data"))
	stop = m.start("start --home books")
	require.Regexp(t, `(?s)The child has lost.*children\+kv +`+sender, m.run(cli.ExitLostHalf, "parent compare --home books"))
	stdout, _, _ := command(t, "parent", "compare", "--home", "books", "--json")
	var found parent.Comparison
	require.NoError(t, json.Unmarshal([]byte(stdout), &found))
	require.Len(t, found.OnlyInParent, 2)
	for i, code := range []cli.ExitCode{cli.ExitLostHalf, cli.ExitOK} {
		m.run(code, "parent compare --home books --after %s", time.UnixMilli(int64(found.OnlyInParent[i].Time())).Format(time.RFC3339Nano))
	}
	stop()

	t.Log("children that have never run get different ports")
	rpc := regexp.MustCompile(`rpc +\S+`)
	require.NotEqual(t, rpc.FindString(m.run(0, "init --home one --parent node")), rpc.FindString(m.run(0, "init --home two --parent node")))

	t.Log("a child with named clients serves SQL, and trusts no local user")
	made = m.run(0, "init --home named --chain=false --apps postgres,access --parent node")
	require.Regexp(t, `sql +127.0.0.1:\d+`, made)
	require.NotContains(t, made, "every user")

	t.Log("a network that gets a parent later keeps its settings")
	m.run(0, "init --home late --chain=false --apps kv")
	m.edit("late/config.toml", "# urls = []", "urls = [\n  \"http://old:1\", # gone\n]", "# [[host]]", "[[host]]\naddress = \"db:5432/x\"")
	require.Contains(t, m.run(0, "parent connect --home late --parent node"), "log reconfigure --apps +parent,+atomic --app-param parent.network=")
	text, err := os.ReadFile("late/config.toml")
	require.NoError(t, err)
	require.Contains(t, string(text), "\n[[host]]\naddress")
	require.NotContains(t, string(text), "old:1")

	t.Log("a child from cards")
	other := m.found("other", "--parent node", "--apps kv,parent,atomic --app-param parent.network="+strings.Repeat("1", 64))
	require.Contains(t, m.run(cli.ExitMismatch, "start %s --parent node", other), "the child's parent is 1111")
	require.NoFileExists(t, "other/parent.token")
	line := fmt.Sprintf("start %s --parent node --base-port %d", m.found("deal", fmt.Sprint("--parent node --port ", port+27), "--apps kv --parent node"), port+20)
	stop = m.start(line)
	require.NoError(t, m.commit("deal", "/bank-a/3"))
	stop()
	stopParent()
	m.start(line)
	require.Contains(t, m.run(cli.ExitError, "doctor --home deal"), "check that the parent's node runs")
}
