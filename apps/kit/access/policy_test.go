package access_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

const ownKeys = "access.policy=access:admin,ledger:admin,kv:read,kv:write:key/{org}/*,kv:write:key/shared/*"

// consortium returns a segment with parameters, in which the organisation X has the nodes X1 and X2.
func consortium(epoch consensus.Epoch, organisations string, params ...string) consensus.Segment {
	s := consensus.Spec{Apps: map[string][]byte{}}
	for name := range strings.FieldsSeq(organisations) {
		s.Organisations = append(s.Organisations, consensus.Organisation{Name: name, Nodes: []string{name + "1", name + "2"}})
	}
	for _, app := range []string{access.App, "kv", "ledger"} {
		own := map[string]string{}
		for _, param := range params {
			if rest, ok := strings.CutPrefix(param, app+"."); ok {
				name, value, _ := strings.Cut(rest, "=")
				own[name] = value
			}
		}
		s.Apps[app] = consensus.EncodeParams(own)
	}
	return consensus.Segment{Epoch: epoch, Spec: s}
}

func policies(segments ...consensus.Segment) *access.Policies { return access.PoliciesOf(segments) }

// writable lists the prefixes of keys that a policy has.
func writable(p *access.Policy) (list string) {
	for _, prefix := range []string{"a/", "ab/", "b/", "shared/"} {
		if p.AllowsPrefix(access.Write, "key", prefix) {
			list += prefix
		}
	}
	return list
}

func TestPolicyOfCommand(t *testing.T) {
	const everything = "a/ab/b/shared/"
	for _, c := range []struct {
		organisations, params, author, origin, want string
	}{
		{"a b", "", "a1", "", everything},
		{"a b", ownKeys, "a1", "", "a/shared/"},
		{"a b", ownKeys, "a1", "a2", "a/shared/"},
		{"a b", ownKeys, "a1", "b2", ""},
		{"a b", ownKeys, "a1", "nobody", ""},
		{"a b", ownKeys + " access.policy.b=kv:write", "b1", "", everything},
		{"a b", ownKeys + " access.policy.b=kv:write", "a1", "b2", ""},
		{"a b", ownKeys + " access.allow.a2=kv:read", "a1", "a2", ""},
		{"a b", "access.policy=malformed", "a1", "", ""},
		{"a b", "access.allow.a1=none", "a1", "", ""},
		{"a", "access.allow.a1=none", "a1", "", everything},
		{"", "access.allow.a1=none", "a1", "", everything}, // the rules of 1.0
	} {
		all := policies(consortium(1, c.organisations, strings.Fields(c.params)...))
		p := all.OfCommand("kv", c.author, c.origin)
		require.Equal(t, c.want, writable(p), c)
		require.Equal(t, c.want != "", p.Proposes(), c)
		require.True(t, all.OfCommand(access.App, c.author, "").Proposes(), "every member can revoke")
		require.True(t, all.OfCommand(consensus.AppAtomic, c.author, "").Proposes(), "every member can vote")
	}
}

// TestHeirsOwnTheParts: a part goes from heir to heir, and a later namesake does not get it.
func TestHeirsOwnTheParts(t *testing.T) {
	segments := []consensus.Segment{consortium(1, "a b c d", ownKeys), consortium(2, "b c d"), consortium(3, "c d"), consortium(4, "a c d")}
	segments[1].Spec.Organisations[0].Inherits = []string{"a"}
	segments[2].Spec.Organisations[0].Inherits = []string{"b"}
	for node, want := range map[string]string{"a1": "shared/", "c1": "a/b/shared/", "d1": "shared/"} {
		require.Equal(t, want, writable(policies(segments...).OfCommand("kv", node, "")), node)
	}
}

// TestClientsAmongOrganisations checks invariants 1, 2 and 7 with a client of the organisation a.
func TestClientsAmongOrganisations(t *testing.T) {
	local, atHome, err := access.NewToken(consensus.NetworkID{}, "c")
	require.NoError(t, err)
	roaming, anywhere, err := access.NewToken(consensus.NetworkID{}, "c")
	require.NoError(t, err)
	anywhere.AnyNode = true
	guard := access.NewGuard(access.Options{})
	at := func(node string, params ...string) *access.Gate {
		guard.Set(access.State{
			Enforced: true, Node: node, Organisation: node[:1], Members: []string{"a1", "a2", "b1"}, Policies: policies(consortium(1, "a b", params...)),
			Table: access.Table{"c": {Name: "c", Member: "a1", Organisation: "a", Rights: *rights(t, "*:admin"), Credentials: []access.Credential{atHome, anywhere}}},
		})
		return guard.Gate(access.GateOptions{})
	}
	enter := func(gate *access.Gate, secret string) *access.Client {
		t.Helper()
		c, err := gate.Login(t.Context(), access.Proof{Secret: secret})
		require.NoError(t, err)
		return c
	}

	unbounded := enter(at("a2"), local)
	c := enter(at("a2", ownKeys), local)
	require.ErrorIs(t, unbounded.Err(), access.ErrLogin)
	require.Equal(t, "a/shared/", writable(c.Policy("kv")))
	require.NoError(t, c.CheckPart("kv", access.Write))
	require.NoError(t, c.Check("ledger", access.Admin))
	require.ErrorContains(t, c.Check("kv", access.Write), "under the policies")
	require.True(t, c.Bound().Allows("kv", access.Write), "it manages clients with kv:write")

	c = enter(at("b1", ownKeys), roaming)
	require.Equal(t, "shared/", writable(c.Policy("kv")))
	require.ErrorContains(t, c.Check("ledger", access.Admin), "another organisation")
	require.False(t, enter(at("b1").Via("a1"), local).Visitor())
	require.True(t, enter(at("a1").Via("b1"), roaming).Visitor())
	_, err = at("b1").Login(t.Context(), access.Proof{Secret: local})
	require.ErrorIs(t, err, access.ErrElsewhere)
	_, err = at("a1").Via("b1").Login(t.Context(), access.Proof{Secret: local})
	require.ErrorIs(t, err, access.ErrElsewhere)

	for params, writes := range map[string]bool{
		"kv.writers=a2,b1": true, "kv.writers=b1": false, "kv.writers=b1 access.policy=*:write,kv:write": false,
		"kv.writers=b1 access.policy.a=*:write": false, "kv.writers=b1 access.policy.a=*:write,kv:write": true,
	} {
		c = enter(at("b1", strings.Fields(params)...), roaming)
		require.Equal(t, writes, c.CheckPart("kv", access.Write) == nil, params)
		require.NoError(t, c.Check("kv", access.Read), params)
		require.NoError(t, c.Check("ledger", access.Write), params)
	}
}
