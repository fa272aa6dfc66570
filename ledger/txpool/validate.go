package txpool

import (
	"fmt"
	"math/big"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/txpool"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/params"
	"github.com/holiman/uint256"

	"ledgerd/contracts"
	"ledgerd/ledger/budget"
	"ledgerd/ledger/keyhint"
	"ledgerd/vm"
)

// acceptedTypes are the EIP-2718 types that the ledger executes. Blob transactions are excluded,
// because no node stores blobs.
const acceptedTypes = 1<<types.LegacyTxType | 1<<types.AccessListTxType | 1<<types.DynamicFeeTxType | 1<<types.SetCodeTxType

// validationRules returns the options of go-ethereum's checks. Osaka adds only EIP-7825's cap to them
// and a rule for blobs. Chain.Limits replaces that cap, so the checks are Prague's.
func validationRules(config *params.ChainConfig, minTip uint64) txpool.ValidationOptions {
	prague := *config
	prague.OsakaTime = nil
	return txpool.ValidationOptions{Config: &prague, Accept: acceptedTypes, MaxSize: vm.MaxTxBytes, MinTip: new(big.Int).SetUint64(minTip)}
}

// entry is one pooled transaction. Only added, announced and custody change.
type entry struct {
	tx    *types.Transaction
	raw   []byte // the encoding of a short transaction, or nil; see encoding
	hash  common.Hash
	from  common.Address
	nonce uint64
	gas   uint64
	size  int         // of the encoding, in bytes
	cost  uint256.Int // the largest possible charge to the sender: gas * fee cap + value
	huge  bool        // the charge overflows cost
	added time.Time
	hint  keyhint.Hint // missing if this node was alone, or the transaction is from the journal

	announced bool // to the subscribers, once the transaction is executable
	custody
}

// newEntry makes the checks that need no state, and recovers the sender. These take nearly all the
// time of Add.
func (p *Pool) newEntry(tx *types.Transaction, hash common.Hash, head *types.Header) (*entry, error) {
	if _, bound := vm.Binding(tx); bound {
		return nil, vm.ErrBound
	}
	return p.validate(tx, hash, head)
}

// Check makes the checks of Add that need no state, for a transaction that bypasses the pool. It may be
// bound to an atomic commit.
func (p *Pool) Check(tx *types.Transaction) error {
	_, err := p.validate(tx, tx.Hash(), p.head.Load())
	return err
}

func (p *Pool) validate(tx *types.Transaction, hash common.Hash, head *types.Header) (*entry, error) {
	if tx.Type() == types.BlobTxType {
		return nil, fmt.Errorf("%w: blob transactions (type 3) cannot be sent to this chain", core.ErrTxTypeNotSupported)
	}
	if err := p.chain.Limits().Check(tx); err != nil {
		return nil, err
	}
	signer, recorder := p.signer, p.hints.Recorder()
	if p.hinting.Load() {
		signer = recorder
	}
	if err := p.checkAsEthereum(tx, head, signer); err != nil {
		return nil, err
	}
	from, err := types.Sender(p.signer, tx) // cached in tx by the validation
	if err != nil {
		return nil, fmt.Errorf("%w: %v", txpool.ErrInvalidSender, err)
	}
	if err := checkFeeCap(tx, from, head.BaseFee); err != nil {
		return nil, err
	}
	e := &entry{tx: tx, hash: hash, from: from, nonce: tx.Nonce(), gas: tx.Gas(), size: int(tx.Size()), added: p.opts.Now(), hint: recorder.Hint}
	e.huge = e.cost.SetFromBig(tx.Cost())
	if e.size <= maxKeptBytes {
		e.raw = encodingOf(tx)
	}
	return e, nil
}

// checkAsEthereum makes go-ethereum's checks, with the chain's limit for init code.
func (p *Pool) checkAsEthereum(tx *types.Transaction, head *types.Header, signer types.Signer) error {
	if tx.To() != nil || len(tx.Data()) <= params.MaxInitCodeSize {
		return txpool.ValidateTransaction(tx, head, signer, &p.rules)
	}
	if err := p.chain.Limits().CheckInitCode(len(tx.Data())); err != nil {
		return err
	}
	// Shanghai adds only EIP-3860 to the checks: the constant limit, and the gas for init code.
	opts := p.rules
	opts.Config = new(*opts.Config)
	opts.Config.ShanghaiTime = nil
	if err := txpool.ValidateTransaction(tx, head, signer, &opts); err != nil {
		return err
	}
	gas, err := core.IntrinsicGas(tx.Data(), tx.AccessList(), nil, common.Address{}, nil, nil, p.rules.Config.Rules(head.Number, true, head.Time))
	if err == nil && tx.Gas() < gas {
		return fmt.Errorf("%w: gas %v, minimum needed %v", core.ErrIntrinsicGas, tx.Gas(), gas)
	}
	return err
}

// maxKeptBytes is the size of the longest transaction whose encoding the pool keeps. Encoding costs
// time for each field and little for each byte, so a longer copy would only waste memory.
const maxKeptBytes = 512

// encoding returns the transaction's encoding, which the caller must not change. It needs no lock.
func (e *entry) encoding() []byte {
	if e.raw != nil {
		return e.raw
	}
	return encodingOf(e.tx)
}

