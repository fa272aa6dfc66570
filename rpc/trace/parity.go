package trace

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/tracers"
	gethrpc "github.com/ethereum/go-ethereum/rpc"

	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/query"
	"ledgerd/vm"
)

// traceAPI is OpenEthereum's trace_ namespace, which indexers and explorers use (The Graph,
// Blockscout). The frames come from go-ethereum's flatCallTracer, with OpenEthereum's error texts.
// A failed call has an error. If it has reverted, it also has a result with its output, as in Erigon.
// There are no reward traces, because blocks have no reward.
type traceAPI struct{ *runner }

// parityTrace is a call frame. The fields for its place are absent in trace_replay… and trace_call.
type parityTrace struct {
	Action      parityAction `json:"action"`
	BlockHash   *common.Hash `json:"blockHash,omitempty"`
	BlockNumber *uint64      `json:"blockNumber,omitempty"`
	Error       string       `json:"error,omitempty"`
	// Null for a self-destruction. Absent for a call that has failed without a revert.
	Result              **parityResult `json:"result,omitempty"`
	Subtraces           int            `json:"subtraces"`
	TraceAddress        []int          `json:"traceAddress"`
	TransactionHash     *common.Hash   `json:"transactionHash,omitempty"`
	TransactionPosition *uint64        `json:"transactionPosition,omitempty"`
	Type                string         `json:"type"` // call, create, suicide
}

// result returns the frame's result, or an empty one.
func (t *parityTrace) result() parityResult {
	if t.Result == nil || *t.Result == nil {
		return parityResult{}
	}
	return **t.Result
}

type parityAction struct {
	// For a self-destruction.
	Address       *common.Address `json:"address,omitempty"`
	Balance       *hexutil.Big    `json:"balance,omitempty"`
	RefundAddress *common.Address `json:"refundAddress,omitempty"`
	// For a call or a creation.
	CallType       string          `json:"callType,omitempty"`
	CreationMethod string          `json:"creationMethod,omitempty"`
	From           *common.Address `json:"from,omitempty"`
	Gas            *hexutil.Uint64 `json:"gas,omitempty"`
	Init           *hexutil.Bytes  `json:"init,omitempty"`
	Input          *hexutil.Bytes  `json:"input,omitempty"`
	To             *common.Address `json:"to,omitempty"`
	Value          *hexutil.Big    `json:"value,omitempty"`
}

type parityResult struct {
	Address *common.Address `json:"address,omitempty"`
	Code    *hexutil.Bytes  `json:"code,omitempty"`
	GasUsed *hexutil.Uint64 `json:"gasUsed,omitempty"`
	Output  *hexutil.Bytes  `json:"output,omitempty"`
}

// parityCalls is the tracer for all call frames of trace_.
var parityCalls = &tracers.TraceConfig{Tracer: new("flatCallTracer"), TracerConfig: json.RawMessage(`{"convertParityErrors":true}`)}

// parseTraces decodes the result of flatCallTracer.
func parseTraces(raw json.RawMessage) (traces []*parityTrace, output hexutil.Bytes, err error) {
	if err := json.Unmarshal(raw, &traces); err != nil {
		return nil, nil, fmt.Errorf("flatCallTracer: %w", err)
	}
	for i, t := range traces {
		r := t.result()
		returned := cmp.Or(r.Output, r.Code, new(hexutil.Bytes))
		if i == 0 {
			output = *returned
		}
		switch {
		case t.Type == "suicide":
			t.Result = new(*parityResult)
		case t.Error != "" && t.Result != nil: // the data of a constructor's revert is no code
			*t.Result = &parityResult{GasUsed: r.GasUsed, Output: returned}
		}
	}
	return traces, output, nil
}

// blockTracesOf returns the traces of a block, in the order of execution.
func (rn *runner) blockTracesOf(ctx context.Context, h *types.Header) ([]*parityTrace, error) {
	b, err := rn.chain.Body(ctx, h)
	if err != nil {
		return nil, err
	}
	if b.NumberU64() == 0 || len(b.Transactions()) == 0 {
		return []*parityTrace{}, nil
	}
	raws, err := rn.traceBlock(ctx, b, parityCalls)
	if err != nil {
		return nil, err
	}
	var all []*parityTrace
	for _, raw := range raws {
		traces, _, err := parseTraces(raw.Result)
		if err != nil {
			return nil, err
		}
		all = append(all, traces...)
	}
	return all, nil
}

