package observer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestProvenTrimmed(t *testing.T) {
	spec := consensus.Spec{Faults: consensus.ByzantineFaults}
	var all []told
	for i, trimmed := range []consensus.LSN{0, 0, 5, 9, 9} {
		m := consensus.Member{NodeKey: []byte{31: byte(i)}}
		spec.Members, all = append(spec.Members, m), append(all, told{m, 10, trimmed})
	}
	spec.Members = spec.Members[:4]
	require.True(t, provenTrimmed(spec, all, 5))
	require.False(t, provenTrimmed(spec, all, 9), "one member and a former one may both lie")
	require.True(t, provenTrimmed(spec, all[2:], 9), "most members are gone")
}
