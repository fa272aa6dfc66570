package statestore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/ethereum/go-ethereum/ethdb"

	"ledgerd/consensus"
)

// maxUndone bounds the changes that one batch takes back, and so the memory for it.
const maxUndone = 1 << 18

// RollBack returns to the state after an earlier block. Nothing may be executed or written
// meanwhile, and all committed blocks must be written. If it fails, or after a crash, it can be
// repeated. The error is ErrPruned if that state, or what has changed since, is not kept.
func (s *Store) RollBack(to uint64) error {
	if to > s.written.Load() {
		return fmt.Errorf("roll back to block %d: the newest is block %d", to, s.written.Load())
	}
	if err := s.kept(to); err != nil {
		return err
	}
	if to < s.written.Load() {
		if known, err := s.kv.Has(journalKey(to + 1)); err != nil || !known {
			return errors.Join(fmt.Errorf("%w: roll back to block %d: only %d blocks can be taken back", ErrPruned, to, undo), err)
		}
	}
	s.unpinAfter(to)
	for s.written.Load() > to {
		if err := s.rollBackSome(to); err != nil {
			return fmt.Errorf("roll back to block %d: %w", to, err)
		}
	}
	s.live.tries.close()
	return s.catchUp()
}

// undone is a block that is taken back.
type undone struct {
	number uint64
	keys   [][]byte
}

// rollBackSome takes back some of the newest blocks, in one batch.
func (s *Store) rollBackSome(to uint64) error {
	var (
		blocks []undone // the newest first
		target = position{number: s.written.Load()}
	)
	for count := 0; target.number > to && count < maxUndone; target.number-- {
		keys, before, err := s.journal(target.number)
		if err != nil {
			return err
		}
		if keys == nil {
			return fmt.Errorf("%w: the journal of block %d is missing", consensus.ErrCorrupt, target.number)
		}
		target.root, count = before, count+len(keys)
		blocks = append(blocks, undone{target.number, keys})
	}
	batch := s.kv.NewBatch()
	checkpoint := *s.checkpoint.Load()
	withNodes := s.opts.Proofs && target.number >= s.proofs.Load() // the nodes are in the journals
	switch {
	case withNodes:
		checkpoint = target
	case checkpoint.number > target.number:
		nodes, err := s.triesAt(target.number, nil).changes(target.root)
		if err != nil {
			return err
		}
		if err := addNodes(batch, nodes); err != nil {
			return err
		}
		checkpoint = target
	}
	if err := s.restore(batch, blocks, withNodes); err != nil {
		return err
	}
	if s.opts.Proofs && !withNodes {
		s.proofs.Store(target.number)
		if err := batch.Put(keyProofs, binary.BigEndian.AppendUint64(nil, target.number)); err != nil {
			return err
		}
	}
	s.rolledBack.Add(1)
	defer s.rolledBack.Add(1)
	err := errors.Join(
		batch.DeleteRange(journalKey(target.number+1), journalKey(blocks[0].number+1)),
		batch.Put(keyHead, target.encode()),
		batch.Put(keyCheckpoint, checkpoint.encode()),
		batch.Write(),
	)
	if err != nil {
		return err
	}
	s.setHead(target)
	s.setCheckpoint(checkpoint)
	s.accounts.clear()
	s.slots.clear()
	return nil
}

// restore sets each changed key to its value before the oldest of the blocks, and deletes the
// earlier values that the blocks added.
func (s *Store) restore(batch ethdb.Batch, blocks []undone, withNodes bool) error {
	restored := make(map[string]struct{})
	for _, block := range slices.Backward(blocks) {
		for _, key := range block.keys {
			old := earlierKey(key, block.number)
			if err := batch.Delete(old); err != nil {
				return err
			}
			if _, done := restored[string(key)]; done || key[0] == tableNode && !withNodes {
				continue
			}
			restored[string(key)] = struct{}{}
			value, err := s.kv.Get(old)
			if err != nil {
				return fmt.Errorf("%w: the value of %x before block %d: %w", consensus.ErrCorrupt, key, block.number, err)
			}
			if len(value) == 0 {
				err = batch.Delete(key)
			} else {
				err = batch.Put(key, value)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func addNodes(batch ethdb.Batch, nodes []changedNode) error {
	out := writer{w: batch}
	for _, n := range nodes {
		out.set(n.key, n.rlp)
	}
	return out.err
}

// moveCheckpoint writes the nodes of a new checkpoint.
func (s *Store) moveCheckpoint(batch ethdb.Batch, nodes []changedNode, checkpoint position) error {
	if err := errors.Join(addNodes(batch, nodes), batch.Put(keyCheckpoint, checkpoint.encode()), batch.Write()); err != nil {
		return fmt.Errorf("store the tries after block %d: %w", checkpoint.number, err)
	}
	s.setCheckpoint(checkpoint)
	return nil
}
