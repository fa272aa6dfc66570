package setup

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/guide"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// approve runs commands. After each proposal, bank-b and bank-c sign.
func (r *runbook) approve(commands ...string) (output string) {
	for _, command := range commands {
		if output = r.do(command); strings.Contains(command, "--propose") {
			require.Contains(r.t, r.do("bc$ ledgerd requests sign $REQUEST --home node --key node/admin.key"), "switched complete")
		}
	}
	return output
}

// TestReconfigureGuide runs each command of docs/reconfigure.md, and each row of its table of flags.
func TestReconfigureGuide(t *testing.T) {
	testenv.Shard(t, "operations")
	const page = "docs/reconfigure.md"
	r := openRunbook(t, page, 6)
	require.Contains(t, r.follow("Several signatures", 0, 1), "epoch=2")
	require.Contains(t, r.ends(70, "a$ ledgerd requests sign $REQUEST --home node --key node/admin.key"), "taken effect already")
	require.Contains(t, r.follow("An offline key", 0, 1), "epoch=4")

	r.env["SSH_AUTH_SOCK"] = testenv.SSHAgent(t)
	r.install("ssh-keygen", testenv.Need(t, "ssh-keygen"))
	r.install("ssh-add", testenv.Need(t, "ssh-add"))
	for _, m := range regexp.MustCompile(`bank-(.) \(key (\w+)`).FindAllStringSubmatch(r.follow("A key in ssh-agent", 0), -1) {
		r.env["KEY_"+strings.ToUpper(m[1])] = m[2]
	}
	steps := r.block("A key in ssh-agent", 1)
	r.env["KEY_D"] = strings.TrimSpace(r.do(steps[0]+" -N ''", steps[1], steps[2]))
	r.erase("d", "node/signer")
	r.approve(steps[3:]...)

	rows := regexp.MustCompile("(?m)^\\| `(--.*?)` ").FindAllStringSubmatch(guide.Section(t, page, "What you can change"), -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		r.approve("a$ ledgerd log reconfigure --home node " + row[1] + " --propose --key node/admin.key")
	}
	for _, heading := range []string{"A node moves", "Observers", "Writers"} {
		r.approve(r.block(heading, 0)...)
	}
	r.await(r.block("A node moves", 1)[0], "bank-d .*orders")
	r.await("e$ ledgerd organisations --home node", "bank-b has the nodes bank-b, branch")
	r.approve(r.block("Removing and banning a node", 0)...)
	r.approve(r.block("Applications beside the ledger", 0)...)
	r.approve(r.block("Applications beside the ledger", 1)...)
	r.approve(regexp.MustCompile(`a\$ ledgerd log .*`).FindString(guide.Text(t, "docs/sizing.md")))
	r.await("d$ ledgerd log status --home node", "quota=8GiB")

	steps = r.block("Log servers", 0)
	r.env["CARD"] = strings.TrimSpace(r.do(steps[0]))
	r.says(r.launch(steps[1]), "ready")
	r.approve(steps[2:]...)
}

