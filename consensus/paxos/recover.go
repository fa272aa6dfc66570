package paxos

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/store"
)

// A recovery collects the votes of all surviving acceptors on one stopped member, as phase 1 would.
// An export is a sequence of pages:
//
//	length 4 | CRC-32 of the rest 4 | version = 1 | epoch identity 32 | votes | flag: more pages follow

// An exportPage is the part of a page after the checksum.
type exportPage struct {
	identity consensus.Digest
	votes    []vote
	more     bool
}

func (p *exportPage) code(c *codec) {
	c.kind(storageVersion).digest(&p.identity).votes(&p.votes).flag(&p.more)
}

const (
	exportPageBytes = 1 << 20
	maxExportPage   = exportPageBytes + 2*consensus.MaxRecordBytes
)

// exportVotes is engine.Kind.Export: it writes the votes with a slot above after.
func exportVotes(area *store.EngineArea, seg consensus.Segment, after uint64, to io.Writer) error {
	if _, err := readHead(area, seg); err != nil {
		return err
	}
	for page := (exportPage{identity: seg.Identity, more: true}); page.more; {
		var err error
		if page.votes, page.more, err = pages(area, exportPageBytes)(after + 1); err != nil {
			return err
		}
		b := encode(make([]byte, 8), &page)
		binary.BigEndian.PutUint32(b, uint32(len(b)-8))
		binary.BigEndian.PutUint32(b[4:], crc32.ChecksumIEEE(b[8:]))
		if _, err := to.Write(b); err != nil {
			return err
		}
		if page.more {
			after = page.votes[len(page.votes)-1].slot
		}
	}
	return nil
}

func readExportPage(from io.Reader, seg consensus.Segment) (page exportPage, err error) {
	var header [8]byte
	if _, err := io.ReadFull(from, header[:]); err != nil {
		return page, fmt.Errorf("%w: the votes end too early: %w", consensus.ErrInvalid, err)
	}
	size := binary.BigEndian.Uint32(header[:])
	b, err := io.ReadAll(io.LimitReader(from, int64(min(size, maxExportPage))))
	if err != nil {
		return page, err
	}
	if uint32(len(b)) != size || crc32.ChecksumIEEE(b) != binary.BigEndian.Uint32(header[4:]) {
		return page, fmt.Errorf("%w: the votes are damaged, or end too early", consensus.ErrInvalid)
	}
	if err := decode(b, &page); err != nil {
		return page, err
	}
	if page.identity != seg.Identity {
		return page, fmt.Errorf("%w: the votes are not of epoch %d with identity %v", consensus.ErrInvalid, seg.Epoch, seg.Identity)
	}
	return page, validVotes(page.votes, 1)
}

