package comet

import "github.com/cometbft/cometbft/types"

// byzantineHooks make a member lie: they replace the signer, and change the proposals. Only a build
// with the tag byzantine has one.
type byzantineHooks interface {
	types.PrivValidator

	// begin is called when the member's consensus has started.
	begin()
	// propose returns the transactions of a block, given the transactions of an honest member's block.
	propose(height int64, txs [][]byte) [][]byte
}
