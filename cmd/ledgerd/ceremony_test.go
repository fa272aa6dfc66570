package main

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/paxos"
	"ledgerd/node"
	"ledgerd/node/home"
	"ledgerd/test/testenv"
)

func TestCeremonyRefusals(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	write := func(name, text string) string {
		require.NoError(t, os.WriteFile(at(name), []byte(text), 0o644))
		return at(name)
	}
	card := func(h, name string, host int) string {
		return must(t, "card", "--home", at(h), "--name", name, "--host", fmt.Sprint("10.0.0.", host))
	}
	found := func(args ...string) (file, fingerprint string) {
		file = filepath.Join(t.TempDir(), "genesis.json")
		words := strings.Fields(must(t, append([]string{"genesis", "--out", file}, args...)...))
		return file, words[len(words)-1]
	}
	refused := func(code cli.ExitCode, reason string, args ...string) {
		t.Helper()
		_, stderr, got := command(t, args...)
		require.Contains(t, stderr, reason)
		require.Equal(t, code, got, stderr)
		require.False(t, home.Home(at("a")).Exists())
		require.NoFileExists(t, at("genesis.json"))
	}
	line, twin := card("a", "a", 1), card("twin", "a", 3)
	require.Equal(t, line, card("a", "a", 1), "a second call makes no new keys")
	a, b := write("a.card", line), write("b.card", card("b", "b", 2))
	for reason, text := range map[string]string{
		`the same name "a"`:    twin,
		"has a wrong key":      twin[:66] + line[66:],
		"missing or cut":       line[:len(line)-9],
		"has no administrator": line[:strings.Index(line, ",admin=")],
	} {
		refused(cli.ExitUsage, reason, "genesis", "--out", at("genesis.json"), a, b, write("bad.card", text))
	}
	refused(cli.ExitUsage, `must be for "10.0.0.9" alone`, "card", "--home", at("a"), "--host", "10.0.0.9")
	for _, host := range []string{"10.0.0.7:9000", "https://x", "a b", "10.0.0.256"} {
		refused(cli.ExitUsage, "not an IP address or a DNS name", "card", "--home", at("x"), "--name", "x", "--host", host)
	}
	for _, port := range []string{"8545", "2379", "9544"} {
		refused(cli.ExitUsage, "another --port", "card", "--home", at("a"), "--port", port)
	}
	local := write("x.card", must(t, "card", "--home", at("x"), "--name", "x", "--host", "::1"))
	for _, apps := range []string{"kv", "kv,notary"} {
		said := must(t, "genesis", "--out", filepath.Join(t.TempDir(), "genesis.json"), "--apps", apps, a, b)
		require.Equal(t, apps == "kv", strings.Contains(said, "add notary to --apps"), said)
	}
	refused(cli.ExitUsage, "cannot dial loopback", "genesis", "--out", at("genesis.json"), a, local)
	refused(cli.ExitUsage, "start --genesis", "doctor", "--home", at("a"))
	refused(cli.ExitCannotMake, write(home.Bundle, "older"), "genesis", "--out", at("genesis.json"), a, b)

	file, fingerprint := found(a, b)
	_, again := found(b, a)
	require.Equal(t, fingerprint, again)
	swapped, other := found(write("twin.card", twin), b)
	refused(cli.ExitUsage, "needs --fingerprint", "start", "--home", at("a"), "--genesis", file)
	refused(cli.ExitMismatch, "has the fingerprint "+other, "start", "--home", at("a"), "--genesis", swapped, "--fingerprint", fingerprint)
	refused(cli.ExitNotMember, "another card for a", "start", "--home", at("a"), "--genesis", swapped, "--fingerprint", other)
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	refused(cli.ExitUsage, "other organisations, members, administrators or clients", "init", "--home", at("a"), "--genesis", write("edited.json", strings.Replace(string(text), "*:admin", "*:raw", 1)))
	refused(cli.ExitUsage, "--without-cards", "init", "--home", at("a"), "--genesis", write("cut.json", strings.Replace(string(text), `"cards"`, `"notes"`, 1)))

	plain := []string{"init", "--home", at("a"), "--engine", "raft", "--member", a, "--member", b}
	refused(cli.ExitUsage, "everybody knows the key", plain...)
	refused(cli.ExitUsage, "has no administrator", append(plain, "--chain=false", "--apps", "kv")...)

	file, fingerprint = found(a, b, "--from", "../../test/move/testdata/bft/genesis.json")
	require.Contains(t, must(t, "init", "--home", at("a"), "--genesis", file, "--fingerprint", fingerprint), fingerprint)
}

