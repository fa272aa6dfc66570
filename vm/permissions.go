package vm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"

	"ledgerd/contracts"
)

// The reasons for refusing a transaction. None is permanent, because the Permissions contract
// can change.
var (
	// ErrSendNotPermitted: sending is restricted and the send flag is missing for the sender, or for
	// an account that the transaction delegates or calls under EIP-7702.
	ErrSendNotPermitted = errors.New("sender is not permitted to send transactions")
	// ErrDeployNotPermitted: deploying is restricted, the sender lacks the deploy flag, and the
	// transaction creates a contract, directly or through a contract without the factory flag.
	ErrDeployNotPermitted = errors.New("sender is not permitted to create contracts")
	// ErrJudgeRefused: the judge has not answered true.
	ErrJudgeRefused = errors.New("transaction is not permitted by the chain's judge")
)

// denial returns the error for a transaction of sender, nil if it is permitted.
func denial(sender common.Address, maySend, mayCreate bool) error {
	switch {
	case !maySend:
		return fmt.Errorf("%w: %s", ErrSendNotPermitted, sender)
	case !mayCreate:
		return fmt.Errorf("%w: %s", ErrDeployNotPermitted, sender)
	}
	return nil
}

// permissions reads the contract's slots directly from the state. Without an EVM call it uses no
// gas and warms no address. On an open ledger, or without the contract, it costs one read of a slot
// that is then in memory.
func permissions(st contracts.StorageReader, account common.Address) (send, deploy bool) {
	restrictions := lowWord(st.GetState(contracts.PermissionsAddress, contracts.RestrictionsSlot))
	if restrictions&(contracts.RestrictSend|contracts.RestrictDeploy) == 0 {
		return true, true
	}
	flags := contracts.FlagsOf(st, account)
	send = restrictions&contracts.RestrictSend == 0 || flags&contracts.FlagSend != 0
	deploy = restrictions&contracts.RestrictDeploy == 0 || flags&contracts.FlagDeploy != 0
	return send, deploy
}

func lowWord(h common.Hash) uint64 { return binary.BigEndian.Uint64(h[24:]) }

// A guard gives the verdict of the permissions on one message, for blocks, estimates and simulations
// alike. While the message runs, the guard is the EVM's state. At the first forbidden step it ends the
// execution, because the transaction will be skipped. The attempt counts even if a caller's revert
// would have undone it. A nil guard permits everything.
//
// The alternative is to let the step fail and to include the transaction. Such blocks could not
// be replayed by other clients or tracers (invariant 3).
type guard struct {
	gethvm.StateDB             // the EVM's own, while the message runs
	evm            *gethvm.EVM // runs the message

	x      *Executor
	st     *state.StateDB
	msg    *core.Message
	legacy bool           // Limits.Legacy
	inner  bool           // msg stands for a call within a transaction, whose sender is unknown
	deploy bool           // the sender may create contracts
	judge  common.Address // zero: none

	creator   common.Address          // of the next contract
	delegated map[common.Address]bool // checked already
	judgeGas  uint64                  // used so far
	refusal   error
}

// newGuard reads the sender's permissions at the message's turn (invariant 4). It returns an error if
// they forbid the message whatever it does, and no guard if nothing can forbid it.
func (x *Executor) newGuard(st *state.StateDB, msg *core.Message, limits Limits, inner bool) (*guard, error) {
	send, deploy := true, true
	if !inner {
		send, deploy = permissions(st, msg.From)
	}
	if err := denial(msg.From, send, deploy || msg.To != nil); err != nil {
		return nil, err
	}
	var judge common.Address
	var closed bool
	if !limits.Legacy {
		judge = JudgeOf(st)
		closed = lowWord(st.GetState(contracts.PermissionsAddress, contracts.RestrictionsSlot))&contracts.RestrictSend != 0
	}
	if deploy && !closed && judge == (common.Address{}) {
		return nil, nil
	}
	return &guard{x: x, st: st, msg: msg, legacy: limits.Legacy, inner: inner, deploy: deploy, judge: judge}, nil
}

