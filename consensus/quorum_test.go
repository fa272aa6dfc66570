package consensus_test

import (
	"crypto/ed25519"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

func nodeKey(place int) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%032d", place))
}

// layout returns a spec with a member for each letter of members, and a log server for each letter
// of servers. The letter is the node's zone; "-" stands for none.
func layout(members, servers string, q consensus.Quorums) consensus.Spec {
	s := consensus.Spec{Engine: "test", Quorums: q}
	for place, zone := range members + servers {
		m := consensus.Member{ID: uint64(place) + 1, Name: fmt.Sprint("n", place), NodeKey: nodeKey(place).Public().(ed25519.PublicKey)}
		if zone != '-' {
			m.Zone = string(zone)
		}
		if place < len(members) {
			s.Members = append(s.Members, m)
		} else {
			s.Servers = append(s.Servers, m)
		}
	}
	return s
}

func TestGuarantees(t *testing.T) {
	lying := layout("----", "", consensus.Quorums{})
	lying.Faults = consensus.ByzantineFaults
	for _, tt := range []struct {
		spec                   consensus.Spec
		needs, survives, begin string
	}{
		{layout("-", "", consensus.Quorums{}), "1 of 1 member", "no member down; no lost disk", "1 of 1 member"},
		{layout("---", "", consensus.Quorums{}), "2 of 3 members", "1 member down; 1 lost disk", "2 of 3 members"},
		{layout("aabbc", "", consensus.Quorums{}), "3 of 5 members", "2 members down, or 1 whole zone; 2 lost disks", "3 of 5 members"},
		{lying, "3 of 4 members", "1 member down or lying", "3 of 4 members"},
		{layout("---", "", consensus.Quorums{Hosted: true}), "its backing store, and 1 of 3 members", "2 members down; 1 lost disk", "2 of 3 members"},
		{
			layout("-----", "", consensus.Quorums{Copies: 2}), "2 of 5 members for a write, and 4 for an election", "1 member down; 1 lost disk",
			"2 of 5 members for a write, and 4 for an election",
		},
		{
			layout("ab", "c", consensus.Quorums{Copies: 2}), "2 of 3 nodes; and a member to lead", "1 node down, or 1 whole zone; 1 lost disk",
			"2 of 3 nodes; and 2 of 2 members to hold the earlier entries",
		},
		{
			layout("-", "-----", consensus.Quorums{Copies: 2, ServersOnly: true}), "2 of 5 log servers for a write, and 4 for an election; and a member to lead",
			"1 log server and no member down; 1 lost disk, while a member keeps its disk",
			"2 of 5 log servers for a write, and 4 for an election; and 1 of 1 member to hold the earlier entries",
		},
		{
			layout("---", "---", consensus.Quorums{Copies: 2, ServersOnly: true}), "2 of 3 log servers; and 2 of 3 members to have every entry",
			"1 log server and 1 member down; 1 lost disk", "2 of 3 log servers; and 2 of 3 members to hold the earlier entries",
		},
		{
			layout("aabbcc", "", consensus.Quorums{Copies: 2, Zones: 2}), "2 of 6 members in 2 zones for a write, and for an election any 5, or all outside 1 zone",
			"1 member down, or 1 whole zone; 1 lost disk", "2 of 6 members in 2 zones for a write, and for an election any 5, or all outside 1 zone",
		},
	} {
		require.NoError(t, tt.spec.Validate())
		require.Equal(t, consensus.Guarantees{tt.needs, tt.survives}, tt.spec.Guarantees())
		require.Equal(t, tt.begin, tt.spec.NeedsToBegin())
	}
}

// TestGuaranteesAreExact draws specs, and compares the numbers in their words with the predicates, for
// all sets of nodes.
func TestGuaranteesAreExact(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	zones := func(n int) (s string) {
		for range n {
			s += string(rune('a' + rng.IntN(4)))
		}
		return s
	}
	for valid := 0; valid < 500; {
		s := layout(zones(1+rng.IntN(4)), zones(rng.IntN(4)), consensus.Quorums{Copies: 1 + rng.IntN(5), Zones: rng.IntN(4), ServersOnly: rng.IntN(3) == 0})
		if s.Validate() != nil {
			continue
		}
		valid++
		nodes, all := s.Nodes(), consensus.Everyone()
		require.True(t, s.MayBegin(all), "%+v", s)
		fatal, fewest := len(nodes), len(s.Members) // acceptors that stop the log; members that write
		for absent := range byte(1) << len(nodes) {
			up, acceptors := consensus.MemberSet{^absent}, absent
			if s.Quorums.ServersOnly {
				acceptors >>= len(s.Members)
			}
			if !s.MayWrite(up) || !s.MayElect(up) {
				fatal = min(fatal, bits.OnesCount8(acceptors))
			}
			if members := len(s.MembersIn(up)); members > 0 && s.MayWrite(up) {
				fewest = min(fewest, members)
			}
			require.False(t, s.MayElect(up) && s.MayWrite(consensus.MemberSet{absent}), "%+v", s)
		}
		require.Equal(t, fatal-1, s.MayBeDown(), "%+v", s)
		require.LessOrEqual(t, s.Confirmations(), fewest, "%+v", s)
		fatal = 4
		for absent := range byte(16) {
			if !s.MayOrder(s.SetOf(func(m consensus.Member) bool { return absent&(1<<(m.Zone[0]-'a')) == 0 })) {
				fatal = min(fatal, bits.OnesCount8(absent))
			}
		}
		require.Equal(t, fatal-1, s.ZonesMayBeDown(), "%+v", s)
	}
}