// TestLaterAddresses: a complete home follows --bind and a new host. No machine has these addresses,
// so each start ends when it listens.
func TestLaterAddresses(t *testing.T) {
	h, file := home.Home(t.TempDir()), filepath.Join(t.TempDir(), "genesis.json")
	says := func(want string, args ...string) {
		t.Helper()
		_, stderr, _ := command(t, append(args, "--home", string(h))...)
		require.Contains(t, stderr, want)
	}
	must(t, "card", "--home", string(h), "--name", "a", "--host", "203.0.113.1")
	words := strings.Fields(must(t, "genesis", h.File(home.MemberCard), "--chain=false", "--apps", "kv", "--out", file))
	start := []string{"start", "--genesis", file, "--fingerprint", words[len(words)-1]}
	says("listen on 203.0.113.1:", start...)
	for range 2 {
		says("listen on 203.0.113.2:", append(start, "--bind", "203.0.113.2")...)
	}
	says(`set peer.listen to "203.0.113.3:9000"`, append(start, "--bind", "203.0.113.3")...)
	says("to peer.bootstrap", append(start, "--bootstrap", h.File(home.MemberCard))...)
	says("set peer.checkpoint", append(start, "--checkpoint", "1:"+strings.Repeat("a", 64))...)

	says("names the old host", "card", "--host", "a.example.org")
	require.NoError(t, os.Remove(h.File(home.TLSCert)))
	says("clients the new", "card")
	pair, err := tls.LoadX509KeyPair(h.File(home.Bundle), h.File(home.TLSKey))
	require.NoError(t, err)
	require.NoError(t, pair.Leaf.VerifyHostname("a.example.org"))
}

// TestInitMakesAnAdministrator: the network of a plain `init` can get another application.
func TestInitMakesAnAdministrator(t *testing.T) {
	testenv.NotShort(t)
	t.Parallel()
	h := home.Home(t.TempDir())
	must(t, "init", "--home", string(h))
	p := spawn(t, []string{"LEDGERD_RPC_LISTEN=127.0.0.1:0", "LEDGERD_METRICS_LISTEN=127.0.0.1:0"}, "start", "--home", string(h))
	require.Contains(t, must(t, "log", "reconfigure", "--rpc", p.URL, "--apps", "+kv", "--key", h.File(home.AdminKey)), "switched complete")
	p.transfer(1)
}

// TestCeremonyOfAnotherProgram: a program without the ledger's extension serves its applications with TLS.
func TestCeremonyOfAnotherProgram(t *testing.T) {
	var out strings.Builder
	c := cli.Console{
		Program: node.Program{Name: "tally", Engines: []engine.Kind{paxos.Kind()}, Apps: []apps.Kind{counter.Kind()}},
		Stdout:  &out, Stderr: &out, Getenv: func(string) string { return "" },
	}
	h, file := home.Home(t.TempDir()), filepath.Join(t.TempDir(), "genesis.json")
	for _, args := range [][]string{
		{"card", "--home", string(h), "--name", "a", "--host", "a.example.org"},
		{"genesis", h.File(home.MemberCard), "--out", file},
		{"init", "--home", string(h), "--genesis", file},
	} {
		code := c.Run(t.Context(), args)
		require.Zero(t, code, out.String())
	}
	require.NoFileExists(t, h.File(home.AccountKey))
	opts, err := c.LoadHome(h)
	require.NoError(t, err)
	port := opts.Config.Apps
	require.Equal(t, []string{"a.example.org:8550", h.File(home.TLSCert), "a.example.org"}, []string{port.Listen, port.Cert, port.Hosts[1]})
}
