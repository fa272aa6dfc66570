package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/rpc/logapi"
	"ledgerd/test/internal/postgres"
	"ledgerd/test/process"
	"ledgerd/test/testenv"
)

// TestRollingUpgrade takes a network of 1.0.0 to this program node by node, back, forward again, and through
// the signed step. Clients of all protocols write all the time, and no acknowledged write is lost.
func TestRollingUpgrade(t *testing.T) {
	testenv.Shard(t, "upgrade")
	for engine, flags := range map[string][]string{"raft": nil, "paxos": {"--servers", "1"}, "comet": nil} {
		t.Run(engine, func(t *testing.T) { rollingUpgrade(startNetwork(t, engine, 4, flags...).startLoad()) })
	}
	t.Run("one node", func(t *testing.T) { rollingUpgrade(startNetwork(t, "local", 1).startLoad()) })
}

// TestCrashes: each release continues on the files that the other one has left at kill -9. The network has
// one member, so that no other copy can hide a loss.
func TestCrashes(t *testing.T) {
	testenv.Shard(t, "upgrade")
	for _, engine := range []string{"local", "raft", "paxos", "comet"} {
		t.Run(engine, func(t *testing.T) {
			l := startNetwork(t, engine, 1).startLoad()
			member := l.members[0]
			for _, binary := range []string{l.new, l.old, l.new} {
				l.awaitWrites()
				l.Kill(member)
				member.Binary = binary
				l.Start(member)
			}
			l.awaitWrites()
			l.check(member)
			l.Binary = l.new
			l.Verify()
		})
	}
}

// TestFeedbackAwaitsSignedStep: the slot that carries hot_standby_feedback outlasts the way back. Version 1.0
// would never move it, and VACUUM would then remove no row again.
func TestFeedbackAwaitsSignedStep(t *testing.T) {
	testenv.Shard(t, "upgrade")
	n := startNetwork(t, "raft", 2)
	n.Stop(n.members...)
	n.Binary, n.Env = n.new, append(n.Env, "LEDGERD_POSTGRES_SETTINGS=hot_standby_feedback=on")
	for _, r := range n.members {
		r.Binary = n.new
	}
	n.Start(n.members...)
	for _, r := range n.members {
		n.awaitColumn(n.sql(r, "shop", standby), "SELECT 'the server runs'")
	}
	first := n.members[0]
	holding := func() []string {
		return n.awaitColumn(n.sql(first, "shop", ""), "SELECT slot_name::text FROM pg_replication_slots WHERE xmin IS NOT NULL")
	}
	time.Sleep(3 * time.Second) // a standby reports each second
	require.Empty(t, holding())
	n.Must(n.request(first, "--upgrade")...)
	testenv.Eventually(t, "the feedback has its effect", func() bool { return len(holding()) > 0 })
}

func rollingUpgrade(l *load) {
	t, first := l.t, l.members[0]
	l.endPhase("1.0")
	views := l.awaitColumn(l.sql(first, "shop", ""), "SELECT format('%I.%I', schemaname, viewname) FROM pg_views WHERE schemaname !~ '^pg_|^information'")
	require.Contains(t, views, "kv.current")

	l.replaceServers(l.new)
	order := l.order()
	last := order[len(order)-1]
	if others := order[:len(order)-1]; len(others) > 0 {
		l.replace(l.new, views, others...)
		l.refusesNews(others[0], last)
	}
	require.Contains(t, l.Refused(l.request(last, "--apps", "+notary")...), `no application "notary"`)
	require.Contains(t, l.Refused(l.request(last, "--upgrade")...), "this program has version")
	l.replace(l.new, views, last)
	l.endPhase("forward")

	l.replaceServers(l.old)
	l.replace(l.old, views, l.order()...)
	l.endPhase("back")
	at := l.backedUp(first)
	require.Equal(t, l.restoreCopy(l.old, at), l.restoreCopy(l.new, at), "both releases restore what both have written")

	l.replaceServers(l.new)
	l.replace(l.new, views, l.order()...)
	l.endPhase("forward again")

	report := l.Must(l.request(first, "--upgrade", "--dry-run")...)
	for _, app := range []string{"kv", "ledger", "postgres", "topics", "zookeeper"} {
		require.Regexp(t, `dry run +`+app+` on node0`, report)
	}
	require.NotRegexp(t, `(?m)^otherwise|0 of 0 answer`, report)
	l.endPhase("dry run")
	require.Contains(t, l.Must(l.request(first, "--upgrade")...), "switched complete")
	l.readStandbys(views)
	l.endPhase("signed step")

	l.Must(l.request(first, "--apps", "+notary,+children")...)
	l.useNotary()
	l.useChildren()
	l.endPhase("new applications")

	l.check(l.members...)
	l.Agree()
	for _, r := range l.members {
		l.backedUp(r)
	}
	l.restoreCopy(l.new, l.backedUp(first))
	l.Verify()
	_, messages, code := process.Run(t, l.old, "start", "--home", first.Home)
	require.Equal(t, 81, code, messages)
}

