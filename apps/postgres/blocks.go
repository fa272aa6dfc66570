package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/golang/snappy"

	"ledgerd/apps/kit/apply"
	"ledgerd/consensus"
)

// A store has a block for each piece of WAL. The next block may replace the end of a block. Snappy
// begins with the length of its content, so a zero marks the other forms:
//
//	0 | lsn 8 | index 2   a reference to the command in the shared log; the usual form
//	0                     zeros up to the end of the segment
//	a block of Snappy     under the rules of 1.0, from a snapshot, or after Return

// A reference is the place of a command in the log. The zero value is no place.
type reference struct {
	lsn   consensus.LSN
	index uint16
}

const paddingBlock = "\x00"

func referenceIn(block []byte) (r reference) {
	if len(block) == 1+8+2 && block[0] == 0 {
		r = reference{consensus.LSN(binary.BigEndian.Uint64(block[1:])), binary.BigEndian.Uint16(block[1+8:])}
	}
	return r
}

func (c *change) putWAL(p piece, cut bool) {
	at, block := key(prefixWAL, uint64(p.at)), p.block
	if cut {
		c.delete(at, []byte{keyHead})
	}
	if p.padding {
		block = []byte(paddingBlock)
	} else if p.source.lsn != 0 {
		block = binary.BigEndian.AppendUint16(key(0, uint64(p.source.lsn)), p.source.index)
	}
	c.set(at, block)
}

// blockOf returns the key of the block of WAL that has the byte at a position.
func blockOf(db pebble.Reader, at position) (found []byte, err error) {
	pairs, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{prefixWAL}})
	if err != nil {
		return nil, err
	}
	if found = key(prefixWAL, uint64(at)); pairs.SeekLT(key(prefixWAL, uint64(at)+1)) {
		copy(found, pairs.Key())
	}
	return found, pairs.Close()
}

// resolve returns the value of a pair, with the WAL in the place of a reference.
func (s *store) resolve(ctx context.Context, key, value []byte) ([]byte, error) {
	r := referenceIn(value)
	if key[0] != prefixWAL || r.lsn == 0 {
		return value, nil
	} else if s.log == nil {
		return nil, errors.New("the WAL is in the log, which is not open")
	}
	command, err := apply.CommandAt(ctx, s.log, Name, r.lsn, int(r.index))
	if err != nil && !errors.Is(err, consensus.ErrTrimmed) {
		return nil, err
	}
	p, ok := parsePiece(command)
	if at := position(binary.BigEndian.Uint64(key[1:])); !ok || p.at != at {
		return nil, s.fail(fmt.Sprintf("lsn %d no longer has the WAL at %v", r.lsn, at))
	}
	return p.block, nil
}

var errTrimmed = errors.New("this node has trimmed that WAL")

// readWAL returns the WAL in [from, to), or errTrimmed. to must not be above the synced WAL.Whole.
func (s *store) readWAL(ctx context.Context, from, to position) (wal []byte, err error) {
	s.reading.RLock()
	defer s.reading.RUnlock()
	scratch := buffers.Get().(*[maxWALBytes]byte)
	defer buffers.Put(scratch)
	wal, end := make([]byte, to-from), from
	err = s.use(func() error {
		first, err := blockOf(s.db, from)
		if err != nil {
			return err
		}
		return each(s.db, first, key(prefixWAL, uint64(to)), func(key, block []byte) error {
			at := position(binary.BigEndian.Uint64(key[1:]))
			begin := max(at, from)
			if at > end {
				return errTrimmed
			} else if string(block) == paddingBlock {
				end = at.segment() + segmentBytes
				clear(wal[begin-from:])
				return nil
			}
			block, err := s.resolve(ctx, key, block)
			if err != nil {
				return err
			}
			data, err := snappy.Decode(scratch[:], block)
			if end = at + position(len(data)); end > begin {
				copy(wal[begin-from:], data[begin-at:])
			}
			return err
		})
	})
	if err == nil && end < to {
		err = errTrimmed
	}
	return wal, err
}

// Return implements apply.Borrower. It seldom copies much, because the log keeps all payloads after the
// oldest snapshot, and a snapshot begins with a checkpoint.
func (s *store) Return(ctx context.Context, upTo consensus.LSN) error {
	s.returning.Lock()
	defer s.returning.Unlock()
	err := s.update(func(c *change) {
		c.next.Early = slices.Clone(c.next.Early)
		for i := range c.next.Early {
			c.next.Early[i].source = reference{}
		}
	})
	if err == nil {
		err = s.use(func() error {
			return each(s.db, []byte{prefixWAL}, []byte{prefixWAL + 1}, func(key, block []byte) error {
				if r := referenceIn(block); r.lsn == 0 || r.lsn > upTo {
					return nil
				}
				return s.copyBlock(ctx, key, block)
			})
		})
	}
	if err == nil {
		err = until(ctx, takeoverPoll, s.reading.TryLock) // Lock would keep the standby waiting behind a snapshot
	}
	if err != nil {
		return err
	}
	s.reading.Unlock()
	return s.sync()
}

// copyBlock replaces a reference by its WAL, unless a trim or a new timeline has been faster.
func (s *store) copyBlock(ctx context.Context, key, block []byte) error {
	content, err := s.resolve(ctx, key, block)
	if err != nil {
		return err
	}
	s.write.Lock()
	defer s.write.Unlock()
	return each(s.db, key, append(slices.Clip(key), 0), func(_, now []byte) error {
		if !slices.Equal(now, block) {
			return nil
		}
		return s.db.Set(key, content, pebble.NoSync)
	})
}
