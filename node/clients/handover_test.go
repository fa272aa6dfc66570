package clients

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/memstate"
	"ledgerd/consensus"
)

// A history is the application on a log whose segments a test makes.
type history struct {
	t        *testing.T
	segments []consensus.Segment
	app      apps.App
}

func newHistory(t *testing.T, organisations ...string) *history {
	h := &history{t: t}
	h.next(organisations...)
	h.app = h.open(func() []consensus.Segment { return h.segments })
	return h
}

func (h *history) open(segments func() []consensus.Segment) apps.App {
	app, err := Kind().Open(apps.Env{
		FS: vfs.NewMem(), Dir: "/state", Genesis: []byte("{}"), Segments: segments,
		Params: func(epoch consensus.Epoch) map[string]string { return consensus.Params(segments(), access.App, epoch) },
	})
	require.NoError(h.t, err)
	return app
}

// next begins a segment. An organisation is "NAME: MEMBER… < INHERITED…". Without a name, the segment is of 1.0.
func (h *history) next(organisations ...string) *consensus.Spec {
	s := consensus.Spec{Apps: map[string][]byte{access.App: nil}, Rules: map[string]uint32{access.App: 3}}
	for _, text := range organisations {
		name, text, _ := strings.Cut(text, ":")
		members, inherited, _ := strings.Cut(text, "<")
		for m := range strings.FieldsSeq(members) {
			s.Members = append(s.Members, consensus.Member{Name: m, NodeKey: []byte(m)})
		}
		if name != "" {
			s.Rules[access.App] = organisedRules
			s.Organisations = append(s.Organisations, consensus.Organisation{Name: name, Nodes: strings.Fields(members), Inherits: strings.Fields(inherited)})
		}
	}
	h.segments = append(h.segments, consensus.Segment{Epoch: consensus.Epoch(len(h.segments) + 1), Base: 1, Spec: s})
	return &h.segments[len(h.segments)-1].Spec
}

// change applies a command, whose outcome must contain want. Each command must also survive a snapshot,
// on a node that knows only the first segment.
func (h *history) change(member, op, name, want string) {
	h.t.Helper()
	last := h.segments[len(h.segments)-1]
	b := apps.Batch{Entries: []consensus.Entry{{LSN: h.app.Applied() + 1, Epoch: last.Epoch}}, Rules: last.Spec.Rules[access.App]}
	payload := fmt.Appendf(nil, `{"op":%q,"name":%q,"rights":"kv:read","credentials":[{"certificate":%q}]}`, op, name, member)
	if strings.HasPrefix(name, access.Anonymous) {
		payload = fmt.Appendf(nil, `{"op":%q,"name":%q,"rights":"kv:read"}`, op, name)
	}
	b.Commands = []apps.Command{{Entry: &b.Entries[0], Rules: b.Rules, Author: member, Payload: payload}}
	b.SetMeters(apps.NoQuota)
	results, err := h.app.Apply(h.t.Context(), b)
	require.NoError(h.t, err)
	require.Contains(h.t, memstate.Outcome(results[0]), want)

	var snapshot bytes.Buffer
	apptest.WriteSnapshot(h.t, h.app, &snapshot)
	restored := h.open(func() []consensus.Segment { return h.segments[:1] })
	require.NoError(h.t, restored.Restore(h.t.Context(), &snapshot))
	ours, _ := h.app.StateHash()
	theirs, _ := restored.StateHash()
	require.Equal(h.t, ours, theirs)
	require.Equal(h.t, h.describe(h.app, name), h.describe(restored, name))
}

// describe returns "ORGANISATION/MEMBER", and who has made each credential.
func (h *history) describe(app apps.App, name string) string {
	table, _, err := Read(app, h.segments)
	require.NoError(h.t, err)
	text := table[name].Organisation + "/" + table[name].Member
	for _, c := range table[name].Credentials {
		text += " " + c.Certificate
	}
	return text
}

