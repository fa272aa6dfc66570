package store

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// authored makes a network with members 1 and 2, and a sequencer of its first segment. The keys of
// the members are c.keys[3] and c.keys[2].
func authored() (c fixture.Network, s *sequencer) {
	c = fixture.New()
	c.Spec.Members = append(c.Spec.Members, consensus.Member{ID: 2, Name: "bank-b", NodeKey: c.Public(2)})
	seg := c.Segment()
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
	judge := func(want VerdictKind, reason error, r consensus.Record) {
		t.Helper()
		v := s.Next(1, r)
		require.Equal(t, want, v.Kind, "%v", v.Err)
		require.ErrorIs(t, v.Err, reason)
	}
	seg := s.seg
	plain := consensus.Record{App: "app", ID: consensus.RecordID{Session: 1, Seq: 1}, NotAfter: 8, Payload: []byte("x")}
	original := seg.Accept(c.Keys[3], plain)
	require.Equal(t, uint64(1), original.Author)
	if own { // what is remembered of it must not help a changed copy
		s.signatures = new(signatureCache)
		s.signatures.add(signatureID(seg.Network, c.Public(3), original))
	}
	require.Zero(t, seg.Accept(c.Keys[1], plain).Author, "not a member")
	require.Zero(t, seg.Accept(nil, plain).Author)

	stolen := seg.Accept(c.Keys[2], plain)
	inHisName := stolen
	inHisName.Author = 1
	stranger := original
	stranger.Author = 3
	changed := original
	changed.Payload = []byte("y")
	elsewhere := seg
	elsewhere.Network[0]++
	judge(Void, consensus.ErrInvalid, inHisName)
	judge(Void, consensus.ErrInvalid, stranger)
	judge(Void, consensus.ErrInvalid, changed)
	judge(Void, consensus.ErrInvalid, elsewhere.Accept(c.Keys[3], plain))
	judge(Data, nil, stolen)
	judge(Data, nil, plain)
	judge(Data, nil, original)
	judge(Duplicate, nil, signedAs(inHisName, original))

	forwarded := plain
	forwarded.Origin = make([]byte, 32)
	judge(Void, consensus.ErrInvalid, forwarded)
	judge(Void, consensus.ErrInvalid, signedAs(forwarded, original))
	renamed := seg.Accept(c.Keys[3], forwarded)
	renamed.Origin = c.Public(2)
	judge(Void, consensus.ErrInvalid, renamed)
	judge(Data, nil, seg.Accept(c.Keys[3], forwarded))
	judge(Duplicate, nil, seg.Accept(c.Keys[2], forwarded))
}

// signedAs returns r with the author and the signature of another record.
func signedAs(r, other consensus.Record) consensus.Record {
	r.Author, r.Signature = other.Author, other.Signature
	return r
}

// TestAuthorOfAnotherSegment: what a member signed expires with the segment, also if the member
// stays. A forwarded record outlives the segment.
func TestAuthorOfAnotherSegment(t *testing.T) {
	c, s := authored()
	first := s.seg
	plain := consensus.Record{App: "app", ID: consensus.RecordID{Session: 1, Seq: 1}, NotAfter: 8, Payload: []byte("x")}
	forwarded := plain
	forwarded.Origin = make([]byte, 32)
	c.Spec.Members = c.Spec.Members[:1]
	v := s.Next(1, c.Seal(2).Record())
	require.Equal(t, Data, v.Kind, "%v", v.Err)
	st := s.State()
	st.Sealed = false
	s = newSequencer(*v.Next, st)
	require.Equal(t, Started, s.Next(1, consensus.SegmentStart(*v.Next)).Kind)

	for _, key := range c.Keys[2:] {
		require.ErrorIs(t, s.Next(1, first.Accept(key, plain)).Err, consensus.ErrExpired)
	}
	require.ErrorIs(t, s.Next(1, first.Accept(c.Keys[2], forwarded)).Err, consensus.ErrExpired, "its author has left")
	require.Equal(t, Data, s.Next(1, first.Accept(c.Keys[3], forwarded)).Kind)
	plain.NotAfter = 9 // as stamped after the Seal
	require.Equal(t, Data, s.Next(1, v.Next.Accept(c.Keys[3], plain)).Kind)
	require.ErrorIs(t, s.Next(1, first.Accept(c.Keys[2], plain)).Err, consensus.ErrInvalid)
	forwarded.NotAfter = 9
	require.ErrorIs(t, s.Next(1, first.Accept(c.Keys[2], forwarded)).Err, consensus.ErrExpired, "its author does not know yet that it has left")
}

// TestRecordWithoutAuthorExpires: the store agrees with the first segment that needs authors, as at the
// upgrade of a network of 1.0. Otherwise an append would send the record again until its NotAfter.
func TestRecordWithoutAuthorExpires(t *testing.T) {
	plain := consensus.Record{App: "app", ID: consensus.RecordID{Session: 1, Seq: 1}, NotAfter: 8, Payload: []byte("x")}
	forwarded := plain
	forwarded.Origin = make([]byte, 32)
	for _, faults := range []consensus.FaultModel{consensus.CrashFaults, consensus.ByzantineFaults} {
		seg := consensus.Segment{Epoch: 2, Base: 2, Spec: consensus.Spec{Faults: faults, Organisations: []consensus.Organisation{{Name: "a"}}}}
		s := &Store{opts: Options{Window: 8}}
		s.mu.segments, s.mu.next = []consensus.Segment{{Epoch: 1, Base: 1}, seg}, 2
		require.Equal(t, seg.Spec.Budgeted(), s.Expired(plain))
		require.Equal(t, seg.Spec.Budgeted(), errors.Is(validAuthor(seg, plain, 8, nil), consensus.ErrExpired))
		require.False(t, s.Expired(forwarded), "a member can still sign it")
	}
}

// TestPrefetch: only a valid signature is remembered.
func TestPrefetch(t *testing.T) {
	c, s := authored()
	replica := &Replica{seg: s.seg, store: &Store{}}
	s.signatures = &replica.store.signatures
	valid := s.seg.Accept(c.Keys[3], consensus.Record{App: "app", ID: consensus.RecordID{Session: 1, Seq: 1}, NotAfter: 8, Payload: []byte("x")})
	forged := valid
	forged.Payload = []byte("y")
	replica.Prefetch([]consensus.Record{valid, forged})
	require.True(t, s.signatures.has(signatureID(s.seg.Network, c.Public(3), valid)))
	require.ErrorIs(t, s.Next(1, forged).Err, consensus.ErrInvalid)
}

// TestOwnSignatures: a node verifies no signature that it has just made.
func TestOwnSignatures(t *testing.T) {
	c, s := authored()
	store := &Store{}
	s.signatures = &store.signatures
	r := store.Accept(s.seg, c.Keys[3], consensus.Record{App: "app", ID: consensus.RecordID{Session: 1, Seq: 1}, NotAfter: 8, Payload: []byte("x")})
	require.Equal(t, s.seg.Accept(c.Keys[3], r), r)
	r.Signature = make([]byte, len(r.Signature)) // wrong, so verifying it would fail
	require.ErrorIs(t, s.Next(1, r).Err, consensus.ErrInvalid)
	s.signatures.add(signatureID(s.seg.Network, c.Public(3), r))
	require.Equal(t, Data, s.Next(1, r).Kind)
	for i := range len(s.signatures.ring) {
		s.signatures.add(string(rune(i)))
	}
	require.Len(t, s.signatures.known, len(s.signatures.ring))
	require.False(t, s.signatures.has(signatureID(s.seg.Network, c.Public(3), r)), "the oldest ones are forgotten")
}
