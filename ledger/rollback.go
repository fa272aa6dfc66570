package ledger

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/rawdb"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
	"ledgerd/ledger/chaindb"
	"ledgerd/ledger/index"
	"ledgerd/ledger/statestore"
)

// This file removes blocks that are no longer in the log. The ledger can have applied more than its
// node's log holds: a power failure loses the unsynced end of the log, but perhaps not the
// ledger's. Usually the log receives the same entries again. But if the segment was recovered
// meanwhile (consensus.Recovery), the log may continue with other entries.
//
//	Run        compares the ledger with the log, and returns a rollbackTarget if blocks are not from it
//	prepare    takes the affected blocks out of closed files, and stores the block to go back to
//	Open       removes the later blocks and restores the earlier state
//
// Each step can be repeated after a crash. The state must be kept that far back
// (Options.StateHistory).

// A rollbackTarget is the error of Run if the log was recovered and no longer holds the newest blocks.
// The caller passes it to prepareRollback and opens the ledger again.
type rollbackTarget struct {
	Block uint64        // the newest block that stays
	LSN   consensus.LSN // the applied LSN after the roll back
	Head  uint64        // the newest block now
}

// encode returns the stored order: block and LSN, 8 bytes each. The order of a development chain's
// Rewind continues with the state in 8 bytes, and the note.
func (r *rollbackTarget) encode() []byte {
	return binary.BigEndian.AppendUint64(chaindb.Number(r.Block), uint64(r.LSN))
}

func (r *rollbackTarget) Error() string {
	return fmt.Sprintf("ledger: the log was recovered without the entries of blocks %d to %d", r.Block+1, r.Head)
}

// compare checks that the log still holds everything applied. It returns a rollbackTarget if the log was
// recovered and some blocks are not from it. A difference without a recovery is apply.ErrLogBehind
// or apply.ErrDivergence.
func (l *Ledger) compare(ctx context.Context, log apps.LogReader) error {
	head, last, applied := l.CurrentHeader(), *l.last.Load(), l.Applied()
	tail, err := log.Tail(ctx, consensus.Fast)
	if err == nil && tail <= applied && !last.cutOff(log.Segments()) {
		// After a crash, the log first fetches the committed entries from a quorum, or learns that
		// the quorum does not have them.
		tail, err = log.Tail(ctx, consensus.Consistent)
	}
	if err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	if trimmed := log.Trimmed(); trimmed > applied {
		return fmt.Errorf("ledger: %w: applied up to lsn %d, the log begins after lsn %d", consensus.ErrTrimmed, applied, trimmed)
	}
	same, err := last.isIn(ctx, log, tail)
	if err != nil {
		return err
	}
	if same && l.dev != nil && tail <= applied {
		return fmt.Errorf("ledger: %w: applied up to lsn %d, the log ends before lsn %d. Commands cannot be repeated: move %s away, and the node rebuilds the ledger from the log",
			apply.ErrLogBehind, applied, tail, l.dir)
	}
	if same {
		l.repeatFrom(max(last.LSN, log.Trimmed()), tail, log.Segments())
		return nil
	}
	newest, err := l.newestFrom(ctx, log, tail)
	if err != nil {
		return err
	}
	number := head.Number.Uint64()
	if last.LSN > l.lsnOf(head) {
		number++ // the open block
	}
	if !recoveredAfter(log.Segments(), l.lsnOf(newest)) {
		return l.unexplained(ctx, log, tail, number, last)
	}
	var dropped consensus.LSN // like trimmed entries, these cannot be applied again
	if log, drops := log.(interface {
		Dropped(app string) (consensus.LSN, error)
	}); drops {
		if dropped, err = log.Dropped(App); err != nil {
			return fmt.Errorf("ledger: %w", err)
		}
	}
	return &rollbackTarget{Block: newest.Number.Uint64(), LSN: max(l.lsnOf(newest), log.Trimmed(), dropped), Head: number}
}

// unexplained returns the error for a head that is not from the log although the log was never
// recovered.
func (l *Ledger) unexplained(ctx context.Context, log apps.LogReader, tail consensus.LSN, block uint64, last anchor) error {
	if last.LSN >= tail {
		return fmt.Errorf("ledger: %w: block %d is from lsn %d, the log ends before lsn %d. Restore the log. If its end is lost for good, move %s away, "+
			"and the node rebuilds the ledger from the log", apply.ErrLogBehind, block, last.LSN, tail, l.dir)
	}
	digest, err := log.DigestAt(ctx, last.LSN)
	if err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	return fmt.Errorf("ledger: %w: at lsn %d the log has digest %v, block %d was made from %x",
		apply.ErrDivergence, last.LSN, digest, block, last.Digest[:])
}