// Block returns the traces of a block, null if it is unknown.
func (api *traceAPI) Block(ctx context.Context, ref ethjson.PlainRef) ([]*parityTrace, error) {
	h, err := api.chain.HeaderOf(ref.Ref())
	if err != nil {
		return nil, nil
	}
	return api.blockTracesOf(ctx, h)
}

// Transaction returns the traces of a transaction, null if it is unknown.
func (api *traceAPI) Transaction(ctx context.Context, hash common.Hash) ([]*parityTrace, error) {
	b, index, err := api.chain.BlockWith(ctx, hash)
	if b == nil {
		return nil, err
	}
	raw, err := api.traceAt(ctx, b, index, parityCalls)
	if err != nil {
		return nil, err
	}
	traces, _, err := parseTraces(raw)
	return traces, err
}

// Get returns the trace of a transaction at a trace address, null if there is none. The empty
// address is the transaction's own frame.
func (api *traceAPI) Get(ctx context.Context, hash common.Hash, address []ethjson.PlainUint) (*parityTrace, error) {
	traces, err := api.Transaction(ctx, hash)
	if err != nil {
		return nil, err
	}
	for _, t := range traces {
		if slices.EqualFunc(t.TraceAddress, address, func(i int, j ethjson.PlainUint) bool { return uint64(i) == uint64(j) }) {
			return t, nil
		}
	}
	return nil, nil
}

// traceFilter is the argument of trace_filter.
type traceFilter struct {
	FromBlock   *ethjson.PlainNumber `json:"fromBlock"` // default: block 0
	ToBlock     *ethjson.PlainNumber `json:"toBlock"`   // default: the head
	FromAddress []common.Address     `json:"fromAddress"`
	ToAddress   []common.Address     `json:"toAddress"`
	After       *ethjson.PlainUint   `json:"after"` // number of matches to skip
	Count       *ethjson.PlainUint   `json:"count"` // largest number of matches to return
	// How to combine both address lists: "intersection" (default) or "union".
	Mode string `json:"mode"`
}

// matches reports whether a trace matches the filter. The recipient of a creation is the contract,
// and the recipient of a self-destruction is the account that receives the balance.
func (f *traceFilter) matches(t *parityTrace) bool {
	from, to := t.Action.From, t.Action.To
	switch {
	case t.Type == "suicide":
		from, to = t.Action.Address, t.Action.RefundAddress
	case t.Type == "create":
		to = t.result().Address
	}
	in := func(list []common.Address, a *common.Address) bool { return a != nil && slices.Contains(list, *a) }
	byFrom, byTo := in(f.FromAddress, from), in(f.ToAddress, to)
	switch {
	case len(f.FromAddress) == 0 && len(f.ToAddress) == 0:
		return true
	case f.Mode == "union":
		return byFrom || byTo
	}
	return (byFrom || len(f.FromAddress) == 0) && (byTo || len(f.ToAddress) == 0)
}

// lists returns lists of accounts. A block with a match involves an account of each list.
func (f *traceFilter) lists() [][]common.Address {
	if f.Mode == "union" {
		return [][]common.Address{slices.Concat(f.FromAddress, f.ToAddress)}
	}
	return [][]common.Address{f.FromAddress, f.ToAddress}
}

// bounds resolves the range and validates the filter.
func (f *traceFilter) bounds(rn *runner) (from, to uint64, err error) {
	head := rn.chain.CurrentHeader().Number.Uint64()
	from, to = min(rn.chain.Earliest(), head), head
	if f.FromBlock != nil && f.FromBlock.Number() != gethrpc.EarliestBlockNumber {
		from = rn.chain.Number(f.FromBlock.Number())
	}
	if f.ToBlock != nil {
		to = rn.chain.Number(f.ToBlock.Number())
	}
	switch {
	case from > to:
		return 0, 0, ethjson.ErrInvalidBlockRange
	case to > head:
		return 0, 0, ethjson.ErrRangeIntoFuture
	case f.Mode != "" && f.Mode != "union" && f.Mode != "intersection":
		return 0, 0, ethjson.InvalidParams(`mode %q: "intersection" or "union"`, f.Mode)
	case len(f.FromAddress) > rn.chain.Limits.MaxLogCriteria || len(f.ToAddress) > rn.chain.Limits.MaxLogCriteria:
		return 0, 0, ethjson.ErrTooManyCriteria
	}
	return from, to, nil
}