// importVotes is engine.Kind.Import: for each slot, the vote with the highest ballot stays. That
// is safe even if the segment goes on after all, because phase 1 may be told of any proposal.
func importVotes(store *store.Store, seg consensus.Segment, from io.Reader) (err error) {
	s, err := openStorage(store, seg.Epoch, seg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	// The writes are not counted as synced, because a member that enters the epoch later empties the area.
	for page := (exportPage{more: true}); page.more; {
		if page, err = readExportPage(from, seg); err != nil {
			return err
		}
		b := &batch{promised: s.head.promised, dropped: s.head.dropped}
		for _, v := range page.votes {
			higher := true
			if err := scanVotes(s.EngineArea, v.slot, v.slot+1, func(own vote) bool { higher = own.ballot.below(v.ballot); return false }); err != nil {
				return err
			}
			if higher {
				b.votes = append(b.votes, v)
			}
			if b.promised.below(v.ballot) {
				b.promised = v.ballot
			}
		}
		if err := s.begin(b).Persist(); err != nil {
			return err
		}
		s.written()
	}
	return store.Probe()
}

// unapplied is engine.Kind.Unapplied: the values of a stopped member's votes, from the end of
// its log up to the first hole. Nothing after a hole was acknowledged, unless all copies of that slot
// are lost.
func unapplied(store *store.Store, seg consensus.Segment) (tail engine.Unapplied, err error) {
	replica, err := store.Replica(seg.Epoch)
	if err != nil {
		return tail, err
	}
	defer replica.Close()
	s, err := openStorage(store, seg.Epoch, seg)
	if err != nil {
		return tail, err
	}
	defer s.Close()
	at := replica.Position()
	member, err := s.Entered(seg.Identity, storageVersion)
	if err != nil {
		return tail, err
	}
	switch moved, err := slotUnknown(s.EngineArea, at); {
	case err != nil:
		return tail, err
	case member != 0 && !at.Observed && !moved:
		return unappliedAt(s.EngineArea, seg, at.Applied+1)
	case at.Next == seg.Base:
		return unappliedAt(s.EngineArea, seg, 1)
	}
	slot, item, err := lastEntry(s.EngineArea, replica)
	if err != nil || slot == 0 {
		return engine.Unapplied{Unplaced: s.head.votes > 0}, err
	}
	return unappliedFrom(s.EngineArea, slot, item+1)
}

// unappliedAt returns the items from a slot on. If the members are too few, the log servers have all
// slots that the backup lacks. So a missing slot means that the member's log is too old.
func unappliedAt(area *store.EngineArea, seg consensus.Segment, slot uint64) (engine.Unapplied, error) {
	votes, _, err := pages(area, 1)(slot)
	if err != nil || len(votes) > 0 && votes[0].slot > slot && !seg.Spec.MembersSuffice() {
		return engine.Unapplied{Unplaced: true}, err
	}
	return unappliedFrom(area, slot, 0)
}

// unappliedPageBytes is the size from which a page of unapplied values ends.
const unappliedPageBytes = 4 << 20

// unappliedFrom returns the items from a slot on, without the first skip of them.
func unappliedFrom(area *store.EngineArea, slot uint64, skip int) (tail engine.Unapplied, err error) {
	votes, more, err := pages(area, unappliedPageBytes)(slot)
	if err != nil {
		return tail, err
	}
	for _, v := range votes {
		if v.slot != slot {
			return tail, nil
		}
		items, err := storedItems(v)
		if err != nil {
			return tail, err
		}
		items, skip = items[skip:], 0
		tail.Items, tail.Indexes = append(tail.Items, items...), append(tail.Indexes, slices.Repeat([]uint64{slot}, len(items))...)
		tail.Term, tail.Index, slot = max(tail.Term, v.ballot.round), slot, slot+1
	}
	if more {
		tail.Rest = func() (engine.Unapplied, error) { return unappliedFrom(area, slot, 0) }
	}
	return tail, nil
}

// lastEntry finds the item that became the last entry of a log from a snapshot or an observer, which
// does not know its slot. slot is 0 if no vote has the item. Several slots may have the record, because
// it was proposed again. The entry has the time of its own item, or a later one.
func lastEntry(area *store.EngineArea, replica *store.Replica) (slot uint64, item int, err error) {
	key, err := replica.LastKey()
	if err != nil {
		return 0, 0, err
	}
	at, newest := replica.Position(), uint64(0)
	for from, more := uint64(1), true; more; {
		var votes []vote
		if votes, more, err = pages(area, unappliedPageBytes)(from); err != nil {
			return 0, 0, err
		}
		for _, v := range votes {
			from = v.slot + 1
			items, err := storedItems(v)
			if err != nil {
				return 0, 0, err
			}
			if len(items) == 0 || items[0].UnixMilli > at.UnixMilli || slot != 0 && items[0].UnixMilli <= newest {
				continue
			}
			if i := slices.IndexFunc(items, func(item store.Item) bool { return item.Record.Key() == key }); i >= 0 {
				slot, item, newest = v.slot, i, items[0].UnixMilli
			}
		}
	}
	return slot, item, nil
}

func storedItems(v vote) ([]store.Item, error) {
	items, err := itemsOf(v.value)
	if err != nil {
		return nil, fmt.Errorf("%w: vote for slot %d: %v", consensus.ErrCorrupt, v.slot, err)
	}
	return items, nil
}

// backupWarning says which entries a recovery cannot get from the log servers, if the members are too
// few to keep them safe; otherwise "".
func backupWarning(segments []consensus.Segment) string {
	for i := len(segments) - 1; i > 0 && !segments[i].Spec.MembersSuffice(); i-- {
		if segments[i].Spec.NeedsBackup(segments[i-1].Spec) {
			return fmt.Sprintf("the entries before lsn %d may have fewer than %d copies, because log servers get no earlier entries; keep a backup from after that lsn",
				segments[i].Base, segments[i].Spec.Copies())
		}
	}
	return ""
}
