package store

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/wire"
)

// weightBytes is the precision with which the store counts payloads.
const weightBytes = 1 << 20

// A weight is the size of an application's payloads after the previous weight, up to an LSN.
type weight struct {
	last  consensus.LSN
	bytes int64
}

// weights has the weights of the payloads of each Record.App, oldest first. The newest is stored once it
// has reached weightBytes.
type weights struct {
	sync.Mutex
	of map[string][]weight
}

// loadSpace reads the weights, and how far payloads were dropped.
func (s *Store) loadSpace() error {
	s.weights.of = make(map[string][]weight)
	emptied, err := s.lastEmptied()
	if s.mu.shed = max(s.mu.shed, emptied); err != nil {
		return err
	}
	positions, err := s.pairs([]byte{keyDropped}, keyEnd(keyDropped))
	for _, p := range positions {
		s.mu.shed = max(s.mu.shed, consensus.LSN((&wire.Reader{Rest: p.value}).Uint64()))
	}
	return errors.Join(err, s.scanTo(keyWeight, 0, key(keyWeight, s.mu.next), func(lsn uint64, v []byte) error {
		if len(v) < 8 {
			return consensus.Corrupt(consensus.LSN(lsn), "its weight has %d bytes", len(v))
		}
		app := string(v[8:])
		s.weights.of[app] = append(s.weights.of[app], weight{consensus.LSN(lsn), int64(binary.BigEndian.Uint64(v))})
		return nil
	}))
}

// add counts the payloads of new entries.
func (w *weights) add(b *pebble.Batch, entries []consensus.Entry) (err error) {
	w.Lock()
	defer w.Unlock()
	for i := range entries {
		e := &entries[i]
		all := w.of[e.Record.App]
		if len(all) == 0 || all[len(all)-1].bytes >= weightBytes {
			all = append(all, weight{})
			w.of[e.Record.App] = all
		}
		newest := &all[len(all)-1]
		if *newest = (weight{e.LSN, newest.bytes + int64(len(e.Record.Payload))}); newest.bytes >= weightBytes {
			value := append(binary.BigEndian.AppendUint64(nil, uint64(newest.bytes)), e.Record.App...)
			err = errors.Join(err, b.Set(key(keyWeight, e.LSN), value, nil))
		}
	}
	return err
}

// remove forgets the payloads of each Record.App up to an LSN.
func (w *weights) remove(b *pebble.Batch, upTo func(app string) consensus.LSN) (err error) {
	w.Lock()
	defer w.Unlock()
	for name, all := range w.of {
		for last := upTo(name); len(all) > 0 && all[0].last <= last; all = all[1:] {
			err = errors.Join(err, b.Delete(key(keyWeight, all[0].last), nil))
		}
		w.of[name] = all
	}
	return err
}

// PayloadBytes is virtual.Log.PayloadBytes.
func (s *Store) PayloadBytes(app string, after consensus.LSN) (sum int64) {
	s.weights.Lock()
	defer s.weights.Unlock()
	for apps, all := range s.weights.of {
		for i := len(all) - 1; i >= 0 && all[i].last > after && consensus.Names(apps, app); i-- {
			sum += all[i].bytes
		}
	}
	return sum
}

// Shed returns the highest LSN up to which this node has dropped payloads of any application.
// Engines remove their own copies of the entries up to there.
func (s *Store) Shed() consensus.LSN {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.shed
}

// walFiles is more than the number of write-ahead logs that pebble keeps for reuse, with the current
// one.
const walFiles = 5

// Purge removes dropped payloads from the files of the store. Otherwise pebble would keep them until
// new data push them out. Purge also removes the payload files that the engines have let go. It does
// nothing else unless payloads were dropped since the last call, or pruned says that an engine has
// removed its copies.
func (s *Store) Purge(ctx context.Context, pruned bool) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	if err := s.sweep(); err != nil {
		return fmt.Errorf("remove payload files: %w", err)
	}
	from := consensus.LSN(s.unpurged.Swap(0))
	if from == 0 && !pruned {
		return nil
	}
	ranges := [][2][]byte{{{keyEngine}, keyEnd(keyEngine)}}
	if end := s.Shed() + 1; from != 0 {
		ranges = append(ranges, [2][]byte{key(keyEntry, from), key(keyEntry, end)}, [2][]byte{key(keyPayload, from), key(keyPayload, end)})
	}
	err := s.renewWAL()
	for _, r := range ranges {
		if err == nil {
			err = s.db.Compact(ctx, r[0], r[1], true)
		}
	}
	if err != nil {
		return fmt.Errorf("purge dropped payloads: %w", openError(err))
	}
	return nil
}

// renewWAL replaces all write-ahead logs by empty files.
func (s *Store) renewWAL() error {
	s.fs.SetReuse(false)
	defer s.fs.SetReuse(true)
	for range walFiles {
		if err := s.failure(); err != nil { // Flush would wait for ever
			return err
		}
		if err := s.db.Flush(); err != nil {
			return err
		}
	}
	return nil
}
