package rpc

import (
	"cmp"
	"context"
	"errors"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/params"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/vm"
)

// ledgerAPI is the ledger_ namespace.
type ledgerAPI struct{ *node }

var transactionStates = map[ledger.TransactionState]string{
	ledger.TransactionUnknown:  "unknown",
	ledger.TransactionPending:  "pending",
	ledger.TransactionInFlight: "inflight",
	ledger.TransactionIncluded: "included",
	ledger.TransactionDropped:  "dropped",
}

// transactionStatus is the answer of ledger_transactionStatus.
type transactionStatus struct {
	// "unknown", "pending", "inflight", "included" or "dropped".
	Status    string       `json:"status"`
	Reason    string       `json:"reason,omitempty"`    // why the transaction was dropped, or waits
	BlockHash *common.Hash `json:"blockHash,omitempty"` // the block with the transaction
}

// TransactionStatus returns the state of a transaction. "inflight" means that this node is appending
// it, while other nodes say "pending", or that it is executed and waits for the end of its block.
func (api *ledgerAPI) TransactionStatus(ctx context.Context, hash common.Hash) (transactionStatus, error) {
	s := api.backend.TransactionStatus(hash)
	if s.State == ledger.TransactionUnknown || s.State == ledger.TransactionDropped { // an old block may have it
		if in, err := api.backend.Transaction(ctx, hash); in != nil {
			s = ledger.TransactionStatus{State: ledger.TransactionIncluded, BlockHash: in.BlockHash}
		} else if err != nil && s.State == ledger.TransactionUnknown {
			return transactionStatus{}, err
		}
	}
	answer := transactionStatus{Status: transactionStates[s.State], Reason: s.Reason}
	if s.State == ledger.TransactionIncluded {
		answer.BlockHash = &s.BlockHash
	}
	return answer, nil
}

// accountPermissions is the answer of ledger_permissions.
type accountPermissions struct {
	MaySend    bool `json:"maySend"`           // may send transactions
	MayDeploy  bool `json:"mayDeploy"`         // may create contracts, directly or through other contracts
	Administer bool `json:"administer"`        // may change permissions
	Factory    bool `json:"factory,omitempty"` // may create contracts for any sender

	RestrictSend   bool `json:"restrictSend"`   // only accounts with permission may send
	RestrictDeploy bool `json:"restrictDeploy"` // the same for creating contracts

	Judge *common.Address `json:"judge,omitempty"` // the contract that must also allow each transaction
}

// Permissions returns the permissions of an account after a block (default: the head), from the
// Permissions contract. The pool and the executor enforce them.
func (api *ledgerAPI) Permissions(ctx context.Context, account common.Address, block *gethrpc.BlockNumberOrHash) (answer accountPermissions, err error) {
	h, err := api.chain.HeaderOf(block)
	if err != nil {
		return answer, err
	}
	err = api.chain.WithStateOf(ctx, block, h, func(st *state.StateDB) error {
		api.backend.Executor().Install(st, h.Number.Uint64()) // after an import, the next block creates the contract
		p := vm.PermissionsOf(st, account)
		answer = accountPermissions{
			MaySend:        !p.RestrictSend || p.Send,
			MayDeploy:      (!p.RestrictSend || p.Send) && (!p.RestrictDeploy || p.Deploy),
			Administer:     p.Administer,
			Factory:        p.Factory,
			RestrictSend:   p.RestrictSend,
			RestrictDeploy: p.RestrictDeploy,
		}
		if judge := vm.JudgeOf(st); judge != (common.Address{}) {
			answer.Judge = &judge
		}
		return st.Error()
	})
	return answer, err
}

// GenesisAccounts returns the accounts to which the genesis file gives permissions, in ascending order. All
// later changes of permissions are events of the Permissions contract.
func (api *ledgerAPI) GenesisAccounts() []common.Address {
	return ethjson.NotNil(api.backend.GenesisAccounts())
}

// ledgerParameters is the answer of ledger_parameters.
type ledgerParameters struct {
	GasLimit   hexutil.Uint64 `json:"gasLimit"`   // of a block
	BaseFee    *hexutil.Big   `json:"baseFee"`    // of every block, in wei
	Coinbase   common.Address `json:"coinbase"`   // receives the tips
	Heartbeat  hexutil.Uint64 `json:"heartbeat"`  // seconds between empty blocks; 0: none
	MaxTxGas   hexutil.Uint64 `json:"maxTxGas"`   // largest gas limit of a transaction
	MaxTxBytes hexutil.Uint64 `json:"maxTxBytes"` // longest encoding of a transaction

	MaxCodeSize        hexutil.Uint64 `json:"maxCodeSize"`        // longest code of a new contract, in bytes
	BlockPeriod        hexutil.Uint64 `json:"blockPeriod"`        // least seconds between two blocks
	GasPerSecond       hexutil.Uint64 `json:"gasPerSecond"`       // budget of the chain; 0: none
	SenderGasPerSecond hexutil.Uint64 `json:"senderGasPerSecond"` // budget of one sender; 0: none
}

