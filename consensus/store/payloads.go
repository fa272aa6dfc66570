package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/wire"
)

// apartBytes is the length from which a payload is stored under a key of its own. Below, the second
// key costs more than it saves. A tick is shorter, so it always keeps its payload.
const apartBytes = consensus.MaxTickBytes + 1

// flagApart is set among the flags of a stored entry whose payload is under a key of its own.
const flagApart = 4

// decodeStored decodes an entry of the store. apart: Dropped is not nil, but the store has the
// payload.
func decodeStored(v []byte) (e consensus.Entry, apart bool, err error) {
	v = slices.Clone(v) // it is an iterator's
	if len(v) > consensus.EntryFlagsOffset {
		apart = v[consensus.EntryFlagsOffset]&flagApart != 0
		v[consensus.EntryFlagsOffset] &^= flagApart
	}
	if e, err = consensus.DecodeEntry(v); err == nil && apart && e.Record.Dropped == nil {
		err = fmt.Errorf("%w: entry with and without its payload", consensus.ErrInvalid)
	}
	return e, apart, err
}

// payloads reads the payloads that are stored apart from their entries.
type payloads struct {
	store *Store
	of    *pebble.Iterator // over the entries
	// Over keyPayload and keyFile, at the same state of the store; nil at first.
	inline, files *pebble.Iterator
}

// entry decodes the entry at the iterator; errGap if its LSN is not want. It loads a payload that
// is stored apart only for this application, or for all if app is "".
func (p *payloads) entry(want consensus.LSN, app string) (consensus.Entry, error) {
	n, err := keyNumber(p.of.Key())
	if err != nil {
		return consensus.Entry{}, err
	}
	if consensus.LSN(n) != want {
		return consensus.Entry{}, errGap
	}
	v, err := p.of.ValueAndErr()
	if err != nil {
		return consensus.Entry{}, readError(want, err)
	}
	e, apart, err := decodeStored(v)
	if err != nil {
		return consensus.Entry{}, &consensus.CorruptError{LSN: want, Cause: err}
	}
	if e.LSN != want {
		return consensus.Entry{}, consensus.Corrupt(want, "the entry says that it is lsn %d", e.LSN)
	}
	if apart && (app == "" || consensus.Names(e.Record.App, app)) {
		err = p.add(&e)
	}
	return e, err
}

// add completes an entry with its payload. If DropPayloads has just removed the payload's file, the
// entry stays as it is.
func (p *payloads) add(e *consensus.Entry) error {
	payload, err := p.lookup(&p.inline, keyPayload, e.LSN)
	if err == nil && payload == nil {
		payload, err = p.fromFile(e.LSN)
	}
	if err == nil && payload != nil {
		e.Record.Payload, e.Record.Dropped = payload, nil
	}
	return err
}

// fromFile returns the content of an entry's file; nil if the payload was dropped during the read.
func (p *payloads) fromFile(lsn consensus.LSN) ([]byte, error) {
	number, err := p.lookup(&p.files, keyFile, lsn)
	if err != nil || len(number) != 8 {
		return nil, cmp.Or(err, consensus.Corrupt(lsn, "its payload is missing"))
	}
	switch payload, err := p.store.readFile(fileNumber(binary.BigEndian.Uint64(number))); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, p.store.fileGone(lsn, err)
	case err != nil:
		return nil, readError(lsn, err)
	default:
		return payload, nil
	}
}

// lookup returns a copy of the value of a kind for an LSN, or nil. it is the iterator over that kind.
func (p *payloads) lookup(it **pebble.Iterator, kind byte, lsn consensus.LSN) (v []byte, err error) {
	k := key(kind, lsn)
	if *it == nil {
		if *it, err = p.of.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: k, UpperBound: keyEnd(kind)}}); err != nil {
			return nil, readError(lsn, err)
		}
	}
	if (*it).SeekGE(k) && bytes.Equal((*it).Key(), k) {
		v, err = (*it).ValueAndErr()
	}
	if err = cmp.Or(err, (*it).Error()); err != nil {
		return nil, readError(lsn, err)
	}
	return slices.Clone(v), nil
}

