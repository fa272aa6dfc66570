package vm

import (
	"errors"
	"reflect"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/tracing"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"
)

// This file raises go-ethereum's limits for new code, which are constants (ADR 036). No other file
// touches private fields of go-ethereum, and a chain with Ethereum's limits never runs this code.
//
// go-ethereum checks a size in three places. For a size within our limit, each check is switched
// off between two events that enclose nothing else that the switch affects:
//
//	size of                      from                     until             meanwhile
//	the code                     the charge for the code  SetCode           the rules lack EIP-158
//	init code of an opcode       its gas function begins  that one returns  the rules lack Shanghai
//	init code of a transaction   the message begins       it buys its gas   the message has no data
//
// TestLargeCodeOracle compares the results with a go-ethereum that has other constants.

// largeCode is the EVM's view of the state during one message.
type largeCode struct {
	gethvm.StateDB
	evm    *gethvm.EVM
	limits codeLimits

	msg    *core.Message
	hidden []byte // the data of msg, until it has bought its gas

	watching  bool // the EVM has the hooks of watch
	unchecked bool // EIP-158 is switched off
}

// private returns the address of a field of the struct that owner points to. It panics unless the
// field exists with the type T.
func private[T any](owner any, name string) *T {
	field := reflect.ValueOf(owner).Elem().FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Convert(reflect.TypeFor[*T]()).Interface().(*T)
}

func rulesOf(evm *gethvm.EVM) *params.Rules { return private[params.Rules](evm, "chainRules") }

// raise gives evm the limits for the execution of msg. restore makes both as they were.
func (x *Executor) raise(evm *gethvm.EVM, limits codeLimits, msg *core.Message) (restore func()) {
	l := &largeCode{StateDB: evm.StateDB, evm: evm, limits: limits, msg: msg}
	table := private[*gethvm.JumpTable](evm, "table")
	plain, tracer, data := *table, evm.Config.Tracer, msg.Data
	evm.StateDB = l
	if evm.GetRules().IsShanghai {
		*table = x.largeTable(plain)
	}
	if size := uint64(len(data)); msg.To == nil && size > params.MaxInitCodeSize && size <= limits.initCode {
		l.hidden, msg.Data = data, nil
	}
	return func() { evm.StateDB, *table, evm.Config.Tracer, msg.Data = l.StateDB, plain, tracer, data }
}

// SubBalance is first called to buy the gas: after the check of the data's size, and before the
// data is priced.
func (l *largeCode) SubBalance(account common.Address, amount *uint256.Int, reason tracing.BalanceChangeReason) uint256.Int {
	if l.hidden != nil {
		l.msg.Data, l.hidden = l.hidden, nil
	}
	return l.StateDB.SubBalance(account, amount, reason)
}

// CreateContract is called before a constructor runs. The hooks begin only here, because the EVM is
// slower with them.
func (l *largeCode) CreateContract(account common.Address) {
	if !l.watching {
		l.evm.Config.Tracer, l.watching = l.watch(l.evm.Config.Tracer), true
	}
	l.StateDB.CreateContract(account)
}

// watch returns hooks that see the charge for new code, and pass all events to tracer (nil: none).
func (l *largeCode) watch(tracer *tracing.Hooks) *tracing.Hooks {
	var hooks tracing.Hooks
	if tracer != nil {
		hooks = *tracer
	}
	hooks.OnGasChangeV2 = func(before, after tracing.Gas, reason tracing.GasChangeReason) {
		tracer.EmitGasChange(before, after, reason)
		if reason != tracing.GasChangeCallCodeStorage {
			return
		}
		if size := (before.Execution - after.Execution) / params.CreateDataGas; size > params.MaxCodeSize && size <= l.limits.code {
			rules := rulesOf(l.evm)
			l.unchecked, rules.IsEIP158 = rules.IsEIP158, false
		}
	}
	if exit := hooks.OnExit; exit != nil {
		hooks.OnExit = func(depth int, output []byte, used uint64, err error, reverted bool) {
			exit(depth, output, used, l.limits.reword(err, output), reverted)
		}
	}
	if exit := hooks.OnExitV2; exit != nil {
		hooks.OnExitV2 = func(depth int, output []byte, left tracing.Gas, err error, reverted bool) {
			exit(depth, output, left, l.limits.reword(err, output), reverted)
		}
	}
	return &hooks
}

// SetCode is called right after the check of the code's size.
func (l *largeCode) SetCode(account common.Address, code []byte, reason tracing.CodeChangeReason) []byte {
	if l.unchecked {
		l.unchecked, rulesOf(l.evm).IsEIP158 = false, true
	}
	return l.StateDB.SetCode(account, code, reason)
}

// reword makes the error for too much code name our limit. It returns other errors unchanged.
func (l codeLimits) reword(err error, code []byte) error {
	if !errors.Is(err, gethvm.ErrMaxCodeSizeExceeded) {
		return err
	}
	return gethvm.VMErrorFromErr(tooLarge(gethvm.ErrMaxCodeSizeExceeded, uint64(len(code)), l.code))
}

// A gasFunc computes the variable gas of an opcode.
type gasFunc = func(*gethvm.EVM, *gethvm.Contract, *gethvm.Stack, *gethvm.Memory, uint64) (gethvm.GasCosts, error)

// largeTable returns a copy of an instruction set, in which CREATE and CREATE2 follow the limits of
// the EVM's largeCode.
func (x *Executor) largeTable(plain *gethvm.JumpTable) *gethvm.JumpTable {
	if known, ok := x.largeTables.Load(plain); ok {
		return known.(*gethvm.JumpTable)
	}
	table := *plain
	for _, op := range []gethvm.OpCode{gethvm.CREATE, gethvm.CREATE2} {
		table[op] = new(*plain[op])
		price := private[gasFunc](table[op], "dynamicGas")
		*price = withLargeInitCode(*price)
	}
	x.largeTables.Store(plain, &table)
	return &table
}

func withLargeInitCode(price gasFunc) gasFunc {
	return func(evm *gethvm.EVM, contract *gethvm.Contract, stack *gethvm.Stack, memory *gethvm.Memory, memorySize uint64) (gethvm.GasCosts, error) {
		words := stack.Data()
		size, limit := words[len(words)-3].Uint64(), evm.StateDB.(*largeCode).limits.initCode
		if size > params.MaxInitCodeSize && size <= limit {
			rules := rulesOf(evm)
			rules.IsShanghai = false
			defer func() { rules.IsShanghai = true }()
		}
		gas, err := price(evm, contract, stack, memory, memorySize)
		if errors.Is(err, gethvm.ErrMaxInitCodeSizeExceeded) {
			err = tooLarge(gethvm.ErrMaxInitCodeSizeExceeded, size, limit)
		}
		return gas, err
	}
}
