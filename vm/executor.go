package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"
	"sync"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/tracing"
	"github.com/ethereum/go-ethereum/core/types"
	gethvm "github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/trie"
	"github.com/holiman/uint256"

	"ledgerd/vm/foreign"
)

// errInvalidEnv is the error of Execute for an environment that cannot follow its parent. The
// ledger makes the environment, so the cause is a bug or another ledger's data, never a user.
var errInvalidEnv = errors.New("invalid block environment")

// Env is everything about a block that does not come from its execution. The ledger derives it from
// the log entry and the parent. The field comments give the names in RPC.
type Env struct {
	Number     uint64
	Time       uint64         // seconds; never decreases
	ParentHash common.Hash    // hash of the parent header given to Execute
	GasLimit   uint64         // the real cap on the block's gas
	BaseFee    *uint256.Int   // wei, fixed by the ledger's parameters; nil: 0
	Coinbase   common.Address // receives the tips
	PrevRandao common.Hash    // mixHash and the PREVRANDAO opcode; not random
	BeaconRoot common.Hash    // parentBeaconBlockRoot; contracts read it by EIP-4788
	Extra      []byte         // extraData, at most 32 bytes

	Limits Limits

	// Changes precede the transactions of the block.
	Changes []Change

	// AllowEmpty makes a block even if no transaction is included. It is not in the header.
	AllowEmpty bool
	// RecordWrites asks for Result.Written. It is not in the header.
	RecordWrites bool
	// Referee and Observer may be nil. They are not in the header.
	Referee  Referee
	Observer Observer
}

// Result is the outcome of a batch. Its memory belongs to the caller.
type Result struct {
	// Block is nil if no transaction was included and Env.AllowEmpty is false. Then only Skipped is
	// set.
	Block    *types.Block
	Receipts types.Receipts // of Block, all derived fields set
	Logs     []*types.Log   // of Block, in order; the same objects as in Receipts
	Skipped  []Skipped      // in input order
	GasUsed  uint64

	// Touched holds, for each transaction of Block, the accounts that it involved besides its
	// sender; see recorder. It is for a local index and does not influence the chain.
	Touched [][]common.Address
	// Created holds the contracts that the transactions of Block have created, at any depth. It is
	// for a local index too.
	Created []Creation
	// Written holds the keys of the slots that contracts have set, with repetitions, if
	// Env.RecordWrites asks for them.
	Written []common.Hash
	// Reverts holds the data of each transaction that ended in REVERT, by its index in Block. Empty
	// and very long data is left out (smallRevertBytes). It does not influence the chain either.
	Reverts map[int][]byte

	// RequestsErr says why Block has no requests (EIP-7685): a system contract has failed, or the
	// deposit contract has emitted a malformed event. On Ethereum, such a block is invalid. Here only
	// a cheat or an imported state can cause it, and the chain goes on.
	RequestsErr error
}

// Skipped is a transaction that was not valid at its turn.
type Skipped struct {
	Index int         // position in the input
	Hash  common.Hash // of the transaction
	// Err is the reason. It wraps a sentinel of go-ethereum (core.ErrNonceTooLow,
	// core.ErrInsufficientFunds, ...) or of this package. The text may contain addresses and
	// amounts.
	Err error
}

// An Executor executes blocks, calls and replays for one chain. Its only state is caches. All
// methods may be called concurrently, each with its own StateDB.
type Executor struct {
	config  *params.ChainConfig
	chain   core.ChainContext
	variant Variant
	signer  types.Signer // the variant's
	prefix  *Prefix      // nil: none
	// jumpDests holds the results of JUMPDEST analysis by code hash, for all blocks and calls.
	jumpDests gethvm.JumpDestCache

	codeSize    uint64    // see SetInitialCodeSize
	largeTables *sync.Map // the results of largeTable
}