func TestImpossibleQuorums(t *testing.T) {
	two := consensus.Quorums{Copies: 2}
	with := func(change func(*consensus.Spec)) consensus.Spec {
		s := layout("--", "-", two)
		change(&s)
		return s
	}
	for want, s := range map[string]consensus.Spec{
		"0 copies; want 1 to 3":            layout("---", "", consensus.Quorums{Zones: 1}),
		"4 copies; want 1 to 3":            layout("--", "-", consensus.Quorums{Copies: 4}),
		"2 copies; want 1 to 1":            layout("--", "-", consensus.Quorums{Copies: 2, ServersOnly: true}),
		"and there are none":               layout("--", "", consensus.Quorums{Copies: 1, ServersOnly: true}),
		"2 copies cannot span 3 zones":     layout("abc", "", consensus.Quorums{Copies: 2, Zones: 3}),
		"the acceptors are in 2":           layout("abb", "", consensus.Quorums{Copies: 3, Zones: 3}),
		"n2 has no zone":                   layout("ab", "-", consensus.Quorums{Copies: 2, Zones: 2}),
		"sets the number of copies":        layout("--", "-", consensus.Quorums{}),
		"a hosted log has no copies":       layout("--", "", consensus.Quorums{Copies: 1, Hosted: true}),
		"log servers need a member":        layout("", "---", two),
		"byzantine faults cannot be":       with(func(s *consensus.Spec) { s.Faults = consensus.ByzantineFaults }),
		"node 3 of the list has the id 1":  with(func(s *consensus.Spec) { s.Servers[0].ID = 1 }),
		"two nodes have the name n0":       with(func(s *consensus.Spec) { s.Servers[0].Name = "n0" }),
		"n1 and n2 have the same node key": with(func(s *consensus.Spec) { s.Servers[0].NodeKey = s.Members[1].NodeKey }),
		"n2 has no node key":               with(func(s *consensus.Spec) { s.Servers[0].NodeKey = nil }),
		"is banned, and is n2":             with(func(s *consensus.Spec) { s.Banned = append(s.Banned, s.Servers[0].NodeKey) }),
		"name of zone":                     with(func(s *consensus.Spec) { s.Servers[0].Zone = "Far East" }),
		"257 members and log servers":      with(func(s *consensus.Spec) { s.Servers = make([]consensus.Member, 255) }),
	} {
		require.ErrorIs(t, s.Validate(), consensus.ErrInvalid, want)
		require.ErrorContains(t, s.Validate(), want)
		require.ErrorIs(t, errorOf(consensus.DecodeSpec(s.Encode())), consensus.ErrInvalid, want)
	}
	for _, s := range []consensus.Spec{layout("ab", "cd", consensus.Quorums{Copies: 2, Zones: 2, ServersOnly: true}), layout("--", "", consensus.Quorums{Hosted: true})} {
		again, err := consensus.DecodeSpec(s.Encode())
		require.NoError(t, err)
		require.Equal(t, s, again)
	}
}

