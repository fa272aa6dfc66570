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
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// A Source is another copy of the log: a node, or the backup. It returns some entries from an LSN on,
// and need not go beyond end, exclusive. It may lie.
type Source func(ctx context.Context, from, end consensus.LSN) ([]consensus.Entry, error)

// Repair replaces the damaged entries in Options.Damage by those of the sources, while the store is in
// use. It accepts only entries that lead to a digest which this store still has. The error says why
// some damage remains. Calls must not overlap.
func (s *Store) Repair(ctx context.Context, sources []Source) (failed error) {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	for _, p := range slices.Backward(s.opts.Damage.list()) { // a table may be the cause of an entry's damage
		var err error
		switch {
		case p.table != "":
			err = s.repairTable(ctx, p.table, sources)
		case p.lsn != 0:
			err = s.repairEntry(ctx, p.lsn, sources)
		default:
			err = s.opts.Damage.at(p)
		}
		if err == nil {
			s.opts.Damage.set(p, nil)
		}
		failed = cmp.Or(failed, err)
	}
	return failed
}

// repairEntry writes one entry again, with its payload.
func (s *Store) repairEntry(ctx context.Context, lsn consensus.LSN, sources []Source) error {
	_, err := s.readStored(ctx, lsn, lsn+1, 1, 0, "")
	if err == nil || errors.Is(err, consensus.ErrTrimmed) {
		return nil
	} else if pebble.IsCorruptionError(err) {
		return err // left to repairTable
	}
	return s.fromSources(sources, fmt.Sprint("lsn ", lsn), func(sources []Source) (func() error, error) {
		var values map[byte][]byte
		err := s.fetch(ctx, lsn, lsn, sources, func(e consensus.Entry) (err error) {
			values, err = s.storedValues(e, true)
			return err
		})
		return func() error {
			return s.write(true, func(b *pebble.Batch) (err error) {
				for kind, v := range values {
					if kind != keyFile {
						err = errors.Join(err, b.Set(key(kind, lsn), v, nil))
					} else {
						err = errors.Join(err, s.rewriteFile(fileNumber(binary.BigEndian.Uint64(v)), v[8:]))
					}
				}
				return err
			})
		}, err
	})
}

// fromSources calls prepare with each source in the first place, until one call succeeds, because a lie
// shows only at the end. It then calls the returned function, unless entries or payloads were removed
// meanwhile.
func (s *Store) fromSources(sources []Source, what string, prepare func([]Source) (commit func() error, err error)) error {
	removals := s.removals.Load()
	commit, err := prepare(sources)
	for i := 1; i < len(sources) && errors.Is(err, consensus.ErrDiverged); i++ {
		commit, err = prepare(slices.Concat(sources[i:], sources[:i]))
	}
	s.trim.Lock()
	defer s.trim.Unlock()
	if err == nil && s.removals.Load() != removals {
		err = errors.New("the log was trimmed meanwhile")
	} else if err == nil {
		err = commit()
	}
	if err != nil {
		return fmt.Errorf("repair %s: %w", what, err)
	}
	s.repaired(what)
	return nil
}

// fetch calls take with the entries from lo to hi, inclusive. If take refuses an entry, the next source is
// asked for it. The entries are proven only when fetch returns nil; ErrDiverged if they are not this log's.
func (s *Store) fetch(ctx context.Context, lo, hi consensus.LSN, sources []Source, take func(consensus.Entry) error) error {
	if lo > hi {
		return nil
	}
	digest, err1 := s.ownDigest(lo - 1)
	want, err2 := s.ownDigest(hi)
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}
	var refusals []error
	for next, turn := lo, 0; next <= hi; {
		if len(refusals) == len(sources) {
			if next > lo { // the entries so far may be the lie
				refusals = append(refusals, consensus.ErrDiverged)
			}
			return errors.Join(fmt.Errorf("no other node and no backup has sent a sound copy of lsn %d so far", next), errors.Join(refusals...))
		}
		entries, err := sources[turn%len(sources)](ctx, next, hi+1)
		for i := 0; err == nil && next <= hi && i < max(1, len(entries)); i++ {
			if len(entries) == 0 || entries[i].LSN != next {
				err = fmt.Errorf("%w: the answer lacks lsn %d", consensus.ErrInvalid, next)
			} else if err = entries[i].Verify(digest); err == nil {
				err = take(entries[i])
			}
			if err == nil {
				next, digest, refusals = next+1, entries[i].Digest, nil
			}
		}
		if err != nil {
			refusals, turn = append(refusals, err), turn+1
		}
	}
	if digest != want {
		return fmt.Errorf("%w: the other copy has digest %v at lsn %d, this node %v", consensus.ErrDiverged, digest, hi, want)
	}
	return nil
}

// ownDigest returns the digest at an LSN from either of its two places: the record key, or the entry.
func (s *Store) ownDigest(lsn consensus.LSN) (consensus.Digest, error) {
	digest, err := s.digestAt(lsn)
	if err == nil {
		return digest, nil
	}
	v, err := s.get(key(keyEntry, lsn))
	if err != nil {
		return digest, readError(lsn, err)
	}
	e, _, err := decodeStored(v)
	return e.Digest, err
}

