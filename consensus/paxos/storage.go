package paxos

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

// Keys in the engine's area; doc.go draws them with their values.
const (
	keyAnchor = 'a'
	keyHead   = 'h'
	keyIndex  = 'i'
	keyVote   = 'v'

	storageVersion = 1 // of all values in the area, and of exports
)

func slotKey(kind byte, slot uint64) []byte { return binary.BigEndian.AppendUint64([]byte{kind}, slot) }

// A head is the stored state of an acceptor, without its votes.
type head struct {
	identity consensus.Digest // of the epoch
	write    uint64           // leader.Write.Number
	promised ballot
	dropped  uint64
	last     uint64 // the highest slot that ever had a vote here
	votes    uint64 // number of stored votes
	bytes    uint64 // of their values, as stored

	swept uint64 // no vote up to this slot is stored any more; not stored itself
}

func (h *head) code(c *codec) {
	c.kind(storageVersion).digest(&h.identity).number(&h.write).ballot(&h.promised).number(&h.dropped, &h.last, &h.votes, &h.bytes)
}

// readHead returns the head in an area. An area without data of the epoch has an empty head.
func readHead(area *store.EngineArea, seg consensus.Segment) (h head, err error) {
	b, err := area.Get([]byte{keyHead})
	if err != nil || len(b) == 0 {
		return head{identity: seg.Identity}, err
	}
	if err := consensus.CheckVersion(fmt.Sprintf("the format of the votes of epoch %d", seg.Epoch), uint32(b[0]), storageVersion); err != nil {
		return h, err
	}
	if err := decode(b, &h); err != nil || h.identity != seg.Identity {
		return h, fmt.Errorf("%w: the stored votes are damaged, or not of epoch %d with identity %v", consensus.ErrCorrupt, seg.Epoch, seg.Identity)
	}
	return h, nil
}

// storedVote is a vote as the value of its key.
type storedVote vote

func (v *storedVote) code(c *codec) { c.ballot(&v.ballot).bytes(&v.value) }

// errEnough ends a scan.
var errEnough = errors.New("enough")

