package paxos

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/logtest"
	"ledgerd/consensus/store"
	"ledgerd/test/testenv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A shape is a spec in short: the ids of the members count from 1, and the servers' ids follow.
type shape struct {
	members, servers int
	params           string // name=value, separated by spaces
	zones            string // a letter for each node
}

func (s shape) String() string {
	return strings.TrimSpace(fmt.Sprintf("%d+%d %s", s.members, s.servers, s.params))
}

// bare returns the spec without its Quorums.
func (s shape) bare() consensus.Spec {
	spec := consensus.Spec{Engine: Name}
	for i := range s.members + s.servers {
		m := consensus.Member{ID: uint64(i) + 1, Name: fmt.Sprint("node", i+1)}
		if s.zones != "" {
			m.Zone = s.zones[i : i+1]
		}
		if i < s.members {
			spec.Members = append(spec.Members, m)
		} else {
			spec.Servers = append(spec.Servers, m)
		}
	}
	for param := range strings.FieldsSeq(s.params) {
		if spec.Params == nil {
			spec.Params = map[string]string{}
		}
		name, value, _ := strings.Cut(param, "=")
		spec.Params[name] = value
	}
	return spec
}

func (s shape) spec(t require.TestingT) consensus.Spec {
	spec := s.bare()
	var err error
	spec.Quorums, err = quorums(spec)
	require.NoError(t, err)
	return spec
}

// quick are options for tests in real time. A tick must not be too short: on a busy machine, a
// follower would give up its leader.
func quick() leader.Options {
	return leader.Options{Tick: 5 * time.Millisecond, HeartbeatTicks: 2, ElectionTicks: 20}
}

// withServers is a loglet that closes the log servers with it.
type withServers struct {
	*leader.Loglet
	stop []func() error
}

func (l *withServers) Close() error {
	err := l.Loglet.Close()
	for _, stop := range l.stop {
		err = errors.Join(err, stop())
	}
	l.stop = nil
	return err
}

// harness keeps the log servers on the last member's disk, so that the suite's crashes hit them too.
func harness(s shape, opts leader.Options, f logtest.Faults) logtest.Harness {
	return logtest.Harness{Members: s.members, Switch: true, New: func(tb logtest.TB, env logtest.Env) logtest.Cluster {
		net := logtest.NewNetwork(1)
		net.Set(f)
		tb.Cleanup(net.Close)
		open := func(ctx context.Context, id uint64, st *store.Store, seg consensus.Segment) (engine.Loglet, error) {
			if len(seg.Spec.Members) == 0 { // the suite seals with a spec without members
				seg.Spec = shape{members: 1}.spec(tb)
			}
			opts := opts
			opts.Self, opts.Now, opts.Transport = id, env.Now, net
			require.NoError(tb, st.AllowVoting(1))
			loglet, err := leader.Engine{NewDriver: NewDriver, Options: opts}.Open(ctx, st, seg)
			if err != nil || id != uint64(s.members) {
				return loglet, err
			}
			l := &withServers{Loglet: loglet.(*leader.Loglet)}
			for _, m := range seg.Spec.Servers {
				o := st.Options()
				own, err := store.Open(ctx, store.Options{FS: o.FS, Dir: fmt.Sprint(m.Name, "-", seg.Epoch), NetworkID: o.NetworkID, Genesis: o.Genesis})
				if err != nil { // the log may close while it opens a segment
					return nil, errors.Join(err, l.Close())
				}
				opts.Self = m.ID
				server, err := startServer(own, 1, seg, opts)
				require.NoError(tb, err)
				l.stop = append(l.stop, server.Close, own.Close)
			}
			return l, nil
		}
		return logtest.Cluster{Spec: s.spec(tb), Freeze: net.Freeze, Engine: func(member int) engine.Engine {
			return engine.Func(func(ctx context.Context, store *store.Store, seg consensus.Segment) (engine.Loglet, error) {
				return open(ctx, uint64(member)+1, store, seg)
			})
		}}
	}}
}

func TestLoglet(t *testing.T) {
	striped := shape{members: 1, servers: 5, params: "copies=2 acceptors=servers"}
	usual := []shape{{members: 1}, {members: 3}, witness}
	more := []shape{{members: 5}, striped, {members: 5, params: "copies=2"}, {members: 1, servers: 5, params: "copies=2"}, {members: 3, servers: 3, params: "copies=3 zones=2", zones: "aabbcc"}}
	for _, s := range testenv.Size([]shape{witness}, usual, append(usual, more...)) {
		t.Run(s.String(), func(t *testing.T) { logtest.Run(t, harness(s, quick(), logtest.Faults{})) })
	}
}

