package consensus_test

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/fixture"
)

// TestSealOfAnUpgrade: higher rules need the statements of all members, and lower ones are never valid.
func TestSealOfAnUpgrade(t *testing.T) {
	c := fixture.New()
	var members []consensus.Member
	for i := range 3 {
		seed := sha256.Sum256(fmt.Append(nil, "member", i))
		c.Keys = append(c.Keys, ed25519.NewKeyFromSeed(seed[:]))
		members = append(members, consensus.Member{ID: uint64(i) + 1, NodeKey: c.Public(4 + i)})
	}
	for _, tc := range []struct {
		rules   uint32
		ready   int
		refusal string
	}{
		{7, 2, ""},
		{8, 3, ""},
		{9, 3, ""},
		{8, 2, "needs all members, because it has new rules"},
		{6, 3, "application app has rules 7, and cannot return to 6"},
	} {
		q := c.Request(2)
		q.Spec.Members, q.Spec.Rules = members, map[string]uint32{"app": tc.rules}
		s := c.Sign(q, 0, 2)
		s.Ready = nil
		for i := range tc.ready {
			s.Ready = append(s.Ready, c.Ready(q, 4+i))
		}
		if err := consensus.ValidSeal(c.Segment(), 50, 0, s.Record()); tc.refusal == "" {
			require.NoError(t, err, tc)
		} else {
			require.ErrorIs(t, err, consensus.ErrInvalid, tc)
			require.ErrorContains(t, err, tc.refusal)
		}
	}
}
