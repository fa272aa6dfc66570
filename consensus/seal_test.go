package consensus_test

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

func TestValidSeal(t *testing.T) {
	c := fixture.New()
	q := c.Request(2)
	other := q
	other.NotAfter++
	with := func(change func(*consensus.Request)) consensus.Request {
		q := q
		change(&q)
		return q
	}
	forged := c.Sign(q, 0, 1)
	forged.Signatures[1].Bytes = forged.Signatures[0].Bytes
	for name, tc := range map[string]struct {
		seal  consensus.Seal
		lsn   consensus.LSN
		valid bool
	}{
		"two of three":                  {c.Sign(q, 0, 2), 1, true},
		"all three":                     {c.Sign(q, 0, 1, 2), 1, true},
		"two and a stranger":            {c.Sign(q, 0, 3, 2), 1, true},
		"at the last lsn it is for":     {c.Sign(q, 0, 2), 100, true},
		"one past it":                   {c.Sign(q, 0, 2), 101, false},
		"one of three":                  {c.Sign(q, 1), 1, false},
		"one and a stranger":            {c.Sign(q, 1, 3), 1, false},
		"signatures of another request": {consensus.Seal{Request: q, Signatures: c.Sign(other, 0, 1).Signatures}, 1, false},
		"a forged signature":            {forged, 1, false},
		"another network":               {c.Sign(with(func(q *consensus.Request) { q.NetworkID[3]++ }), 0, 1), 1, false},
		"a change of this spec":         {c.Sign(with(func(q *consensus.Request) { q.Before = c.Spec.Hash() }), 0, 1), 1, true},
		"a change of another spec":      {c.Sign(with(func(q *consensus.Request) { q.Before = q.Spec.Hash(); q.Before[0]++ }), 0, 1), 1, false},
		"the same epoch":                {c.Sign(with(func(q *consensus.Request) { q.Epoch = 1 }), 0, 1), 1, false},
		"an epoch left out":             {c.Sign(with(func(q *consensus.Request) { q.Epoch = 3 }), 0, 1), 1, false},
		"members that cannot be ready":  {c.Sign(with(func(q *consensus.Request) { q.Spec.Members = []consensus.Member{{ID: 1}, {ID: 2}} }), 0, 1), 1, false},
		"a member without a key":        {c.Sign(with(func(q *consensus.Request) { q.Spec.Members = []consensus.Member{{ID: 1}} }), 0, 1), 1, false},
		"no members":                    {c.Sign(with(func(q *consensus.Request) { q.Spec.Members = nil }), 0, 1), 1, false},
	} {
		err := consensus.ValidSeal(c.Segment(), tc.lsn, 0, tc.seal.Record())
		if tc.valid {
			require.NoError(t, err, name)
		} else {
			require.ErrorIs(t, err, consensus.ErrInvalid, name)
		}
	}
}