// Filter returns the matching traces of a range of blocks. It executes only blocks that involve the
// given accounts, or every block if there are none. The range is not limited, but time and matches
// are.
func (api *traceAPI) Filter(ctx context.Context, filter traceFilter) ([]*parityTrace, error) {
	from, to, err := filter.bounds(api.runner)
	if err == nil {
		err = api.chain.CheckComplete(from)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, api.chain.Limits.TraceTimeout, query.ErrTimeout)
	defer cancel()
	// One more than the limit shows that there are too many.
	skip, want := uint64(0), uint64(api.chain.Limits.MaxTraces)+1
	if filter.After != nil {
		skip = uint64(*filter.After)
	}
	if filter.Count != nil {
		want = min(want, uint64(*filter.Count))
	}
	from = max(from, api.chain.OldestBlock()+1) // the first block has no executions
	m := traceMatches{filter: &filter, skip: skip, want: want, maxBytes: api.chain.Limits.MaxTraceBytes, found: []*parityTrace{}}
	at, err := api.collect(ctx, &m, from, to)
	tooMuch := ""
	switch {
	case err != nil && errors.Is(context.Cause(ctx), query.ErrTimeout) && at > from:
		return nil, ethjson.TryRange(fmt.Sprintf("query took longer than %v", api.chain.Limits.TraceTimeout), from, at-1)
	case err != nil:
		return nil, query.TimedOut(ctx, err)
	case len(m.found) > api.chain.Limits.MaxTraces:
		tooMuch = fmt.Sprintf("query returned more than %d results", api.chain.Limits.MaxTraces)
	case m.size > m.maxBytes:
		tooMuch = fmt.Sprintf("query returned more than %d bytes", m.maxBytes)
	default:
		return m.found, nil
	}
	if at > from {
		return nil, ethjson.TryRange(tooMuch, from, at-1)
	}
	return nil, ethjson.LimitExceeded("%s from one block; use after and count", tooMuch)
}

// traceMatches are the results of a filter so far.
type traceMatches struct {
	filter     *traceFilter
	skip, want uint64 // number of matches still to skip; number of matches to return
	maxBytes   int
	found      []*parityTrace
	size       int // of found, in bytes
}

// add adds the matching traces. It returns false when there are enough, or too many.
func (m *traceMatches) add(traces []*parityTrace) (more bool) {
	for _, t := range traces {
		switch {
		case !m.filter.matches(t):
		case m.skip > 0:
			m.skip--
		default:
			m.found = append(m.found, t)
			m.size += t.size()
		}
		if uint64(len(m.found)) == m.want || m.size > m.maxBytes {
			return false
		}
	}
	return true
}

// size returns the approximate length of a trace in JSON, in bytes.
func (t *parityTrace) size() int {
	bytes := func(b *hexutil.Bytes) int {
		if b == nil {
			return 0
		}
		return 2 * len(*b)
	}
	size := frameOverhead + bytes(t.Action.Init) + bytes(t.Action.Input)
	size += bytes(t.result().Code) + bytes(t.result().Output)
	return size
}

// collect traces the blocks of a range. at is the first block that was not traced completely.
func (api *traceAPI) collect(ctx context.Context, m *traceMatches, from, to uint64) (at uint64, err error) {
	if m.want == 0 {
		return from, nil
	}
	for next := from; next <= to; {
		at = next
		var numbers []uint64
		if numbers, next, err = api.candidates(ctx, m.filter, next, to); err != nil {
			return at, err
		}
		for _, number := range numbers {
			at = number
			traces, err := api.blockTracesOf(ctx, api.chain.HeaderByNumber(number))
			if err != nil || !m.add(traces) {
				return at, err
			}
		}
	}
	return to, nil
}

// maxCandidates is the number of blocks read from the index at a time. Reading the index takes a
// slot, which is released before each block takes its own.
const maxCandidates = 64

