package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
	"ledgerd/ledger/batch"
	"ledgerd/ledger/index"
	"ledgerd/ledger/txpool"
	"ledgerd/vm"
)

// The ledger's part of an atomic commit is one signed transaction. The ledger executes it only after the other
// applications have agreed. It undoes it only if an apps.LastAgent then refuses. So its blocks stay plain Ethereum:
//
//	another part is refused    skipped; the nonce stays free
//	invalid at its turn        skipped, and refuses the commit
//	fails in the EVM           included with status 0, and refuses the commit
//
// The included parts of an entry are in one block. Their outcomes are final even if that block stays open.

// makePart implements apps.PartKind.Make. The request is the transaction in hexadecimal.
func makePart(ctx context.Context, a apps.App, _ apps.Log, request []byte) ([]byte, error) {
	l := Of(a)
	var raw hexutil.Bytes
	if err := cmp.Or(access.ClientOf(ctx).CheckMethod("eth_sendRawTransaction"), apps.DecodeRequest(request, &raw)); err != nil {
		return nil, err
	}
	tx, err := l.executor.DecodeSigned(raw)
	if err == nil {
		err = l.checkPart(tx)
	}
	if err != nil {
		return nil, apps.Classify(consensus.ErrInvalid, err)
	}
	if err := l.checkBudget(tx); err != nil {
		return nil, explainPart(ctx, a, raw, err)
	}
	if l.genesis.Ledger.StrictTimestamps && l.dev == nil { // otherwise timestamps would run ahead of the clock
		err = wait.Sleep(ctx, time.Until(time.Unix(int64(l.CurrentHeader().Time), 0)))
	}
	return raw, err
}

func (l *Ledger) checkPart(tx *types.Transaction) error {
	if !tx.Protected() {
		return errors.New("only replay-protected (EIP-155) transactions take part")
	}
	return l.pool.Check(tx)
}