// TestReadyQuorum: a Seal needs the statements of a quorum of the next members that agree.
func TestReadyQuorum(t *testing.T) {
	c := fixture.New()
	for i := range 5 {
		seed := sha256.Sum256(fmt.Append(nil, "member", i))
		c.Keys = append(c.Keys, ed25519.NewKeyFromSeed(seed[:]))
	}
	q := c.Request(2)
	q.Spec.Members = nil
	for i := range 4 {
		q.Spec.Members = append(q.Spec.Members, consensus.Member{ID: uint64(i) + 1, NodeKey: c.Public(4 + i)})
	}
	other := func(key int, change func(*consensus.Ready)) consensus.Ready {
		r := c.Ready(q, key)
		change(&r)
		return consensus.SignReady(c.Keys[key], q.Hash(), r.At, r.Digest, r.StateHash, r.Reach)
	}
	only := func(key int, places ...int) consensus.Ready {
		return other(key, func(r *consensus.Ready) { r.Reach = reach(places...) })
	}
	all := func(keys ...int) (rs []consensus.Ready) {
		for _, k := range keys {
			rs = append(rs, c.Ready(q, k))
		}
		return rs
	}
	elsewhere := q
	elsewhere.NotAfter--
	forged := c.Ready(q, 6)
	forged.Bytes[0]++
	for name, tc := range map[string]struct {
		faults consensus.FaultModel
		ready  []consensus.Ready
		valid  bool
	}{
		"all":                             {consensus.CrashFaults, all(4, 5, 6, 7), true},
		"a majority":                      {consensus.CrashFaults, all(4, 5, 7), true},
		"half":                            {consensus.CrashFaults, all(4, 5), false},
		"nobody":                          {consensus.CrashFaults, nil, false},
		"more than two thirds":            {consensus.ByzantineFaults, all(4, 5, 6), true},
		"less than two thirds":            {consensus.ByzantineFaults, all(4, 5), false},
		"one of them a stranger":          {consensus.CrashFaults, all(4, 5, 8), false},
		"one of them for another request": {consensus.CrashFaults, append(all(4, 5), c.Ready(elsewhere, 6)), false},
		"one of them forged":              {consensus.CrashFaults, append(all(4, 5), forged), false},
		"one with another lsn":            {consensus.CrashFaults, append(all(4, 5), other(6, func(r *consensus.Ready) { r.At++ })), false},
		"one with another digest":         {consensus.CrashFaults, append(all(4, 5), other(6, func(r *consensus.Ready) { r.Digest[0]++ })), false},
		"one with another head":           {consensus.CrashFaults, append(all(4, 5), other(6, func(r *consensus.Ready) { r.StateHash[0]++ })), false},
		"a majority, and a dissenter":     {consensus.CrashFaults, append(all(4, 5, 7), other(6, func(r *consensus.Ready) { r.StateHash[0]++ })), false},
		"one that does not reach another": {consensus.CrashFaults, append(all(4, 5), other(7, func(r *consensus.Ready) { r.Reach = reach(0, 2, 3) })), false},
		"that do not reach the one left":  {consensus.CrashFaults, []consensus.Ready{only(4, 0, 1, 3), only(5, 0, 1, 3), only(7, 0, 1, 3)}, true},
	} {
		q := q
		q.Spec.Faults = tc.faults
		s := c.Sign(q, 0, 1)
		s.Ready = nil
		for _, r := range tc.ready { // the fault model is part of what they sign
			if r.Verify(withFaults(q, consensus.CrashFaults).Hash()) {
				i := slices.IndexFunc(c.Keys, func(k ed25519.PrivateKey) bool { return r.Key.Equal(k.Public()) })
				r = consensus.SignReady(c.Keys[i], q.Hash(), r.At, r.Digest, r.StateHash, r.Reach)
			}
			s.Ready = append(s.Ready, r)
		}
		err := consensus.ValidSeal(c.Segment(), 50, 0, s.Record())
		if tc.valid {
			require.NoError(t, err, name)
		} else {
			require.ErrorIs(t, err, consensus.ErrInvalid, name)
		}
	}
	early := c.Sign(q, 0, 1)
	early.Ready = nil
	for _, k := range []int{4, 5, 6} {
		early.Ready = append(early.Ready, other(k, func(r *consensus.Ready) { r.At = 50 }))
	}
	require.ErrorIs(t, consensus.ValidSeal(c.Segment(), 50, 0, early.Record()), consensus.ErrInvalid, "statements about what lies ahead")
	require.NoError(t, consensus.ValidSeal(c.Segment(), 51, 0, early.Record()))
}

// reach is the set of the members at these places.
func reach(places ...int) (s consensus.MemberSet) {
	for _, p := range places {
		s.Add(p)
	}
	return s
}

func withFaults(q consensus.Request, f consensus.FaultModel) consensus.Request {
	q.Spec.Faults = f
	return q
}

