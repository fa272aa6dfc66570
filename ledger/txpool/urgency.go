package txpool

import (
	"bytes"

	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"ledgerd/consensus"
	"ledgerd/contracts"
	"ledgerd/ledger/batch"
	"ledgerd/vm"
)

// This file lets the revocation of a permission pass on an almost full disk.

// maxRevocationBytes is about twice the size of a signed call of revoke.
const maxRevocationBytes = 512

// isRevocation reports whether tx calls revoke of the Permissions contract, whoever has sent it.
func isRevocation(tx *types.Transaction) bool {
	to := tx.To()
	return to != nil && *to == contracts.PermissionsAddress && tx.Size() <= maxRevocationBytes &&
		bytes.HasPrefix(tx.Data(), crypto.Keccak256([]byte("revoke(address,uint256)"))[:4])
}

// Revokes reports whether tx is a revocation by an account that administers the chain or an
// organisation at the head.
func (p *Pool) Revokes(tx *types.Transaction) (revokes bool) {
	return isRevocation(tx) && p.chain.ReadState(func(st StateReader) error {
		from, err := types.Sender(p.signer, tx)
		revokes = vm.PermissionsOf(st, from).Administer
		return err
	}) == nil && revokes
}

// Urgency implements apps.Kind.Urgency for the payload of a batch. A heartbeat passes because it ends
// the block of a revocation on a chain with a block period.
func Urgency(payload []byte) consensus.Urgency {
	raws, err := batch.Decode(payload, batch.Limits{})
	if err != nil {
		return consensus.Ordinary
	} else if len(raws) == 0 {
		return consensus.Upkeep
	}
	for _, raw := range raws {
		if tx, err := vm.DecodeTransaction(raw); err != nil || !isRevocation(tx) {
			return consensus.Ordinary
		}
	}
	return consensus.Cure
}