// Parameters returns the ledger's parameters for the next block. Only a new segment of the log
// changes them (log_reconfigure).
func (api *ledgerAPI) Parameters() ledgerParameters {
	p := api.backend.NextParameters()
	return ledgerParameters{
		GasLimit: hexutil.Uint64(p.GasLimit), BaseFee: (*hexutil.Big)(p.BaseFee.ToBig()), Coinbase: p.Coinbase,
		Heartbeat: hexutil.Uint64(p.Heartbeat), MaxTxGas: hexutil.Uint64(p.MaxTxGas), MaxTxBytes: hexutil.Uint64(p.MaxTxBytes),
		BlockPeriod: hexutil.Uint64(p.BlockPeriod), GasPerSecond: hexutil.Uint64(p.GasPerSecond), SenderGasPerSecond: hexutil.Uint64(p.SenderGasPerSecond),
		MaxCodeSize: hexutil.Uint64(cmp.Or(p.MaxCodeSize, params.MaxCodeSize)),
	}
}

// ledgerVerification is the answer of ledger_verify.
type ledgerVerification struct {
	FromBlock hexutil.Uint64 `json:"fromBlock"`
	// The last verified block. If time ran out, it is before the requested one; continue with the
	// next block.
	ToBlock   hexutil.Uint64 `json:"toBlock"`
	BlockHash common.Hash    `json:"blockHash"` // of toBlock; it covers everything before
	// In all verified blocks; they and their receipts match the roots in the headers.
	Transactions hexutil.Uint64 `json:"transactions"`
	// Blocks that match their log entry, by the digests of the log. The entries of the others are
	// trimmed.
	LogEntries hexutil.Uint64 `json:"logEntries"`
	// Blocks that were executed again with the same receipts. The node no longer has the state
	// before the others.
	Executed hexutil.Uint64 `json:"executed"`
	// Blocks whose execution gave the same state root. The node no longer has the trie before the
	// others.
	StateRoots hexutil.Uint64 `json:"stateRoots"`
}

// badBlock is the error data of ledger_verify.
type badBlock struct {
	BlockNumber hexutil.Uint64 `json:"blockNumber"`
	BlockHash   common.Hash    `json:"blockHash"` // the chain's hash for this number
}

// Verify reads a range of blocks from the disk and checks their hashes, the roots of transactions
// and receipts, the digests of the log entries and, unless execute is false, their execution. The
// range is not limited, but the time is: toBlock is the last verified block. An error names the
// first bad block, also in its data.
func (api *ledgerAPI) Verify(ctx context.Context, fromBlock, toBlock gethrpc.BlockNumber, execute *bool) (*ledgerVerification, error) {
	from, to := api.chain.Number(fromBlock), api.chain.Number(toBlock)
	switch {
	case from > to:
		return nil, ethjson.ErrInvalidBlockRange
	case to > api.backend.CurrentHeader().Number.Uint64():
		return nil, ethjson.ErrRangeIntoFuture
	}
	ctx, release, err := api.chain.AcquireLong(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	q := ledger.VerifyQuery{From: from, To: to, Execute: execute == nil || *execute}
	if api.log != nil {
		q.Log = api.log
	}
	v, err := api.backend.Verify(ctx, q)
	var bad *ledger.BadBlockError
	switch {
	case errors.As(err, &bad):
		return nil, &jsonrpc.Error{Code: jsonrpc.CodeDefault, Message: err.Error(), Data: badBlock{hexutil.Uint64(bad.Number), bad.Hash}}
	case err != nil && (v.Blocks == 0 || !errors.Is(context.Cause(ctx), query.ErrTimeout)):
		return nil, query.TimedOut(ctx, err)
	}
	return &ledgerVerification{
		FromBlock: hexutil.Uint64(from), ToBlock: hexutil.Uint64(from + v.Blocks - 1), BlockHash: v.Hash, Transactions: hexutil.Uint64(v.Transactions),
		LogEntries: hexutil.Uint64(v.Entries), Executed: hexutil.Uint64(v.Executed), StateRoots: hexutil.Uint64(v.StateRoots),
	}, nil
}
