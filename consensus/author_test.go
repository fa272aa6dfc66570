package consensus

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// authored makes a chain with members 1 and 2, and a sequencer of its first segment. The keys of
// the members are c.keys[3] and c.keys[2].
func authored() (c chain, s *sequencer) {
	c = newChain()
	c.spec.Members = append(c.spec.Members, Member{ID: 2, Name: "bank-b", NodeKey: c.public(2)})
	seg := c.segment()
	return c, newSequencer(seg, sequencerState{Next: 1, Digest: seg.BaseDigest, Window: newWindow(8, 1)})
}

// TestAuthors: a record is void unless its author has signed it. A member that copies the record of
// another one, in whatever way, does not keep the original from being ordered.
func TestAuthors(t *testing.T) {
	t.Run("strangers' signatures", func(t *testing.T) { testAuthors(t, false) })
	t.Run("own signatures", func(t *testing.T) { testAuthors(t, true) })
}

func testAuthors(t *testing.T, own bool) {
	c, s := authored()
	judge := func(want Kind, reason error, r Record) {
		t.Helper()
		v := s.Next(1, r)
		require.Equal(t, want, v.Kind, "%v", v.Err)
		require.ErrorIs(t, v.Err, reason)
	}
	seg := s.seg
	plain := Record{App: "app", ID: RecordID{1, 1}, NotAfter: 8, Payload: []byte("x")}
	original := seg.Accept(c.keys[3], plain)
	require.Equal(t, uint64(1), original.Author)
	if own { // what is remembered of it must not help a changed copy
		s.signatures = new(signatureCache)
		s.signatures.add(signatureID(seg.Network, c.public(3), original))
	}
	require.Zero(t, seg.Accept(c.keys[1], plain).Author, "not a member")
	require.Zero(t, seg.Accept(nil, plain).Author)

	stolen := seg.Accept(c.keys[2], plain)
	inHisName := stolen
	inHisName.Author = 1
	stranger := original
	stranger.Author = 3
	changed := original
	changed.Payload = []byte("y")
	elsewhere := seg
	elsewhere.Network[0]++
	judge(Void, ErrInvalid, inHisName)
	judge(Void, ErrInvalid, stranger)
	judge(Void, ErrInvalid, changed)
	judge(Void, ErrInvalid, elsewhere.Accept(c.keys[3], plain))
	judge(Data, nil, stolen)
	judge(Data, nil, plain)
	judge(Data, nil, original)
	judge(Duplicate, nil, inHisName.signedAs(original))

	forwarded := plain
	forwarded.Origin = make([]byte, 32)
	judge(Void, ErrInvalid, forwarded)
	judge(Void, ErrInvalid, forwarded.signedAs(original))
	renamed := seg.Accept(c.keys[3], forwarded)
	renamed.Origin = publicOf(c.keys[2])
	judge(Void, ErrInvalid, renamed)
	judge(Data, nil, seg.Accept(c.keys[3], forwarded))
	judge(Duplicate, nil, seg.Accept(c.keys[2], forwarded))
}

// signedAs returns r with the author and the signature of another record.
func (r Record) signedAs(other Record) Record {
	r.Author, r.Signature = other.Author, other.Signature
	return r
}

// TestAuthorOfAnotherSegment: what a member signed expires with the segment, also if the member
// stays. A forwarded record outlives the segment.
func TestAuthorOfAnotherSegment(t *testing.T) {
	c, s := authored()
	first := s.seg
	plain := Record{App: "app", ID: RecordID{1, 1}, NotAfter: 8, Payload: []byte("x")}
	forwarded := plain
	forwarded.Origin = make([]byte, 32)
	c.spec.Members = c.spec.Members[:1]
	v := s.Next(1, c.seal(2).Record())
	require.Equal(t, Data, v.Kind, "%v", v.Err)
	st := s.State()
	st.Sealed = false
	s = newSequencer(*v.Next, st)
	require.Equal(t, Started, s.Next(1, BaseRecord(*v.Next)).Kind)

	for _, key := range c.keys[2:] {
		require.ErrorIs(t, s.Next(1, first.Accept(key, plain)).Err, ErrExpired)
	}
	require.ErrorIs(t, s.Next(1, first.Accept(c.keys[2], forwarded)).Err, ErrExpired, "its author has left")
	require.Equal(t, Data, s.Next(1, first.Accept(c.keys[3], forwarded)).Kind)
	plain.NotAfter = 9 // as stamped after the Seal
	require.Equal(t, Data, s.Next(1, v.Next.Accept(c.keys[3], plain)).Kind)
	require.ErrorIs(t, s.Next(1, first.Accept(c.keys[2], plain)).Err, ErrInvalid)
	forwarded.NotAfter = 9
	require.ErrorIs(t, s.Next(1, first.Accept(c.keys[2], forwarded)).Err, ErrExpired, "its author does not know yet that it has left")
}

// TestPrefetch: only a valid signature is remembered.
func TestPrefetch(t *testing.T) {
	c, s := authored()
	replica := &Replica{seg: s.seg, store: &Store{}}
	s.signatures = &replica.store.signatures
	valid := s.seg.Accept(c.keys[3], Record{App: "app", ID: RecordID{1, 1}, NotAfter: 8, Payload: []byte("x")})
	forged := valid
	forged.Payload = []byte("y")
	replica.Prefetch([]Record{valid, forged})
	require.True(t, s.signatures.has(signatureID(s.seg.Network, c.public(3), valid)))
	require.ErrorIs(t, s.Next(1, forged).Err, ErrInvalid)
}

// TestOwnSignatures: a node verifies no signature that it has just made.
func TestOwnSignatures(t *testing.T) {
	c, s := authored()
	store := &Store{}
	s.signatures = &store.signatures
	r := store.Accept(s.seg, c.keys[3], Record{App: "app", ID: RecordID{1, 1}, NotAfter: 8, Payload: []byte("x")})
	require.Equal(t, s.seg.Accept(c.keys[3], r), r)
	r.Signature = make([]byte, len(r.Signature)) // wrong, so verifying it would fail
	require.ErrorIs(t, s.Next(1, r).Err, ErrInvalid)
	s.signatures.add(signatureID(s.seg.Network, c.public(3), r))
	require.Equal(t, Data, s.Next(1, r).Kind)
	for i := range len(s.signatures.ring) {
		s.signatures.add(string(rune(i)))
	}
	require.Len(t, s.signatures.known, len(s.signatures.ring))
	require.False(t, s.signatures.has(signatureID(s.seg.Network, c.public(3), r)), "the oldest ones are forgotten")
}
