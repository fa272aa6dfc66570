package leader

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

func TestSmallFirst(t *testing.T) {
	const large = consensus.SmallRecordBytes
	size := func(n int) int { return n }
	queue := []int{1, large, large + 1, 2, large + 2, 3}
	smallFirst(queue, size)
	require.Equal(t, []int{1, 2, 3, large, large + 1, large + 2}, queue)

	queue = append([]int{large}, slices.Repeat([]int{1}, 1000)...)
	smallFirst(queue, size)
	require.Equal(t, lookAhead-1, slices.Index(queue, large), "a flood of small records keeps the large one out")
}
