package hosted

import (
	"bytes"
	"crypto/ed25519"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

var (
	writerKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	segment   = consensus.Segment{Spec: consensus.Spec{Members: []consensus.Member{{ID: 1, NodeKey: writerKey.Public().(ed25519.PublicKey)}}}}
)

// sampleFrame has the position 7, and two groups.
func sampleFrame() *frame {
	f := &frame{header: header{Cursor: Cursor{7, 100}, Before: point{Next: 3}, After: point{Next: 6}, Writer: 1}}
	for i := range uint64(3) {
		record := consensus.Record{App: "test", ID: consensus.RecordID{Session: 1, Seq: i + 1}, Payload: []byte("payload")}
		f.items = append(f.items, store.Item{Record: record, UnixMilli: 1000, More: i == 0})
	}
	f.sign(segment, writerKey)
	return f
}

func TestSignatureCoversEverything(t *testing.T) {
	want := sampleFrame()
	got, err := decodeFrame(segment, 7, want.raw)
	require.NoError(t, err)
	require.Equal(t, want, got)

	for i := range want.raw {
		flipped := bytes.Clone(want.raw)
		flipped[i] ^= 1 << (i % 8)
		_, err = decodeFrame(segment, 7, flipped)
		require.ErrorIs(t, err, errBadFrame, "byte %d", i)
	}
	otherEpoch := segment
	otherEpoch.Identity[0]++
	_, err = decodeFrame(otherEpoch, 7, want.raw)
	require.ErrorIs(t, err, errBadFrame)
}

// TestFrameOfVersion1: hosts keep frames across upgrades, so these bytes must stay readable.
func TestFrameOfVersion1(t *testing.T) {
	kept, err := os.ReadFile("testdata/frame-v1")
	require.NoError(t, err)
	got, err := decodeFrame(segment, 7, kept)
	require.NoError(t, err)
	require.Equal(t, sampleFrame().items, got.items)
	require.Equal(t, header{Version: 1, Cursor: Cursor{7, 100}, Before: point{Next: 3}, After: point{Next: 6}, Writer: 1}, got.header)
}

// FuzzFrame decodes any bytes as an unknown node's frame, and as a frame with a member's signature.
func FuzzFrame(f *testing.F) {
	sample := sampleFrame().raw
	f.Add(sample)
	f.Add(sample[:len(sample)-ed25519.SignatureSize])
	f.Fuzz(func(t *testing.T, raw []byte) {
		if _, err := decodeFrame(segment, 7, raw); !bytes.Equal(raw, sample) {
			require.ErrorIs(t, err, errBadFrame)
		}
		raw = append(bytes.Clone(raw), ed25519.Sign(writerKey, signed(segment, raw))...)
		if decoded, err := decodeFrame(segment, 7, raw); err == nil {
			decoded.sign(segment, writerKey)
			require.Equal(t, raw, decoded.raw)
		}
	})
}