// order returns the members, with PostgreSQL's writer as the second. So the writer has a standby of the
// other release, and then hands over in a mixed network.
func (l *load) order() []*process.Replica {
	name := l.awaitColumn(l.sql(l.members[0], "ledger", ""), "SELECT member FROM postgres.writer")[0]
	writer := l.members[slices.IndexFunc(l.members, func(r *process.Replica) bool { return r.Name == name })]
	others := l.Except(writer)
	return slices.Insert(others, min(1, len(others)), writer)
}

// replaceServers restarts the log servers with a binary. From then on, this program runs the commands.
func (l *load) replaceServers(binary string) {
	for _, s := range l.Servers {
		l.Binary = binary
		s.Terminate(l.t)
		s.Start()
		l.awaitWrites()
	}
	l.Binary = l.new
}

// lockTimeouts matches the warnings of a writer that has waited a second for a lock, and tries again. A slow
// machine causes them. If a lock stayed, check would miss the messages of the outbox.
var lockTimeouts = regexp.MustCompile(`(?m)^.*cannot publish.*SQLSTATE 55P03.*$`)

// replace restarts members with a binary, as in docs/upgrade.md. After each restart, all members serve.
func (l *load) replace(binary string, views []string, members ...*process.Replica) {
	for _, r := range members {
		stdout, stderr, code := l.Run("may-stop", "--home", r.Home, "--wait", "100s")
		require.Equal(l.t, map[bool]int{true: 83}[len(l.members) == 1], code, stdout+stderr) // 83: it has no substitute
		begun := time.Now()
		if l.Stop(r); time.Since(begun) > maxPause {
			messages, _ := os.ReadFile(filepath.Join(r.Home, "local", "postgres", "postgresql.log")) // 1.0.0 has none
			l.t.Logf("%s has taken %v to stop; its server's last messages:\n%s", r.Name, time.Since(begun), messages[max(0, len(messages)-4096):])
		}
		messages := lockTimeouts.ReplaceAllString(r.Stderr(), "")
		require.NotRegexp(l.t, "diverged|another history|application restored|cannot publish|cannot make the foreign", messages, r.Name)
		r.Binary = binary
		l.Start(r)
		l.awaitWrites()
		l.readStandbys(views)
	}
}

// readStandbys uses the views and the reading functions of 1.0 in each member's own server. Their
// definitions come from the writer's program, and the member's program answers them.
func (l *load) readStandbys(views []string) {
	queries := []string{"SELECT kv.get('/etcd/0'), kv.get('absent'), zookeeper.get('/sql-commit-writes/0'), chain.query('SELECT 1')"}
	for _, view := range views {
		queries = append(queries, "TABLE "+view+" LIMIT 1")
	}
	for _, r := range l.members {
		testenv.Retry(l.t, r.Name+" has a standby", func() error {
			ctx := testenv.Context(l.t)
			conn, err := pgx.ConnectConfig(ctx, l.sql(r, "shop", standby))
			if err != nil {
				return err
			}
			defer conn.Close(ctx)
			for _, query := range queries {
				_, err := conn.Exec(ctx, query)
				refusal, _ := errors.AsType[*pgconn.PgError](err)
				if err != nil && (refusal == nil || !slices.Contains([]string{"0A", "22", "42"}, refusal.Code[:2])) { // a later attempt may succeed
					return err
				} else if err != nil && !strings.Contains(refusal.Message, "needs a condition") {
					l.t.Errorf("%s with %s: %s: %v", r.Name, filepath.Base(r.Binary), query, err)
				}
			}
			return nil
		})
	}
}

