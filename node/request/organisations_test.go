package request

import (
	"crypto/ed25519"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/network"
	"ledgerd/node/clients"
	"ledgerd/node/specs"
)

// A consortium begins as a network of 1.0 with bank-a to bank-d, of whom three must sign.
type consortium struct {
	t        *testing.T
	segments []consensus.Segment
	consensus.Spec
}

func newConsortium(t *testing.T, engine string) *consortium {
	c := network.Config{Engine: engine, Threshold: 3, Applications: map[string]map[string]string{"counter": {"writers": "bank-a"}}}
	for i := range byte(4) {
		name := bank(uint64(i + 1))
		c.Members, c.Administrators = append(c.Members, voter(name, i+1)), append(c.Administrators, network.Administrator{Name: name, Key: network.HexKey(public(101 + i))})
	}
	require.NoError(t, catalog.Complete(&c))
	return &consortium{t, []consensus.Segment{{Epoch: 1, Spec: c.Spec()}}, c.Spec()}
}

// apply makes a change, and returns it in words.
func (c *consortium) apply(change Change) string {
	c.t.Helper()
	last := c.segments[len(c.segments)-1]
	before := last.Spec.Hash()
	next, err := change.Apply(catalog, c.segments)
	require.NoError(c.t, err)
	q, err := Decode(catalog, Encode(catalog, Asked{consensus.Request{Epoch: last.Epoch + 1, Before: before, Spec: next}, last.Spec}))
	require.NoError(c.t, err)
	require.NoError(c.t, q.Check(catalog))
	c.segments, c.Spec = append(c.segments, q.Segment()), q.Spec
	return fmt.Sprint(Compare(catalog, last.Spec, next))
}

func (c *consortium) refuses(o Organisations, reason string) {
	c.t.Helper()
	_, err := Change{Organisations: o}.Apply(catalog, c.segments)
	require.ErrorContains(c.t, err, reason)
}

func (c *consortium) owners() (text string) {
	for _, o := range c.Organisations {
		text += fmt.Sprint(o.Name, o.Nodes, o.Admins)
	}
	return text
}

func applicant(organisation, name string, key byte) Applicant {
	return Applicant{Organisation: organisation, Member: voter(name, key), Admin: network.HexKey(public(100 + key))}
}

func TestFirstOrganisations(t *testing.T) {
	c := newConsortium(t, "raft")
	c.refuses(Organisations{Remove: []string{"bank-a"}}, "--upgrade")
	require.Contains(t, c.apply(Change{Upgrade: true}), "warning: all members become one organisation")
	require.NotContains(t, c.apply(Change{Remove: []string{"bank-d"}, Add: []network.Member{voter("x", 9)}}), "organisation", "one owner needs no new words")
	require.Equal(t, "main[bank-a bank-b bank-c x] [bank-a bank-b bank-c bank-d]", c.owners())

	c = newConsortium(t, "raft")
	words := c.apply(Change{Upgrade: true, Organisations: Organisations{Assign: map[string]string{"bank-a": "big", "bank-b": "big", "bank-c": "big"}}})
	require.Contains(t, words, "warning: with the threshold 3, big can change the network alone")
	require.Equal(t, "big[bank-a bank-b bank-c] [bank-a bank-b bank-c]bank-d[bank-d] [bank-d]", c.owners())

	c = newConsortium(t, "comet")
	c.apply(Change{Remove: []string{"bank-d"}})
	require.Contains(t, c.apply(Change{Upgrade: true}), "bank-d has no member")
	require.Regexp(t, "bank-d has left, but the administrator", Leftovers(c.segments[:2], c.Spec))
	require.Equal(t, "bank-a[bank-a] [bank-a]bank-b[bank-b] [bank-b]bank-c[bank-c] [bank-c]bank-d[] [bank-d]", c.owners())
	c.apply(Change{Organisations: Organisations{Remove: []string{"bank-d"}, Heir: "bank-a"}})
	require.Equal(t, []ed25519.PublicKey{public(4)}, c.Banned)
}

