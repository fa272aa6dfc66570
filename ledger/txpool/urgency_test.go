package txpool

import (
	"testing"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/contracts"
)

func TestRevocationOvertakesOnAFullDisk(t *testing.T) {
	f, admin := newFixture(t, Options{}), newUser(2)
	revocation := admin.transfer(0, func(d *types.DynamicFeeTx) {
		d.To, d.Gas, d.Data = &contracts.PermissionsAddress, 50_000, crypto.Keccak256([]byte("revoke(address,uint256)"))
	})
	require.False(t, f.Revokes(revocation))
	f.Pool.chain.(*fakeChain).permit(admin, contracts.FlagAdmin)
	require.True(t, f.Revokes(revocation))
	require.False(t, f.Revokes(admin.transfer(0)))

	f.add(newUser(1).transfer(0), revocation, admin.transfer(1))
	mixed := f.takeAll()
	require.Equal(t, consensus.Ordinary, Urgency(mixed.payload()))
	f.release(mixed, consensus.ErrNoSpace)
	require.Equal(t, consensus.Cure, Urgency(f.takeAll().payload()))
	require.Len(t, f.takeAll().txs, 1, "the other sender goes on trying")
}