// TestSealTwice: two signatures by one key count once, in any order.
func TestSealTwice(t *testing.T) {
	c := fixture.New()
	s := c.Sign(c.Request(2), 1, 1)
	require.ErrorIs(t, consensus.ValidSeal(c.Segment(), 1, 0, s.Record()), consensus.ErrInvalid)
}

func TestSealWithoutAdministrators(t *testing.T) {
	c := fixture.New()
	seg := c.Segment()
	seg.Spec.Admins, seg.Spec.Threshold = nil, 0
	require.ErrorIs(t, consensus.ValidSeal(seg, 1, 0, c.Seal(2).Record()), consensus.ErrInvalid)
	require.ErrorIs(t, consensus.ValidSeal(seg, 1, 0, c.Sign(c.Request(2)).Record()), consensus.ErrInvalid)
}

func TestSealUnknownVersion(t *testing.T) {
	c := fixture.New()
	r := c.Seal(2).Record()
	r.Payload[1] = consensus.SealVersion + 1
	require.ErrorIs(t, consensus.ValidSeal(c.Segment(), 1, 0, r), consensus.ErrInvalid)
}

func TestSpecValidate(t *testing.T) {
	require.NoError(t, fixture.New().Spec.Validate())
	require.NoError(t, consensus.Spec{Engine: "local"}.Validate())
	require.NoError(t, fixture.New().Spec.Unnamed())
	nameless := consensus.Spec{Engine: "raft", Members: []consensus.Member{{ID: 1, Name: "a"}, {ID: 2}}}
	require.NoError(t, nameless.Validate())
	require.ErrorContains(t, nameless.Unnamed(), "member 2 has no name")
	long := string(make([]byte, 2000))
	for name, change := range map[string]func(*consensus.Spec){
		"no engine":         func(s *consensus.Spec) { s.Engine = "" },
		"engine":            func(s *consensus.Spec) { s.Engine = "Raft!" },
		"parameter":         func(s *consensus.Spec) { s.Params = map[string]string{"": "x"} },
		"long parameter":    func(s *consensus.Spec) { s.Params = map[string]string{"x": long} },
		"node key twice":    func(s *consensus.Spec) { s.Members = append(s.Members, s.Members[0]); s.Members[1].ID++ },
		"fault model":       func(s *consensus.Spec) { s.Faults = 2 },
		"member without id": func(s *consensus.Spec) { s.Members = []consensus.Member{{}} },
		"member twice":      func(s *consensus.Spec) { s.Members = []consensus.Member{{ID: 1}, {ID: 1}} },
		"member's key":      func(s *consensus.Spec) { s.Members = []consensus.Member{{ID: 1, NodeKey: []byte{1}}} },
		"member's address":  func(s *consensus.Spec) { s.Members = []consensus.Member{{ID: 1, PeerAddress: long}} },
		"member's name":     func(s *consensus.Spec) { s.Members = []consensus.Member{{ID: 1, Name: "Bank A"}} },
		"long name": func(s *consensus.Spec) {
			s.Members = []consensus.Member{{ID: 1, Name: strings.Repeat("a", consensus.MaxNameBytes+1)}}
		},
		"name twice":           func(s *consensus.Spec) { s.Members = []consensus.Member{{ID: 1, Name: "a"}, {ID: 2, Name: "a"}} },
		"administrator's name": func(s *consensus.Spec) { s.AdminNames[1] = "\x1b[2K" },
		"admin's name twice":   func(s *consensus.Spec) { s.AdminNames[1] = s.AdminNames[0] },
		"a name too few":       func(s *consensus.Spec) { s.AdminNames = s.AdminNames[:2] },
		"administrator's key":  func(s *consensus.Spec) { s.Admins = []ed25519.PublicKey{{1}} },
		"administrator twice":  func(s *consensus.Spec) { s.Admins[1] = s.Admins[0] },
		"threshold of 0":       func(s *consensus.Spec) { s.Threshold = 0 },
		"threshold too high":   func(s *consensus.Spec) { s.Threshold = 4 },
		"threshold of nobody":  func(s *consensus.Spec) { s.Admins, s.Threshold = nil, 1 },
		"too large parameters": func(s *consensus.Spec) { s.Apps = map[string][]byte{"ledger": make([]byte, consensus.MaxAppsBytes+1)} },
	} {
		s := fixture.New().Spec
		change(&s)
		require.ErrorIs(t, s.Validate(), consensus.ErrInvalid, name)
	}
}

