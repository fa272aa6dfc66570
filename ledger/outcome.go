package ledger

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/crypto"
	"github.com/ethereum/go-ethereum/params"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/usage"
	"ledgerd/ledger/batch"
	"ledgerd/vm"
)

// The reasons why transactions were skipped are not part of the chain. The ledger stores them by
// the LSN of their entry:
//
//	 0    1              9
//	+----+--------------+
//	| f2 | LSN          |  → for each skipped transaction: its hash, one byte for the length of the
//	+----+--------------+    reason, and the reason
//
// Most entries skip nothing and have no such key.
const (
	skippedPrefix = 0xf2
	maxReason     = 255 // bytes
)

func skippedKey(lsn consensus.LSN) []byte {
	return binary.BigEndian.AppendUint64([]byte{skippedPrefix}, uint64(lsn))
}

// refusal has the skipped transactions of one entry, encoded as above.
type refusal struct {
	lsn     consensus.LSN
	reasons []byte
}

func (r *refusal) add(hash common.Hash, reason error) {
	text := reason.Error()
	text = strings.ToValidUTF8(text[:min(len(text), maxReason)], "")
	r.reasons = append(append(append(r.reasons, hash[:]...), byte(len(text))), text...)
}

// refusalsOf returns the skipped transactions of the entries of one block.
func refusalsOf(entries []consensus.Entry, prepared []*preparation, results []*batchResult) (all []refusal) {
	for i, e := range entries {
		r := refusal{lsn: e.LSN}
		for _, s := range prepared[i].skipped {
			r.add(s.Hash, s.Err)
		}
		for _, s := range results[i].Skipped {
			r.add(s.Hash, s.Err)
		}
		if r.reasons != nil {
			all = append(all, r)
		}
	}
	return all
}

// writeRefusals stores why transactions were skipped. It needs no batch with the block: after a
// crash, the entries are applied again.
func (s *store) writeRefusals(refused []refusal) error {
	for _, r := range refused {
		if err := s.db.Put(skippedKey(r.lsn), r.reasons); err != nil {
			return fmt.Errorf("ledger: lsn %d: %w: %w", r.lsn, consensus.ErrFailed, err)
		}
	}
	return nil
}

// readRefusals returns the reasons by transaction. A transaction that an entry has several times
// may have several.
func (s *store) readRefusals(lsn consensus.LSN) map[common.Hash][]string {
	raw, err := s.db.Get(skippedKey(lsn))
	if err != nil {
		return nil
	}
	reasons := make(map[common.Hash][]string)
	for len(raw) > common.HashLength && len(raw) > common.HashLength+int(raw[common.HashLength]) {
		hash, rest := common.Hash(raw[:common.HashLength]), raw[common.HashLength:]
		end := 1 + int(rest[0])
		reasons[hash], raw = append(reasons[hash], string(rest[1:end])), rest[end:]
	}
	return reasons
}

// forgetRefusals removes what is stored about the entries after lsn.
func (s *store) forgetRefusals(lsn consensus.LSN) error {
	return s.db.DeleteRange(skippedKey(lsn+1), []byte{skippedPrefix + 1})
}

// describe returns a line for people about a record of the ledger.
func describe(payload []byte) string {
	raws, err := batch.Decode(payload, batch.Limits{})
	switch {
	case err != nil:
		return err.Error()
	case len(raws) == 0:
		return "heartbeat"
	case len(raws) == 1:
		return "1 transaction"
	}
	return fmt.Sprintf("%d transactions", len(raws))
}

// An Outcome is what an entry of the log did to the ledger.
type Outcome struct {
	Block        *types.Header // with the transactions of the entry; nil: there is none, or it is open
	Transactions int           // of the entry, in Block
	Skipped      []SkippedTransaction
}

// SkippedTransaction is a transaction of an entry that no block holds, or that an earlier entry had
// brought before.
type SkippedTransaction struct {
	Hash   common.Hash
	Reason string // "" if this node did not execute the entry
}

// Outcome returns what an applied entry of the ledger did. An entry that is not a batch did
// nothing.
func (l *Ledger) Outcome(ctx context.Context, e consensus.Entry) (Outcome, error) {
	raws, err := transactionsIn(e.Record)
	if err != nil {
		return Outcome{}, nil //nolint:nilerr // it is no batch
	}
	open := l.openView() // first, because the block may end meanwhile
	h := l.blockOf(e.LSN)
	included := make(map[common.Hash]bool)
	if h != nil {
		b, err := l.BlockByHash(ctx, h.Hash())
		if b == nil {
			return Outcome{}, err
		}
		for _, tx := range b.Transactions() {
			included[tx.Hash()] = true
		}
	}
	var out Outcome
	reasons := l.store.readRefusals(e.LSN)
	for _, raw := range raws {
		hash := crypto.Keccak256Hash(raw)
		switch why := reasons[hash]; {
		case len(why) > 0:
			out.Skipped, reasons[hash] = append(out.Skipped, SkippedTransaction{hash, why[0]}), why[1:]
		case included[hash], h == nil && open.transaction(hash) != nil:
			out.Transactions++
		default:
			out.Skipped = append(out.Skipped, SkippedTransaction{Hash: hash})
		}
	}
	if h != nil && (out.Transactions > 0 || l.lsnOf(h) == e.LSN && (len(included) == 0 || len(raws) == 0)) {
		out.Block = h
	}
	return out, nil
}

