package statesync

import (
	"crypto/ed25519"
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/peer"
)

// TestAgreedSegments tests which segments a new node follows, for different answers of the other nodes.
func TestAgreedSegments(t *testing.T) {
	history := func(fork string, n int) (all []consensus.Segment) {
		for epoch := 1; epoch <= n; epoch++ {
			seg := consensus.Segment{Epoch: consensus.Epoch(epoch), Base: consensus.LSN(10 * epoch), Spec: consensus.Spec{Engine: "raft"}}
			if epoch > 2 {
				seg.Spec.Apps = map[string][]byte{"ledger": []byte(fork)}
			}
			all = append(all, seg)
		}
		return all
	}
	from := func(id byte, segments []consensus.Segment) toldSegments {
		key := make(ed25519.PublicKey, ed25519.PublicKeySize)
		key[0] = id
		return toldSegments{from: consensus.Member{NodeKey: key, PeerAddress: "node:" + string('0'+rune(id))}, segments: segments}
	}
	silent := toldSegments{err: errors.New("silence")}
	good, bad := history("good", 4), history("bad", 5)
	at := func(n int) consensus.Checkpoint { return consensus.CheckpointOf(good[:n]) }
	for name, tt := range map[string]struct {
		told       []toldSegments
		checkpoint consensus.Checkpoint
		want       int // length of the good segments; 0: none
		wait       bool
		differ     bool
	}{
		"nobody answers":                   {told: []toldSegments{silent}},
		"all agree":                        {told: []toldSegments{from(1, good[:3]), silent, from(2, good), from(3, good[:1])}, want: 4},
		"one lies":                         {told: []toldSegments{from(1, good), from(2, bad)}, differ: true},
		"one lies, and is asked first":     {told: []toldSegments{from(2, bad), from(1, good[:3])}, differ: true},
		"a lie that cannot be told":        {told: []toldSegments{from(1, good[:2]), from(2, bad[:2])}, want: 2},
		"a checkpoint that one has":        {told: []toldSegments{from(2, bad), from(1, good)}, checkpoint: at(3), want: 3},
		"a checkpoint before the fork":     {told: []toldSegments{from(2, bad), from(1, good)}, checkpoint: at(2), want: 2},
		"a checkpoint that nobody has":     {told: []toldSegments{from(2, bad), silent}, checkpoint: at(3), differ: true},
		"a checkpoint ahead of all":        {told: []toldSegments{from(1, good[:2]), silent}, checkpoint: at(3), wait: true},
		"a checkpoint, and nobody answers": {told: []toldSegments{silent}, checkpoint: at(1), wait: true},
	} {
		t.Run(name, func(t *testing.T) {
			got, wait, err := agreedSegments(tt.told, tt.checkpoint)
			if tt.differ {
				require.ErrorIs(t, err, consensus.ErrCheckpoint)
				for _, told := range tt.told {
					if told.err == nil {
						require.ErrorContains(t, err, told.name()+" says ")
					}
				}
				return
			}
			require.NoError(t, err)
			require.Equal(t, tt.wait, wait)
			require.Equal(t, good[:tt.want], append([]consensus.Segment{}, got...))
		})
	}
}

// TestSameHistory: a snapshot at the last entry before a recovery is of this log. One that lacks a Seal
// or an earlier recovery is not, and neither is one that brings a segment, and so signers, of its own.
func TestSameHistory(t *testing.T) {
	segments := []consensus.Segment{{Epoch: 1, Base: 1}, {Epoch: 2, Base: 10}, {Epoch: 3, Base: 10, Recovery: 1}, {Epoch: 4, Base: 22, Recovery: 2}}
	for lsn, lengths := range map[consensus.LSN][]int{8: {1}, 9: {2, 3}, 10: {3}, 21: {3, 4}, 22: {4}} {
		for n := 1; n <= len(segments); n++ {
			require.Equal(t, slices.Contains(lengths, n), sameHistory(segments, segments[:n], lsn), "%d segments at lsn %d", n, lsn)
			forged := consensus.Segment{Epoch: consensus.Epoch(n + 1), Base: lsn + 1, Recovery: 3}
			require.False(t, sameHistory(segments, append(segments[:n:n], forged), lsn), "%d segments and a forged one at lsn %d", n, lsn)
		}
	}
}

// TestOutsizedOffer: the newest snapshot comes first, unless it is far larger than most nodes' snapshots.
func TestOutsizedOffer(t *testing.T) {
	f := fetcher{failures: map[string]int{}}
	offer := func(node string, size int64) peer.Offer {
		return peer.Offer{SnapshotInfo: peer.SnapshotInfo{Size: size}, From: []consensus.Member{{NodeKey: []byte(node)}}}
	}
	best := func(offers ...peer.Offer) string { return string(f.best(offers).From[0].NodeKey) }
	require.Equal(t, "a", best(offer("a", 2<<30), offer("b", 1<<30), offer("c", 1<<30)))
	require.Equal(t, "b", best(offer("a", 9<<30), offer("a", 8<<30), offer("a", 7<<30), offer("b", 1<<30)))
	require.Equal(t, "a", best(offer("a", 1<<30), offer("b", 1<<30), offer("c", 1)))
	f.failures["c"] = outsizedFailures + 1
	require.Equal(t, "a", best(offer("c", 1), offer("a", 1<<30)), "a tiny forgery hides the only good snapshot")
}