// candidates returns the first blocks of a range that may have matching traces, and the block at
// which to continue.
func (api *traceAPI) candidates(ctx context.Context, filter *traceFilter, from, to uint64) (numbers []uint64, next uint64, err error) {
	ctx, release, err := api.chain.AcquireLong(ctx)
	if err != nil {
		return nil, from, err
	}
	defer release()
	next = to + 1
	err = api.chain.AccountBlocks(ctx, filter.lists(), from, to, func(number uint64) (bool, error) {
		numbers = append(numbers, number)
		if len(numbers) == maxCandidates {
			next = number + 1
			return false, nil
		}
		return true, nil
	})
	return numbers, next, err
}

// The parts of a replay that a client can request.
const (
	partTrace     = "trace"
	partStateDiff = "stateDiff"
	partVMTrace   = "vmTrace"
)

// parityReplay is the result of trace_replay… and trace_call.
type parityReplay struct {
	Output          hexutil.Bytes                    `json:"output"`
	StateDiff       map[common.Address]*parityChange `json:"stateDiff"` // null unless requested
	Trace           []*parityTrace                   `json:"trace"`     // empty unless requested
	TransactionHash *common.Hash                     `json:"transactionHash,omitempty"`
	VMTrace         *struct{}                        `json:"vmTrace"` // null
}

// replayConfig returns the tracer for the requested parts of a replay.
func replayConfig(parts []string) (*tracers.TraceConfig, error) {
	// Always needed for the output.
	config := map[string]json.RawMessage{*parityCalls.Tracer: parityCalls.TracerConfig}
	for _, part := range parts {
		switch part {
		case partTrace:
		case partStateDiff:
			config["prestateTracer"] = json.RawMessage(`{"diffMode":true}`)
		case partVMTrace:
			return nil, ethjson.InvalidParams("vmTrace is not supported; debug_traceTransaction and debug_traceCall give every step")
		default:
			return nil, ethjson.InvalidParams("unknown trace type %q: \"trace\" or \"stateDiff\"", part)
		}
	}
	encoded, err := json.Marshal(config)
	return &tracers.TraceConfig{Tracer: new(muxTracer), TracerConfig: encoded}, err
}

// parseReplay decodes the result of replayConfig's tracer.
func parseReplay(raw json.RawMessage, parts []string) (*parityReplay, error) {
	var traced struct {
		Calls json.RawMessage `json:"flatCallTracer"`
		State *prestateDiff   `json:"prestateTracer"`
	}
	if err := json.Unmarshal(raw, &traced); err != nil {
		return nil, fmt.Errorf("muxTracer: %w", err)
	}
	traces, output, err := parseTraces(traced.Calls)
	if err != nil {
		return nil, err
	}
	result := &parityReplay{Output: output, Trace: []*parityTrace{}}
	if slices.Contains(parts, partTrace) {
		for _, t := range traces {
			t.BlockHash, t.BlockNumber, t.TransactionHash, t.TransactionPosition = nil, nil, nil, nil
		}
		result.Trace = traces
	}
	if traced.State != nil {
		result.StateDiff = traced.State.changes()
	}
	return result, nil
}

// ReplayTransaction executes an included transaction again. It is null if the transaction is
// unknown.
func (api *traceAPI) ReplayTransaction(ctx context.Context, hash common.Hash, parts []string) (*parityReplay, error) {
	config, err := replayConfig(parts)
	if err != nil {
		return nil, err
	}
	b, index, err := api.chain.BlockWith(ctx, hash)
	if b == nil {
		return nil, err
	}
	raw, err := api.traceAt(ctx, b, index, config)
	if err != nil {
		return nil, err
	}
	return parseReplay(raw, parts)
}

// ReplayBlockTransactions executes the transactions of a block again. It is null if the block is
// unknown.
func (api *traceAPI) ReplayBlockTransactions(ctx context.Context, ref ethjson.PlainRef, parts []string) ([]*parityReplay, error) {
	config, err := replayConfig(parts)
	if err != nil {
		return nil, err
	}
	h, err := api.chain.HeaderOf(ref.Ref())
	if err != nil {
		return nil, nil
	}
	replays := []*parityReplay{}
	b, err := api.chain.Body(ctx, h)
	if err != nil {
		return nil, err
	}
	if b.NumberU64() == 0 {
		return replays, nil
	}
	raws, err := api.traceBlock(ctx, b, config)
	if err != nil {
		return nil, err
	}
	for i := range raws {
		r, err := parseReplay(raws[i].Result, parts)
		if err != nil {
			return nil, err
		}
		r.TransactionHash = &raws[i].TxHash
		replays = append(replays, r)
	}
	return replays, nil
}