// storedValues returns what this store has had for an entry, by the kind of key. The value of keyFile is
// followed by the file's content. A payload that is stored apart is left out, unless withApart is set.
// ErrTrimmed if e lacks a payload that is needed.
func (s *Store) storedValues(e consensus.Entry, withApart bool) (map[byte][]byte, error) {
	values, bare := map[byte][]byte{keyRecord: make([]byte, pastBytes)}, e
	bare.Record = e.Record.Bare()
	PastEntry{bare.Record.Key(), e.Digest}.put(values[keyRecord])
	dropped := true
	for _, app := range consensus.AppsOf(e.Record.App) {
		upTo, err := s.dropped(app)
		if dropped = dropped && e.LSN <= upTo; err != nil {
			return nil, err
		}
	}
	if _, err := s.get(key(keyEmptied, e.LSN)); err == nil {
		dropped = true
	}
	number, err := s.get(key(keyFile, e.LSN))
	if err != nil && !errors.Is(err, pebble.ErrNotFound) {
		return nil, err
	}
	apart := len(number) == 8 || s.hasPayloadKey(e.LSN, withApart)
	if e.Record.Dropped != nil && (apart && withApart || !apart && !dropped) {
		return nil, fmt.Errorf("the payload of lsn %d is %w", e.LSN, consensus.ErrTrimmed)
	}
	if !apart && !dropped {
		bare = e
	}
	if values[keyEntry] = consensus.AppendEntry(nil, bare); apart {
		values[keyEntry][consensus.EntryFlagsOffset] |= flagApart
	}
	if withApart && len(number) == 8 {
		values[keyFile] = append(number, e.Record.Payload...)
	} else if withApart && apart {
		values[keyPayload] = e.Record.Payload
	}
	return values, nil
}

// hasPayloadKey reports whether an entry's payload is under a key of its own. Both the entry and that key
// can tell, so it leaves the one alone that is being replaced.
func (s *Store) hasPayloadKey(lsn consensus.LSN, askEntry bool) bool {
	if askEntry {
		v, _ := s.get(key(keyEntry, lsn))
		if _, apart, err := decodeStored(v); err == nil {
			return apart
		}
	}
	_, err := s.get(key(keyPayload, lsn))
	return !errors.Is(err, pebble.ErrNotFound) // the repair of an unreadable key writes the payload
}

// repairTable cuts the unreadable keys out of a table, and puts the right ones in their place.
func (s *Store) repairTable(ctx context.Context, name string, sources []Source) error {
	levels, err := s.db.SSTables()
	if err != nil {
		return err
	}
	first, last := s.unreadable(name)
	for _, t := range slices.Concat(levels...) { // after a cut, several tables share one file
		lo := slices.MaxFunc([][]byte{first, t.Smallest.UserKey}, bytes.Compare)
		hi := slices.MinFunc([][]byte{last, t.Largest.UserKey}, bytes.Compare)
		if t.BackingSSTNum.String()+".sst" != name || bytes.Compare(lo, hi) > 0 {
			continue
		}
		from, err1 := keyNumber(lo)
		to, err2 := keyNumber(hi)
		ofEntries := lo[0] == keyEntry || lo[0] == keyPayload || lo[0] == keyRecord && from > uint64(s.Trimmed())
		if err1 != nil || err2 != nil || lo[0] != hi[0] || !ofEntries || to >= uint64(s.Next()) {
			return s.damaged(place{}, fmt.Errorf("%w: %s has lost keys from %q to %q, which no other node has", consensus.ErrCorrupt, name, lo[0], hi[0]))
		}
		if err := s.replace(ctx, lo[0], consensus.LSN(from), consensus.LSN(to), sources); err != nil {
			s.opts.Damage.set(place{table: name}, consensus.Corrupt(consensus.LSN(from), "%s has lost entries between here and lsn %d", name, to))
			return err
		}
	}
	// The damaged blocks stay in the file until a compaction, but nothing reads them.
	if err := s.fs.Protect(name, disk.Unpaced); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// unreadable returns the keys on both sides of the damage in a table, or the bounds of all keys. It reads
// the file itself, because pebble's cache may still have the damaged blocks.
func (s *Store) unreadable(name string) (first, last []byte) {
	last = []byte{0xff}
	_ = disk.ReadTable(s.fs, s.opts.FS.PathJoin(s.opts.Dir, name), disk.Unpaced, func(table *sstable.Reader) error {
		it, err := table.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
		if err != nil {
			return err
		}
		defer it.Close()
		for kv := it.First(); kv != nil; kv = it.Next() {
			first = append(first[:0], kv.K.UserKey...)
		}
		if it.Error() == nil { // the damage is in a block that serves all keys
			first = nil
			return nil
		}
		for kv := it.Last(); kv != nil; kv = it.Prev() {
			last = append(last[:0], kv.K.UserKey...)
		}
		return nil
	})
	return first, last
}

// replace replaces the keys of a kind from lo to hi, inclusive, in one step.
func (s *Store) replace(ctx context.Context, kind byte, lo, hi consensus.LSN, sources []Source) error {
	path, span := s.opts.FS.PathJoin(s.opts.Dir, "repair"), pebble.KeyRange{Start: key(kind, lo), End: key(kind, hi+1)}
	defer s.opts.FS.Remove(path) //nolint:errcheck // pebble has taken the file, or the next repair overwrites it
	return s.fromSources(sources, fmt.Sprintf("lsn %d to %d", lo, hi), func(sources []Source) (func() error, error) {
		file, err := s.opts.FS.Create(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return nil, err
		}
		opts := s.pebbleOptions()
		opts.EnsureDefaults()
		table := sstable.NewWriter(objstorageprovider.NewFileWritable(file), opts.MakeWriterOptions(0, s.db.TableFormat()))
		err = s.fetch(ctx, max(lo, s.Trimmed()+1), hi, sources, func(e consensus.Entry) error {
			values, err := s.storedValues(e, kind == keyPayload)
			if v, ok := values[kind]; ok {
				return table.Set(key(kind, e.LSN), v)
			}
			return err
		})
		return func() error {
			_, err := s.db.IngestAndExcise(ctx, []string{path}, nil, nil, span)
			return err
		}, errors.Join(err, table.Close())
	})
}