// TestNoDeadEpochs: a Seal needs the statements of nodes that can elect and write, and that include
// enough members to hold the earlier entries.
func TestNoDeadEpochs(t *testing.T) {
	c := fixture.New()
	five, arbiter := layout("-----", "", consensus.Quorums{Copies: 2}), layout("--", "-", consensus.Quorums{Copies: 2})
	striped, hosted := layout("-", "---", consensus.Quorums{Copies: 2, ServersOnly: true}), layout("---", "", consensus.Quorums{Hosted: true})
	zoned := layout("aab", "bc", consensus.Quorums{Copies: 2, Zones: 2})
	change := func(at int, do func(*consensus.Ready)) func(int, *consensus.Ready) {
		return func(place int, r *consensus.Ready) {
			if place == at {
				do(r)
			}
		}
	}
	for name, tt := range map[string]struct {
		spec    consensus.Spec
		signers []int
		change  func(place int, r *consensus.Ready)
		want    string
	}{
		"an electing set":                      {five, []int{0, 1, 3, 4}, nil, ""},
		"a majority that cannot elect":         {five, []int{0, 1, 2}, nil, "and 4 for an election; ready: n0, n1, n2"},
		"an electing set that cannot write":    {layout("-----", "", consensus.Quorums{Copies: 4}), []int{0, 1, 2}, nil, "4 of 5 members for a write"},
		"both members":                         {arbiter, []int{0, 1}, nil, ""},
		"one copy of the history":              {arbiter, []int{0, 2}, nil, "2 of 2 members to hold the earlier entries"},
		"servers that reach only the member":   {striped, []int{0, 1, 2}, nil, ""},
		"one server of three":                  {striped, []int{0, 1}, nil, "2 of 3 log servers"},
		"no member":                            {striped, []int{1, 2, 3}, nil, "ready: n1, n2, n3"},
		"a server that misses the member":      {striped, []int{0, 1, 2}, change(2, func(r *consensus.Ready) { r.Reach = reach(2) }), "n2 and n0 of epoch 2 do not reach"},
		"a member that misses a server":        {striped, []int{0, 1, 2}, change(0, func(r *consensus.Ready) { r.Reach = reach(0, 1) }), "n0 and n2 of epoch 2 do not reach"},
		"a server with a history":              {striped, []int{0, 1, 2}, change(1, func(r *consensus.Ready) { r.Digest = consensus.Digest{1} }), "statement of n1"},
		"the history in two zones":             {zoned, []int{0, 2, 3, 4}, nil, ""},
		"the history in one zone":              {zoned, []int{0, 1, 3, 4}, nil, "2 of 3 members in 2 zones to hold"},
		"a hosted majority":                    {hosted, []int{0, 2}, nil, ""},
		"one hosted member, which could order": {hosted, []int{0}, nil, "needs 2 of 3 members"},
	} {
		q := c.Request(2)
		q.Spec = tt.spec
		q.Spec.Apps, q.Spec.Rules = c.Spec.Apps, c.Spec.Rules
		seal := c.Sign(q, 0, 1)
		seal.Ready = nil
		for _, place := range tt.signers {
			r := consensus.Ready{At: 5, Digest: consensus.Digest{1}, StateHash: consensus.Digest{2}, Reach: consensus.Everyone()}
			if q.Spec.IsServer(place) {
				r = consensus.Ready{At: 5, Reach: reach(place)}
				for member := range q.Spec.Members {
					r.Reach.Add(member)
				}
			}
			if tt.change != nil {
				tt.change(place, &r)
			}
			seal.Ready = append(seal.Ready, consensus.SignReady(nodeKey(place), q.Hash(), r.At, r.Digest, r.StateHash, r.Reach))
		}
		if err := consensus.ValidSeal(c.Segment(), 50, 0, seal.Record()); tt.want == "" {
			require.NoError(t, err, name)
		} else {
			require.ErrorIs(t, err, consensus.ErrInvalid, name)
			require.ErrorContains(t, err, tt.want, name)
		}
	}
}

// TestFewMembersProveABeginning: the members of a set that goes on writing can prove that their
// epoch has begun. Otherwise old administrators could recover the epoch before it.
func TestFewMembersProveABeginning(t *testing.T) {
	for _, tt := range []struct {
		spec consensus.Spec
		want int
	}{
		{layout("-----", "", consensus.Quorums{Copies: 2}), 2},
		{layout("-----", "", consensus.Quorums{Copies: 5}), 3},
		{layout("---", "--", consensus.Quorums{Copies: 3}), 1},
		{layout("---", "---", consensus.Quorums{Copies: 2, ServersOnly: true}), 1},
		{layout("-----", "", consensus.Quorums{Hosted: true}), 1},
	} {
		seg := consensus.GenesisSegment(consensus.NetworkID{1}, tt.spec)
		var told []consensus.StartAttestation
		for i := range tt.spec.Servers {
			told = append(told, consensus.AttestStart(nodeKey(len(tt.spec.Members)+i), seg))
		}
		for place := range tt.want {
			require.False(t, seg.HasStarted(told), "%d members of %+v", place, tt.spec.Quorums)
			told = append(told, consensus.AttestStart(nodeKey(place), seg))
		}
		require.True(t, seg.HasStarted(told), "%+v", tt.spec.Quorums)
	}
}

func TestServersAdmitDisks(t *testing.T) {
	require.Equal(t, 2, layout("-", "---", consensus.Quorums{Copies: 2}).AdmissionQuorum())
	require.Equal(t, 2, layout("--", "-", consensus.Quorums{Copies: 2}).AdmissionQuorum())
	require.Zero(t, layout("---", "", consensus.Quorums{Hosted: true}).AdmissionQuorum())
}
