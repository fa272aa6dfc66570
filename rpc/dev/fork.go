package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/filters"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/ledger/dev/fork"
	"ledgerd/rpc"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/vm"
)

// A development chain may continue another chain, whose blocks it does not have. The method
// toUpstream hands requests about these blocks to the upstream.

// A subject says how a method names what it is about.
type subject int

const (
	aboutBlock       subject = iota // a block: the upstream has those up to the fork's
	aboutState                      // the state after a block: this chain has the state of the fork's block
	aboutTransaction                // a transaction, by its hash
	aboutLogs                       // a range of blocks, perhaps of both chains
)

// upstreamMethods are the methods about blocks, with the position of the parameter that names it.
var upstreamMethods = map[string]struct {
	subject  subject
	position int
}{
	"eth_getBlockByNumber":                    {aboutBlock, 0},
	"eth_getBlockByHash":                      {aboutBlock, 0},
	"eth_getHeaderByNumber":                   {aboutBlock, 0},
	"eth_getHeaderByHash":                     {aboutBlock, 0},
	"eth_getBlockReceipts":                    {aboutBlock, 0},
	"eth_getBlockTransactionCountByNumber":    {aboutBlock, 0},
	"eth_getBlockTransactionCountByHash":      {aboutBlock, 0},
	"eth_getTransactionByBlockNumberAndIndex": {aboutBlock, 0},
	"eth_getTransactionByBlockHashAndIndex":   {aboutBlock, 0},
	"eth_getUncleCountByBlockNumber":          {aboutBlock, 0},
	"eth_getUncleCountByBlockHash":            {aboutBlock, 0},
	"eth_getUncleByBlockNumberAndIndex":       {aboutBlock, 0},
	"eth_getUncleByBlockHashAndIndex":         {aboutBlock, 0},
	"eth_feeHistory":                          {aboutBlock, 1},
	"debug_traceBlockByNumber":                {aboutBlock, 0},
	"debug_traceBlockByHash":                  {aboutBlock, 0},
	"trace_block":                             {aboutBlock, 0},
	"trace_replayBlockTransactions":           {aboutBlock, 0},

	"eth_getBalance":          {aboutState, 1},
	"eth_getCode":             {aboutState, 1},
	"eth_getTransactionCount": {aboutState, 1},
	"eth_getStorageAt":        {aboutState, 2},
	"eth_getProof":            {aboutState, 2},
	"eth_call":                {aboutState, 1},
	"eth_estimateGas":         {aboutState, 1},
	"eth_createAccessList":    {aboutState, 1},
	"debug_traceCall":         {aboutState, 1},

	"eth_getTransactionByHash":    {aboutTransaction, 0},
	"eth_getTransactionReceipt":   {aboutTransaction, 0},
	"eth_getRawTransactionByHash": {aboutTransaction, 0},
	"debug_traceTransaction":      {aboutTransaction, 0},
	"trace_transaction":           {aboutTransaction, 0},
	"trace_replayTransaction":     {aboutTransaction, 0},
	"ots_getTransactionError":     {aboutTransaction, 0},
	"ots_traceTransaction":        {aboutTransaction, 0},
	"ots_getInternalOperations":   {aboutTransaction, 0},

	"eth_getLogs": {aboutLogs, 0},
}

// toUpstream calls next, unless the upstream has the answer.
func (d *development) toUpstream(ctx context.Context, method string, params []json.RawMessage, next jsonrpc.Func) (any, error) {
	chain := d.cheats.Fork()
	about, ok := upstreamMethods[method]
	if chain == nil || !ok || len(params) <= about.position || !d.isUpstreams(chain, about.subject, params, about.position) {
		return next(ctx, params)
	}
	return (&forkAPI{d}).Upstream(ctx, method, params)
}

// isUpstreams reports whether the upstream has what a parameter names. It replaces a tag by the
// number of the block.
func (d *development) isUpstreams(chain *fork.Chain, about subject, params []json.RawMessage, position int) bool {
	last := chain.Header().Number.Uint64()
	switch about {
	case aboutTransaction:
		var hash common.Hash
		if json.Unmarshal(params[position], &hash) != nil || d.pool.Get(hash) != nil {
			return false
		}
		return d.backend.IncludedIn(hash) == nil
	case aboutLogs:
		var crit filters.FilterCriteria
		if json.Unmarshal(params[position], &crit) != nil {
			return false
		}
		if crit.BlockHash != nil {
			return d.isForeign(chain, *crit.BlockHash)
		}
		from, err := query.LogBound(crit.FromBlock, d.backend.CurrentHeader().Number.Uint64())
		return err == nil && from <= last
	}
	var ref gethrpc.BlockNumberOrHash
	if string(params[position]) == "null" || json.Unmarshal(params[position], &ref) != nil || ethjson.IsPending(&ref) {
		return false
	}
	if hash, ok := ref.Hash(); ok {
		return d.isForeign(chain, hash) && (about == aboutBlock || hash != chain.Header().Hash())
	}
	tag, _ := ref.Number()
	number := d.chain.Number(tag)
	if number > last || number == last && about == aboutState {
		return false
	}
	params[position], _ = json.Marshal(hexutil.Uint64(number)) // cannot fail
	return true
}

// isForeign reports whether a block may be one of the upstream's.
func (d *development) isForeign(chain *fork.Chain, hash common.Hash) bool {
	return hash == chain.Header().Hash() || d.backend.HeaderByHash(hash) == nil
}

// forkAPI has the part of the ledger_ namespace that only a development chain has.
type forkAPI struct{ *development }

