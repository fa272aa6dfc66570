package vm

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/contracts"
	binding "ledgerd/contracts/bindings/permissions"
)

// A Change is what the network's administrators change in the state, with a new segment of the log.
// A block carries it as a system transaction, so the blocks alone give the state (ADR 035).
type Change struct {
	// Upgrade is the step from the rules of ledgerd 1.0. It needs only what every change does first: it
	// gives the Permissions contract its present code.
	Upgrade     bool
	MaxCodeSize uint64 // bytes; 0: unchanged
	PermissionsChange
}

// A PermissionsChange overrules the chain's administrators. The fields apply in their order, and a nil
// field changes nothing. No account is zero, and each list has at most MaxAssignments+1 entries.
type PermissionsChange struct {
	DismissAll     bool             // no account administers the whole chain any more
	Dismissed      []common.Address // administer neither the chain nor an organisation any more
	Handovers      []Handover
	Assignments    []Assignment
	Administrators []common.Address // of the whole chain; at most MaxAdministrators
	Restrictions   *uint64          // contracts.RestrictSend and contracts.RestrictDeploy
	Judge          *common.Address  // zero: none
}

// A Handover gives all accounts of an organisation to another one; see Permissions.sol.
type Handover = binding.PermissionsHandover

// An Assignment sets the flags and the organisation of an account; "" is no organisation.
type Assignment = binding.PermissionsAssignment

const (
	// MaxAdministrators is the largest number of administrators that one change names.
	MaxAdministrators = 64
	// MaxAssignments is the largest number of accounts whose flags one change sets.
	MaxAssignments = 256
	// changeGas bounds the execution of a system transaction. The largest change takes less than half.
	changeGas = 250_000_000
)

// IsZero reports whether c changes nothing.
func (c Change) IsZero() bool {
	return !c.Upgrade && c.MaxCodeSize == 0 && c.PermissionsChange.IsZero()
}

// IsZero reports whether c changes nothing.
func (c PermissionsChange) IsZero() bool {
	return !c.DismissAll && len(c.Dismissed)+len(c.Handovers)+len(c.Assignments)+len(c.Administrators) == 0 && c.Restrictions == nil && c.Judge == nil
}

// changeSignature is both r and s of every system transaction. As in a keyless deployment, each
// transaction then has a sender of its own, whose key nobody knows.
var changeSignature = bytes.Repeat([]byte{0x22}, 32)

// IsChange reports whether a transaction of a block is the system transaction of a Change. Its gas
// limit is 0, so a copy from a client or a member is skipped under all rules.
func IsChange(tx *types.Transaction) bool {
	if tx.Gas() != 0 || tx.To() == nil || *tx.To() != contracts.PermissionsAddress {
		return false
	}
	_, r, s := tx.RawSignatureValues()
	return r.Cmp(s) == 0 && bytes.Equal(r.Bytes(), changeSignature)
}

// applyChanges includes a system transaction for each change.
func (r *blockRun) applyChanges(changes []Change) error {
	for _, c := range changes {
		data := binding.NewPermissions().PackApplyChange(binding.PermissionsChange{
			BlockNumber: r.header.Number.Uint64(), Index: uint64(len(r.txs)),
			MaxCodeSize: c.MaxCodeSize, DismissesAll: c.DismissAll, Dismissed: c.Dismissed,
			Handovers: c.Handovers, Assignments: c.Assignments, Administrators: c.Administrators,
			SetsRestrictions: c.Restrictions != nil, Restrictions: *cmp.Or(c.Restrictions, new(uint64)),
			SetsJudge: c.Judge != nil, Judge: *cmp.Or(c.Judge, new(common.Address)),
		})
		// The price is the base fee, because tools subtract that from it to get the tip.
		tx, err := types.NewTx(&types.LegacyTx{To: &contracts.PermissionsAddress, GasPrice: r.header.BaseFee, Data: data}).
			WithSignature(types.LatestSigner(r.x.config), append(bytes.Repeat(changeSignature, 2), 0))
		if err == nil {
			err = r.force(tx, r.x.signer)
		}
		if err := cmp.Or(r.st.Error(), err); err != nil {
			return err
		}
	}
	return nil
}

// applyChange takes the place of core.ApplyMessage for a system transaction. It uses no gas of the block.
func applyChange(evm *gethvm.EVM, msg *core.Message) (*core.ExecutionResult, error) {
	st, to := evm.StateDB, contracts.PermissionsAddress
	st.Prepare(evm.GetRules(), msg.From, evm.Context.Coinbase, &to, nil, nil)
	st.SetNonce(msg.From, 1, tracing.NonceChangeEoACall)
	if code := contracts.PermissionsCode(); !bytes.Equal(st.GetCode(to), code) {
		st.SetCode(to, code, tracing.CodeChangeUnspecified)
	}
	evm.SetTxContext(gethvm.TxContext{Origin: params.SystemAddress, GasPrice: msg.GasPrice})
	if _, _, err := evm.Call(msg.From, to, msg.Data, gethvm.NewGasBudget(changeGas, 0), new(uint256.Int)); err != nil {
		return nil, fmt.Errorf("system transaction: %w", err)
	}
	return new(core.ExecutionResult), nil
}

// change is core.ApplyTransactionWithEVM for a system transaction.
func (r *Rerun) change(evm *gethvm.EVM, tx *types.Transaction, msg *core.Message) (receipt *types.Receipt, err error) {
	hooks := cmp.Or(evm.Config.Tracer, new(tracing.Hooks))
	if hooks.OnTxStart != nil {
		hooks.OnTxStart(evm.GetVMContext(), tx, msg.From)
	}
	result, err := applyChange(evm, msg)
	if err == nil {
		evm.StateDB.Finalise(evm.GetRules())
		receipt = core.MakeReceipt(evm, result, r.st, r.header.Number, common.Hash{}, r.header.Time, tx, r.gas.CumulativeUsed(), nil)
	}
	if hooks.OnTxEnd != nil {
		hooks.OnTxEnd(receipt, err)
	}
	return receipt, err
}
