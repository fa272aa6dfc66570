package access_test

import (
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/consensus"
)

func TestParseResourceRights(t *testing.T) {
	const text = "kv:read,t:admin:topic/*,t:read:group/a:b/c,t:write:topic/billing.*"
	require.Equal(t, text, rights(t, text).String())
	for bad := range strings.FieldsSeq(`t:read: t:read:topic t:read:topic/ t:read:/a t:read:* t:read:*/a t:read:topic/a*b
		t:read:topic/** t:read:topic/é t::topic/a t:raw:topic/a :read:topic/a *:read:topic/a log:read:topic/a
		access:read:topic/a metrics:read:topic/a rpc:read:topic/a t:read:topic/` + strings.Repeat("a", 256)) {
		_, err := access.ParseRights(bad)
		require.Error(t, err, bad)
	}
	anonymous := access.Record{Name: access.AnonymousAt("a"), Rights: *rights(t, "t:admin:topic/a")}
	require.ErrorContains(t, anonymous.Validate(), "at most read and write")
}

// An atom is a level on one resource, or without a kind on a whole scope.
type atom struct {
	scope      string
	level      access.Level
	kind, name string
}

// A model is the set of atoms that some rights allow.
type model map[atom]bool

// atoms has a name of each class that the patterns of randomRights can tell apart.
var atoms = sync.OnceValue(func() (all []atom) {
	for _, scope := range []string{"t", "u", "other"} {
		for level := access.Read; level <= access.Raw; level++ {
			all = append(all, atom{scope: scope, level: level})
			for _, name := range []string{"", "a", "a*", "ab", "abc", "b", "c"} {
				all = append(all, atom{scope, level, "topic", name}, atom{scope, level, "group", name})
			}
		}
	}
	return all
})

func randomRights(dice *rand.Rand) (text string, m model) {
	pick := func(words string) string { list := strings.Fields(words); return list[dice.IntN(len(list))] }
	m = model{}
	for range 1 + dice.IntN(5) {
		scope, level, kind, pattern := pick("t t t u"), access.Level(1+dice.IntN(3)), pick("topic topic group"), pick("* a a* ab ab* b")
		resource := ":" + kind + "/" + pattern
		if dice.IntN(4) == 0 {
			scope, resource = pick("t u *"), ""
		}
		text += scope + ":" + level.String() + resource + ","
		prefix, open := strings.CutSuffix(pattern, "*")
		for _, a := range atoms() {
			named := a.kind == kind && (open && strings.HasPrefix(a.name, prefix) || a.name == prefix)
			if (scope == "*" || scope == a.scope) && a.level <= level && (resource == "" || named) {
				m[a] = true
			}
		}
	}
	return text, m
}

func (m model) and(other model) model {
	both := model{}
	for a := range m {
		if other[a] {
			both[a] = true
		}
	}
	return both
}

func (m model) includes(other model) bool { return len(m.and(other)) == len(other) }

func (m model) describes(t *testing.T, c *access.Client, texts []string) {
	for _, a := range atoms() {
		if a.kind != "" {
			if err := c.CheckResource(a.scope, a.level, a.kind, a.name); m[a] != (err == nil) {
				t.Fatalf("%v of %q: %v", a, texts, err)
			}
			continue
		}
		some := slices.ContainsFunc(atoms(), func(b atom) bool { return b.scope == a.scope && b.level == a.level && m[b] })
		require.Equal(t, m[a], c.Check(a.scope, a.level) == nil, "%v of %q", a, texts)
		require.Equal(t, some, c.CheckSome(a.scope, a.level) == nil, "some %v of %q", a, texts)
	}
}

// TestResourceModel compares random rights with sets: invariants 1 and 2, the relay, the bounds of
// a grant, and the text.
func TestResourceModel(t *testing.T) {
	token, credential, err := access.NewToken(consensus.NetworkID{}, "c")
	require.NoError(t, err)
	dice, g := rand.New(rand.NewPCG(3, 4)), access.NewGuard(access.Options{})
	enrol := func(g *access.Guard, own string, params map[string]string) *access.Client {
		g.Set(access.State{
			Enforced: true, Node: "b", Members: []string{"a", "b", "relay"}, Params: params,
			Table: access.Table{"c": {Name: "c", Member: "a", Rights: *rights(t, own), Credentials: []access.Credential{credential}}},
		})
		c, err := login(t, g, access.Proof{Secret: token})
		require.NoError(t, err)
		return c
	}
	var before *access.Client
	var had model
	texts, models := make([]string, 4), make([]model, 4)
	for i := range texts {
		texts[i], models[i] = randomRights(dice)
	}
	for range 500 {
		i := dice.IntN(len(texts))
		texts[i], models[i] = randomRights(dice)
		c := enrol(g, texts[0], map[string]string{"allow.a": texts[1], "allow.b": texts[2], "allow.relay": texts[3]})
		has := models[0].and(models[1]).and(models[2])
		has.describes(t, c, texts)
		relayed, err := g.Gate(access.GateOptions{}).Via("relay").Login(t.Context(), access.Proof{Secret: token})
		require.NoError(t, err)
		has.and(models[3]).describes(t, relayed, texts)
		has.and(models[3]).describes(t, c.Within(*rights(t, texts[3])), texts)
		has.describes(t, enrol(access.NewGuard(access.Options{}), c.Rights().String(), nil), texts)
		require.Equal(t, len(has) > 0, c.CheckAny() == nil, texts)
		require.Equal(t, has.includes(had), before.Err() == nil, texts)
		before, had = c, has

		add := access.Change{Op: access.Add, Name: "d", Rights: rights(t, texts[3])}
		_, err = access.Table{}.Apply(add, access.Author{Member: "a", Allowed: *rights(t, texts[1])}, nil)
		require.Equal(t, models[1].includes(models[3]), err == nil, texts)
		add.Within = c.Bound()
		_, err = access.Table{}.Apply(add, access.Author{Member: "a", Allowed: access.NodeRights(nil, "")}, nil)
		require.Equal(t, has.includes(models[3]), err == nil, texts)
	}
}

func TestResourceDoors(t *testing.T) {
	clients := accesstest.New(t)
	tokens := map[string]string{"narrow": clients.Token("narrow", "t:read:topic/a*"), "other": clients.Token("other", "u:admin")}
	gate, h := clients.Gate(access.GateOptions{}), http.NotFoundHandler()
	status := func(h http.Handler, method, name string) int {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, "/?access_token="+tokens[name], nil))
		return w.Code
	}
	require.Equal(t, http.StatusForbidden, status(gate.Protect("t", h), "GET", "narrow"))
	require.Equal(t, http.StatusNotFound, status(gate.ProtectSome("t", h), "POST", "narrow"))
	require.Equal(t, http.StatusForbidden, status(gate.ProtectSome("t", h), "GET", "other"))

	c, err := gate.Via("node").Login(t.Context(), access.Proof{Secret: tokens["narrow"]})
	require.NoError(t, err)
	require.Zero(t, testing.AllocsPerRun(10, func() { _ = c.CheckResource("t", access.Read, "topic", "ab") }))
	require.ErrorContains(t, c.CheckResource("t", access.Read, "topic", "b"), "lacks the right t:read:topic/b")
	clients.Revoke("narrow")
	require.ErrorIs(t, c.CheckResource("t", access.Read, "topic", "ab"), access.ErrLogin)
	require.ErrorIs(t, c.CheckSome("t", access.Read), access.ErrLogin)
}
