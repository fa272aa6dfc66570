package notary

import (
	"crypto/ed25519"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"filippo.io/torchwood"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"ledgerd/apps/notary/receipt"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

const (
	witnessName  = "witness.example.com"
	failures     = `ledgerd_notary_witness_failures_total{witness="auditor"}`
	inconsistent = `ledgerd_notary_witness_inconsistent{witness="auditor"}`
)

// A witness is torchwood's litewitness. The parameters call it "auditor", and node0 sends to it.
type witness struct {
	*process.Process
	t                 *testing.T
	address, database string
	args              []string
}

// startWitnessed starts three members and their witness.
func startWitnessed(t *testing.T) (*network, *witness) {
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	sshKey, err := ssh.NewPublicKey(public)
	require.NoError(t, err)
	w := &witness{t: t, address: testenv.FreeAddress(t), database: filepath.Join(t.TempDir(), "witness.db")}
	w.args = []string{"-name", witnessName, "-db", w.database, "-listen", w.address, "-ssh-agent", serveAgent(t, private), "-key", ssh.FingerprintSHA256(sshKey)}

	n := newNetwork(t, 3)
	n.Nodes[0].Env = []string{"LEDGERD_NOTARY_WITNESSES=auditor=http://" + w.address}
	n.Start()
	w.register(n.policy(n.Nodes[0]))
	w.start()
	signer, err := torchwood.NewCosignatureSigner(witnessName, private)
	require.NoError(t, err)
	n.Reconfigure("--app-param", "notary.witness.auditor="+signer.Verifier().String()+",node0", "--app-param", "notary.witness_interval=1s")
	n.Agree()
	return n, w
}

// serveAgent serves a key until the test ends, and returns the path of the socket.
func serveAgent(t *testing.T, key ed25519.PrivateKey) string {
	keys := agent.NewKeyring()
	require.NoError(t, keys.Add(agent.AddedKey{PrivateKey: key}))
	dir, err := os.MkdirTemp("", "agent") // the path of a socket must be short
	require.NoError(t, err)
	listener, err := net.Listen("unix", filepath.Join(dir, "socket"))
	require.NoError(t, err)
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_ = agent.ServeAgent(keys, conn) // until the witness ends
			conn.Close()
		}
	})
	t.Cleanup(func() {
		listener.Close()
		serving.Wait()
		require.NoError(t, os.RemoveAll(dir))
	})
	return listener.Addr().String()
}

func (w *witness) program(name string) string {
	return testenv.Need(w.t, process.Bin(w.t, "notary/"+name))
}

// register makes the log of a policy known to the witness.
func (w *witness) register(policy string) {
	key := regexp.MustCompile(`(?m)^log (\S+)`).FindStringSubmatch(policy)[1]
	origin, _, _ := strings.Cut(key, "+")
	process.Must(w.t, w.program("witnessctl"), "add-log", "-db", w.database, "-origin", origin)
	process.Must(w.t, w.program("witnessctl"), "add-key", "-db", w.database, "-origin", origin, "-key", key)
}

func (w *witness) start() {
	w.Process = process.Launch(w.t, nil, exec.Command(w.program("litewitness"), w.args...))
	w.AwaitMessage(w.t, "listening")
}

// witnessed adds a statement, and returns its receipt with the witness's cosignature.
func (n *network) witnessed(at *process.Replica) string {
	n.t.Helper()
	text := n.Must("notary", "add", "--hash", randomHashes(1)[0].String(), "--witnessed", "--rpc", at.HTTP)
	proven, said := n.verify(text, n.policy(at, "--witnesses", "1"))
	require.Equal(n.t, []string{witnessName}, proven.Signed.Witnesses)
	require.Contains(n.t, said, "1 witness")
	return text
}

// TestWitness: litewitness cosigns. While it is away, only the receipts that need it wait.
func TestWitness(t *testing.T) {
	testenv.Shard(t, "notary")
	n, w := startWitnessed(t)
	sender, other := n.Nodes[0], n.Nodes[1]
	n.witnessed(other)
	n.add(other, 1000) // for a longer proof of consistency
	n.witnessed(sender)

	w.Kill()
	before := sender.Metric(failures)
	text, proven := n.notarise(other)
	require.NotContains(t, text, witnessName)
	n.refuse(text, n.policy(other, "--witnesses", "1"), receipt.ErrQuorum)
	testenv.Eventually(t, "the failures are counted", func() bool { return sender.Metric(failures) > before })
	require.Contains(t, n.Must("log", "status", "--rpc", sender.HTTP), "the witness auditor does not cosign")
	renew := []string{"notary", "receipt", "--renew", n.file(text), "--witnessed", "--rpc", other.HTTP}
	require.Contains(t, n.Refused(append(renew, "--wait", "2s")...), "witness")

	var late testenv.Buffer
	cmd := n.Command(renew...)
	cmd.Stdout = &late
	waiting := process.Launch(t, nil, cmd)
	n.Kill(sender) // it forgets the size of the witness's tree
	n.Start(sender)
	require.Empty(t, late.String())
	w.start()
	require.Zero(t, waiting.Wait(t, testenv.Timeout))
	renewed, _ := n.verify(late.String(), n.policy(other, "--witnesses", "1"))
	require.Equal(t, proven.Leaf, renewed.Leaf)
	require.Zero(t, sender.Metric(inconsistent))
	require.NotContains(t, n.Must("log", "status", "--rpc", sender.HTTP), "does not cosign")
}

// TestRewrittenHistory: all members go back to copies of their homes. They sign the other history without
// knowing, and only the witness and the auditor can tell.
func TestRewrittenHistory(t *testing.T) {
	testenv.Shard(t, "notary")
	n, _ := startWitnessed(t)
	node, copies := n.Nodes[0], t.TempDir()
	n.witnessed(node)
	policy := n.policy(node)
	audit := n.audit(node, n.file(policy))
	n.Stop()
	for _, r := range n.Nodes {
		process.Must(t, "cp", "-a", r.Home, copies)
	}
	n.Start()
	n.add(node, 10)
	n.witnessed(node)
	n.Must(audit...)
	n.Stop()
	for _, r := range n.Nodes {
		require.NoError(t, os.RemoveAll(r.Home))
		process.Must(t, "cp", "-a", filepath.Join(copies, r.Name), r.Home)
	}

	n.Start()
	n.add(node, 100) // so the sizes alone do not give it away
	forged, proven := n.notarise(node)
	n.verify(forged, policy)
	node.AwaitMessage(t, "a witness refuses the log as inconsistent")
	require.Regexp(t, `(?i)\berror\b.*a witness refuses the log`, node.Stderr())
	require.EqualValues(t, 1, node.Metric(inconsistent))
	forged, _ = n.receipt(node, query{"hash": proven.Leaf.Hash})
	n.refuse(forged, n.policy(node, "--witnesses", "1"), receipt.ErrQuorum)
	for range 2 { // the first audit has kept its state
		require.Contains(t, n.Refused(audit...), "FORK")
	}
}