func TestOrganisationLeavesWithAllPowers(t *testing.T) {
	c := newConsortium(t, "comet")
	c.apply(Change{Replace: []network.Member{voter("bank-a", 11)}})
	c.apply(Change{Upgrade: true})
	c.apply(Change{AddObservers: []network.Member{peerAt("branch", 12, "f:1"), peerAt("audit", 13, "g:1")}, Organisations: Organisations{Claims: map[string]string{"branch": "bank-a"}}})
	c.refuses(Organisations{Remove: []string{"bank-a"}}, "--heir is missing")
	c.refuses(Organisations{Remove: []string{"bank-a"}, Heir: "bank-a"}, "would not be an organisation with a member")
	c.refuses(Organisations{Remove: []string{"audit"}, Heir: "bank-b"}, "is not an organisation")
	c.refuses(Organisations{Assign: map[string]string{"nobody": "bank-b"}}, "neither a node nor an administrator")

	words := c.apply(Change{Organisations: Organisations{Remove: []string{"bank-a"}, Heir: "bank-b"}})
	require.Regexp(t, "organisation leaves: bank-a.*heir: bank-b.*administrator out: bank-a.*threshold: 3 of 4 -> 2 of 3.*counter: writers=bank-b", words)
	require.ElementsMatch(t, []ed25519.PublicKey{public(1), public(11), public(12)}, c.Banned)
	require.Len(t, c.All(), 4)

	words = c.apply(Change{Remove: []string{"bank-d"}, Ban: []string{"bank-d"}})
	require.Regexp(t, "warning: bank-d has no member.*stranded. It keeps the administrator bank-d.*--remove-organisation bank-d", words)
	require.Empty(t, c.HeirOf("bank-a"))
}

func TestOrganisationJoins(t *testing.T) {
	c := newConsortium(t, "raft")
	c.apply(Change{Upgrade: true})
	c.refuses(Organisations{Add: []Applicant{applicant("main", "e1", 5)}}, "has an organisation main already")
	c.refuses(Organisations{Add: []Applicant{applicant("e", "bank-a", 5)}}, "a member has this name")
	words := c.apply(Change{Organisations: Organisations{Add: []Applicant{applicant("e", "e1", 5), applicant("e", "e2", 6)}}})
	require.Regexp(t, "organisation joins: e, with the nodes e1, e2; the administrators e1, e2.*threshold: 3 of 4 -> 5 of 6", words)
	c.apply(Change{Remove: []string{"e2"}})
	c.apply(Change{Add: []network.Member{{Name: "e2"}, voter("f", 7)}})
	require.Contains(t, c.owners(), "e[e1 e2] [e1 e2]f[f] []")
}

// A hostile proposer can make any spec, so the words must show what a removal leaves out.
func TestIncompleteRemovalIsNamed(t *testing.T) {
	c := newConsortium(t, "comet")
	c.apply(Change{Upgrade: true})
	c.apply(Change{Replace: []network.Member{voter("bank-a", 11)}})
	last, segments := c.Spec, c.segments
	require.NotContains(t, c.apply(Change{Organisations: Organisations{Remove: []string{"bank-a"}, Heir: "bank-b"}}), "warning")
	require.Empty(t, Leftovers(segments, c.Spec))

	next := c.Spec
	next.Admins, next.AdminNames, next.Banned = last.Admins, last.AdminNames, nil
	require.Regexp(t, "warning: bank-a leaves, but its key stays, as the administrator bank-a.*warning: bank-a leaves, but its node bank-a is not banned", Compare(catalog, last, next))
	require.Regexp(t, fmt.Sprintf("node key %x, which this request does not ban", []byte(public(1))), Leftovers(segments, next))

	const unowned = "warning: the node audit belongs to no organisation"
	require.Contains(t, c.apply(Change{AddObservers: []network.Member{peerAt("audit", 13, "g:1")}}), unowned)
	require.NotContains(t, c.apply(Change{Threshold: 2}), unowned)
	require.Contains(t, c.apply(Change{Organisations: Organisations{Remove: []string{"bank-c"}, Heir: "bank-b"}}), unowned)
	c.refuses(Organisations{Claims: map[string]string{"bank-b": "evil"}}, "belongs to bank-b")
}

func TestAllowanceDoesNotChangeHands(t *testing.T) {
	withAccess := specs.Catalog{Engines: catalog.Engines, Apps: append([]apps.Kind{clients.Kind()}, catalog.Apps...)}
	segments := newConsortium(t, "comet").segments
	for _, step := range []struct {
		change Change
		want   string
	}{
		{Change{Upgrade: true, Apps: []string{"+access"}, AppParams: map[string]map[string]string{"access": {"allow.bank-c": "none", "allow.bank-d": "none"}}}, "none none"},
		{Change{Remove: []string{"bank-d"}, Replace: []network.Member{voter("bank-c", 8)}}, "none none"},
		{Change{Organisations: Organisations{Remove: []string{"bank-c"}, Heir: "bank-b"}}, " none"},
		{Change{Add: []network.Member{voter("bank-d", 9)}, Organisations: Organisations{Claims: map[string]string{"bank-d": "bank-b"}}}, " "},
	} {
		next, err := step.change.Apply(withAccess, segments)
		require.NoError(t, err)
		segments = append(segments, consensus.Segment{Epoch: consensus.Epoch(len(segments) + 1), Spec: next})
		params := consensus.Params(segments, "access", 9)
		require.Equal(t, step.want, params["allow.bank-c"]+" "+params["allow.bank-d"])
	}
}

