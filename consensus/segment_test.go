package consensus_test

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// TestHasStarted: that a segment has begun takes the statements of more members than may be faulty,
// and of no fewer than a quorum can spare.
func TestHasStarted(t *testing.T) {
	c := fixture.New()
	for _, faults := range []consensus.FaultModel{consensus.CrashFaults, consensus.ByzantineFaults} {
		for n := 1; n <= 7; n++ {
			seg := c.Segment()
			seg.Spec.Faults, seg.Spec.Members = faults, nil
			var keys []ed25519.PrivateKey
			for i := range n {
				key := ed25519.NewKeyFromSeed(bytes.Repeat([]byte{byte(i + 1)}, ed25519.SeedSize))
				keys = append(keys, key)
				seg.Spec.Members = append(seg.Spec.Members, consensus.Member{ID: uint64(i) + 1, NodeKey: key.Public().(ed25519.PublicKey)})
			}
			other := seg
			other.BaseDigest[0]++
			want := n - seg.Spec.Majority() + 1
			var told []consensus.StartAttestation
			for i, key := range keys {
				require.Equal(t, i >= want, seg.HasStarted(told), "%v, %d of %d members", faults, i, n)
				attestation, err := consensus.DecodeStartAttestation(consensus.AttestStart(key, seg).Encode())
				require.NoError(t, err)
				told = append(told, consensus.AttestStart(c.Keys[0], seg), consensus.AttestStart(key, other), attestation, attestation)
			}
			require.True(t, seg.HasStarted(told))
			require.False(t, other.HasStarted(told[:4*(want-1)]))
		}
	}
}

func TestRecoveryCanonical(t *testing.T) {
	c := fixture.New()
	r := consensus.Recovery{NetworkID: c.ID, Epoch: 3, Count: 2, Base: 7, Digest: consensus.Digest{1}, UnixMilli: 8, Spec: c.Spec}
	again, err := consensus.DecodeRecovery(r.Encode())
	require.NoError(t, err)
	require.Equal(t, r, again)
	require.NotEqual(t, consensus.Request{NetworkID: c.ID, Epoch: 3, Spec: c.Spec}.SigningMessage()[:16], r.SigningMessage()[:16])
	more := r
	more.Count++
	require.NotEqual(t, r.Segment().Identity, more.Segment().Identity)

	s := c.Recover(r)
	end := consensus.SegmentEnd{Recovery: &s}
	decoded, err := consensus.DecodeSegmentEnd(end.Encode())
	require.NoError(t, err)
	require.Equal(t, end.Encode(), decoded.Encode())
	require.Equal(t, r, decoded.Recovery.Recovery)
	require.Equal(t, consensus.LSN(7), decoded.Tail())
	for i := range end.Encode() {
		_, err := consensus.DecodeSegmentEnd(end.Encode()[:i])
		require.ErrorIs(t, err, consensus.ErrInvalid)
	}
	_, err = consensus.DecodeSegmentEnd(append(end.Encode(), 0))
	require.ErrorIs(t, err, consensus.ErrInvalid)
}

func FuzzDecodeSegmentEnd(f *testing.F) {
	c := fixture.New()
	s := c.Recover(consensus.Recovery{NetworkID: c.ID, Epoch: 2, Count: 1, Base: 7, Spec: c.Spec})
	f.Add(consensus.SegmentEnd{Recovery: &s}.Encode())
	f.Add(consensus.SegmentEnd{Seal: consensus.Entry{LSN: 3, Epoch: 1, Record: c.Seal(2).Record()}, Proof: []byte("proof")}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := consensus.DecodeSegmentEnd(b)
		if err != nil {
			require.True(t, errors.Is(err, consensus.ErrInvalid) || errors.Is(err, consensus.ErrTooLarge))
			return
		}
		require.Equal(t, b, e.Encode())
	})
}