func TestCanonical(t *testing.T) {
	c := fixture.New()
	q := c.Request(2)
	q.Before = c.Spec.Hash()
	again, err := consensus.DecodeRequest(q.Encode())
	require.NoError(t, err)
	require.Equal(t, q, again)
	require.Equal(t, q.Hash(), again.Hash())

	s := c.Sign(q, 2, 0, 1)
	decoded, err := consensus.DecodeSeal(s.Encode())
	require.NoError(t, err)
	require.Equal(t, q, decoded.Request)
	require.ElementsMatch(t, s.Signatures, decoded.Signatures)
	require.Equal(t, s.Encode(), decoded.Encode())

	seg := c.Segment()
	require.Equal(t, consensus.Digest(c.ID), seg.BaseDigest)
	decodedSeg, err := consensus.DecodeSegment(seg.Encode())
	require.NoError(t, err)
	require.Equal(t, seg, decodedSeg)

	spec, err := consensus.DecodeSpec(c.Spec.Encode())
	require.NoError(t, err)
	require.Equal(t, c.Spec, spec)
	require.Equal(t, c.Spec.Hash(), spec.Hash())
	_, err = consensus.DecodeSpec(append(c.Spec.Encode(), 0))
	require.ErrorIs(t, err, consensus.ErrInvalid, "left over")

	_, err = consensus.DecodeRequest(append(q.Encode(), 0))
	require.ErrorIs(t, err, consensus.ErrInvalid, "left over")
}

// TestEpochIdentity: the identity depends on the network, the epoch, the request and the recovery.
func TestEpochIdentity(t *testing.T) {
	seen := map[consensus.Digest]bool{}
	for _, n := range []consensus.NetworkID{{1}, {2}} {
		for epoch := range consensus.Epoch(3) {
			for _, q := range []consensus.Digest{{1}, {2}} {
				for recovery := range uint64(3) {
					id := consensus.EpochIdentity(n, epoch, q, recovery)
					require.False(t, seen[id])
					seen[id] = true
				}
			}
		}
	}
}

func TestTextForms(t *testing.T) {
	d := consensus.Digest(sha256.Sum256([]byte("x")))
	text, err := d.MarshalText()
	require.NoError(t, err)
	var back consensus.Digest
	require.NoError(t, back.UnmarshalText(text))
	require.Equal(t, d, back)
	var id consensus.NetworkID
	require.NoError(t, id.UnmarshalText(text))
	require.Equal(t, consensus.NetworkID(d), id)
	require.ErrorIs(t, id.UnmarshalText(text[1:]), consensus.ErrInvalid)
	require.ErrorIs(t, id.UnmarshalText(append(text[1:], 'x')), consensus.ErrInvalid)
	require.Equal(t, consensus.NetworkID(d), id, "a bad text changes nothing")
}

// TestSealWithoutKeys: where no member ever had a key, as on a single node, none is asked for.
func TestSealWithoutKeys(t *testing.T) {
	c := fixture.New()
	for _, members := range [][]consensus.Member{nil, {{ID: 1}}} {
		seg, q := c.Segment(), c.Request(2)
		seg.Spec.Members, q.Spec.Members = members, members
		s := c.Sign(q, 0, 2)
		s.Ready = nil
		require.NoError(t, consensus.ValidSeal(seg, 1, 0, s.Record()))
	}
}
