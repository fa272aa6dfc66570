package node

import (
	"crypto/ed25519"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestAgreedChain tests which chain a new node follows, for different answers of the other nodes.
func TestAgreedChain(t *testing.T) {
	chain := func(fork string, n int) (all []consensus.Segment) {
		for epoch := 1; epoch <= n; epoch++ {
			seg := consensus.Segment{Epoch: consensus.Epoch(epoch), Base: consensus.LSN(10 * epoch), Spec: consensus.Spec{Engine: "raft"}}
			if epoch > 2 {
				seg.Spec.Apps = map[string][]byte{"ledger": []byte(fork)}
			}
			all = append(all, seg)
		}
		return all
	}
	from := func(id byte, segments []consensus.Segment) toldChain {
		key := make(ed25519.PublicKey, ed25519.PublicKeySize)
		key[0] = id
		return toldChain{from: consensus.Member{NodeKey: key, PeerAddress: "node:" + string('0'+rune(id))}, segments: segments}
	}
	silent := toldChain{err: errors.New("silence")}
	good, bad := chain("good", 4), chain("bad", 5)
	at := func(n int) consensus.Checkpoint { return consensus.CheckpointOf(good[:n]) }
	for name, tt := range map[string]struct {
		told       []toldChain
		checkpoint consensus.Checkpoint
		want       int // length of the good chain; 0: none
		wait       bool
		differ     bool
	}{
		"nobody answers":                   {told: []toldChain{silent}},
		"all agree":                        {told: []toldChain{from(1, good[:3]), silent, from(2, good), from(3, good[:1])}, want: 4},
		"one lies":                         {told: []toldChain{from(1, good), from(2, bad)}, differ: true},
		"one lies, and is asked first":     {told: []toldChain{from(2, bad), from(1, good[:3])}, differ: true},
		"a lie that cannot be told":        {told: []toldChain{from(1, good[:2]), from(2, bad[:2])}, want: 2},
		"a checkpoint that one has":        {told: []toldChain{from(2, bad), from(1, good)}, checkpoint: at(3), want: 3},
		"a checkpoint before the fork":     {told: []toldChain{from(2, bad), from(1, good)}, checkpoint: at(2), want: 2},
		"a checkpoint that nobody has":     {told: []toldChain{from(2, bad), silent}, checkpoint: at(3), differ: true},
		"a checkpoint ahead of all":        {told: []toldChain{from(1, good[:2]), silent}, checkpoint: at(3), wait: true},
		"a checkpoint, and nobody answers": {told: []toldChain{silent}, checkpoint: at(1), wait: true},
	} {
		t.Run(name, func(t *testing.T) {
			got, wait, err := agreedChain(tt.told, tt.checkpoint)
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