// TestLogletSmall runs the suite with at most two records in a group or a page, and one slot in flight.
func TestLogletSmall(t *testing.T) {
	testenv.Shard(t, "paxos")
	opts := quick()
	opts.MaxBatchBytes, opts.MaxMessageBytes, opts.MaxInflight = 100, 150, 1
	logtest.Run(t, harness(witness, opts, logtest.Faults{}))
}

// TestLogletLossy runs the suite's tests of order and duplicates over a network that loses, doubles
// and reorders frames.
func TestLogletLossy(t *testing.T) {
	testenv.NotShort(t)
	h := harness(shape{members: 3, servers: 2, params: "copies=2"}, quick(), logtest.Faults{Drop: 0.05, Double: 0.05, Max: 3 * time.Millisecond})
	for _, c := range logtest.Checks(h) {
		switch c.Name {
		case "ConcurrentAppends", "SealUnderLoad", "DuplicatesAtOnce", "Cancel", "SwitchUnderLoad":
			t.Run(c.Name, func(t *testing.T) { c.Run(t, h) })
		}
	}
}

// TestBackupWarning: a lone member is told of the last change after which its servers lack entries.
func TestBackupWarning(t *testing.T) {
	lone := func(servers ...byte) consensus.Spec {
		spec := shape{members: 1, servers: len(servers), params: "copies=2"}.spec(t)
		for i, key := range servers {
			spec.Servers[i].NodeKey = []byte{key}
		}
		return spec
	}
	three := shape{members: 3}.spec(t)
	for name, c := range map[string]struct {
		specs []consensus.Spec
		want  string
	}{
		"from the beginning":   {[]consensus.Spec{lone(1, 2)}, "^$"},
		"a server is added":    {[]consensus.Spec{lone(1, 2), lone(1, 2, 3)}, "^$"},
		"a server is replaced": {[]consensus.Spec{lone(1, 2), lone(1, 3), lone(1, 3, 4)}, "before lsn 100 "},
		"members leave":        {[]consensus.Spec{lone(1), three, lone(1, 2)}, "before lsn 200 "},
		"members join":         {[]consensus.Spec{lone(1, 2), lone(1, 3), three}, "^$"},
	} {
		var segments []consensus.Segment
		for i, spec := range c.specs {
			segments = append(segments, consensus.Segment{Base: consensus.LSN(100 * i), Spec: spec})
		}
		require.Regexp(t, c.want, backupWarning(segments), name)
	}
}

func TestParameters(t *testing.T) {
	for s, want := range map[shape]any{
		{members: 3}:             consensus.Quorums{Copies: 2},
		{members: 2, servers: 1}: consensus.Quorums{Copies: 2},
		{members: 1, servers: 5, params: "acceptors=servers"}:                     consensus.Quorums{Copies: 3, ServersOnly: true},
		{members: 3, params: "copies=3 zones=2 prefer=node2,node1", zones: "aab"}: consensus.Quorums{Copies: 3, Zones: 2},

		{members: 3, params: "copies=0"}:                               "copies=0: want a number from 1 to 3, the number of acceptors",
		{members: 3, params: "copies=4"}:                               "copies=4: want a number from 1 to 3",
		{members: 3, params: "copies=two"}:                             "copies=two: want a number",
		{members: 3, params: "copies="}:                                "copies=: want a number",
		{members: 3, servers: 1, params: "copies=2 acceptors=servers"}: "from 1 to 1, the number of acceptors",
		{members: 3, params: "acceptors=servers"}:                      "there are no log servers",
		{members: 3, params: "acceptors=members"}:                      "want all or servers",
		{members: 3, params: "zones=3", zones: "abc"}:                  "from 1 to 2, the number of copies",
		{members: 3, params: "zones=2", zones: "aaa"}:                  "from 1 to 1, the number of the acceptors' zones",
		{members: 3, params: "zones=2"}:                                "node1 has no zone",
		{members: 2, servers: 1, params: "prefer=node3"}:               `"node3" is no member`,
		{members: 2, params: "prefer=node1,node1"}:                     "named twice",
	} {
		kind := Kind()
		got, err := kind.Quorums(s.bare())
		err = errors.Join(err, kind.Validate(s.bare()))
		if text, refused := want.(string); refused {
			require.ErrorIs(t, err, consensus.ErrInvalid, s)
			require.ErrorContains(t, err, text, s)
		} else {
			require.NoError(t, err, s)
			require.Equal(t, want, got, s)
		}
	}
}