func TestRestoreBringsNoLeaverBack(t *testing.T) {
	c := newConsortium(t, "comet")
	c.apply(Change{Upgrade: true})
	restore := func(dead consensus.Epoch) AskedRecovery {
		next, err := Change{}.ApplyAfter(catalog, c.segments, dead)
		require.NoError(t, err)
		r := AskedRecovery{Last: c.segments[dead-1].Spec, Recovery: consensus.Recovery{Epoch: dead + 1, Count: 1, Spec: next}}
		require.NoError(t, r.Check(catalog))
		return r
	}
	require.Empty(t, restore(1).Spec.Organisations, "the way back from the upgrade")
	lagging := restore(2)
	c.apply(Change{Organisations: Organisations{Remove: []string{"bank-a"}, Heir: "bank-b"}})
	require.Len(t, restore(1).Spec.Organisations, 3)
	require.Empty(t, restore(2).Undone(c.Spec))
	require.Regexp(t, "brings back the node bank-a, the administrator bank-a", lagging.Undone(c.Spec))
}

func TestLeaversAccountIsNamed(t *testing.T) {
	accounts := []string{fmt.Sprintf("%#040x", 1)}
	last := consensus.Spec{Apps: map[string][]byte{"ledger": nil}, Organisations: []consensus.Organisation{{Name: "a", Accounts: accounts}, {Name: "b"}}}
	next := consensus.Spec{Apps: last.Apps, Organisations: []consensus.Organisation{{Name: "b", Inherits: []string{"a"}}}}
	require.NotRegexp(t, "its key stays", compareChain(catalog, last, next))
	next.Organisations[0].Accounts = accounts
	require.Regexp(t, "warning: a leaves, but its key stays, as the account 0x0+1", compareChain(catalog, last, next))

	next.Organisations[0].Accounts = nil
	for _, form := range [][2]string{{"chainAdmins", "%#040x"}, {"chainRights", "%#040x=send@b"}} {
		for account, want := range map[int]string{1: "its key stays", 0xabc: "0x0+abc, .* that a does not control it"} {
			next.Apps = map[string][]byte{"ledger": consensus.EncodeParams(map[string]string{form[0]: fmt.Sprintf(form[1], account)})}
			require.Regexp(t, want, compareChain(catalog, last, next))
		}
	}
	next.Apps["ledger"] = consensus.EncodeParams(map[string]string{"chainRights": accounts[0] + "=none"})
	require.NotRegexp(t, "its key stays", compareChain(catalog, last, next))
}

// TestNewApplicationNeedsAPolicy: a default policy from an older program has no rights to a new application.
func TestNewApplicationNeedsAPolicy(t *testing.T) {
	older := specs.Catalog{Engines: catalog.Engines, Apps: append([]apps.Kind{clients.Kind()}, catalog.Apps...)}
	newer := older
	newer.Apps = append([]apps.Kind{{Name: "stamps", Rules: 1, DefaultPolicy: "stamps:write", AfterRecovery: "tell the auditors"}}, older.Apps...)
	renew := map[string]map[string]string{"access": {"policy": "default"}}
	segments := newConsortium(t, "comet").segments
	last, err := Change{Upgrade: true, Apps: []string{"+access"}, AppParams: renew}.Apply(older, segments)
	require.NoError(t, err)
	segments = append(segments, consensus.Segment{Epoch: 2, Spec: last})

	_, err = Change{Apps: []string{"+stamps"}}.Apply(newer, segments)
	require.ErrorContains(t, err, "let no member write to stamps; add stamps:write")
	next, err := Change{Apps: []string{"+stamps"}, AppParams: renew}.Apply(newer, segments)
	require.NoError(t, err)

	require.Empty(t, AfterRecovery(newer, last))
	require.Equal(t, []Line{{"stamps", "tell the auditors"}}, AfterRecovery(newer, next))
}
