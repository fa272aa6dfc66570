package trace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"

	"ledgerd/rpc/jsonrpc"
	"ledgerd/rpc/query"
	"ledgerd/vm"
)

// ChildCommand is the argument with which a node starts its own program for a tracer in JavaScript.
// The program must then call RunChild, and end.
const ChildCommand = "tracer"

// RunChild is the child's side of script.go. It limits the memory of this process. A tracer
// may still be running when it returns. development returns the rules of a development chain, for
// a job from such a chain.
func RunChild(in io.Reader, out io.Writer, development func(*params.ChainConfig) vm.Variant) error {
	p := &parent{in: json.NewDecoder(in), out: out, development: development}
	if err := p.in.Decode(&p.job); err != nil {
		return fmt.Errorf("read the job: %w", err)
	}
	if err := limitMemory(p.job.Memory); err != nil {
		return fmt.Errorf("limit the memory: %w", err)
	}
	traces, err := p.run(context.Background())
	last := scriptMessage{Traces: traces}
	if err != nil {
		last = scriptMessage{Error: &jsonrpc.Error{Code: jsonrpc.CodeDefault, Message: err.Error()}}
		errors.As(err, &last.Error)
	}
	return json.NewEncoder(out).Encode(last)
}

// limitMemory lets the address space of the process grow by some bytes. The limit of data would not
// stop one huge allocation. Only Linux enforces the limit, and has /proc.
func limitMemory(bytes int) error {
	debug.SetMemoryLimit(int64(bytes) / 4 * 3)
	sizes, err := os.ReadFile("/proc/self/statm")
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	var pages uint64
	if _, malformed := fmt.Sscan(string(sizes), &pages); malformed != nil {
		return errors.Join(err, malformed)
	}
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_AS, &limit); err != nil {
		return err
	}
	limit.Cur = min(limit.Cur, pages*uint64(os.Getpagesize())+uint64(bytes))
	return syscall.Setrlimit(syscall.RLIMIT_AS, &limit)
}

// A parent is the node as its child sees it. It is a state.Reader.
type parent struct {
	job scriptJob
	in  *json.Decoder
	out io.Writer

	development func(*params.ChainConfig) vm.Variant
}

// run returns the traces of the job.
func (p *parent) run(ctx context.Context) (traces []json.RawMessage, err error) {
	job := &p.job
	x := vm.NewExecutor(job.Chain, parentChain{parent: p})
	x.Continue(job.Prefix)
	x.SetInitialCodeSize(job.CodeSize)
	if job.Impersonation {
		x.Develop(p.development(job.Chain))
	}
	n := &runner{&query.Chain{Ledger: parentLedger{chain: job.Chain, executor: x}, Limits: query.Limits{
		JSTracers: true, MaxTraceBytes: job.MaxTraceBytes, CallGas: job.CallGas, CallTimeout: job.Timeout, TraceTimeout: job.Timeout,
	}}}
	st, err := state.NewWithReader(types.EmptyRootHash, state.NewDatabaseForTesting(), p)
	if err != nil {
		return nil, err
	}
	header, r := new(types.Header), &replay{runner: n, block: new(types.Block), hash: job.Hash}
	next := func() (json.RawMessage, error) { return r.trace(ctx, &job.Config.TraceConfig) }
	if job.Call != nil {
		next = func() (json.RawMessage, error) { return n.traceCallOn(ctx, st, header, job.Call, &job.Config) }
		err = rlp.DecodeBytes(job.Header, header)
	} else {
		err = p.begin(ctx, r, st)
	}
	for i := job.First; i < job.End && err == nil; i++ {
		var trace json.RawMessage
		trace, err = within(job.Timeout, next)
		traces = append(traces, trace)
	}
	return traces, err
}

// begin executes the job's block up to the first transaction to trace.
func (p *parent) begin(ctx context.Context, r *replay, st *state.StateDB) (err error) {
	for _, one := range p.job.Receipts {
		r.receipts = append(r.receipts, &types.Receipt{TxHash: one.TxHash, Status: one.Status, GasUsed: one.GasUsed, PostState: one.PostState})
	}
	if err := rlp.DecodeBytes(p.job.Block, r.block); err != nil {
		return err
	}
	if r.Rerun, err = r.runner.chain.Executor().Rerun(ctx, st, r.block); err != nil {
		return err
	}
	return r.skipTo(ctx, p.job.First)
}

// within returns the result of trace, or abandons it after a timeout.
func within(timeout time.Duration, trace func() (json.RawMessage, error)) (json.RawMessage, error) {
	var result json.RawMessage
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = trace()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-time.After(timeout):
		return nil, query.ErrTimeout
	}
}

// ask returns the node's answer. It panics if the node has gone, which ends the process.
func (p *parent) ask(m scriptMessage) (a scriptAnswer) {
	if err := json.NewEncoder(p.out).Encode(m); err != nil {
		panic(err)
	}
	if err := p.in.Decode(&a); err != nil {
		panic(err)
	}
	return a
}

// Account implements state.Reader.
func (p *parent) Account(address common.Address) (*types.StateAccount, error) {
	a := p.ask(scriptMessage{Ask: askAccount, Address: address})
	if a.Balance == nil {
		return nil, nil
	}
	return &types.StateAccount{Nonce: a.Nonce, Balance: a.Balance, Root: types.EmptyRootHash, CodeHash: a.Hash[:]}, nil
}

// Storage implements state.Reader.
func (p *parent) Storage(address common.Address, slot common.Hash) (common.Hash, error) {
	return p.ask(scriptMessage{Ask: askSlot, Address: address, Hash: slot}).Hash, nil
}

// Code implements state.Reader.
func (p *parent) Code(address common.Address, _ common.Hash) []byte {
	return p.ask(scriptMessage{Ask: askCode, Address: address}).Bytes
}

// CodeSize implements state.Reader.
func (p *parent) CodeSize(address common.Address, hash common.Hash) int {
	return len(p.Code(address, hash))
}

// Has implements state.Reader.
func (p *parent) Has(address common.Address, hash common.Hash) bool {
	return p.CodeSize(address, hash) > 0
}

// A parentChain has the methods of a chain that the EVM calls.
type parentChain struct {
	core.ChainContext // nil
	parent            *parent
}

// Config implements core.ChainContext.
func (c parentChain) Config() *params.ChainConfig { return c.parent.job.Chain }

// GetHeader implements core.ChainContext.
func (c parentChain) GetHeader(hash common.Hash, number uint64) *types.Header {
	h := new(types.Header)
	if rlp.DecodeBytes(c.parent.ask(scriptMessage{Ask: askHeader, Hash: hash, Number: number}).Bytes, h) != nil {
		return nil
	}
	return h
}

// A parentLedger has the methods of a query.Ledger that a tracer calls.
type parentLedger struct {
	query.Ledger // nil
	chain        *params.ChainConfig
	executor     *vm.Executor
}

// ChainConfig implements query.Ledger.
func (l parentLedger) ChainConfig() *params.ChainConfig { return l.chain }

// Executor implements query.Ledger.
func (l parentLedger) Executor() *vm.Executor { return l.executor }