// recoveredAfter reports whether a recovery may have changed the log's entries after an LSN.
func recoveredAfter(segments []consensus.Segment, lsn consensus.LSN) bool {
	return slices.ContainsFunc(segments, func(s consensus.Segment) bool { return s.Recovery > 0 && s.Base > lsn })
}

// cutOff reports whether the segments alone prove that an entry is no longer in the log: a recovery
// ended its segment before it.
func (a anchor) cutOff(segments []consensus.Segment) bool {
	return slices.ContainsFunc(segments, func(s consensus.Segment) bool {
		return s.Recovery > 0 && s.Epoch > a.Epoch && s.Base <= a.LSN
	})
}

// isIn reports whether an entry is in the log, which ends before tail. A trimmed entry counts as the
// log's, and so does the zero anchor.
func (a anchor) isIn(ctx context.Context, log apps.LogReader, tail consensus.LSN) (bool, error) {
	if a.LSN <= log.Trimmed() {
		return true, nil
	}
	if a.LSN >= tail {
		return false, nil
	}
	digest, err := log.DigestAt(ctx, a.LSN)
	if err != nil {
		return false, fmt.Errorf("ledger: %w", err)
	}
	return digest == a.Digest, nil
}

// newestFrom returns the newest block that was made from the log. All blocks before it are from the
// log too, since a digest covers the past.
func (l *Ledger) newestFrom(ctx context.Context, log apps.LogReader, tail consensus.LSN) (*types.Header, error) {
	var failed error
	imported := l.lastImported()
	other := sort.Search(int(l.CurrentHeader().Number.Uint64()-imported), func(i int) bool {
		h := l.HeaderByNumber(imported + uint64(i) + 1)
		if h == nil {
			failed = fmt.Errorf("ledger: %w: block %d is missing", consensus.ErrCorrupt, imported+uint64(i)+1)
		}
		if failed != nil {
			return true
		}
		end, unreadable := l.endOf(h)
		same, err := end.isIn(ctx, log, tail)
		failed = cmp.Or(unreadable, err)
		return !same
	})
	return l.HeaderByNumber(imported + uint64(other)), failed
}

// repeatFrom makes the ledger apply the entries after lsn again if the log may now hold other
// entries there. These entries changed nothing; if they are the same, they change nothing again.
func (l *Ledger) repeatFrom(lsn, tail consensus.LSN, segments []consensus.Segment) {
	if l.Applied() < tail && !recoveredAfter(segments, lsn) {
		return
	}
	l.exec.Lock()
	defer l.exec.Unlock()
	l.applied.Store(min(l.applied.Load(), uint64(lsn)))
	l.durable.Store(min(l.durable.Load(), uint64(lsn)))
}

// prepareRollback stores the result of Run. The ledger must then be closed; the next Open rolls back.
func (l *Ledger) prepareRollback(r *rollbackTarget) error {
	patience, cancel := context.WithTimeout(context.Background(), 30*time.Second) // the other nodes restart for their own rollback
	defer cancel()
	err := index.Await(patience, func() error { return l.store.closed.Reopen(context.Background(), l.HeaderByNumber(r.Block)) })
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("ledger: roll back: neither the backup nor another node delivers the blocks around %d. If they are gone for good, move %s away, "+
			"and the node continues from a snapshot", r.Block, l.dir)
	} else if err != nil {
		return fmt.Errorf("ledger: roll back: %w", err)
	}
	// The next block may begin with trimmed entries, which cannot be applied again. It is then open again.
	next, err := l.spanUpTo(context.Background(), r.Block+1, r.LSN)
	if err != nil {
		return fmt.Errorf("ledger: roll back: %w", err)
	}
	l.exec.Lock()
	defer l.exec.Unlock()
	l.exec.span = next // Close stores it too
	batch := l.store.db.NewBatch()
	if err := errors.Join(putSpan(batch, keyOpen, l.exec.span), batch.Put(keyRollBack, r.encode()), batch.Write(), l.store.db.SyncKeyValue()); err != nil {
		return fmt.Errorf("ledger: roll back: %w: %w", consensus.ErrFailed, err)
	}
	return nil
}