// scanVotes calls take with the stored votes for the slots in [from, end), until take returns false.
// The values are as leader.StoreGroup has returned them, and valid only during the call.
func scanVotes(area *store.EngineArea, from, end uint64, take func(vote) bool) error {
	err := area.Scan(slotKey(keyVote, from), slotKey(keyVote, end), func(k, b []byte) error {
		v := storedVote{slot: binary.BigEndian.Uint64(k[1:])}
		if err := decode(b, &v); err != nil {
			return fmt.Errorf("%w: vote for slot %d: %v", consensus.ErrCorrupt, v.slot, err)
		}
		if !take(vote(v)) {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// voteOverhead is what a vote counts beside its value, in the size of a page or a sweep.
const voteOverhead = 32

// pages returns a pageReader whose pages end with the first vote that reaches maxBytes.
func pages(area *store.EngineArea, maxBytes int) pageReader {
	return func(from uint64) (votes []vote, more bool, err error) {
		size, failed := 0, error(nil)
		err = scanVotes(area, from, everything, func(v vote) bool {
			if more = size >= maxBytes; !more {
				v.value, failed = leader.LoadGroup(area, v.value)
				votes, size = append(votes, v), size+len(v.value)+voteOverhead
			}
			return !more && failed == nil
		})
		return votes, more, errors.Join(err, failed)
	}
}

// storage is an acceptor's disk.
type storage struct {
	*leader.Disk
	head head // as of the last write that has ended
	next head // as of the write in progress, which fills it in
}

func openStorage(store *store.Store, area consensus.Epoch, seg consensus.Segment) (*storage, error) {
	disk, err := leader.OpenDisk(store, Name, area, seg.Identity)
	if err != nil {
		return nil, err
	}
	h, err := readHead(disk.EngineArea, seg)
	if err == nil {
		err = disk.Resume(h.write)
	}
	if err != nil {
		return nil, errors.Join(err, disk.Close())
	}
	return &storage{Disk: disk, head: h}, nil
}

// begin returns the action that stores a batch. Only one write may be in progress.
func (s *storage) begin(b *batch) *leader.Write {
	lazy := b.asked() && s.head.votes < lazyVotes && s.head.bytes < lazyBytes
	w := s.NewWrite(func(to *store.EngineBatch) (err error) {
		if !lazy {
			err = s.sweep(to)
		}
		if b.lifts {
			err = errors.Join(err, to.LiftFence())
		}
		return errors.Join(err, s.store(to, b.votes), to.Set([]byte{keyHead}, encode(nil, &s.next)))
	})
	w.Sync = b.sync
	for _, v := range b.votes {
		w.Groups = append(w.Groups, v.value)
	}
	s.next = s.head
	s.next.write, s.next.promised, s.next.dropped = w.Number, b.promised, b.dropped
	return w
}

// written ends the write in progress.
func (s *storage) written() { s.head = s.next }

// unswept reports whether votes up to a dropped slot may still be stored.
func (s *storage) unswept(dropped uint64) bool { return s.head.votes > 0 && s.head.swept < dropped }

// A sweep reads the store. So a write that requests wait for sweeps only if many votes or bytes have
// piled up.
const (
	lazyVotes     = 64
	lazyBytes     = 4 << 20
	maxSweepBytes = 16 << 20 // of the votes that one write deletes
)

// sweep deletes votes for dropped slots.
func (s *storage) sweep(to *store.EngineBatch) error {
	h, size := &s.next, 0
	from := h.swept + 1
	if h.swept = h.dropped; h.votes == 0 || from > h.dropped {
		return nil
	}
	var failed error
	err := scanVotes(s.EngineArea, from, h.dropped+1, func(v vote) bool {
		if size += len(v.value) + voteOverhead; size > maxSweepBytes {
			h.swept = v.slot - 1
			return false
		}
		h.votes, h.bytes = h.votes-1, h.bytes-uint64(len(v.value))
		failed = to.Delete(slotKey(keyVote, v.slot))
		return failed == nil
	})
	return errors.Join(err, failed)
}

// store stores the last vote for each slot that is not dropped.
func (s *storage) store(to *store.EngineBatch, votes []vote) error {
	h, stored := &s.next, make(map[uint64]bool, len(votes))
	for _, v := range slices.Backward(votes) {
		if v.slot <= h.dropped || stored[v.slot] {
			continue
		}
		if v.slot <= s.head.last { // it may replace a vote
			err := scanVotes(s.EngineArea, v.slot, v.slot+1, func(old vote) bool {
				h.votes, h.bytes = h.votes-1, h.bytes-uint64(len(old.value))
				return true
			})
			if err != nil {
				return err
			}
		}
		key := slotKey(keyVote, v.slot)
		var err error
		if v.value, err = leader.StoreGroup(to, key, v.value); err != nil {
			return err
		}
		stored[v.slot], h.last, h.votes, h.bytes = true, max(h.last, v.slot), h.votes+1, h.bytes+uint64(len(v.value))
		if err := to.Set(key, encode(make([]byte, 0, voteOverhead+len(v.value)), (*storedVote)(&v))); err != nil {
			return err
		}
	}
	return nil
}

// A slotEnd says where the log ends after a slot.
type slotEnd struct {
	slot uint64
	next consensus.LSN
}

func slotEndOf(p store.Position) slotEnd { return slotEnd{p.Applied, p.Next} }

func (m *slotEnd) code(c *codec) { c.number(&m.slot).lsn(&m.next) }

// index stores a slot end, without an fsync.
func (s *storage) index(m slotEnd) error {
	return s.Write(false, func(to *store.EngineBatch) error { return to.Set(slotKey(keyIndex, m.slot), encode(nil, &m)) })
}

// endAfter returns the first indexed slot end that has a later slot than m, and no earlier LSN; false if
// there is none.
func (s *storage) endAfter(m slotEnd) (found slotEnd, ok bool, err error) {
	err = s.Scan(slotKey(keyIndex, m.slot+1), slotKey(keyIndex, everything), func(_, b []byte) error {
		if err := decode(b, &found); err != nil {
			return fmt.Errorf("%w: index of slots: %v", consensus.ErrCorrupt, err)
		}
		if found.next >= m.next {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		return found, true, nil
	}
	return slotEnd{}, false, err
}

// slotUnknown reports whether a snapshot has moved the log ahead of the applied slot (missingBefore).
func slotUnknown(area *store.EngineArea, at store.Position) (bool, error) {
	b, err := area.Get([]byte{keyAnchor})
	if err != nil || b == nil {
		return false, err
	}
	var anchor slotEnd
	if err := decode(b, &anchor); err != nil {
		return false, fmt.Errorf("%w: anchor: %v", consensus.ErrCorrupt, err)
	}
	return anchor.slot == at.Applied && anchor.next != at.Next, nil
}