// blockOf returns the only published block that can hold transactions of the entry at lsn: the
// first one from that entry or a later one.
func (l *Ledger) blockOf(lsn consensus.LSN) *types.Header {
	head := l.CurrentHeader()
	if _, ok := l.positionOf(head); !ok || l.lsnOf(head) < lsn {
		return nil
	}
	before := l.newestAtOrBelow(lsn-1, head.Number.Uint64())
	if before == nil {
		return nil
	}
	return l.HeaderByNumber(before.Number.Uint64() + 1)
}

// The prices of the ledger's work, which the author of an entry pays. Gas for space is cheap, because its senders
// and the chain have budgets of their own.
const (
	usedGasWork     = time.Nanosecond
	computedGasWork = 25 * time.Nanosecond   // beside the above; about the time of ecrecover. It is part of the rules: see workGuard
	skipWork        = 100 * time.Microsecond // to recover the sender, and to store the reason
)

// maxWork implements apps.Kind.MaxWork, from the gas limits.
func maxWork(r consensus.Record) (work time.Duration) {
	raws, _ := transactionsIn(r) // otherwise nothing runs
	for _, raw := range raws {
		work += skipWork + time.Duration(min(max(batch.GasLimit(raw), params.TxGas)-params.TxGas, math.MaxUint32))*computedGasWork
	}
	return work
}

// A workGuard is a vm.Referee that defers the rest of an entry once the entry has computed for as long as its author
// may in a second. An author pays only afterwards, and one entry could otherwise run a whole block of slow code.
type workGuard struct {
	vm.Referee
	block *openBlock
	limit uint64 // of vm.Spent.Computed

	later    []*preparation // the entries after the present one
	end      int            // the index after the present entry's last transaction
	computed uint64         // by the present entry
}

// guardWork adds a workGuard to a referee, if the draft's segment has budgets for authors.
func (d *Draft) guardWork(b *openBlock, referee vm.Referee) vm.Referee {
	exec := &d.ledger.exec
	if epoch := d.Entry().Epoch; epoch != exec.authorEpoch && exec.segments != nil {
		own, _ := usage.BudgetOf(exec.segments()[epoch-1].Spec) // the engine refuses an invalid spec
		exec.authorWork, exec.authorEpoch = own.Work, epoch
	}
	if exec.authorWork == 0 || exec.parameters.Rules <= oldestRules {
		return referee
	}
	return &workGuard{Referee: referee, block: b, limit: uint64(exec.authorWork / computedGasWork), later: d.prepared}
}

// Admit implements vm.Referee.
func (g *workGuard) Admit(i int, tx *types.Transaction) (skip, err error) {
	if i > 0 {
		g.computed += g.block.Spent()[i-1].Computed
	}
	for i == g.end {
		g.end, g.later, g.computed = i+len(g.later[0].txs), g.later[1:], 0
	}
	if skip, err = g.Referee.Admit(i, tx); skip == nil && g.computed >= g.limit {
		skip = deferral{cause: "earlier transactions have used up the work of their entry (" + usage.WorkParam + ")"}
	}
	return skip, err
}

// divide gives each entry the gas that its transactions have spent.
func (d *Draft) divide(spent []vm.Spent) {
	for _, p := range d.prepared {
		for i, s := range spent[:len(p.txs)] {
			p.work += time.Duration(s.Used)*usedGasWork + time.Duration(s.Computed)*computedGasWork
			if p.awaited && s.Computed > 0 {
				d.ledger.pool.Computed(p.txs[i].Hash(), s.Computed)
			}
			if p.wastedGas += s.Wasted; s.Included {
				p.included++
			}
		}
		spent = spent[len(p.txs):]
	}
}

// setCosts fills in Batch.Costs after the execution. An entry without an included transaction may still
// have had an effect: as a heartbeat, by wasted gas that the entries after it lacked, or by gas limits
// that have divided the group into other drafts.
func (g Group) setCosts() {
	var wasted, divided, changed bool
	for _, p := range g.prepared {
		wasted = wasted || p.wastedGas > 0 && len(g.prepared) > 1
		divided = divided || p.draft != g.prepared[0].draft
		changed = changed || p.draft != nil && (p.draft.done.block != nil || p.draft.done.open != nil)
	}
	for i := range g.Costs {
		p := g.prepared[i]
		skipped := len(p.skipped) + len(p.txs) - p.included
		beat := p.heartbeat && p.draft != nil && p.draft.done.block != nil && p.draft.done.block.GasUsed() == 0
		g.Costs[i] = apps.Cost{
			Work:        p.work + time.Duration(skipped)*skipWork,
			Ineffective: p.included == 0 && !beat && (len(p.txs) == 0 || !wasted && (!divided || !changed)),
		}
	}
}
