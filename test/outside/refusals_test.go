package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/cmd/ledgerd/cli"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/raft"
	"ledgerd/node"
)

// builds are programs that differ from "old" in one thing. This test binary becomes one of them if
// it is started under that name.
var builds = map[string]func(*node.Program){
	"old":      func(*node.Program) {},
	"rules":    func(p *node.Program) { p.Apps[0].Rules = 2 },
	"format":   func(p *node.Program) { p.Apps[0].Format = 2 },
	"no-votes": func(p *node.Program) { p.Apps = p.Apps[1:] },
	"no-solo":  func(p *node.Program) { p.Engines = p.Engines[1:] },
	// See upgrade_test.go.
	"1-to-2": func(p *node.Program) { p.Apps[0] = laterKind(1, 2) },
	"1-to-3": func(p *node.Program) { p.Apps[0] = laterKind(1, 3) },
	"2-to-3": func(p *node.Program) { p.Apps[0] = laterKind(2, 3) },
	"1-to-4": func(p *node.Program) { p.Apps[0] = laterKind(1, 4) },

	"two-votes": func(p *node.Program) { p.Apps[1].Name = "votes" },
}

func TestMain(m *testing.M) {
	if change := builds[os.Args[0]]; change != nil {
		p := node.Program{Name: "votesd", Engines: []engine.Kind{soloKind(), raft.Kind()}, Apps: []apps.Kind{kind(), counter.Kind()}}
		change(&p)
		cli.Main(p)
	}
	os.Exit(m.Run())
}

// A refusal is an exit code, and a regular expression for the message.
type refusal struct {
	code    cli.ExitCode
	message string
}

var (
	older   = refusal{cli.ExitVersion, `has version 1, and this program has version 2.*use the version`}
	newer   = refusal{cli.ExitVersion, `has version 2, and this program has version 1.*use the version`}
	noVotes = refusal{cli.ExitMismatch, `no application "votes"; it has access, atomic, counter\nuse a program with`}
	noSolo  = refusal{cli.ExitMismatch, `no engine "solo"; it has raft\nuse a program with`}
)

func (r refusal) ends(t *testing.T, p *process) {
	t.Helper()
	require.EqualValues(t, r.code, p.wait(), p.Args)
	require.Regexp(t, r.message, p.output.String())
}

// TestOtherBuild: a build refuses the data and the snapshots of another build, and changes nothing.
func TestOtherBuild(t *testing.T) {
	for _, c := range []struct {
		writer, reader string
		refusal
		replays bool // the reader may rebuild the application from the log
	}{
		{"old", "rules", older, false},
		{"rules", "old", newer, false},
		{"old", "format", older, true},
		{"format", "old", newer, true},
		{"old", "no-votes", noVotes, false},
		{"old", "no-solo", noSolo, false},
		{"old", "two-votes", refusal{cli.ExitError, `application name "votes" twice.*choose another one`}, false},
	} {
		t.Run(c.writer+" then "+c.reader, func(t *testing.T) {
			t.Parallel()
			n := newNetwork(t, c.writer, "--nodes=1", "--engine=solo", "--apps=votes")
			home, snapshot := "--home="+n.home(0), filepath.Join(n.dir, "snapshot")
			serves := func(build, request, want string) {
				p := n.start(build, 0)
				n.expect(0, request, want)
				require.Zero(t, p.end(os.Interrupt))
			}
			serves(c.writer, "POST /votes/tea", "200 1")
			succeed(t, c.writer, "snapshot", "create", home, "--out", snapshot)

			c.ends(t, n.start(c.reader, 0))
			c.ends(t, spawn(t, c.reader, "verify", home))
			serves(c.writer, "POST /votes/tea", "200 2")

			require.NoError(t, os.RemoveAll(filepath.Join(n.home(0), "data/apps")))
			if c.replays {
				serves(c.reader, "GET /votes/", `200 {"tea":2}`)
			} else {
				c.ends(t, n.start(c.reader, 0))
				serves(c.writer, "GET /votes/", `200 {"tea":2}`)
			}

			require.NoError(t, os.RemoveAll(filepath.Join(n.home(0), "data")))
			c.ends(t, spawn(t, c.reader, "snapshot", "restore", home, snapshot))
			succeed(t, c.writer, "snapshot", "restore", home, snapshot)
			serves(c.writer, "GET /votes/?local=true", `200 {"tea":1}`)
		})
	}
}

// TestLaterSegment: a running member and a running observer end at a segment that their build cannot
// play. With the right build, they go on.
func TestLaterSegment(t *testing.T) {
	for build, want := range map[string]refusal{"rules": older, "no-votes": noVotes, "no-solo": noSolo} {
		t.Run(build, func(t *testing.T) {
			t.Parallel()
			n := newNetwork(t, "old", "--nodes=3", "--observers=1", "--apps=counter")
			nodes := []*process{n.start("old", 0), n.start("old", 1), n.start(build, 2), n.start(build, 3)}
			n.expect(0, "POST /counters/orders", `200 {"value":1}`)
			for i := range nodes {
				n.expect(i, "GET /counters/orders", `200 {"value":1}`)
			}
			switch build {
			case "no-solo":
				n.reconfigure("--apps=+votes", "--engine=solo", "--members=node0")
			case "no-votes": // a running member would refuse an application that it lacks
				require.Zero(t, nodes[2].end(os.Interrupt))
				n.reconfigure("--apps=+votes")
				nodes[2] = n.start(build, 2)
			default:
				n.reconfigure("--apps=+votes")
			}
			n.expect(0, "POST /votes/tea", "200 1")
			for i := 2; i < len(nodes); i++ {
				want.ends(t, nodes[i])
				want.ends(t, n.start(build, i))
				n.start("old", i)
				n.expect(i, "GET /votes/", `200 {"tea":1}`)
			}
		})
	}
}

// TestRemovedApplication: a new node passes the segments of an application that it cannot run, once
// the network has removed it. So an application can return with new rules.
func TestRemovedApplication(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "old", "--nodes=1", "--observers=1", "--apps=votes,counter")
	member := n.start("old", 0)
	n.expect(0, "POST /votes/tea", "200 1")
	older.ends(t, n.start("rules", 1))
	n.reconfigure("--apps=-votes")
	require.Zero(t, member.end(os.Interrupt))
	n.program = "rules"
	n.start("rules", 0)
	n.expect(0, "POST /counters/orders", `200 {"value":1}`)
	n.reconfigure("--apps=+votes")
	n.expect(0, "POST /votes/coffee", "200 1")
	n.start("rules", 1)
	n.expect(1, "GET /votes/", `200 {"coffee":1}`)
	succeed(t, "rules", "init", "--observer", "--home", t.TempDir(), "--genesis", filepath.Join(n.home(0), "genesis.json"))
}

// TestPreviousHome: the genesis files of the first format have no key "format".
func TestPreviousHome(t *testing.T) {
	n := newNetwork(t, "old", "--nodes=1")
	path := filepath.Join(n.home(0), "genesis.json")
	genesis, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, bytes.Replace(genesis, []byte(`"format": 2,`), nil, 1), 0o600))
	older.ends(t, n.start("old", 0))
}