// NewExecutor returns an executor for the chain with the given rules (see [ValidateChainConfig]).
// chain supplies headers by parent hash for BLOCKHASH, and its Config must be config. The executor
// uses chain only while it executes, so chain may be incomplete until the first call.
func NewExecutor(config *params.ChainConfig, chain core.ChainContext) *Executor {
	return &Executor{
		config:    config,
		chain:     chain,
		variant:   ethereum{config},
		signer:    types.LatestSigner(config),
		jumpDests: core.NewJumpDestCache(),

		largeTables: new(sync.Map),
	}
}

// Chain returns the chain of NewExecutor.
func (x *Executor) Chain() core.ChainContext { return x.chain }

// SignerOf returns the signer that recovers the senders of a block's transactions.
func (x *Executor) SignerOf(number *big.Int, time uint64) types.Signer {
	return x.variant.SignerOf(number, time)
}

// Signer returns the signer that recovers senders. Senders recovered earlier with this signer
// ([RecoverSenders], the pool) are cached in the transaction and not recovered again.
func (x *Executor) Signer() types.Signer { return x.signer }

// Execute runs txs in order on st, the state after parent, in the block described by env.
// Afterwards st contains the block's changes, with the root computed, ready for the caller to
// Commit. If Result.Block is nil, or after an error, the caller must discard st.
//
// A transaction that is not valid at its turn is skipped (invariant 2): wrong nonce, insufficient
// funds, a gas limit above the gas left in the block, a breach of Env.Limits, too little gas for
// its data, init code too large, a fee cap below the base fee, a bad signature or chain id, a blob
// transaction, or a sender without permission. A transaction that is skipped after it has run uses up
// its gas limit for the later ones, so Env.GasLimit bounds the work of any input.
//
// Errors: errInvalidEnv, or an error of the state database or of Env.Referee. None depends on a transaction or on
// the content of the state.
func (x *Executor) Execute(st *state.StateDB, parent *types.Header, env Env, txs []*types.Transaction) (*Result, error) {
	b, err := x.Begin(st, parent, env)
	if err != nil {
		return nil, err
	}
	defer b.Release()
	skipped, err := b.Offer(txs, env.Referee, nil)
	if err != nil {
		return nil, err
	}
	if len(b.run.txs) == 0 && !env.AllowEmpty {
		return &Result{Skipped: skipped}, nil
	}
	return b.Finish(env.Extra)
}

// Preview is Execute for a block that is only shown to clients. It computes no state root, so st
// needs no tries, and the block has the root of its parent. Afterwards st has the block's changes.
// The error is the state database's.
func (x *Executor) Preview(st *state.StateDB, parent, header *types.Header, limits Limits, txs []*types.Transaction) (*types.Block, error) {
	header = types.CopyHeader(header)
	run := newBlockRun(x.after(parent), st, header, limits)
	defer run.release()
	run.begin(parent)
	for _, tx := range txs {
		_ = run.apply(tx, func() error { return nil }) // the transaction is left out
	}
	header.GasUsed, header.Root, header.RequestsHash = run.gas.Used(), parent.Root, &types.EmptyRequestsHash
	body := &types.Body{Transactions: run.txs, Withdrawals: types.Withdrawals{}}
	return types.NewBlock(header, body, run.Receipts, trie.NewStackTrie(nil)), st.Error()
}

