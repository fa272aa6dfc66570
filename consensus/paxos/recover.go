package paxos

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"ledgerd/consensus"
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

// Export is consensus.EngineKind.Export: it writes the votes for the slots after one.
func Export(area *consensus.EngineArea, seg consensus.Segment, after uint64, to io.Writer) error {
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

// Import is consensus.EngineKind.Import: for each slot, the vote with the highest ballot stays. That
// is safe even if the segment goes on after all, because phase 1 may be told of any proposal.
func Import(store *consensus.Store, seg consensus.Segment, from io.Reader) (err error) {
	s, err := openStorage(store, seg.Epoch, seg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	for page := (exportPage{more: true}); page.more; {
		if page, err = readExportPage(from, seg); err != nil {
			return err
		}
		b := &batch{promised: s.head.promised, dropped: s.head.dropped, sync: !page.more}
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
	return nil
}

// Unapplied is consensus.EngineKind.Unapplied: the values of a stopped member's votes, from the next
// slot up to the first hole. Nothing after a hole was acknowledged, unless all copies of that slot
// are lost.
//
// If the log is ahead of the applied slot, because it came from a snapshot or an observer, the first
// values are in it already. Their records are then void, as duplicates or as expired.
func Unapplied(store *consensus.Store, seg consensus.Segment) (tail consensus.Unapplied, err error) {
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
	next := replica.Position().Applied + 1
	var damaged error
	err = scanVotes(s.EngineArea, next, everything, func(v vote) bool {
		var items []consensus.Item
		if v.slot != next {
			return false
		}
		if items, damaged = itemsOf(slices.Clone(v.value)); damaged != nil {
			damaged = fmt.Errorf("%w: vote for slot %d: %v", consensus.ErrCorrupt, v.slot, damaged)
			return false
		}
		tail.Items, tail.Indexes = append(tail.Items, items...), append(tail.Indexes, slices.Repeat([]uint64{v.slot}, len(items))...)
		tail.Term, tail.Index, next = max(tail.Term, v.ballot.round), v.slot, next+1
		return true
	})
	return tail, errors.Join(err, damaged)
}
