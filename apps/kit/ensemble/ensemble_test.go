package ensemble

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/rpc/listen"
	"ledgerd/rpc/listen/listentest"
)

// The tests run at the member self. neighbour shares its machine.
var (
	self      = consensus.Member{ID: 1, Name: "self", NodeKey: []byte{31: 1}, PeerAddress: "10.0.0.1:9000"}
	neighbour = consensus.Member{ID: 2, Name: "neighbour", NodeKey: []byte{31: 2}, PeerAddress: "10.0.0.1:9010"}
	far       = consensus.Member{ID: 3, Name: "far", NodeKey: []byte{31: 3}, PeerAddress: "10.0.0.3:9000"}
)

func envOf(m consensus.Member, spec consensus.Spec) *apps.Env {
	if spec.Apps == nil {
		spec.Apps = map[string][]byte{"app": nil}
	}
	spec.Members = []consensus.Member{self, neighbour, far}
	return &apps.Env{NodeKey: m.NodeKey, Segments: func() []consensus.Segment { return []consensus.Segment{{Epoch: 1, Spec: spec}} }}
}

func TestAddresses(t *testing.T) {
	const local, remote = "127.0.0.1:5000", "10.0.0.9:5000"
	for _, c := range []struct {
		member       consensus.Member
		answer, from string
		secure       *tls.ConnectionState
		want         string
	}{
		{far, "[::]:9092\n", remote, nil, "10.0.0.3:9092"},
		{far, "127.0.0.1:9092\n", local, nil, ""},
		{far, "[::1]:9092\n", remote, nil, ""},
		{far, "localhost:19092\nadvertised\n", remote, nil, "localhost:19092"},
		{neighbour, "127.0.0.1:9093\nclosed no-tls\n", local, nil, "127.0.0.1:9093"},
		{neighbour, "127.0.0.1:9093\n", remote, nil, ""},
		{far, "10.0.0.3:9092\nclosed\n", local, nil, ""},
		{far, "10.0.0.3:9092\nonly-tls\n", remote, nil, ""},
		{far, "10.0.0.3:9092\nonly-tls\n", remote, new(tls.ConnectionState), "10.0.0.3:9092"},
		{far, "10.0.0.3:9092\nno-tls\n", remote, new(tls.ConnectionState), ""},
		{far, "a;b,c:9092\n", remote, nil, ""},
		{far, "10.0.0.3:99999\n", remote, nil, ""},
		{far, "10.0.0.3:90", remote, nil, ""},
	} {
		n := parse(c.member, c.answer)
		if !n.Admits(envOf(self, consensus.Spec{}), c.from, c.secure, nil) {
			n.Address = ""
		}
		require.Equal(t, c.want, n.Address, "%q for %s", c.answer, c.from)
	}
}

func TestSecretsStayInTheOrganisation(t *testing.T) {
	spec := consensus.Spec{Faults: consensus.ByzantineFaults, Apps: map[string][]byte{access.App: nil}}
	require.True(t, Wary(envOf(self, spec)))
	spec.Organisations = []consensus.Organisation{{Name: "a", Nodes: []string{"self", "far"}}, {Name: "b", Nodes: []string{"neighbour"}}}
	require.False(t, Wary(envOf(self, spec)))
	require.True(t, Accepts(envOf(self, spec), "app", far, nil))
	require.False(t, Accepts(envOf(self, spec), "app", neighbour, nil))
	spec.Apps = nil
	require.True(t, Accepts(envOf(self, spec), "app", neighbour, nil), "there are no secrets")
}

func TestRemovedNodeKeepsItsOrganisation(t *testing.T) {
	a, b := consensus.Organisation{Name: "a", Nodes: []string{"self", "far"}}, consensus.Organisation{Name: "b", Nodes: []string{"neighbour"}}
	env := envOf(self, consensus.Spec{Apps: map[string][]byte{access.App: nil}, Organisations: []consensus.Organisation{a, b}})
	before, after := env.Segments()[0], env.Segments()[0]
	a.Nodes = a.Nodes[1:]
	after.Epoch, after.Spec.Members, after.Spec.Organisations = 2, after.Spec.Members[1:], []consensus.Organisation{a, b}
	env.Segments = func() []consensus.Segment { return []consensus.Segment{before, after} }
	require.True(t, Accepts(env, "app", far, nil))
	require.False(t, Accepts(env, "app", neighbour, nil))
}

type quorum struct {
	apps.Log
	err error
}

func (q quorum) Quorum() error { return q.err }

// TestReturningNode: a node is absent without a quorum, and is not ready until it has caught up.
func TestReturningNode(t *testing.T) {
	down := errors.New("down")
	other := &Directory{Env: envOf(far, consensus.Spec{}), App: "app", Log: quorum{err: down}, Port: listentest.Open(t, listen.Options{})}
	d := &Directory{Env: envOf(self, consensus.Spec{}), App: "app", Asks: func(m consensus.Member) bool { return m.ID == far.ID }}
	d.Env.Dial = func(ctx context.Context, _ consensus.Member) (net.Conn, error) {
		near, end := net.Pipe()
		go func() { defer end.Close(); other.Answer(ctx, end) }()
		return near, nil
	}
	require.Empty(t, d.Nodes(t.Context(), 0))
	other.Log = quorum{}
	require.Empty(t, d.Nodes(t.Context(), time.Hour))
	for _, reason := range []error{down, nil} {
		other.Env.Ready = func(context.Context) error { return reason }
		nodes := d.Nodes(t.Context(), 0)
		require.Len(t, nodes, 1)
		require.Equal(t, other.Port.Addr().String(), nodes[0].Address)
		require.Equal(t, reason == nil, nodes[0].Ready())
	}
}