// checkBudget returns a deferral if a part would have to wait. Under a sender's budget, it also refuses the parts
// whose waste no budget could bound: anybody has old transactions of others, and keys without a permission.
func (l *Ledger) checkBudget(tx *types.Transaction) error {
	budgeted, chain := l.NextParameters().SenderGasPerSecond > 0, poolChain{l}
	if budgeted {
		sender, _ := types.Sender(l.executor.Signer(), tx) // checkPart has checked the signature
		err := chain.ReadState(func(st txpool.StateReader) error {
			if next := st.GetNonce(sender); tx.Nonce() < next {
				return fmt.Errorf("%w: address %v, tx: %d state: %d", core.ErrNonceTooLow, sender, tx.Nonce(), next)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if d := l.mustWait(tx); d != nil {
		return *d
	}
	if err := l.checkRepetition(tx); err != nil || !budgeted {
		return err
	}
	return chain.Screen(tx)
}

// explainPart implements apps.PartKind.Explain. docs/atomic.md has the classes and their facts.
func explainPart(ctx context.Context, a apps.App, raw []byte, refusal error) error {
	l := Of(a)
	tx, err := l.executor.DecodeSigned(raw)
	if err != nil {
		return refusal
	}
	sender, _ := types.Sender(l.executor.Signer(), tx) // checkPart has checked the signature
	r := &apps.Reason{Err: refusal, Facts: map[string]any{"transactionHash": tx.Hash(), "from": sender, "nonce": tx.Nonce()}}
	switch reverted, ran := errors.AsType[revert](refusal); {
	case ran:
		r.Class, r.Hint = classReverted, hintReverted
		if e, ok := errors.AsType[*vm.RevertError](reverted); ok && len(e.Data()) <= maxRevertBytes {
			r.Facts["data"] = hexutil.Bytes(e.Data())
		}
	case errors.Is(refusal, core.ErrNonceTooLow):
		l.explainUsedNonce(ctx, tx, r)
	case errors.Is(refusal, core.ErrNonceTooHigh):
		r.Class, r.Hint = "nonceTooHigh", "An earlier nonce of the account is unused. Do not count nonces yourself; sign with the result of chain.next_nonce."
	case errors.Is(refusal, core.ErrInsufficientFunds), errors.Is(refusal, core.ErrInsufficientFundsForTransfer):
		r.Class = "insufficientFunds"
	case errors.Is(refusal, vm.ErrSendNotPermitted), errors.Is(refusal, vm.ErrDeployNotPermitted), errors.Is(refusal, vm.ErrJudgeRefused):
		r.Err = apps.Classify(access.ErrDenied, refusal)
	default:
		return refusal
	}
	_ = poolChain{l}.ReadState(func(st txpool.StateReader) error { r.Facts["nextNonce"] = st.GetNonce(sender); return nil }) // or the fact is missing
	return r
}

const (
	classReverted  = "reverted"
	hintReverted   = "The transaction has used up its nonce. Nothing else of the commit is applied."
	maxRevertBytes = 16 << 10 // of the fact "data"
)

// explainUsedNonce tells a repetition from a lost race. If it cannot, the refusal gets no class, because a client
// signs again after a lost race, and would pay twice.
func (l *Ledger) explainUsedNonce(ctx context.Context, tx *types.Transaction, r *apps.Reason) {
	var in *index.Included
	var receipt *types.Receipt
	err := cmp.Or(l.AwaitBlockOf(ctx, tx.Hash()), l.Drain(ctx))
	if err == nil {
		in, err = l.Transaction(ctx, tx.Hash())
	}
	if in != nil {
		receipt, err = l.ReceiptAt(ctx, in.BlockHash, in.Index)
	}
	switch {
	case err != nil || in != nil && receipt == nil:
		r.Hint = "This node cannot tell now whether the nonce was used by this very transaction. Repeat the commit with the same transaction."
	case in == nil:
		r.Err, r.Hint = apps.Classify(apps.ErrConflict, r.Err), "Another transaction has used the nonce. Sign again, with the result of chain.next_nonce."
	case receipt.Status == types.ReceiptStatusSuccessful:
		r.Err, r.Class, r.Facts["blockNumber"] = fmt.Errorf("%w (this transaction is in block %d already)", r.Err, in.Header.Number), "repeated", in.Header.Number
	default:
		r.Err, r.Facts["blockNumber"] = fmt.Errorf("%w (this transaction has reverted in block %d)", r.Err, in.Header.Number), in.Header.Number
		r.Class, r.Hint = classReverted, hintReverted
	}
}

func describePart(raw []byte) string { return "transaction " + crypto.Keccak256Hash(raw).Hex() }

// transactionsIn returns the transactions of a batch, or the ledger's parts in an atomic record.
func transactionsIn(r consensus.Record) ([][]byte, error) {
	if !consensus.IsAtomic(r.App) {
		return batch.Decode(r.Payload, batch.Limits{})
	}
	parts, err := apply.PartsOf(r)
	return parts[App], err
}

// applyParts is applyGroup for an atomic entry. The caller holds exec.
func (l *Ledger) applyParts(g Group, execute func(*Draft) error) ([]any, error) {
	b, p := g.Batch, g.prepared[0]
	v := &voter{commands: b.Commands, prepared: p, gas: l.newSpace(l.exec.parameters.GasLimit).limit, refusal: g.Refusal}
	if l.exec.segments != nil {
		v.spec = l.exec.segments()[b.Entries[0].Epoch-1].Spec
	}
	if p.voter = v; len(b.Commands) == 0 || v.refusal != nil {
		p = new(preparation)
	}
	if len(p.txs) == 0 {
		if err := v.refuseUpTo(len(b.Commands)); err != nil {
			return nil, err
		}
	}
	number := hexutil.Uint64(l.exec.head.Number.Uint64() + 1)
	done, err := l.applyBlock(b.Entries, []*preparation{p}, execute)
	if err != nil {
		return nil, err
	}
	made, results := done[0].(*batchResult), make([]any, len(b.Commands))
	v.published = made.Published
	for _, i := range v.succeeded {
		result := partResult{published: &v.published, TransactionHash: p.txs[i].Hash(), BlockNumber: number}
		if _, bound := vm.Binding(p.txs[i]); !bound {
			result.Caution = "the transaction is not bound: after a refused commit, a reader of the log could send it alone (docs/atomic.md)"
		}
		results[p.places[i]] = result
	}
	return results, nil
}

// A voter is the vm.Referee of an atomic entry.
type voter struct {
	commands []apps.Command
	prepared *preparation
	gas      uint64         // of a block
	refusal  error          // of all parts, or nil
	spec     consensus.Spec // of the entry

	next      int   // the first command without a vote
	succeeded []int // the indexes of the transactions with status 1
	published published
}

var errAborted = errors.New("another part of the atomic commit was refused")

// refuseUpTo votes on the commands that are not executed.
func (v *voter) refuseUpTo(end int) error {
	for ; v.next < end; v.next++ {
		if err := v.commands[v.next].Vote.Cast(cmp.Or(v.refusal, errNoTransaction)); err != nil {
			return err
		}
	}
	return nil
}

var errNoTransaction = apps.Classify(consensus.ErrInvalid, errors.New("the part is no transaction"))

// Admit implements vm.Referee.
func (v *voter) Admit(i int, tx *types.Transaction) (skip, err error) {
	if err := v.refuseUpTo(v.prepared.places[i]); err != nil {
		return nil, err
	}
	c := &v.commands[v.next]
	// A log without authors has one node.
	if nodes, _ := vm.Binding(tx); len(nodes) > 0 && c.Author != "" {
		if sender := senderOf(c, v.spec); !slices.Contains(nodes, crypto.Keccak256Hash([]byte(sender))) {
			return apps.Classify(access.ErrDenied, fmt.Errorf("the access list binds the transaction to other nodes than %s", sender)), nil
		}
	}
	if agree, err := c.Vote.AwaitOthers(); !agree {
		return errAborted, err
	}
	return nil, nil
}

// senderOf returns the name that a binding must list for a part. That is the node at which the client is, unless the
// client's organisation does not own it, because a certificate works at every node. The author may invent an origin,
// so it cannot speak for a member of another organisation.
func senderOf(c *apps.Command, spec consensus.Spec) string {
	node, guest := cmp.Or(c.Origin, c.Author), c.ClientOrganisation
	if _, member := spec.MemberByName(c.Origin); c.Origin != "" && member && spec.OrganisationOf(c.Origin) != spec.OrganisationOf(c.Author) {
		node, guest = c.Author, cmp.Or(guest, spec.OrganisationOf(c.Origin))
	}
	if guest != "" {
		return guest + "@" + node
	}
	return node
}

// Confirm implements vm.Referee. Only an apps.LastAgent can still refuse.
func (v *voter) Confirm(int) (skip, err error) {
	if commit, err := v.commands[v.next].Vote.Decide(nil); !commit {
		return errAborted, err
	}
	return nil, nil
}

// Done implements vm.Referee.
func (v *voter) Done(i int, included bool, failure error) error {
	tx := v.prepared.txs[i]
	switch {
	case failure == nil:
		v.succeeded = append(v.succeeded, i)
	case included:
		failure = revert{fmt.Errorf("%w (transaction %v is in a block, with status 0)", failure, tx.Hash()), &v.published}
	case errors.Is(failure, errAborted):
		failure = nil // so the votes name only the cause
	case errors.Is(failure, core.ErrGasLimitReached) && tx.Gas() <= v.gas:
		failure = apps.Classify(apps.ErrPostponed, failure)
	}
	err := v.commands[v.next].Vote.Cast(failure)
	if v.next++; err == nil && i == len(v.prepared.txs)-1 { // all votes precede the block
		err = v.refuseUpTo(len(v.commands))
	}
	return err
}

// published is closed once the effects of an entry can be read.
type published <-chan struct{}

func (p *published) await(ctx context.Context) {
	select {
	case <-*p:
	case <-ctx.Done():
	}
}

// A partResult is the result of a committed part.
type partResult struct {
	published       *published
	TransactionHash common.Hash    `json:"transactionHash"`
	BlockNumber     hexutil.Uint64 `json:"blockNumber"`
	Caution         string         `json:"warning,omitempty"`
}

// Warning is as in apply.Committed.
func (r partResult) Warning() string { return r.Caution }

// AwaitPublished implements apply.Published.
func (r partResult) AwaitPublished(ctx context.Context) { r.published.await(ctx) }

// A revert is the refusal by a transaction that has a receipt.
type revert struct {
	error
	published *published
}

func (r revert) Unwrap() error { return r.error }

// AwaitPublished implements apply.Published.
func (r revert) AwaitPublished(ctx context.Context) { r.published.await(ctx) }

// A bindingGuard is the vm.Referee of batches. It skips bound transactions if it returns true.
type bindingGuard func() bool

// refereeOf returns the referee of a block in an epoch. Bindings count from the first segment with atomic
// commits on, so the blocks of older chains stay as they are. The caller holds exec.
func (l *Ledger) refereeOf(p *preparation, epoch consensus.Epoch) vm.Referee {
	if p.voter != nil {
		return p.voter
	}
	return bindingGuard(sync.OnceValue(func() bool {
		return l.exec.segments != nil && slices.ContainsFunc(l.exec.segments(), func(s consensus.Segment) bool {
			return s.Epoch <= epoch && s.Spec.Runs(consensus.AppAtomic)
		})
	}))
}

// Admit implements vm.Referee.
func (binds bindingGuard) Admit(_ int, tx *types.Transaction) (skip, err error) {
	if _, bound := vm.Binding(tx); bound && binds() {
		return vm.ErrBound, nil
	}
	return nil, nil
}

// Confirm implements vm.Referee.
func (bindingGuard) Confirm(int) (skip, err error) { return nil, nil }

// Done implements vm.Referee.
func (bindingGuard) Done(int, bool, error) error { return nil }