// Call executes a message on the state after a block. On "pending" the message runs in the context
// of the next block.
func (api *traceAPI) Call(ctx context.Context, args ethjson.CallArgs, parts []string, ref *ethjson.PlainRef) (*parityReplay, error) {
	results, err := api.CallMany(ctx, []parityCall{{args, parts}}, ref)
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// parityCall is a message and the requested parts, in JSON an array of the two.
type parityCall struct {
	args  ethjson.CallArgs
	parts []string
}

// UnmarshalJSON accepts [message, [part, …]].
func (c *parityCall) UnmarshalJSON(raw []byte) error {
	var pair []json.RawMessage
	if err := json.Unmarshal(raw, &pair); err != nil {
		return err
	}
	if len(pair) != 2 {
		return errors.New("a call is [transaction object, [trace type, …]]")
	}
	return errors.Join(json.Unmarshal(pair[0], &c.args), json.Unmarshal(pair[1], &c.parts))
}

// CallMany executes messages on the state after a block, each on the state that the previous one
// left.
func (api *traceAPI) CallMany(ctx context.Context, calls []parityCall, ref *ethjson.PlainRef) (results []*parityReplay, err error) {
	configs := make([]*traceCallConfig, len(calls))
	for i := range calls {
		config, err := replayConfig(calls[i].parts)
		if err != nil {
			return nil, err
		}
		if err := calls[i].args.Check((*hexutil.Big)(api.chain.ChainConfig().ChainID)); err != nil {
			return nil, err
		}
		configs[i] = &traceCallConfig{TraceConfig: *config}
	}
	h, err := api.chain.HeaderOf(ref.Ref())
	if err != nil {
		return nil, err
	}
	in := api.chain.AsNamed(ref.Ref(), h)
	return results, api.onState(ctx, h, func(ctx context.Context, st *state.StateDB) error {
		results = make([]*parityReplay, 0, len(calls))
		size := 0
		for i := range calls {
			raw, err := api.traceCallOn(ctx, st, in, &calls[i].args, configs[i])
			if err != nil {
				return err
			}
			if size += len(raw); size > api.chain.Limits.MaxTraceBytes {
				return ethjson.LimitExceeded("traces are larger than %d bytes; ask for fewer calls at once", api.chain.Limits.MaxTraceBytes)
			}
			result, err := parseReplay(raw, calls[i].parts)
			if err != nil {
				return err
			}
			results = append(results, result)
		}
		return nil
	})
}

// RawTransaction executes a signed transaction in the next block without sending it. Its nonce is
// ignored.
func (api *traceAPI) RawTransaction(ctx context.Context, raw hexutil.Bytes, parts []string) (*parityReplay, error) {
	tx, err := vm.DecodeTransaction(raw)
	if err != nil {
		return nil, ethjson.InvalidParams("%v", err)
	}
	from, err := types.Sender(api.chain.Signer, tx)
	if err != nil {
		return nil, ethjson.InvalidParams("%v", err)
	}
	gas, list := hexutil.Uint64(tx.Gas()), tx.AccessList()
	input := hexutil.Bytes(tx.Data())
	args := ethjson.CallArgs{
		From: &from, To: tx.To(), Gas: &gas, Value: (*hexutil.Big)(tx.Value()), Input: &input, AccessList: &list, AuthorizationList: tx.SetCodeAuthorizations(),
	}
	if tx.Type() == types.LegacyTxType || tx.Type() == types.AccessListTxType {
		args.GasPrice = (*hexutil.Big)(tx.GasPrice())
	} else {
		args.MaxFeePerGas, args.MaxPriorityFeePerGas = (*hexutil.Big)(tx.GasFeeCap()), (*hexutil.Big)(tx.GasTipCap())
	}
	pending := ethjson.PlainRef(gethrpc.BlockNumberOrHashWithNumber(gethrpc.PendingBlockNumber))
	return api.Call(ctx, args, parts, &pending)
}
