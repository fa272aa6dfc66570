package ledger

import (
	"errors"
	"fmt"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// firstBlock returns the number of the first block with transactions that the store may have.
func (l *Ledger) firstBlock() uint64 { return l.base() + 1 }

// recover brings the ledger to the newest stored block (invariant 3). setup is nil, except in a
// development chain.
func (l *Ledger) recover(setup *Setup) error {
	if err := l.rollBack(nil); err != nil {
		return err
	}
	head := l.storedHead()
	if head == nil {
		return fmt.Errorf("ledger: %w: the head block is missing from the store", consensus.ErrCorrupt)
	}
	next, epoch := l.parametersOf(head)
	stored := l.firstBlock() // no later block may be missing
	if setup != nil {
		next, stored = setup.Parameters, max(stored, setup.AfterIdle)
	}
	if err := l.store.checkChain(stored, head.Number.Uint64()); err != nil {
		return err
	}
	if err := l.checkPrefix(head); err != nil && !errors.Is(err, errIncomplete) { // an import or a snapshot may follow
		return err
	}
	after, wanted := l.stateAfter(head)
	if number, root := l.store.state.Head(); number != after {
		return fmt.Errorf("ledger: %w: the state is from block %d, the head is block %d", consensus.ErrCorrupt, number, head.Number)
	} else if root != wanted {
		return fmt.Errorf("ledger: %w: block %d has stateRoot %v, its state is %v", apply.ErrDivergence, number, wanted, root)
	}
	l.setNewest(head)
	if err := l.recoverSpan(head); err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	if err := l.openIndexes(head.Number.Uint64()); err != nil {
		return err
	}
	applied := l.store.applied()
	if position, ok := l.positionOf(head); ok && position.LSN > applied {
		return fmt.Errorf("ledger: block %d is from lsn %d, but only lsn %d is noted as applied", head.Number, position.LSN, applied)
	}
	// Data that an earlier process wrote without a sync may still be in the operating system's
	// cache.
	if err := l.store.db.SyncKeyValue(); err != nil {
		return fmt.Errorf("ledger: sync: %w: %w", consensus.ErrFailed, err)
	}
	l.exec.parameters, l.exec.epoch = next, epoch
	l.next.Store(&next)
	l.applied.Store(uint64(applied))
	l.durable.Store(uint64(applied))
	l.head.Store(head)
	return nil
}
