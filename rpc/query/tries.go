package query

import (
	"context"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/ledger"
	"ledgerd/ledger/history"
	"ledgerd/rpc/jsonrpc"
)

// A Prover has the tries of recent states; *ledger.Ledger implements it.
type Prover interface {
	WithState(ctx context.Context, h *types.Header, f func(*state.StateDB) error) error
	// OldestProof returns the number of the oldest block whose state can be proved.
	OldestProof() uint64
}

// errNoTrie means that only the values of a state are kept, not its trie.
var errNoTrie = errors.New("the trie of this state is not kept")

// WithTries calls prove with the state after a block, its trie of accounts, and the storage trie of one account, which
// is nil if the account has no storage. prove may run several times, and its errors count as missing nodes of a trie.
// If this node does not keep the tries, the error has the code jsonrpc.CodePruned.
func WithTries(ctx context.Context, p Prover, h *types.Header, account common.Address, prove func(st *state.StateDB, accounts, storage state.Trie) error) error {
	err := p.WithState(ctx, h, func(st *state.StateDB) error {
		var storage state.Trie
		accounts, err := st.Database().OpenTrie(h.Root)
		if root := st.GetStorageRoot(account); err == nil && root != (common.Hash{}) && root != types.EmptyRootHash {
			storage, err = st.Database().OpenStorageTrie(h.Root, account, root, accounts)
		}
		if err == nil {
			err = prove(st, accounts, storage)
		}
		if err != nil && ctx.Err() == nil {
			return fmt.Errorf("%w: %w", errNoTrie, err)
		}
		return err
	})
	if errors.Is(err, errNoTrie) || errors.Is(err, ledger.ErrStateUnavailable) && !errors.Is(err, history.ErrMissing) {
		return jsonrpc.Errorf(jsonrpc.CodePruned, "proofs for block %d are not available: this node keeps the tries from block %d on (see ledger.proof_window and ledger.archive_proofs)", h.Number, p.OldestProof())
	}
	return err
}
