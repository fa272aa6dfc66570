package comet

import (
	"fmt"

	"ledgerd/consensus"
)

// This file enforces the budgets of authors in blocks (package usage).

// admission begins a proposal. Its result reports whether the proposal may have another transaction.
func (a *app) admission() func(tx []byte) bool {
	admit := a.usage.Proposal(a.seg)
	return func(tx []byte) bool {
		t, err := decodeTransaction(tx)
		return err != nil || t.barrier != nil || admit(t.record)
	}
}

// judgeBudgets returns why this node does not vote for a valid block with a hash, or nil.
//
// Honest members may differ in this verdict, and one of them may be locked on the block. So this node gives in
// once the block was proposed more often than members may lie. An honest member proposes a block again
// only after a quorum has voted for it, and a lying one gets another turn only after all honest ones have failed.
func (a *app) judgeBudgets(hash []byte, b block) error {
	if !a.seg.Spec.Budgeted() {
		return nil
	}
	if most := maxForeignBarriers * len(a.seg.Spec.Members); len(b.nonces) > most {
		return fmt.Errorf("%w: %d barriers, more than %d", consensus.ErrTooLarge, len(b.nonces), most)
	}
	records := make([]consensus.Record, len(b.items))
	for i, item := range b.items {
		records[i] = item.Record
	}
	err := a.usage.Judge(a.seg, records)
	if err == nil || a.overBudget[string(hash)] >= a.seg.Spec.MaxByzantine() {
		return nil
	}
	a.overBudget[string(hash)]++
	return err
}