// checkFeeCap refuses a fee cap below the base fee. The base fee is a parameter and does not fall
// by itself, so waiting would not help.
func checkFeeCap(tx *types.Transaction, from common.Address, baseFee *big.Int) error {
	if baseFee == nil || tx.GasFeeCapIntCmp(baseFee) >= 0 {
		return nil
	}
	return fmt.Errorf("%w: address %v, maxFeePerGas: %s, baseFee: %s", core.ErrFeeCapTooLow, from.Hex(), tx.GasFeeCap(), baseFee)
}

// fits checks that a pooled transaction can still be executed under head. A reconfiguration may
// have changed the gas limit and the base fee since the transaction was added.
func (e *entry) fits(head *types.Header) error {
	if e.gas > head.GasLimit {
		return txpool.ErrGasLimit
	}
	return checkFeeCap(e.tx, e.from, head.BaseFee)
}

// account is the part of a sender's state that the pool reads.
type account struct {
	nonce     uint64
	balance   uint256.Int
	maySend   bool
	mayDeploy bool
	judged    bool // the chain has a judge
	holder    budget.Holder
}

// readAccounts reads the accounts at the head, in the order of addresses.
func (p *Pool) readAccounts(addresses ...common.Address) ([]account, error) {
	accounts := make([]account, len(addresses))
	err := p.chain.ReadState(func(st StateReader) error {
		restrictions := word(st, contracts.RestrictionsSlot)
		for i, address := range addresses {
			flags := contracts.FlagSend | contracts.FlagDeploy
			if restrictions != 0 {
				flags = contracts.FlagsOf(st, address)
			}
			accounts[i] = account{
				nonce:     st.GetNonce(address),
				balance:   *st.GetBalance(address),
				maySend:   restrictions&contracts.RestrictSend == 0 || flags&contracts.FlagSend != 0,
				mayDeploy: restrictions&contracts.RestrictDeploy == 0 || flags&contracts.FlagDeploy != 0,
				judged:    vm.JudgeOf(st) != common.Address{},
				holder:    budget.HolderOf(st, address),
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read sender's state: %w", err)
	}
	return accounts, nil
}

// word returns the low 64 bits of a slot of the Permissions contract.
func word(st StateReader, slot common.Hash) uint64 {
	value := st.GetState(contracts.PermissionsAddress, slot)
	return new(uint256.Int).SetBytes32(value[:]).Uint64()
}

// admit checks e against its sender's state: permissions, nonce and funds. pooled is the cost of
// all the sender's pooled transactions; old is the transaction that e would replace, or nil.
func (e *entry) admit(a account, pooled *uint256.Int, old *entry) error {
	if !a.maySend {
		return fmt.Errorf("%w: address %v", vm.ErrSendNotPermitted, e.from.Hex())
	}
	if e.tx.To() == nil && !a.mayDeploy {
		return fmt.Errorf("%w: address %v", vm.ErrDeployNotPermitted, e.from.Hex())
	}
	if e.nonce < a.nonce {
		return usedNonce(a.nonce, e.nonce)
	}
	return e.afford(&a.balance, pooled, old)
}

func usedNonce(next, nonce uint64) error {
	return fmt.Errorf("%w: next nonce %v, tx nonce %v", core.ErrNonceTooLow, next, nonce)
}

// afford checks that balance covers e and the sender's other pooled transactions. The error texts
// are go-ethereum's, which distinguishes three cases.
func (e *entry) afford(balance, pooled *uint256.Int, old *entry) error {
	if e.huge || balance.Lt(&e.cost) {
		have, cost := balance.ToBig(), e.tx.Cost()
		return fmt.Errorf("%w: balance %v, tx cost %v, overshot %v", core.ErrInsufficientFunds,
			have, cost, new(big.Int).Sub(cost, have))
	}
	var others, need uint256.Int
	others.Set(pooled)
	if old != nil {
		others.Sub(&others, &old.cost)
	}
	if _, overflow := need.AddOverflow(&others, &e.cost); !overflow && !balance.Lt(&need) {
		return nil
	}
	have, spent, cost := balance.ToBig(), pooled.ToBig(), e.tx.Cost()
	what := "tx cost"
	if old != nil {
		what, cost = "tx bumped", cost.Sub(cost, old.tx.Cost())
	}
	overshot := new(big.Int).Add(spent, cost)
	return fmt.Errorf("%w: balance %v, queued cost %v, %s %v, overshot %v", core.ErrInsufficientFunds,
		have, spent, what, cost, overshot.Sub(overshot, have))
}

// outbids reports whether tx may replace old: both caps must be higher by bump percent, and by at
// least 1 wei.
func outbids(tx, old *types.Transaction, bump int) bool {
	if old.GasFeeCapCmp(tx) >= 0 || old.GasTipCapCmp(tx) >= 0 {
		return false
	}
	return !under(tx.GasFeeCap(), old.GasFeeCap(), bump) && !under(tx.GasTipCap(), old.GasTipCap(), bump)
}

// under reports whether price is below old raised by bump percent, rounded down.
func under(price, old *big.Int, bump int) bool {
	threshold := new(big.Int).Mul(old, big.NewInt(100+int64(bump)))
	return price.Cmp(threshold.Div(threshold, big.NewInt(100))) < 0
}
