package queue

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

type item struct {
	Place
	priority int
}

func (a *item) Compare(b *item) int { return cmp.Compare(a.priority, b.priority) }

// TestQueue adds, moves and removes items at random, and compares the queue with a set.
func TestQueue(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var q Queue[*item]
	items, inside := make([]item, 20), map[*item]bool{}
	for range 5000 {
		if one := &items[random.IntN(len(items))]; random.IntN(3) == 0 {
			q.Remove(one)
			delete(inside, one)
		} else {
			one.priority, inside[one] = random.IntN(100), true
			q.Put(one)
		}
		require.Len(t, q, len(inside))
		if len(q) > 0 {
			require.True(t, inside[q[0]])
			require.Equal(t, slices.MinFunc(slices.Collect(maps.Keys(inside)), (*item).Compare).priority, q[0].priority)
		}
	}
}