// TestAccessGuide runs each command of docs/access.md.
func TestAccessGuide(t *testing.T) {
	testenv.Shard(t, "operations")
	r := openRunbook(t, "docs/access.md", 4)
	require.Regexp(t, "(?s)kubernetes +bank-a +kv:write.*treasury +bank-a +revoked", r.follow("Clients and their rights", 0))
	r.follow("Rights", 0)
	key, _, _ := ed25519.GenerateKey(nil)
	keys := fmt.Appendf(nil, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`, base64.RawURLEncoding.EncodeToString(key))
	require.NoError(t, os.WriteFile(filepath.Join(r.dirs[0], "jwks.json"), keys, 0o644))
	require.Contains(t, r.follow("Credentials", 0), "issuer-")
	r.approve(r.block("Who may grant", 0)...)
	r.await("b$ ledgerd clients add more kv:write --home node", "do not allow the member bank-b to grant kv:write")
}

// TestPolicyGuide runs each command of docs/policies.md.
func TestPolicyGuide(t *testing.T) {
	testenv.Shard(t, "operations")
	r := openRunbook(t, "docs/policies.md", 4)
	r.install("etcdctl", testenv.Need(t, "etcdctl"))
	require.Contains(t, r.follow("The default policy", 0), "bank-a can read all data, and can change in kv key /bank-a/*, key /shared/*;")
	put := r.block("The default policy", 1)[0]
	r.do(put)
	put = strings.Replace(put, "/bank-b/", "/rates/", 1)
	r.await(put, "outside the client's rights or an organisation's policy")
	r.approve(r.block("Change a policy", 0)...)
	r.await(put, "OK")
	r.approve(r.block("A network without a policy", 0)...)
	require.Contains(t, r.ends(2, "a$ ledgerd genesis bank-a.card bank-b.card --engine comet --apps postgres --out other.json"), "postgres.writers=NAME")
}

// TestUpgradeGuide runs each command of docs/upgrade.md on a network that release 1.0.0 has made. A founder
// then leaves, as in docs/organisations.md.
func TestUpgradeGuide(t *testing.T) {
	testenv.Shard(t, "upgrade")
	r, old := readRunbook(t, "docs/upgrade.md"), process.Release(t, process.FirstRelease)
	r.world = newWorld(t, 4)
	r.install("curl", testenv.Need(t, "curl"))
	use := func(binary string) {
		require.NoError(t, os.Remove(filepath.Join(r.bin, "ledgerd")))
		r.install("ledgerd", binary)
	}
	use(old)
	for _, command := range page(t, "Four organisations") {
		if !strings.Contains(command, "ledgerd authority") {
			r.do(regexp.MustCompile(` --(authority|certificate) \S+`).ReplaceAllString(strings.Replace(command, "raft", "comet", 1), ""))
		}
	}
	r.env["TOKEN"] = strings.TrimSpace(r.do("a$ ledgerd clients add postgres postgres:admin --home node"))
	leaked := regexp.MustCompile(`0x[0-9a-fA-F]{40}`).FindString(r.do("c$ ledgerd card --home node"))
	r.do("a$ ledgerd permissions revoke " + leaked + " send deploy administer --key node/account.key --home node")
	use(process.Binary(t))
	mayStop, restart, _ := strings.Cut(r.block("1. Replace the binaries", 0)[0][1:], " && ")
	require.Equal(t, "sudo systemctl restart ledgerd", restart)
	for _, host := range []string{"a", "b", "c", "d"} {
		r.do(host + mayStop)
		r.halt(host)
		r.do(host + "$ ledgerd start --home node")
	}
	r.follow("1. Replace the binaries", 1)
	login := "d$ ledgerd clients whoami --rpc https://10.0.0.4:8545 --tls-ca network.crt --token $TOKEN"
	r.do(login)
	r.await("d$ ledgerd doctor --home node", "warning +policy +under the rules of 1.0")
	r.decideBefore()
	require.Regexp(t, "(?s)access: 3 -> 4.*dry run +access .*the state differs", r.follow("2. Rehearse", 0))
	require.Contains(t, r.follow("3. Sign", 0), "switched complete")
	r.decideAfter()
	require.Contains(t, r.do("a$ ledgerd permissions show "+leaked+" --home node"), "none", "the upgrade undoes no revocation")

	r.await(login, "only at the nodes of its organisation")
	r.do(strings.Replace(login, "10.0.0.4", "10.0.0.1", 1))
	leaving := readRunbook(t, "docs/organisations.md")
	leaving.world = r.world
	leaving.follow("What an organisation owns", 0)
	leaving.follow("An organisation leaves", 0, 1)
	r.await(login, "wrong or revoked")

	r.halt("d")
	use(old)
	r.ends(81, "d$ ledgerd start --home node")
}

// decideBefore runs the commands of docs/upgrade.md that precede the signed step from 1.0.
func (r *runbook) decideBefore() {
	const heading = "Before you sign"
	r.env["ACCOUNT"], r.env["FORMER"] = "0x00000000000000000000000000000000000000Aa", "0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed" // of docs/first-network.md
	r.env["OLD"] = regexp.MustCompile(`wallet .*(token-\w+)`).FindStringSubmatch(r.do("b$ ledgerd clients list --home node"))[1]
	require.Regexp(r.t, "bank-c, with the nodes bank-c, bank-d", r.follow(heading, 0))
	require.Regexp(r.t, "(?i)bank-b, with .*"+r.env["ACCOUNT"], r.follow(heading, 1))
	r.follow(heading, 2, 3, 4)
	require.Regexp(r.t, "author_rate.*32MiB", r.follow(heading, 5))
}

// decideAfter runs the commands of docs/upgrade.md that follow the signed step from 1.0.
func (r *runbook) decideAfter() {
	const heading = "After you have signed"
	r.await(r.block(heading, 0)[0], "bank-d has the node bank-d; the administrator bank-d; the account 0x")
	r.await("b$ ledgerd clients whoami --rpc https://10.0.0.1:8545 --tls-ca node/network.crt --tls-cert wallet.crt --tls-key wallet.key", "wallet")
	for i := 1; i < len(r.blocks[heading]); i++ {
		r.approve(r.block(heading, i)...)
	}
	r.await("d$ ledgerd log status --home node", "(?s)max_history=8760h.*notary")
	r.await("d$ ledgerd permissions show --home node", "(?i)"+r.env["ACCOUNT"]+" +send; belongs to bank-b")
	r.await("d$ ledgerd doctor --home node", "ok +policy")
	require.NotContains(r.t, r.do("b$ ledgerd clients list --home node"), r.env["OLD"])
}

// TestOldCards follows docs/first-network.md with cards and homes that release 1.0.0 has made.
func TestOldCards(t *testing.T) {
	testenv.Shard(t, "upgrade")
	w := newWorld(t, 6)
	w.install("curl", testenv.Need(t, "curl"))
	w.install("old", process.Release(t, process.FirstRelease))
	run := func(commands ...string) (output string) {
		for _, command := range commands {
			output = w.run(strings.Replace(command, "$ ledgerd card", "$ old card", 1))
		}
		return output
	}
	run(page(t, "Four organisations")...)
	require.Contains(t, run(page(t, "A fifth member")...), "epoch=2")
	run("f$ ledgerd card --home node --name bank-f --host 10.0.0.6 > bank-f.card", "a$ ledgerd authority issue bank-f.card",
		"f$ ledgerd start --home node --genesis genesis.json --fingerprint $FINGERPRINT --certificate bank-f.pem --bootstrap bank-e.card",
		"a$ ledgerd log reconfigure --home node --add bank-f.card"+w.signed())
	w.until("f$ ledgerd log status --home node", "this node orders")
}
