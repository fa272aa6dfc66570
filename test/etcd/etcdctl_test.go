package etcd

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/test/internal/etcd"
	"ledgerd/test/testenv"
)

// TestEtcdctl runs every command of etcdctl against an etcd and against ledgerd. The outputs must
// be equal, except for the differences that the scripts allow.
func TestEtcdctl(t *testing.T) {
	newest := etcd.Program(t, "etcdctl")
	for _, target := range targets {
		t.Run(target, func(t *testing.T) {
			t.Run("3.7", func(t *testing.T) { judge(t, target, newest) })
			t.Run("3.4", func(t *testing.T) {
				testenv.ShardOnly(t)
				judge(t, target, testenv.Need(t, "etcdctl"))
			})
		})
	}
}

// scripts has the commands by topic. Each topic begins with an empty store.
var scripts = []struct {
	name string
	run  func(*session)
}{
	{"authentication", authentication}, // first, since it takes the longest
	{"keys", keys},
	{"transactions", transactions},
	{"compaction", compaction},
	{"watches", watches},
	{"leases", leases},
	{"locks", locks},
	{"snapshots", snapshots},
	{"members", members},
	{"gateway", gateway},
}

func judge(t *testing.T, target, etcdctl string) {
	var mu sync.Mutex
	var run []string
	topics := 0
	passed := t.Run("topics", func(t *testing.T) {
		for _, script := range scripts {
			t.Run(script.name, func(t *testing.T) {
				if script.name == "authentication" { // bcrypt in each command; apps/kv/etcd has TestUsers
					testenv.ShardOnly(t)
				}
				t.Parallel()
				want := &session{t: t, server: startReference(t, ""), etcdctl: etcdctl}
				got := &session{t: t, server: start(t, target), etcdctl: etcdctl}
				var both sync.WaitGroup
				both.Go(func() { script.run(want) })
				script.run(got)
				both.Wait()
				compare(t, want, got)
				mu.Lock()
				defer mu.Unlock()
				topics++
				for _, s := range want.steps {
					run = append(run, s.command)
				}
			})
		}
	})
	if !passed || topics < len(scripts) { // the tier and the flag -run select topics
		return
	}
	for _, command := range commands(t, etcdctl) {
		require.True(t, slices.ContainsFunc(run, func(r string) bool { return strings.HasPrefix(r+" ", command+" ") }), "no script runs etcdctl %s", command)
	}
}

// compare reports every step whose output differs from etcd's and may not.
func compare(t *testing.T, want, got *session) {
	t.Helper()
	require.Len(t, got.steps, len(want.steps), "the scripts ran different commands")
	for i, w := range want.steps {
		g := got.steps[i]
		switch d := g.differs; {
		case d != nil && got.server.name == "etcd":
		case d != nil && !d.want.MatchString(g.output):
			t.Errorf("etcdctl %s\nwant a match of %s (%s)\ngot %s", g.command, d.want, d.reason, g.output)
		case d == nil && (w.command != g.command || w.output != g.output):
			t.Errorf("etcdctl %s\n--- etcd\n%s\n--- %s\n%s", w.command, shorten(w.output), got.server.name, shorten(g.output))
		}
	}
}

func shorten(text string) string {
	if len(text) > 3000 {
		return fmt.Sprintf("%s… (%d bytes)", text[:3000], len(text))
	}
	return text
}

// unjudged has the commands that ask no server, and etcd's benchmarks, which run for a
// minute and print times.
var unjudged = []string{"help", "completion", "options", "migrate", "check"}

var listed = regexp.MustCompile(`(?m)^(?:\t|  )([a-z][a-z -]*?)[\t ]+([A-Zc].*)$`)

// commands returns the commands that the help of etcdctl lists, without the unjudged ones.
func commands(t *testing.T, etcdctl string, group ...string) (all []string) {
	t.Helper()
	help, err := exec.Command(etcdctl, append([]string{"help"}, group...)...).Output()
	require.NoError(t, err)
	for _, line := range listed.FindAllStringSubmatch(string(help), -1) {
		name := strings.Join(append(group, line[1]), " ")
		first, _, _ := strings.Cut(name, " ")
		switch {
		case first == "etcdctl" || slices.Contains(unjudged, first):
		case strings.Contains(line[2], "subcommands") || name == "snapshot":
			all = append(all, commands(t, etcdctl, name)...)
		default:
			all = append(all, name)
		}
	}
	return all
}
