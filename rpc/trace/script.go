package trace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/tracers"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/holiman/uint256"

	"ledgerd/apps/kit/port"
	"ledgerd/rpc/ethjson"
	"ledgerd/rpc/jsonrpc"
	"ledgerd/vm"
)

// The engine of JavaScript has no limit of memory, and cannot be interrupted within a built-in
// function. So a request with such a tracer runs in a child process of this program. The child
// executes the transactions itself, because a message for each opcode would be slow, and asks the node
// for the state. Both sides write JSON:
//
//	node ── scriptJob ──► child
//	     ◄─ scriptMessage with a question ──, ── scriptAnswer ──►     any number of times
//	     ◄─ scriptMessage with the traces or an error ──

// A scriptJob has a call, or some transactions of a block.
type scriptJob struct {
	Chain         *params.ChainConfig
	Prefix        *vm.Prefix
	CodeSize      uint64
	Impersonation bool
	Config        traceCallConfig
	Timeout       time.Duration // of one trace
	Memory        int           // of the process, in bytes
	MaxTraceBytes int
	CallGas       uint64

	Call   *ethjson.CallArgs // nil: a block
	Header []byte            // of the call, in RLP

	Block      []byte // in RLP
	Hash       common.Hash
	Receipts   []scriptReceipt
	First, End int
}

// A scriptReceipt is the part of a receipt that replay.next compares.
type scriptReceipt struct {
	TxHash          common.Hash
	Status, GasUsed uint64
	PostState       []byte
}

// What a scriptMessage asks for. 0 is the last message.
const (
	askAccount = iota + 1
	askSlot
	askCode
	askHeader
)

type scriptMessage struct {
	Ask     int
	Address common.Address `json:",omitzero"`
	Hash    common.Hash    `json:",omitzero"` // of a slot or a header
	Number  uint64         `json:",omitzero"` // of a header

	Traces []json.RawMessage `json:",omitzero"`
	Error  *jsonrpc.Error    `json:",omitzero"`
}

type scriptAnswer struct {
	Balance *uint256.Int `json:",omitempty"` // nil: there is no such account
	Nonce   uint64       `json:",omitzero"`
	Hash    common.Hash  `json:",omitzero"` // of the account's code, or the value of a slot
	Bytes   []byte       `json:",omitzero"` // code, or a header in RLP
}

// hasScript reports whether a checked configuration has a tracer in JavaScript.
func hasScript(config *tracers.TraceConfig) bool {
	if config == nil || config.Tracer == nil || *config.Tracer == "" {
		return false
	}
	names := map[string]json.RawMessage{*config.Tracer: nil}
	if *config.Tracer == muxTracer {
		_ = json.Unmarshal(config.TracerConfig, &names) // checkTracer has decoded it
	}
	for name := range names {
		if tracers.DefaultDirectory.IsJS(name) {
			return true
		}
	}
	return false
}

// traceCallApart is traceCallOn in a child process. It does not change st.
func (rn *runner) traceCallApart(ctx context.Context, st *state.StateDB, header *types.Header, args *ethjson.CallArgs, config *traceCallConfig) (json.RawMessage, error) {
	encoded, err := rlp.EncodeToBytes(header)
	if err != nil {
		return nil, err
	}
	traces, err := rn.runScript(ctx, st, scriptJob{Config: *config, Call: args, Header: encoded, End: 1})
	if err != nil {
		return nil, err
	}
	return traces[0], nil
}

// traceApart is traceRange in a child process.
func (r *replay) traceApart(ctx context.Context, first, end int, config *tracers.TraceConfig) (_ []json.RawMessage, err error) {
	job := scriptJob{Config: traceCallConfig{TraceConfig: *config}, Hash: r.hash, First: first, End: end}
	if job.Block, err = rlp.EncodeToBytes(r.block); err != nil {
		return nil, err
	}
	for _, one := range r.receipts {
		job.Receipts = append(job.Receipts, scriptReceipt{one.TxHash, one.Status, one.GasUsed, one.PostState})
	}
	return r.runner.runScript(ctx, r.State(), job)
}

// minScriptMemory is the least memory of a child. Go's heap grows in steps of 64 MiB.
const minScriptMemory = 128 << 20

// runScript completes a job, and returns the traces of a child that has run it on st.
func (rn *runner) runScript(ctx context.Context, st *state.StateDB, job scriptJob) (_ []json.RawMessage, err error) {
	job.Chain, job.Prefix, job.Impersonation = rn.chain.ChainConfig(), rn.chain.Executor().Prefix(), rn.chain.Executor().Impersonates()
	job.CodeSize = rn.chain.Executor().InitialCodeSize()
	job.Memory, job.MaxTraceBytes, job.CallGas = max(2*rn.chain.Limits.MaxTraceBytes, minScriptMemory), rn.chain.Limits.MaxTraceBytes, rn.chain.Limits.CallGas
	if job.Timeout, err = rn.traceTimeout(&job.Config.TraceConfig); err != nil {
		return nil, err
	}
	if err := port.ReservationOf(ctx).Await(ctx, job.Memory); err != nil {
		return nil, ethjson.LimitExceeded("%v", err)
	}
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start the tracer: %w", err)
	}
	child := exec.CommandContext(ctx, program, ChildCommand)
	// Each further arena of glibc would take 64 MiB of the child's address space.
	child.Env = []string{"GOMAXPROCS=2", "GOTRACEBACK=none", "MALLOC_ARENA_MAX=1"}
	in, noInput := child.StdinPipe()
	out, noOutput := child.StdoutPipe()
	if err := errors.Join(noInput, noOutput, child.Start()); err != nil {
		return nil, fmt.Errorf("start the tracer: %w", err)
	}
	defer func() { _, _ = child.Process.Kill(), child.Wait() }()

	to, from := json.NewEncoder(in), json.NewDecoder(out)
	for err = to.Encode(job); err == nil; {
		var m scriptMessage
		switch err = from.Decode(&m); {
		case err != nil:
		case m.Error != nil:
			return nil, m.Error
		case m.Ask == 0 && len(m.Traces) == job.End-job.First:
			return m.Traces, nil
		default:
			err = to.Encode(rn.answerScript(st, m))
		}
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return nil, ethjson.LimitExceeded("the tracer's process has ended; a tracer may use %d MiB of memory (twice rpc.trace_memory)", job.Memory>>20)
}

// answerScript answers a child's question. The caller of runScript notices an error of st.
func (rn *runner) answerScript(st *state.StateDB, m scriptMessage) (a scriptAnswer) {
	switch {
	case m.Ask == askAccount && st.Exist(m.Address):
		a.Balance, a.Nonce, a.Hash = st.GetBalance(m.Address), st.GetNonce(m.Address), st.GetCodeHash(m.Address)
	case m.Ask == askSlot:
		a.Hash = st.GetState(m.Address, m.Hash)
	case m.Ask == askCode:
		a.Bytes = st.GetCode(m.Address)
	case m.Ask == askHeader:
		if h := rn.chain.Executor().Chain().GetHeader(m.Hash, m.Number); h != nil {
			a.Bytes, _ = rlp.EncodeToBytes(h) // it was stored like this
		}
	}
	return a
}