func (p *payloads) close() {
	for _, it := range []*pebble.Iterator{p.inline, p.files} {
		if it != nil {
			_ = it.Close() // its errors were returned
		}
	}
}

// fileGone returns the error for an entry whose file was not found: ErrTrimmed if the entry was
// trimmed during the read, nil if its payload was dropped, otherwise ErrCorrupt.
func (s *Store) fileGone(lsn consensus.LSN, cause error) error {
	if t := s.Trimmed(); lsn <= t { // Trim moves the trim point before it removes files
		return trimmedError(lsn, t)
	}
	switch _, err := s.get(key(keyFile, lsn)); {
	case errors.Is(err, pebble.ErrNotFound):
		return nil
	case err != nil:
		return readError(lsn, err)
	}
	return &consensus.CorruptError{LSN: lsn, Cause: cause}
}

// Bounds of what one write of DropPayloads reads.
const (
	dropEntries = 4096
	dropBytes   = 16 << 20
)

// DropPayloads is virtual.Log.DropPayloads.
func (s *Store) DropPayloads(ctx context.Context, app string, upTo consensus.LSN) error {
	if next := s.Next(); upTo >= next {
		return fmt.Errorf("drop payloads of %s up to lsn %d: tail is %d: %w", app, upTo, next, consensus.ErrUnwritten)
	}
	if app == consensus.AppLog || app == consensus.AppClock || app == consensus.AppAtomic {
		return fmt.Errorf("drop payloads of %s: %w: every node needs them", app, consensus.ErrInvalid)
	}
	for done := false; !done; {
		err := ctx.Err()
		if err == nil {
			done, err = s.dropSome(app, upTo)
		}
		if err != nil {
			return fmt.Errorf("drop payloads of %s up to lsn %d: %w", app, upTo, err)
		}
	}
	return nil
}

// dropSome drops the payloads of the next entries, and notes how far it came. It reports whether
// none are left. After a crash that loses the write, the payloads are still there.
func (s *Store) dropSome(app string, upTo consensus.LSN) (done bool, err error) {
	if err := s.enter(); err != nil {
		return false, err
	}
	defer s.leave()
	s.trim.Lock()
	defer s.trim.Unlock()
	at, err := s.dropped(app)
	if err != nil {
		return false, err
	}
	from := max(at, s.Trimmed()) + 1
	if from > upTo {
		return true, nil
	}
	allowed, failed := s.droppable(app, upTo)
	entries, last, err := s.readDropped(from, upTo, allowed)
	if err = cmp.Or(err, *failed); err != nil {
		return false, err
	}
	return last == upTo, s.drop(entries, last, func(b *pebble.Batch) error {
		w := &wire.Writer{}
		w.Uint64(uint64(last))
		return errors.Join(b.Set(dropKey(app), w.Buf, nil), s.weights.remove(b, func(apps string) consensus.LSN { return min(allowed(apps), last) }))
	})
}

// droppable returns the last LSN at which a payload of each Record.App may go, if app lets its own go up to
// upTo. The payload of an atomic entry goes when the last of its applications lets it go. failed has the
// first error of allowed.
func (s *Store) droppable(app string, upTo consensus.LSN) (allowed func(apps string) consensus.LSN, failed *error) {
	positions, failed := make(map[string]consensus.LSN), new(error)
	return func(apps string) consensus.LSN {
		if !consensus.Names(apps, app) {
			return 0
		}
		least, known := positions[apps]
		if !known {
			least = upTo
			for _, other := range consensus.AppsOf(apps) {
				if position, err := s.dropped(other); other != app {
					least, *failed = min(least, position), cmp.Or(*failed, err)
				}
			}
			positions[apps] = least
		}
		return least
	}, failed
}