// newHeader returns the header of the block that env describes, without the results of execution.
func (x *Executor) newHeader(parent *types.Header, env Env) (*types.Header, error) {
	number := new(big.Int).SetUint64(env.Number)
	switch {
	case parent.Number.Uint64()+1 != env.Number:
		return nil, fmt.Errorf("%w: number %d does not follow parent %d", errInvalidEnv, env.Number, parent.Number)
	case parent.Hash() != env.ParentHash:
		return nil, fmt.Errorf("%w: block %d: parent hash %s, parent is %s", errInvalidEnv, env.Number, env.ParentHash, parent.Hash())
	case env.Time < foreign.Seconds(parent):
		return nil, fmt.Errorf("%w: block %d: time %d is before the parent's %d", errInvalidEnv, env.Number, env.Time, parent.Time)
	case uint64(len(env.Extra)) > params.MaximumExtraDataSize:
		return nil, fmt.Errorf("%w: block %d: %d bytes of extra data, at most %d", errInvalidEnv, env.Number, len(env.Extra), params.MaximumExtraDataSize)
	case !x.config.IsOsaka(number, env.Time) || x.config.IsAmsterdam(number, env.Time):
		return nil, fmt.Errorf("%w: block %d at time %d is not under the Osaka rules", errInvalidEnv, env.Number, env.Time)
	}
	return HeaderOf(env), nil
}

// HeaderOf returns the header of the block that env describes, without the results of execution:
// gas used, bloom, requests hash and the roots of state, transactions and receipts.
func HeaderOf(env Env) *types.Header {
	baseFee := new(big.Int)
	if env.BaseFee != nil {
		baseFee = env.BaseFee.ToBig()
	}
	beaconRoot := env.BeaconRoot
	return &types.Header{
		ParentHash:       env.ParentHash,
		UncleHash:        types.EmptyUncleHash,
		Coinbase:         env.Coinbase,
		Difficulty:       new(big.Int),
		Number:           new(big.Int).SetUint64(env.Number),
		GasLimit:         env.GasLimit,
		Time:             env.Time,
		Extra:            common.CopyBytes(env.Extra),
		MixDigest:        env.PrevRandao,
		BaseFee:          baseFee,
		WithdrawalsHash:  &types.EmptyWithdrawalsHash,
		BlobGasUsed:      new(uint64),
		ExcessBlobGas:    new(uint64), // EIP-7918 gives 0 too, as no block ever uses blob gas
		ParentBeaconRoot: &beaconRoot,
	}
}

// blockRun is a block under execution: the transactions included so far, and the EVM for the rest.
type blockRun struct {
	x      *Executor
	st     *state.StateDB
	header *types.Header
	limits Limits
	ctx    gethvm.BlockContext
	rules  params.Rules
	evm    *gethvm.EVM
	gas    *core.GasPool
	budget Budget // nil: none
	wasted uint64 // sum of the gas limits of the transactions that ran and were then skipped, and of the judge's gas

	last *core.ExecutionResult // of the last included transaction

	accounts recorder // the EVM's view of st

	// Invariant: Receipts[i] and Touched[i] belong to txs[i], and Logs are the receipts' logs in
	// order.
	txs []*types.Transaction
	Result
}

func newBlockRun(x *Executor, st *state.StateDB, header *types.Header, limits Limits) *blockRun {
	seen := x.enter(st, header)
	r := &blockRun{
		x:      x,
		st:     st,
		header: header,
		limits: limits,
		ctx:    core.NewEVMBlockContext(seen, x.chain, &seen.Coinbase),
		rules:  x.config.Rules(header.Number, seen.Difficulty.Sign() == 0, header.Time),
		gas:    core.NewGasPool(limits.GasOf(header.GasLimit)),

		accounts: recorder{StateDB: st, coinbase: seen.Coinbase},
	}
	r.newEVM()
	return r
}

func (r *blockRun) newEVM() {
	r.evm = gethvm.NewEVM(r.ctx, r.x.paying(&r.accounts, r.header), r.x.config, gethvm.Config{})
	r.evm.SetJumpDestCache(r.x.jumpDests)
}

func (r *blockRun) release() { r.evm.Release() }

