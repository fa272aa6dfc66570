package ledger

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/stretchr/testify/require"
)

func TestSizedCache(t *testing.T) {
	c := newSizedCache(1000, func(bytes int) int { return bytes })
	a, b, huge := common.Hash{1}, common.Hash{2}, common.Hash{3}
	c.Add(a, 500)
	c.Add(a, 500)
	c.Add(b, 500)
	require.Equal(t, []common.Hash{a, b}, c.mu.values.Keys())
	c.Add(huge, 5000)
	require.Equal(t, []common.Hash{huge}, c.mu.values.Keys())
	for i := range 2 * maxRecent {
		c.Add(common.Hash{4, byte(i), byte(i >> 8)}, 1)
	}
	require.Equal(t, maxRecent, c.mu.bytes)
}