// drop stores entries from readDropped, up to last, in one batch with what note writes. The caller holds trim.
func (s *Store) drop(entries []consensus.Entry, last consensus.LSN, note func(*pebble.Batch) error) error {
	fileOf := make(map[consensus.LSN]fileNumber)
	if len(entries) > 0 {
		if err := s.ownedFiles(entries[0].LSN, last+1, func(lsn consensus.LSN, n fileNumber) error { fileOf[lsn] = n; return nil }); err != nil {
			return err
		}
	}
	var files []fileNumber
	err := s.write(false, func(b *pebble.Batch) error {
		for _, e := range entries {
			kind := byte(keyPayload)
			if n, ok := fileOf[e.LSN]; ok {
				kind, files = keyFile, append(files, n)
			}
			err := errors.Join(b.Set(key(keyEntry, e.LSN), consensus.AppendEntry(nil, e), nil), b.Delete(key(kind, e.LSN), nil))
			if err != nil {
				return err
			}
		}
		return note(b)
	})
	if err != nil {
		return err
	}
	s.publish(func() {
		s.mu.recent.replace(entries)
		s.mu.shed = max(s.mu.shed, last)
	})
	s.removals.Add(1)
	if len(entries) > 0 {
		first := uint64(entries[0].LSN)
		s.unpurged.Store(min(cmp.Or(s.unpurged.Load(), first), first))
	}
	return s.disown(files)
}

// Dropped returns the LSN up to which DropPayloads has dropped the payloads of an application.
func (s *Store) Dropped(app string) (consensus.LSN, error) {
	if err := s.enter(); err != nil {
		return 0, err
	}
	defer s.leave()
	return s.dropped(app)
}

func dropKey(app string) []byte { return append([]byte{keyDropped}, app...) }

// dropped returns the LSN up to which DropPayloads has come; 0 at first.
func (s *Store) dropped(app string) (consensus.LSN, error) {
	v, err := s.get(dropKey(app))
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, nil
	}
	r := &wire.Reader{Rest: v}
	lsn := consensus.LSN(r.Uint64())
	return lsn, errors.Join(err, r.End())
}

// readDropped returns the next entries whose payloads are allowed to go, without the payloads,
// and the last LSN that it has looked at. It verifies the payloads, because the hash of a wrong one
// must not be stored.
func (s *Store) readDropped(from, upTo consensus.LSN, allowed func(apps string) consensus.LSN) (found []consensus.Entry, last consensus.LSN, err error) {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: key(keyEntry, from), UpperBound: key(keyEntry, upTo+1)})
	if err != nil {
		return nil, 0, err
	}
	defer it.Close()
	size := 0
	for ok := it.First(); ok && last < upTo && last < from+dropEntries && size < dropBytes; ok = it.Next() {
		last = max(last+1, from)
		v, err := it.ValueAndErr()
		if err != nil {
			return nil, last, readError(last, err)
		}
		size += len(v)
		e, apart, err := decodeStored(v)
		if err != nil || e.LSN != last {
			return nil, last, consensus.Corrupt(last, "the stored entry says that it is lsn %d (%v)", e.LSN, err)
		}
		if last > allowed(e.Record.App) || e.Record.Dropped != nil && !apart {
			continue
		}
		past, err := s.get(key(keyRecord, last))
		if err != nil {
			return nil, last, readError(last, err)
		}
		if len(past) != pastBytes || pastEntry(past) != (PastEntry{e.Record.Key(), e.Digest}) {
			return nil, last, consensus.Corrupt(last, "the payload does not match the record's key")
		}
		e.Record = e.Record.Bare()
		found = append(found, e)
	}
	if err := it.Error(); err != nil {
		return nil, last, readError(from, err)
	}
	if last == 0 {
		return nil, last, consensus.Corrupt(from, "the entry is missing")
	}
	return found, last, nil
}