// rollBack carries out the stored order, if there is one. Without settle, it must be a
// rollbackTarget.
func (l *Ledger) rollBack(settle Settler) error {
	db := l.store.db
	if ordered, err := db.Has(keyRollBack); err != nil || !ordered {
		return err
	}
	order, err := db.Get(keyRollBack)
	if err != nil || len(order) != 16 && (settle == nil || len(order) < 24) {
		return fmt.Errorf("ledger: roll back: %w: %x: %w", consensus.ErrCorrupt, order, err)
	}
	to, lsn := binary.BigEndian.Uint64(order), consensus.LSN(binary.BigEndian.Uint64(order[8:]))
	state, batch := to, db.NewBatch()
	var head common.Hash
	if len(order) == 16 {
		l.opts.Logger.Warn("removing the newest blocks: the log was recovered without their entries", "after", to, "lsn", uint64(lsn))
	} else {
		state = binary.BigEndian.Uint64(order[16:])
		if head, err = settle(batch, to, order[24:]); err != nil {
			return fmt.Errorf("ledger: roll back: %w", err)
		}
	}
	var g errgroup.Group // in any order, since each step can be repeated
	g.Go(func() error {
		if len(order) > 16 {
			return l.dropBlocks(to, head)
		}
		return l.removeBlocks(to)
	})
	g.Go(func() error {
		return errors.Join(index.RollBack(db, to), l.store.forgetRefusals(lsn))
	})
	err = l.store.state.RollBack(state)
	if err := g.Wait(); err != nil {
		return fmt.Errorf("ledger: roll back to block %d: %w", to, err)
	}
	if errors.Is(err, statestore.ErrPruned) {
		return fmt.Errorf("ledger: %w. Move %s away, and the node rebuilds the ledger from the log; if the log was trimmed, restore a snapshot into a new home", err, l.dir)
	} else if err != nil {
		return fmt.Errorf("ledger: %w", err)
	}
	err = errors.Join(putApplied(batch, lsn), batch.Delete(keyRollBack), batch.Write())
	if err == nil && len(order) == 16 { // otherwise the log has the command
		err = db.SyncKeyValue()
	}
	if err != nil {
		return fmt.Errorf("ledger: roll back to block %d: %w: %w", to, consensus.ErrFailed, err)
	}
	return nil
}

// removeBlocks removes the blocks with a number above to, the newest first, with the lookup entries
// of their transactions.
func (l *Ledger) removeBlocks(to uint64) error {
	db := l.store.db
	batch := db.NewBatch()
	for head := l.storedHead(); head != nil && head.Number.Uint64() > to; head = l.readHead(head.ParentHash) {
		number, hash := head.Number.Uint64(), head.Hash()
		// Without the body, lookup entries stay behind, as in dropBlocks.
		if b, err := l.decodeBlock(context.Background(), hash, head); err == nil {
			for _, tx := range b.Transactions() {
				if err := errors.Join(index.ForgetLookup(db, batch, tx.Hash(), to), batch.Delete(revertKey(tx.Hash()))); err != nil {
					return err
				}
			}
		}
		if err := errors.Join(batch.Delete(sendersKey(number, hash)), batch.Delete(spanKey(number))); err != nil {
			return err
		}
		rawdb.DeleteBlock(batch, hash, number)
		rawdb.DeleteCanonicalHash(batch, number)
		rawdb.WriteHeadBlockHash(batch, head.ParentHash)
		if batch.ValueSize() > ethdb.IdealBatchSize {
			if err := batch.Write(); err != nil {
				return err
			}
			batch.Reset()
		}
	}
	if err := batch.Write(); err != nil {
		return err
	}
	l.recent.purge()
	return nil
}

// dropBlocks is removeBlocks for a development chain, which returns often and over many blocks. It keeps
// the lookup entries, which lead nowhere then or to a block without the transaction.
func (l *Ledger) dropBlocks(to uint64, head common.Hash) error {
	batch := l.store.db.NewBatch()
	rawdb.WriteHeadBlockHash(batch, head)
	for _, table := range []byte{chaindb.Headers, chaindb.Bodies, chaindb.Receipts, chaindb.Senders, spanPrefix} {
		if err := batch.DeleteRange(append([]byte{table}, chaindb.Number(to+1)...), []byte{table, 0xff}); err != nil {
			return err
		}
	}
	l.recent.purge()
	return batch.Write()
}