// Upstream asks the chain that this one continues about its blocks up to the fork. The node does so
// itself if a client asks for such a block. Later blocks of the upstream do not exist here.
func (api *forkAPI) Upstream(ctx context.Context, method string, params []json.RawMessage) (any, error) {
	chain := api.cheats.Fork()
	about, ok := upstreamMethods[method]
	if chain == nil || !ok || len(params) <= about.position {
		return nil, ethjson.InvalidParams("the upstream of a fork does not answer %s", method)
	}
	if about.subject == aboutLogs {
		return api.logs(ctx, chain, params[0])
	}
	args := make([]any, len(params))
	for i, p := range params {
		args[i] = p
	}
	if about.subject == aboutTransaction || len(params[about.position]) > len(`"0x"`)+2*8 {
		if known, err := api.isBefore(ctx, chain, about.subject, params[about.position]); err != nil || !known {
			return nil, err
		}
	}
	return chain.Ask(ctx, true, method, args...)
}

// isBefore reports whether the block or transaction with a hash is on the other chain, up to the
// fork.
func (api *forkAPI) isBefore(ctx context.Context, chain *fork.Chain, about subject, hash json.RawMessage) (bool, error) {
	method, params := "eth_getTransactionByHash", []any{hash}
	if about != aboutTransaction {
		var ref gethrpc.BlockNumberOrHash
		if err := json.Unmarshal(hash, &ref); err != nil {
			return false, ethjson.InvalidParams("%v", err)
		}
		named, _ := ref.Hash()
		method, params = "eth_getBlockByHash", []any{named, false}
	}
	answer, err := chain.Ask(ctx, false, method, params...)
	if err != nil {
		return false, err
	}
	var found *struct {
		Number      *hexutil.Uint64 // of a block
		BlockNumber *hexutil.Uint64 // of a transaction
	}
	if err := json.Unmarshal(answer, &found); err != nil || found == nil {
		return false, err
	}
	number := found.Number
	if about == aboutTransaction {
		number = found.BlockNumber
	}
	return number != nil && uint64(*number) <= chain.Header().Number.Uint64(), nil
}

// logs answers eth_getLogs for a range that begins on the other chain.
func (api *forkAPI) logs(ctx context.Context, chain *fork.Chain, filter json.RawMessage) (any, error) {
	var crit filters.FilterCriteria
	if err := json.Unmarshal(filter, &crit); err != nil {
		return nil, ethjson.InvalidParams("%v", err)
	}
	if err := api.chain.CheckCriteria(crit); err != nil {
		return nil, err
	}
	if crit.BlockHash != nil {
		text, _ := json.Marshal(crit.BlockHash)
		if known, err := api.isBefore(ctx, chain, aboutBlock, text); err != nil || !known {
			return nil, errors.Join(err, ethjson.ErrUnknownBlock)
		}
		return chain.Ask(ctx, true, "eth_getLogs", filter)
	}
	head, last := api.backend.CurrentHeader().Number.Uint64(), chain.Header().Number.Uint64()
	from, err := query.LogBound(crit.FromBlock, head)
	if err != nil {
		return nil, err
	}
	to, err := query.LogBound(crit.ToBlock, head)
	switch {
	case err != nil:
		return nil, err
	case from > to:
		return nil, ethjson.ErrInvalidBlockRange
	case to > head:
		return nil, ethjson.ErrRangeIntoFuture
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(filter, &fields); err != nil {
		return nil, ethjson.InvalidParams("%v", err)
	}
	fields["fromBlock"], _ = json.Marshal(hexutil.Uint64(from))
	fields["toBlock"], _ = json.Marshal(hexutil.Uint64(min(to, last)))
	answer, err := chain.Ask(ctx, true, "eth_getLogs", fields)
	if err != nil || to <= last {
		return answer, err
	}
	crit.FromBlock, crit.ToBlock = new(big.Int).SetUint64(last+1), new(big.Int).SetUint64(to)
	own, err := api.chain.Logs(ctx, crit)
	if err != nil {
		return nil, err
	}
	var theirs []json.RawMessage
	if err := json.Unmarshal(answer, &theirs); err != nil {
		return nil, fmt.Errorf("logs of the upstream: %w", err)
	}
	for _, l := range own {
		theirs = append(theirs, ethjson.Encode(l))
	}
	return ethjson.NotNil(theirs), nil
}

// A warmingPool warms a fork for each transaction before it accepts it.
type warmingPool struct {
	rpc.Pool
	d *development
}

// Submit implements rpc.Pool.
func (p warmingPool) Submit(ctx context.Context, tx *types.Transaction, arrived time.Time) error {
	if err := p.d.warm(ctx, tx); err != nil {
		return err
	}
	return p.Pool.Submit(ctx, tx, arrived)
}

// warm executes a transaction on the head of a fork, so that the node has the state that it needs
// before it is ordered. Otherwise the chain would wait for the upstream (fork.ErrUpstream).
func (d *development) warm(ctx context.Context, tx *types.Transaction) error {
	chain := d.cheats.Fork()
	if chain == nil {
		return nil
	}
	from, err := types.Sender(d.chain.Signer, tx)
	if err != nil {
		return nil //nolint:nilerr // the pool refuses it
	}
	msg := vm.CallMsg{From: from, To: tx.To(), Gas: tx.Gas(), Value: ethjson.Uint256((*hexutil.Big)(tx.Value())), Data: tx.Data(), AccessList: tx.AccessList(), Authorizations: tx.SetCodeAuthorizations()}
	head := d.backend.CurrentHeader()
	err = d.backend.WithState(ctx, head, func(st *state.StateDB) error {
		_, err := d.backend.Executor().Call(ctx, st, d.chain.Next(head), msg, d.chain.CallOptions(nil, nil))
		return err
	})
	if errors.Is(err, fork.ErrUpstream) {
		return err
	}
	return chain.Sync()
}
