package ledger

import (
	"testing"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
)

// TestCheckChain: the check at the start finds one missing recent block, and a lost table of old
// ones.
func TestCheckChain(t *testing.T) {
	const head = 2 * checkedBlocks
	check := func(first, lost uint64) error {
		s := &store{db: rawdb.NewMemoryDatabase()}
		for number := range uint64(head + 1) {
			if number < first || number >= first+lost {
				rawdb.WriteCanonicalHash(s.db, common.Hash{1}, number)
			}
		}
		return s.checkChain(1, head)
	}
	require.NoError(t, check(0, 0))
	require.ErrorIs(t, check(head-checkedBlocks+1, 1), consensus.ErrCorrupt)
	require.ErrorContains(t, check(3000, checkStride), "block 3000 is missing")
	require.ErrorContains(t, check(1, checkStride), "block 1 is missing")
}