func (h *history) is(name, want string) {
	h.t.Helper()
	require.Equal(h.t, want, h.describe(h.app, name))
}

const accepted = "result"

func TestHeirGetsNamesWithoutCredentials(t *testing.T) {
	h := newHistory(t, "a: a1", "b: b1", "c: c1")
	for i := range 100 { // so that later commands stay in the journal
		h.change("c1", "add", fmt.Sprint("filler", i), accepted)
	}
	h.change("a1", "add", "postgres", accepted)
	h.change("b1", "revoke", "postgres", "belongs to the organisation a")
	h.next("b: b1 < a", "c: c1")
	h.is("postgres", "b/")
	h.next("a: a1", "b: b1", "c: c1")
	h.is("postgres", "b/")
	h.change("a1", "add", "postgres", "belongs to the organisation b")
	h.change("a1", "add", "new", accepted)
	h.change("b1", "add", "postgres", accepted)
	h.is("postgres", "b/b1 b1")
	h.is("new", "a/a1 a1")

	h.next("a: a1", "c: c1 < b", "d: b1").Members[2].NodeKey = []byte("a namesake")
	h.is("postgres", "c/")
}

func TestClientsStayWithTheirOrganisation(t *testing.T) {
	h := newHistory(t, "a: a1 a2 a3", "b: b1")
	h.change("a1", "add", "shop", accepted)
	h.next("a: a2 a3", "b: b1")
	h.is("shop", "a/a2 a1")
	h.change("a3", "set", "shop", accepted)
	h.next("a:", "b: b1")
	h.is("shop", "a/ a1 a3")
	h.next("a: a4", "b: b1 a3")
	h.is("shop", "a/a4 a1 a3")
	h.next("a:", "b: b1 a4")
	h.is("shop", "b/a4 a1 a3")
}

func TestUpgradeFindsOwners(t *testing.T) {
	for want, organisations := range map[string][]string{"main": {"main: b c"}, "a": {"b: b", "c: c", "a:"}, "b": {"b: b", "c: c a"}} {
		h := newHistory(t, ": a b c")
		h.change("a", "add", "postgres", accepted)
		h.change("b", "add", "shop", accepted)
		h.next(": b c")
		h.change("b", "add", "postgres", "belongs to the member a")
		owner := h.next(organisations...).OrganisationOf("b")
		h.is("postgres", want+"/")
		h.is("shop", owner+"/b b")
	}
}

func TestFirstClientOverrulesASquatter(t *testing.T) {
	h := newHistory(t, "a: a")
	h.change("a", "add", "e-admin", accepted)
	h.next("a: a", "e: e").Organisations[1].Clients = map[string]string{"e-admin": "card"}
	h.is("e-admin", "e/e card")
	h.change("e", "revoke", "e-admin", accepted)
	h.next("a: a", "e: e e2")
	h.is("e-admin", "e/e")
}

func TestOnlyItsOwnerOpensAnObserver(t *testing.T) {
	h := newHistory(t, "a: a", "b: b")
	h.change("a", "add", "anonymous@branch", accepted)
	s := h.next("a: a", "b: b branch")
	s.Members, s.Observers = s.Members[:2], s.Members[2:]
	h.is("anonymous@branch", "/")
	h.change("a", "add", "anonymous@branch", "belongs to the organisation b")
	h.change("b", "add", "anonymous@branch", accepted)
	h.is("anonymous@branch", "b/b")
}

func TestWritersTakeTheNameOfTheirApplication(t *testing.T) {
	h := newHistory(t, "a: a1", "b: b1", "c: c1")
	h.next("a: a1", "b: b1", "c: c1").Apps["postgres"] = []byte(`{"writers":"a1,b1"}`)
	h.change("c1", "add", "postgres", accepted)
	h.change("a1", "add", "postgres", accepted)
	h.is("postgres", "a/a1 a1")
	h.change("b1", "add", "postgres", "belongs to")
	h.change("c1", "add", "postgres", "belongs to")
}