// refusesNews asks a node for what the last member with 1.0.0 cannot run. The others would be a quorum.
func (l *load) refusesNews(at, old *process.Replica) {
	require.Regexp(l.t, "the program of "+old.Name+` lacks an application; replace its binary.*"notary"`, l.Refused(l.request(at, "--apps", "+notary")...))
	require.Regexp(l.t, old.Name+" cannot follow the upgrade: .*lacks the new rules", l.Refused(l.request(at, "--upgrade")...))
}

// restored is the output of `ledgerd restore`.
type restored struct {
	LSN    consensus.LSN
	Digest string
	Apps   []struct{ Name, Digest, Problem string }
}

// restoreCopy verifies the backup with a binary, and restores a copy up to an LSN.
func (n *network) restoreCopy(binary string, until consensus.LSN) (r restored) {
	process.Must(n.t, binary, n.fromBackup("backup", "verify")...)
	home := filepath.Join(postgres.TempDir(n.t), "copy")
	out := process.Must(n.t, binary, n.fromBackup("restore", "--json", "--copy", "--home", home, "--until", fmt.Sprint(until))...)
	require.NoError(n.t, json.Unmarshal([]byte(out), &r))
	require.NotEmpty(n.t, r.Apps)
	for _, app := range r.Apps {
		require.Empty(n.t, app.Problem, app.Name)
	}
	return r
}

// useNotary verifies the receipt of a statement.
func (l *load) useNotary() {
	first := l.members[0]
	first.Await("runs the notary", func(s logapi.Status) bool {
		return slices.ContainsFunc(s.Apps, func(a logapi.App) bool { return a.Name == "notary" })
	})
	require.NoError(l.t, os.WriteFile(l.Path("proof"), []byte(l.Must("notary", "add", "accounts.json", "--home", first.Home)), 0o600))
	require.NoError(l.t, os.WriteFile(l.Path("policy"), []byte(l.Must("notary", "policy", "--home", first.Home)), 0o600))
	l.Must("notary", "verify", "proof", "accounts.json", "--policy", "policy")
}

// startChild starts a private network, and returns its writer, which commits in both networks at once.
func (l *load) startChild() *writer {
	t, first := l.t, l.members[0]
	child := process.NewCluster(t, 1, "--chain=false", "--apps", "atomic,kv")
	token := l.addClient(first, fmt.Sprint("child-", uint64(first.Last())), "children:write", "kv:write", "log:read")
	require.NoError(t, os.WriteFile(child.Path("token"), []byte(token), 0o600))
	child.Env = []string{"LEDGERD_PARENT_URLS=" + first.HTTP, "LEDGERD_PARENT_TOKEN_FILE=" + child.Path("token")}
	child.Start()
	child.Reconfigure("--apps", "+parent", "--app-param", fmt.Sprintf("parent.network=%x", []byte(first.Status().Network)))
	return &writer{name: "child", places: []place{l.inKeys}, write: func(ctx context.Context, _, number int) error {
		return child.Nodes[0].Client.Client().CallContext(ctx, nil, "log_commit", object{"kv": put("private"), "parent": object{"kv": put(fmt.Sprint("/child/", number))}})
	}}
}

func (l *load) useChildren() {
	child := l.startChild()
	testenv.Retry(l.t, "the child commits with its parent", func() error { return child.write(testenv.Context(l.t), 0, 0) })
	require.Equal(l.t, []string{"0"}, must(l.inKeys(l.members[len(l.members)-1], child.name, nil)))
}
