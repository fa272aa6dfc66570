package main

import (
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	gethrpc "github.com/ethereum/go-ethereum/rpc"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/node/request"
	"ledgerd/rpc/logapi"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// succeeds and fails run a command line without quotes in this process.
func succeeds(t *testing.T, line string) string {
	t.Helper()
	return must(t, strings.Fields(line)...)
}

func fails(t *testing.T, line, reason string) {
	t.Helper()
	_, stderr, code := command(t, strings.Fields(line)...)
	require.NotZero(t, code, line)
	require.Contains(t, stderr, reason)
}

func inShell(t *testing.T, script string) {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// The member that has added PostgreSQL's superuser leaves a network with one owner.
func TestNamesOutliveTheirMember(t *testing.T) {
	testenv.NotShort(t)
	c := process.Init(t, process.Binary(t), t.TempDir(), 3, "--chain=false", "--apps", "access,kv")
	c.Start()
	at := func(i int, line string) func() error {
		return func() error {
			if _, stderr, code := c.Run(append(strings.Fields(line), "--home", c.Nodes[i].Home)...); code != 0 {
				return fmt.Errorf("%s: %s", line, stderr)
			}
			return nil
		}
	}
	testenv.Retry(t, "a quorum", at(0, "clients list"))
	require.NoError(t, at(0, "clients add postgres postgres:admin")())
	require.NoError(t, at(1, "log reconfigure --remove node0 --ban node0 --key "+c.Path("admin.key"))())
	testenv.Retry(t, "another member takes the name", at(2, "clients set postgres --new-token"))
}

func TestGenesisMakesOrganisations(t *testing.T) {
	t.Chdir(t.TempDir())
	for i, owner := range []string{"--organisation big", "--organisation big", "--organisation big", ""} {
		succeeds(t, fmt.Sprintf("card --home n%d --name n%[1]d --host 10.0.0.1%[1]d %s", i, owner))
	}
	found := "genesis n0/member.card n1/member.card n2/member.card n3/member.card"
	require.Regexp(t, "(?s)big has the nodes n0, n1, n2; .*n3 has the node n3; .*4 of 4 must sign", succeeds(t, found))
	require.Contains(t, succeeds(t, found+" --threshold 3 --out other.json"), "big can change the network alone")
	inShell(t, `sed 's/"name": "big"/"name": "huge"/' genesis.json >edited.json`)
	fails(t, "init --home n3 --genesis edited.json", "other organisations")
}

// OpenSSL is the consortium's own PKI, with an intermediate authority. It also judges the certificates of ours.
func TestAuthorities(t *testing.T) {
	testenv.Need(t, "openssl")
	t.Chdir(t.TempDir())
	succeeds(t, "card --home a --name a --host a.example.org")
	succeeds(t, "card --home b --name b --host 10.0.0.2")
	succeeds(t, "authority new")
	fails(t, "authority new", "exists")
	succeeds(t, "card --home evil --name evil --host ::ffff:10.0.0.2")
	fails(t, "authority issue b/member.card evil/member.card", "could pose as")
	require.NoFileExists(t, "b.pem")
	succeeds(t, "authority issue a/member.card b/member.card")
	fails(t, "authority issue evil/member.card", "could pose as")
	succeeds(t, "card --home namesake --name a --host A.example.org")
	fails(t, "authority issue namesake/member.card", "could pose as")
	fails(t, "authority issue b/member.card evil/member.card --same-host", "one card")
	succeeds(t, "authority issue evil/member.card --same-host")
	succeeds(t, "authority issue b/member.card evil/member.card")
	succeeds(t, "card --home new-b --name b --host 10.0.0.2")
	succeeds(t, "authority issue new-b/member.card --same-host")
	fails(t, "authority issue b/member.card", "could pose as")
	inShell(t, "cp -a authority cut; truncate -s -99 cut/issued.crt")
	fails(t, "authority issue a/member.card --dir cut", "cut off")
	inShell(t, `openssl verify -x509_strict -purpose sslserver -CAfile authority/authority.crt -verify_hostname a.example.org a.pem
		new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -addext basicConstraints=critical,CA:TRUE'
		$new -subj /CN=root -keyout root.key -out root.crt
		$new -subj /CN=issuing -keyout issuing.key -out issuing.crt -CA root.crt -CAkey root.key
		openssl req -new -key a/tls.key -subj /CN=a -addext subjectAltName=DNS:a.example.org |
			openssl x509 -req -copy_extensions copy -CA issuing.crt -CAkey issuing.key | cat - issuing.crt >own.pem
		cat root.crt root.key >leak.pem`)
	found := "genesis a/member.card b/member.card --authority "
	fails(t, found+"leak.pem", "only certificates")
	fails(t, found+"a.pem", "no certificate of an authority")
	require.Contains(t, succeeds(t, found+"root.crt"), `"CN=root"`)

	first := "init --home a --genesis genesis.json"
	fails(t, first, "add --certificate")
	fails(t, first+" --certificate a.pem", "unknown authority")
	fails(t, first+" --certificate b.pem", "not for the key")
	succeeds(t, first+" --certificate own.pem")
	inShell(t, "cmp network.crt root.crt; cmp a/network.crt root.crt; cat authority/authority.crt >>a/network.crt")

	succeeds(t, "card --home a --host 10.0.0.9")
	fails(t, "authority install a.pem --home a", "10.0.0.9")
	succeeds(t, "authority issue a/member.card")
	require.Contains(t, succeeds(t, "authority install a.pem --home a"), "valid for the host 10.0.0.9")
}

func TestKeyInSSHAgent(t *testing.T) {
	t.Setenv("SSH_AUTH_SOCK", testenv.SSHAgent(t))
	t.Chdir(t.TempDir())
	inShell(t, "ssh-keygen -N '' -t ed25519 -f id; ssh-keygen -N '' -t ecdsa -f other")
	card := "card --home a --name a --host 10.0.0.1 --admin-key "
	fails(t, card+"id", "ssh-add id")
	fails(t, card+"other.pub", "need ssh-ed25519")
	fails(t, card+"id.pub", "`ssh-add -l` lists SHA256:")
	inShell(t, "ssh-add id; rm id")
	require.Contains(t, succeeds(t, card+"id.pub"), ",admin="+strings.TrimSpace(succeeds(t, "keys show id.pub")))
	require.NoFileExists(t, "a/admin.key")
	succeeds(t, "genesis a/member.card") // verifies the agent's signature
	fails(t, "card --home a --zone east", "--admin-key")
}

// A lyingNode says what it likes about a request.
type lyingNode struct {
	*fakeNode
	said logapi.Request
}

func (n lyingNode) Requests() []logapi.Request { return []logapi.Request{n.said} }

func TestSignerDoesNotBelieveTheNode(t *testing.T) {
	t.Chdir(t.TempDir())
	honest := new(fakeNode).serve(t)
	catalog := console(nil, nil).Program.Catalog()
	asking := func(flags string) consensus.Request {
		require.Contains(t, succeeds(t, "log reconfigure --out req.json --rpc "+honest+" "+flags), "--sig SIGNATURE --rpc "+honest)
		text, err := os.ReadFile("req.json")
		require.NoError(t, err)
		q, err := request.Decode(catalog, text)
		require.NoError(t, err)
		require.NoError(t, os.Remove("req.json"))
		return q.Request
	}
	harmless, harmful := asking("--gas-limit 60000000"), asking("--remove bank-c")
	serve := func(signature consensus.Signature) string {
		server := gethrpc.NewServer()
		require.NoError(t, server.RegisterName("log", lyingNode{new(fakeNode), logapi.Request{
			Submission: logapi.Submission{Request: harmful.Encode(), Signatures: logapi.NewSignatures([]consensus.Signature{signature})},
			Hash:       harmless.Hash().String(), Changes: []string{"a lie"}, SignedBy: []string{"a lie"}, State: "waiting\x1b[2J",
		}}))
		listener := httptest.NewServer(server)
		t.Cleanup(func() { listener.Close(); server.Stop() })
		return " --rpc " + listener.URL
	}
	liar := serve(harmful.Sign(privateKey(101)))
	for _, line := range []string{"requests list", "requests list --json", "requests show " + harmful.Hash().String()} {
		shown := succeeds(t, line+liar)
		require.Regexp(t, "leaves:? +bank-c", shown)
		require.NotRegexp(t, "a lie|\x1b|"+harmless.Hash().String(), shown)
	}
	fails(t, "requests sign --key k "+harmless.Hash().String()+liar, "knows no request")
	fails(t, "requests sign --key k "+harmful.Hash().String()[:16]+liar, "the whole hash")
	fails(t, "requests list"+serve(harmless.Sign(privateKey(101))), "false request")
}
