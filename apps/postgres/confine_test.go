package postgres

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestWaiver uses a script as the server, which no machine can confine.
func TestWaiver(t *testing.T) {
	bin := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(bin, "postgres"), []byte("#!/bin/sh\necho 'postgres (PostgreSQL) 15.2'\n"), 0o700))
	fits := func(faults consensus.FaultModel, organisations int, s options) error {
		s.Bin, s.SameUser = bin, true
		spec := consensus.Spec{Faults: faults, Organisations: make([]consensus.Organisation, organisations)}
		return fit(t.Context(), []consensus.Segment{{Epoch: 1}, {Epoch: 2, Spec: spec}}, &s, nil)
	}
	require.NoError(t, fits(consensus.CrashFaults, 1, options{}))
	require.NoError(t, fits(consensus.ByzantineFaults, 0, options{}), "a network of 1.0")
	require.NoError(t, fits(consensus.ByzantineFaults, 1, options{Unconfined: true}))
	require.ErrorContains(t, fits(consensus.ByzantineFaults, 1, options{}), "postgres.unconfined = true")
	require.ErrorContains(t, fits(consensus.ByzantineFaults, 1, options{Server: []string{"archive_command=cp %p /wal"}}), "has archive_command")
}

// TestSharedChild checks that no party of a child under Raft reaches the files of another party's node in the parent.
func TestSharedChild(t *testing.T) {
	a, b := []consensus.Member{{NodeKey: []byte("a")}}, []consensus.Member{{NodeKey: []byte("b")}}
	both, one, two := slices.Concat(a, b), make([]consensus.Organisation, 1), make([]consensus.Organisation, 2)
	child, plain := map[string][]byte{Name: nil, parentApp: nil}, map[string][]byte{Name: nil}
	history := func(specs ...consensus.Spec) (segments []consensus.Segment) {
		for _, spec := range specs {
			segments = append(segments, consensus.Segment{Spec: spec})
		}
		return segments
	}
	honest, own := consensus.Spec{Members: both, Organisations: two, Apps: child}, consensus.Spec{Members: a, Organisations: one, Apps: child}
	shared := map[string][]consensus.Segment{
		"two parties":                  history(honest),
		"a card with the other's name": history(consensus.Spec{Members: both, Organisations: one, Apps: child}),
		"an observer":                  history(own, consensus.Spec{Members: a, Observers: b, Organisations: one, Apps: child}),
		"a party without a node":       history(consensus.Spec{Members: a, Organisations: two, Apps: child}),
		"the parent is removed":        history(honest, consensus.Spec{Members: both, Organisations: two, Apps: plain}),
		"no segment names this node":   history(consensus.Spec{Members: b, Organisations: one, Apps: child}),
		"no segment names any node":    history(consensus.Spec{Apps: child}),
		"no organisations":             history(consensus.Spec{Members: both, Apps: child}),
		"the other party hides":        history(honest, own),
		"the only node is replaced":    history(own, consensus.Spec{Members: b, Organisations: one, Apps: child}),
	}
	others := map[string][]consensus.Segment{
		"one node":         history(own, own),
		"no parent":        history(consensus.Spec{Members: both, Organisations: two, Apps: plain}),
		"all applications": history(consensus.Spec{Members: both, Organisations: two}),
	}
	cause, gaps := errors.New("no Landlock"), []string{"truncate other files of its user"}

	for name, c := range map[string]struct {
		in      installation
		s       options
		refusal string
	}{
		"confined":                       {installation{uid: -1}, options{}, ""},
		"old kernel":                     {installation{uid: -1, gaps: gaps}, options{}, "postgres.same_user = true"},
		"old kernel, waived":             {installation{uid: -1, gaps: gaps}, options{SameUser: true}, ""},
		"old kernel, other user":         {installation{uid: 70, gaps: gaps}, options{}, ""},
		"unconfined":                     {installation{uid: -1, unconfined: cause}, options{}, "no Landlock"},
		"unconfined, other user":         {installation{uid: 70, unconfined: cause}, options{}, "postgres.unconfined = true"},
		"unconfined, other user, waived": {installation{uid: 70, unconfined: errWaived}, options{Unconfined: true}, ""},
		"unconfined, only the user":      {installation{uid: -1, unconfined: cause}, options{SameUser: true}, "postgres.unconfined = true"},
		"unconfined, only that":          {installation{uid: -1, unconfined: errWaived}, options{Unconfined: true}, "postgres.same_user = true"},
		"unconfined, both waived":        {installation{uid: -1, unconfined: errWaived}, options{Unconfined: true, SameUser: true}, ""},
	} {
		for network, segments := range shared {
			if err := c.in.isolated(c.s, segments, a[0].NodeKey); c.refusal == "" {
				require.NoError(t, err, "%s; %s", name, network)
			} else {
				require.ErrorContains(t, err, c.refusal, "%s; %s", name, network)
			}
		}
		require.NoError(t, c.in.isolated(c.s, history(consensus.Spec{Apps: child}), nil), "%s; a node without peers", name)
		for network, segments := range others {
			require.NoError(t, c.in.isolated(c.s, segments, a[0].NodeKey), "%s; %s", name, network)
		}
	}
}

// TestStaysConfined checks invariant 12.
func TestStaysConfined(t *testing.T) {
	next := &attempt{App: new(App), server: &server{installation: installation{bin: t.TempDir()}}}
	next.unconfined.Store(new(error))
	require.ErrorContains(t, next.confine(t.Context()), "confine the server again")
}

func TestPolicyFollowsSettings(t *testing.T) {
	in := installation{bin: t.TempDir()}
	in.confine(t.Context(), options{Server: []string{"shared_preload_libraries='auto_explain, /opt/audit'", "dynamic_library_path=/opt/lib:.", "cluster_name=/"}})
	require.Subset(t, in.policy.Read, []string{"/opt/audit.so", "/opt/lib"})
	require.NotContains(t, in.policy.Read, ".")
	require.NotContains(t, in.policy.Read, "/")
	require.Empty(t, in.policy.Write)
}

func TestConfinementSettings(t *testing.T) {
	refused := func(s options) (n int) {
		s.CheckSettings(func(string, string, ...any) { n++ })
		return n
	}
	require.Zero(t, refused(options{Connect: []string{"10.0.0.9:5432", "[::1]:1", "db.example.com:5432"}, Read: []string{t.TempDir()}}))
	require.Equal(t, 6, refused(options{Connect: []string{"db", ":5432", "db:0", "db:65536", "10.0.0.0/8:5432"}, Read: []string{"import"}}))
}
