package setup

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/testenv"
)

// found runs the first section of the page with an engine.
func found(t *testing.T, engine string, hosts int) *world {
	w, commands := newWorld(t, hosts), page(t, "Four organisations")
	require.LessOrEqual(t, len(commands), 15)
	w.install("curl", testenv.Need(t, "curl"))
	for _, command := range commands {
		w.run(strings.Replace(command, "--engine raft", "--engine "+engine, 1))
	}
	return w
}

func TestFourOrganisations(t *testing.T) {
	t.Parallel()
	w := found(t, "raft", 4)
	w.until("d$ ledgerd permissions show --home node", "(?s)may send +listed accounts.*BeAed +send")
	require.Contains(t, w.ends(22, "c$ curl --fail --cacert node/network.crt https://10.0.0.1:9545/metrics"), "401")

	bundle, err := os.ReadFile(w.file('d', "network.crt"))
	require.NoError(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(bundle)
	for i := range 4 {
		for _, port := range []string{":8545", ":9545", ":2379", ":2181"} {
			host := w.Host(i).Addr.String()
			conn, err := w.Host(3).DialContext(t.Context(), "tcp", host+port)
			require.NoError(t, err)
			require.NoError(t, tls.Client(conn, &tls.Config{RootCAs: roots, ServerName: host}).HandshakeContext(testenv.Context(t)), host+port)
			conn.Close()
		}
	}

	w.run("b$ ledgerd clients add late-admin kv:read --home node", "d$ ledgerd card --home late --name late --host 10.0.0.9 > late.card")
	w.run("d$ ledgerd log reconfigure --home node --add-organisation late.card --accounts late=0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed --propose --key node/admin.key")
	w.until("c$ ledgerd requests list --home node", "warning .* client late-admin belongs to bank-b.*\nwarning .*BeAed belongs to bank-b")

	served := func() *x509.Certificate {
		conn, err := w.dial(t.Context(), "10.0.0.3:8545", &tls.Config{RootCAs: roots})
		require.NoError(t, err)
		defer conn.Close()
		return conn.ConnectionState().PeerCertificates[0]
	}
	first := served()
	w.run(page(t, "Certificates")...)
	require.NotEqual(t, first.SerialNumber, served().SerialNumber, "the renewed certificate needs no restart")

	node := w.nodes['a']
	w.configure('a', "# every = 0", "every = -1")
	require.NoError(t, node.Cmd.Process.Signal(syscall.SIGHUP))
	w.says(node, "settings not reloaded")
	w.configure('a', "every = -1", "every = 1\nkeep = 3")
	require.NoError(t, node.Cmd.Process.Signal(syscall.SIGHUP))
	w.says(node, "changed=snapshot.every")
	w.says(node, `only with a restart" settings=snapshot.keep`)
	testenv.Eventually(t, "the node makes a snapshot", func() bool {
		made, _ := os.ReadDir(w.file('a', "snapshots"))
		return len(made) > 0
	})
}

func TestInPlaceOfEtcd(t *testing.T) {
	t.Parallel()
	w, commands := newWorld(t, 3), page(t, "Three hosts in place of etcd")
	require.LessOrEqual(t, len(commands), 7)
	w.install("etcdctl", etcd.Program(t, "etcdctl"))
	w.run(commands...)
	for _, host := range "abc" {
		w.until(string(host)+"$ ledgerd log status --home node", "ordering")
	}
	require.Contains(t, w.run(page(t, "etcd's clients")...), "tea")
	w.ends(1, "a$ etcdctl --endpoints https://10.0.0.2:2379 --cacert node/network.crt --command-timeout 1s get drink")
}

// TestChanges: each change takes one request, and no other node opens again.
func TestChanges(t *testing.T) {
	testenv.Shard(t, "operations")
	for _, engine := range []string{"raft", "comet"} {
		t.Run(engine, func(t *testing.T) {
			w := found(t, engine, 6)
			require.Contains(t, w.run(page(t, "A fifth member")...), "epoch=2")
			require.Contains(t, w.run("e$ ledgerd log status --home node"), "this node orders")
			old := w.run("b$ ledgerd keys show node/node.key")
			require.Contains(t, w.run(page(t, "New keys")...), "epoch=3")
			require.NotEqual(t, old, w.run("b$ ledgerd keys show node/node.key"))
			require.Contains(t, w.run("b$ ledgerd log status --home node"), "this node orders")
			require.Contains(t, w.run("a$ ledgerd log members --home node"), "banned")
			w.run("b$ ledgerd clients revoke wallet --home node")

			require.NotContains(t, w.nodes['b'].Stderr(), "open loglet")
			w.rotateWhileDown()
			w.run("d$ ledgerd card --home node --port 9100 > moved.card", "a$ ledgerd log reconfigure --home node --update moved.card"+w.signed())
			w.until("d$ ledgerd doctor --home node", "ok +safety.*\nok +node") // all members count again
			w.run("d$ ledgerd doctor --home node")
			w.observe()
			for _, host := range []byte("ade") {
				require.Equal(t, 1, strings.Count(w.nodes[host].Stderr(), `msg="node open"`))
			}

			w.nodes['a'].Kill() // the quorum now needs the new member and both rotated ones
			if engine == "raft" {
				w.nodes['d'].Kill()
			}
			w.run("e$ ledgerd clients add last kv:read --home node --timeout 1m")
		})
	}
}

// rotateWhileDown seals a rotation that the node misses. The home is then as after a crash between
// the moves of the two keys: first without the Seal in its log, and then with it.
func (w *world) rotateWhileDown() {
	w.run("c$ ledgerd keys rotate --home node --out down.json")
	w.nodes['c'].Kill()
	require.NoError(w.t, os.Link(w.file('c', "node.key"), w.file('c', "old.key")))
	sending := w.launch("a$ ledgerd log reconfigure --home node --request down.json" + w.signed())
	w.says(sending, "completing")
	require.NoError(w.t, os.Rename(w.file('c', "next/consensus.key"), w.file('c', "consensus.key")))
	w.run("c$ ledgerd start --home node")
	require.Zero(w.t, sending.Wait(w.t, 2*testenv.Timeout))
	require.Contains(w.t, w.run("c$ ledgerd log status --home node"), "this node orders")

	w.nodes['c'].Kill()
	require.NoError(w.t, os.Rename(w.file('c', "node.key"), w.file('c', "next/node.key")))
	require.NoError(w.t, os.Rename(w.file('c', "old.key"), w.file('c', "node.key")))
	require.Contains(w.t, w.run("c$ ledgerd start --home node", "c$ ledgerd log status --home node"), "this node orders")
}

// observe admits an observer, rotates its keys, and removes it.
func (w *world) observe() {
	w.run("f$ ledgerd card --home node --name audit --host 10.0.0.6 > audit.card", "a$ ledgerd authority issue audit.card")
	require.Contains(w.t, w.ends(70, "a$ ledgerd log reconfigure --home node --add audit.card"+w.signed()), "audit would not vote")
	w.run("a$ ledgerd log reconfigure --home node --add-observer audit.card"+w.signed(),
		"f$ ledgerd start --home node --genesis genesis.json --fingerprint $FINGERPRINT --bind 0.0.0.0 --certificate audit.pem")
	w.until("f$ ledgerd log segments --home node", "observers: audit")
	w.run("f$ ledgerd keys rotate --home node" + w.signed())
	w.says(w.nodes['f'], "continues with its next keys")
	w.until("f$ ledgerd doctor --home node", "this node and bank-a reach each other")
	w.run("a$ ledgerd log reconfigure --home node --remove audit" + w.signed())
	require.Regexp(w.t, "bank-a at .* refuses this node.*\n.*peer.bootstrap", w.ends(1, "f$ ledgerd doctor --home node"))
}

func TestDoctor(t *testing.T) {
	testenv.Shard(t, "operations")
	w, doctor := found(t, "comet", 4), "d$ ledgerd doctor --home node"
	w.nodes['d'].Kill()
	require.Regexp(t, "(?s)is stopped.*this node and bank-c reach each other.*ok +clock", w.run(doctor))

	w.configure('d', "[peer]", "[peer]\nlisten = \"127.0.0.1:9000\"")
	w.configure('d', "[log]", "[log]\nretain = 5\nreserve = \"1000000GiB\"")
	require.NoError(t, os.Chmod(w.file('d', "tls.key"), 0o644))
	require.NoError(t, w.Cut([]int{3}, []int{0}))
	stopped := w.ends(1, doctor)
	t.Log(stopped)
	w.run("d$ ledgerd start --home node --without access")
	w.says(w.nodes['d'], "ready http=https://") // so it has read its key
	require.NoError(t, os.WriteFile(w.file('d', "consensus.key"), []byte("junk"), 0o600))
	running := w.ends(1, doctor)
	require.Regexp(t, "(?s)consensus.key.*access does not run", running)
	for _, report := range []string{stopped, running} {
		for _, finding := range []string{
			"this machine does not reach bank-a", "bank-b does not reach this node at 10.0.0.4:9000", "chmod 600 node/tls.key", "less than log.reserve", "set snapshot.every",
		} {
			require.Contains(t, report, finding)
		}
	}
}