// offer includes or skips transaction i of the input. The error is the state database's or the referee's.
func (r *blockRun) offer(i int, tx *types.Transaction, referee Referee) (err error) {
	var skip error
	if referee != nil {
		if skip, err = referee.Admit(i, tx); err != nil {
			return err
		}
	}
	if skip == nil {
		skip = r.apply(tx, func() (undo error) {
			if referee != nil && r.st.Error() == nil {
				undo, err = referee.Confirm(i)
			}
			return undo
		})
	}
	if err := cmp.Or(err, r.st.Error()); err != nil { // before skip, because an unreadable state looks like an empty one
		return err
	}
	if skip != nil {
		r.Skipped = append(r.Skipped, Skipped{Index: i, Hash: tx.Hash(), Err: skip})
	}
	switch {
	case referee == nil:
		return nil
	case skip != nil:
		return referee.Done(i, false, skip)
	}
	return referee.Done(i, true, ResultError(r.last))
}

// apply executes and includes tx, or returns the reason for skipping it. After an error, state and
// gas pool are unchanged. confirm may return such a reason after a run with status 1.
func (r *blockRun) apply(tx *types.Transaction, confirm func() error) error {
	if tx.Type() == types.BlobTxType {
		return errBlobTransaction
	}
	if err := r.limits.Check(tx); err != nil {
		return err
	}
	msg, err := r.x.messageOf(tx, r.x.signer, r.header.BaseFee)
	if err == nil && r.budget != nil {
		err = r.budget.Admit(msg.From, msg.GasLimit)
	}
	if err != nil {
		return err
	}
	guard, err := r.permit(msg)
	if err != nil {
		return err
	}
	left := r.limits.GasOf(r.header.GasLimit) - r.gas.Used()
	if left -= min(left, r.wasted); r.wasted > 0 && msg.GasLimit > left {
		return fmt.Errorf("%w: have %d after skipped transactions, want %d", core.ErrGasLimitReached, left, msg.GasLimit)
	}
	r.st.SetTxContext(tx.Hash(), len(r.txs), uint32(len(r.txs)+1))
	snapshot, gas := r.st.Snapshot(), r.gas.Snapshot()
	r.accounts.begin()
	wasted := r.wasted
	result, err := r.run(msg, guard)
	if err == nil && !result.Failed() {
		if err = confirm(); err != nil {
			r.wasted += result.MaxUsedGas
		}
	}
	if r.budget != nil && r.wasted > wasted {
		r.budget.Waste(tx.Hash(), msg.From, r.wasted-wasted)
	}
	if err != nil {
		// go-ethereum buys the gas before it checks the last conditions, so there may be changes to
		// undo. The journal has every change since the snapshot: balances, nonces, code and
		// storage, created accounts, logs, the refund counter, warm addresses and transient storage
		// (which Prepare resets before the next transaction anyway).
		r.st.RevertToSnapshot(snapshot)
		r.gas.Set(gas)
		return err
	}
	r.include(tx, msg, result)
	if r.budget != nil {
		r.budget.Charge(msg.From, result.UsedGas)
	}
	return nil
}

// include ends a transaction that has run, and makes its receipt.
func (r *blockRun) include(tx *types.Transaction, msg *core.Message, result *core.ExecutionResult) {
	var root []byte // in the receipt, before EIP-658
	if r.rules.IsByzantium {
		r.st.Finalise(r.rules)
	} else {
		root = r.st.IntermediateRoot(r.rules).Bytes()
	}
	index := len(r.txs)
	r.last = result
	receipt := core.MakeReceipt(r.evm, result, r.st, r.header.Number, common.Hash{}, r.header.Time, tx, r.gas.CumulativeUsed(), root)
	receipt.EffectiveGasPrice = msg.GasPrice.ToBig()
	r.txs = append(r.txs, tx)
	r.Receipts = append(r.Receipts, receipt)
	r.Touched = append(r.Touched, r.accounts.end(msg, receipt))
	r.Created = r.accounts.contracts(r.Created, index)
	r.Logs = append(r.Logs, receipt.Logs...)
	if data := result.Revert(); len(data) > 0 && uint64(len(data)) <= max(smallRevertBytes, result.UsedGas/params.LogDataGas) {
		if r.Reverts == nil {
			r.Reverts = make(map[int][]byte)
		}
		r.Reverts[index] = data
	}
}