// isContract reports whether an account has code of its own, and so never sends a transaction.
func isContract(st *state.StateDB, account common.Address) bool {
	code := st.GetCode(account)
	_, delegated := types.ParseDelegation(code)
	return len(code) > 0 && !delegated
}

// begin asks the judge. Unless it returns an error, the caller runs the message on evm, and calls end.
func (g *guard) begin(evm *gethvm.EVM) error {
	if g == nil {
		return nil
	}
	g.evm = evm
	if err := g.judgeMessage(); err != nil {
		return err
	}
	g.StateDB, evm.StateDB = evm.StateDB, g
	return nil
}

// end returns the verdict. After a refusal, the EVM is cancelled for good.
func (g *guard) end() error {
	if g == nil {
		return nil
	}
	g.evm.StateDB = g.StateDB
	return g.refusal
}

func (g *guard) refuse(reason error) {
	if g.refusal == nil {
		g.refusal = reason
	}
	g.evm.Cancel() // the interpreter checks this at each jump; code without jumps ends by itself
}

// SetNonce is called by the EVM for the creator before each creation, and for the authority of each
// valid authorization.
func (g *guard) SetNonce(account common.Address, nonce uint64, reason tracing.NonceChangeReason) {
	switch reason {
	case tracing.NonceChangeContractCreator:
		g.creator = account
	case tracing.NonceChangeAuthorization:
		g.checkDelegated(account)
	}
	g.StateDB.SetNonce(account, nonce, reason)
}

// CreateContract is called by CREATE and CREATE2 after their own checks (depth, balance, collision) and
// before any init code. A creator without code is the constructor of a contract that was permitted. A
// finished contract does not inherit the permission, because a wallet runs any code for its owner.
func (g *guard) CreateContract(account common.Address) {
	if !g.deploy && (g.legacy || g.st.GetCodeSize(g.creator) > 0 && !PermissionsOf(g.st, g.creator).Factory) {
		g.refuse(denial(g.msg.From, true, false))
	}
	g.StateDB.CreateContract(account)
}

// GetCode is called by the EVM before each kind of call, and for EXTCODECOPY. A static call counts
// too, because an account approves signatures that way (ERC-1271).
func (g *guard) GetCode(account common.Address) []byte {
	code := g.StateDB.GetCode(account)
	if _, ok := types.ParseDelegation(code); ok {
		g.checkDelegated(account)
	}
	return code
}

// checkDelegated refuses the message unless an account that acts in it under EIP-7702 could send an
// empty transaction to itself.
func (g *guard) checkDelegated(account common.Address) {
	if g.legacy || g.refusal != nil || account == g.msg.From || g.delegated[account] {
		return
	}
	if g.delegated == nil {
		g.delegated = make(map[common.Address]bool)
	}
	g.delegated[account] = true
	send, _ := permissions(g.st, account)
	err := denial(account, send, true)
	if err == nil {
		err = g.ask(account, account, common.U2560, nil)
	}
	if err != nil {
		g.refuse(fmt.Errorf("delegated account (EIP-7702): %w", err))
	}
}

// AccountPermissions is the Permissions contract's content for an account, with the restrictions of
// the ledger.
type AccountPermissions struct {
	RestrictSend, RestrictDeploy      bool // if set, only accounts with the flag may
	Send, Deploy, Administer, Factory bool // the account's flags; it administers the chain or an organisation
}

// PermissionsOf reads the Permissions contract in st. Without the contract there are no
// restrictions and no flags.
func PermissionsOf(st contracts.StorageReader, account common.Address) AccountPermissions {
	restrictions := lowWord(st.GetState(contracts.PermissionsAddress, contracts.RestrictionsSlot))
	flags := contracts.FlagsOf(st, account)
	return AccountPermissions{
		RestrictSend:   restrictions&contracts.RestrictSend != 0,
		RestrictDeploy: restrictions&contracts.RestrictDeploy != 0,
		Send:           flags&contracts.FlagSend != 0,
		Deploy:         flags&contracts.FlagDeploy != 0,
		Administer:     flags&(contracts.FlagAdmin|contracts.FlagAdminOwn) != 0,
		Factory:        flags&contracts.FlagFactory != 0,
	}
}
