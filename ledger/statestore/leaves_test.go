package statestore_test

import (
	"sync/atomic"
	"testing"

	"github.com/ethereum/go-ethereum/rlp"
	"github.com/stretchr/testify/require"
)

// Execution seldom reads a leaf from the disk: only the neighbour of a new or deleted key, or when
// two keys of a block begin alike.
func TestLeavesAreNotRead(t *testing.T) {
	var leaves atomic.Int32
	p := coldPair(t, func(node []byte) error {
		var items [][]byte
		if rlp.DecodeBytes(node, &items) == nil && len(items) == 2 && items[0][0]&0x20 != 0 {
			leaves.Add(1)
		}
		return nil
	})
	p.playLarge(t, 100) // 200 values
	require.Less(t, int(leaves.Load()), 30)
}