// smallRevertBytes is the length of revert data that is always kept. Longer data is kept if the
// transaction has used the gas for a log of that length. REVERT pays only for memory, so it could
// otherwise fill a disk thirty times as fast as logs can.
const smallRevertBytes = 4 << 10

// finish makes the changes that follow the transactions, and the block with the results of
// execution in its header. body has the included transactions. The error is the state database's.
func (r *blockRun) finish(body *types.Body) error {
	h := r.header
	if !r.x.signed(h) {
		r.endAsEthereum(body)
	} else if reward := r.x.prefix.Engine.Reward(h); reward != nil {
		r.evm.StateDB.AddBalance(r.ctx.Coinbase, reward, tracing.BalanceIncreaseRewardMineBlock)
	}
	r.GasUsed = r.gas.Used()
	h.GasUsed, h.Root = r.GasUsed, r.st.IntermediateRoot(r.rules)
	if err := r.st.Error(); err != nil {
		return err
	}
	// NewBlock computes the remaining fields: the roots of transactions, receipts and withdrawals,
	// the uncles' hash, the bloom.
	r.Block = types.NewBlock(h, body, r.Receipts, trie.NewStackTrie(nil))
	setBlockHash(r.Receipts, r.Block.Hash())
	return nil
}

// endAsEthereum pays the withdrawals and rewards, and collects the requests.
func (r *blockRun) endAsEthereum(body *types.Body) {
	h := r.header
	var requests [][]byte
	if r.rules.IsPrague && len(body.Withdrawals) == 0 && queuesIdle(r.st) {
		r.RequestsErr = core.ParseDepositLogs(&requests, r.Logs, r.x.config)
	} else {
		requests, _, r.RequestsErr = core.PostExecution(context.Background(), r.x.config, h.Number, h.Time, r.Logs, body.Withdrawals, r.evm, uint32(len(r.txs)+1))
	}
	if r.RequestsErr != nil {
		requests = nil
	}
	if r.rules.IsPrague {
		h.RequestsHash = new(types.CalcRequestsHash(requests))
	}
	if !r.rules.IsMerge {
		r.x.chain.Engine().Finalize(r.x.chain, h, r.st, body) // pays the rewards
	}
}

// permit returns the guard of a transaction. It spares the judge the transactions that ApplyMessage
// refuses at once; a used nonce is also the better reason, because it is permanent.
func (r *blockRun) permit(msg *core.Message) (*guard, error) {
	nonce := r.st.GetNonce(msg.From)
	if msg.Nonce < nonce {
		return nil, nil
	}
	g, err := r.x.newGuard(r.st, msg, r.limits, false)
	if msg.Nonce > nonce || msg.GasLimit < params.TxGas {
		return nil, err
	}
	return g, err
}

// run applies the message. The guard's refusal is an error.
func (r *blockRun) run(msg *core.Message, g *guard) (result *core.ExecutionResult, err error) {
	if g != nil {
		defer func() {
			if r.wasted += g.judgeGas; err == nil {
				r.wasted -= min(g.judgeGas, freeJudgeGas)
			}
		}()
	}
	if err := g.begin(r.evm); err != nil {
		return nil, err
	}
	result, err = r.x.applyMessage(r.evm, r.header.Number.Uint64(), msg, r.gas)
	if refusal := g.end(); refusal != nil {
		r.wasted += msg.GasLimit
		// A cancelled EVM stays cancelled, so the rest of the block needs a new one.
		r.evm.Release()
		r.newEVM()
		return nil, refusal
	}
	return result, err
}

// setBlockHash fills in the block hash, which is known only after the rest of the receipts.
func setBlockHash(receipts types.Receipts, hash common.Hash) {
	for _, r := range receipts {
		r.BlockHash = hash
		for _, l := range r.Logs {
			l.BlockHash = hash
		}
	}
}
