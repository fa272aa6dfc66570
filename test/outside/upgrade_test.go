package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/memstate"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/test/testenv"
)

// laterVotes is the poll of later releases. Rules 2 ignore the case of an option, rules 3 refuse
// options of one letter, and under rules 4 the poll cannot be saved.
type laterVotes struct {
	votes
	rules *uint32 // of the last command
}

func (v laterVotes) Apply(c apps.Command) any {
	if *v.rules = c.Rules; c.Rules >= 2 {
		c.Payload = []byte(strings.ToLower(string(c.Payload)))
	}
	if c.Rules >= 3 && len(c.Payload) == 1 {
		return errors.New("too short")
	}
	return v.votes.Apply(c)
}

func (v laterVotes) Save(w io.Writer) error {
	if *v.rules >= 4 {
		return errors.New("a bug")
	}
	return v.votes.Save(w)
}

func laterRoutes(mux *http.ServeMux, n memstate.Replica[laterVotes]) {
	mux.HandleFunc("GET /votes/", func(w http.ResponseWriter, r *http.Request) { n.Read(w, r, func(v laterVotes) any { return v.votes }) })
	mux.HandleFunc("POST /votes/{option}", func(w http.ResponseWriter, r *http.Request) { n.Propose(w, r, []byte(r.PathValue("option"))) })
}

func laterKind(oldest, newest uint32) apps.Kind {
	k := kind()
	k.OldestRules, k.Rules = oldest, newest
	k.Open = memstate.Kind(k, func(apps.Env) laterVotes { return laterVotes{votes{}, new(uint32)} }, laterRoutes).Open
	return k
}

// upgrade runs `log reconfigure --upgrade` with a build, and returns the exit code and the output.
func (n network) upgrade(build string, flags ...string) (cli.ExitCode, string) {
	p := spawn(n.T, build, append([]string{"log", "reconfigure", "--upgrade", n.rpc(), "--key", filepath.Join(n.dir, "admin.key")}, flags...)...)
	return cli.ExitCode(p.wait()), p.output.String()
}

func (n network) upgrades(build, want string, flags ...string) {
	n.Helper()
	code, out := n.upgrade(build, flags...)
	require.Zero(n, code, out)
	require.Regexp(n, want, out)
}

func (n network) cannotUpgrade(build, why string, flags ...string) {
	n.Helper()
	code, out := n.upgrade(build, flags...)
	require.NotZero(n, code, out)
	require.Regexp(n, why, out)
}

// TestUpgrade: members change their binaries and go back, until administrators raise the rules. New nodes
// then replay each entry under the rules of its time, or begin with a snapshot.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "old", "--nodes=2", "--observers=2", "--apps=votes")
	nodes := []*process{n.start("old", 0), n.start("old", 1), n.start("old", 2)}
	replace := func(build, state string, some ...int) {
		for _, i := range some {
			require.Zero(t, nodes[i].end(os.Interrupt))
			nodes[i] = n.start(build, i)
			n.expect(i, "GET /votes/", "200 "+state)
		}
	}
	n.expect(0, "POST /votes/tea", "200 1")
	n.cannotUpgrade("old", "nothing to upgrade")
	n.cannotUpgrade("1-to-2", "has version 2, and this program has version 1")

	replace("1-to-2", `{"tea":1}`, 0)
	n.expect(0, "POST /votes/Tea", "200 1") // still the old rules
	state := `{"Tea":1,"tea":1}`
	n.cannotUpgrade("1-to-2", "node1 cannot follow the upgrade: its program .* lacks the new rules")
	replace("old", state, 0)
	replace("1-to-2", state, 0, 1)
	n.upgrades("1-to-2", `(?s)rules +votes: 1 -> 2.*votes on node0, node1: 1 of 2 commands in lsn 1 to \d+ would have ended otherwise.*otherwise +lsn \d+, command 0: result`+
		`.*node2 may end at the upgrade`, "--dry-run")
	n.expect(1, "GET /votes/", "200 "+state)

	n.upgrades("1-to-2", "(?s)1 of 2 commands.*switched complete")
	n.expect(1, "POST /votes/TEA", "200 2")
	n.expect(1, "POST /votes/x", "200 1")
	state = `{"Tea":1,"tea":2,"x":1}`
	newer.ends(t, nodes[2])
	require.Zero(t, nodes[1].end(os.Interrupt))
	newer.ends(t, n.start("old", 1))
	nodes[1], nodes[2] = n.start("1-to-3", 1), n.start("1-to-3", 2)
	n.expect(2, "GET /votes/", "200 "+state)

	replace("1-to-3", state, 0)
	n.upgrades("1-to-3", "(?s)-> too short.*switched complete")
	n.expect(0, "POST /votes/y", `409 {"error":"too short"}`)
	fresh := n.start("1-to-3", 3)
	n.expect(3, "GET /votes/", "200 "+state)
	require.Zero(t, fresh.end(os.Interrupt))
	require.NotContains(t, fresh.output.String(), "application restored", "it has replayed the log")
	require.Contains(t, succeed(t, "1-to-3", "verify", "--home", n.home(3)), "equal")

	require.NoError(t, os.RemoveAll(filepath.Join(n.home(3), "data")))
	fresh = n.start("2-to-3", 3)
	testenv.Eventually(t, "the node names the snapshot that it needs", func() bool {
		return strings.Contains(fresh.output.String(), "has no rules before version 2, so it needs a snapshot from lsn")
	})
	answer, err := http.Post(strings.TrimPrefix(n.rpc(), "--rpc="), "application/json", strings.NewReader(`{"jsonrpc":"2.0","id":1,"method":"log_snapshot"}`))
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	n.expect(3, "GET /votes/", "200 "+state)
}

// TestUpgradeIsRefused: rules that fail in the dry run are not sealed, and neither are rules that an
// absent member may lack.
func TestUpgradeIsRefused(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "old", "--nodes=3", "--apps=votes")
	nodes := []*process{n.start("1-to-4", 0), n.start("1-to-4", 1), n.start("1-to-4", 2)}
	for i := range nodes {
		n.expect(i, "POST /votes/tea", fmt.Sprint("200 ", i+1))
	}
	n.cannotUpgrade("1-to-4", "node0 cannot follow the upgrade: dry run of rules 4 of votes: .*a bug")
	require.Zero(t, nodes[2].end(os.Interrupt))
	n.expect(0, "POST /votes/tea", "200 4")
	n.cannotUpgrade("1-to-2", "node2 cannot follow the upgrade: it does not answer")
	n.upgrades("1-to-2", "switched complete", "--remove=node2")
	n.expect(1, "POST /votes/TEA", "200 5")
}
