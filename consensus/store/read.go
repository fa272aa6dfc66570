package store

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/internal/wire"
)

// recent caches the newest entries, without gaps up to the tail.
type recent struct {
	first   consensus.LSN
	entries []consensus.Entry // entries[i] is lsn first+i
	bytes   int64             // of their payloads
}

func (c *recent) add(entries []consensus.Entry, maxBytes int64) {
	for _, e := range entries {
		c.entries = append(c.entries, e)
		c.bytes += int64(len(e.Record.Payload))
	}
	n := 0
	for n < len(c.entries) && c.bytes > maxBytes {
		c.bytes -= int64(len(c.entries[n].Record.Payload))
		n++
	}
	c.drop(n)
	// Entries with small payloads need a bound of their own.
	const maxEntries = 16384
	if n := len(c.entries) - maxEntries; n > 0 {
		for _, e := range c.entries[:n] {
			c.bytes -= int64(len(e.Record.Payload))
		}
		c.drop(n)
	}
}

// drop removes the n oldest entries. The caller has subtracted their bytes.
func (c *recent) drop(n int) {
	clear(c.entries[:n]) // release the payloads now: the array stays until append moves it
	c.entries = c.entries[n:]
	c.first += consensus.LSN(n)
}

func (c *recent) trim(upTo consensus.LSN) {
	n := 0
	for n < len(c.entries) && c.first+consensus.LSN(n) <= upTo {
		c.bytes -= int64(len(c.entries[n].Record.Payload))
		n++
	}
	c.drop(n)
}

// replace replaces entries by the same ones without their payloads.
func (c *recent) replace(dropped []consensus.Entry) {
	for _, e := range dropped {
		if e.LSN >= c.first {
			old := &c.entries[e.LSN-c.first]
			c.bytes -= int64(len(old.Record.Payload))
			*old = e
		}
	}
}

// bounded returns how many of the entries fit a read of at most limit entries, and of at most
// maxBytes (0: any) after the first entry.
func bounded(entries []consensus.Entry, limit, maxBytes int) int {
	if len(entries) > limit {
		entries = entries[:limit]
	}
	if maxBytes > 0 {
		sum := 0
		for i, e := range entries {
			if sum += len(e.Record.Payload); i > 0 && sum > maxBytes {
				return i
			}
		}
	}
	return len(entries)
}

// Followed returns the first of consecutive entries that Follow may return at a time.
func Followed(entries []consensus.Entry, limit int) []consensus.Entry {
	entries = entries[:bounded(entries, cmp.Or(max(limit, 0), consensus.DefaultFollowLimit), consensus.MaxFollowBytes)]
	if whole := consensus.WholeGroups(entries); len(whole) > 0 {
		entries = whole
	}
	return slices.Clone(entries)
}

// Read is virtual.Log.Read.
func (s *Store) Read(ctx context.Context, lo, hi consensus.LSN) ([]consensus.Entry, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	return s.read(ctx, lo, hi, int(hi-lo), 0, "")
}

// Follow is virtual.Log.Follow.
func (s *Store) Follow(ctx context.Context, from consensus.LSN, limit int) ([]consensus.Entry, error) {
	return s.FollowApp(ctx, "", from, limit, func(ctx context.Context, changed <-chan struct{}) error {
		select {
		case <-changed:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}

// FollowApp is virtual.Log.FollowApp. While there is no entry, it calls wait, which returns nil
// when changed is closed, or an error that ends the call.
func (s *Store) FollowApp(ctx context.Context, app string, from consensus.LSN, limit int, wait func(ctx context.Context, changed <-chan struct{}) error) ([]consensus.Entry, error) {
	for {
		entries, changed, err := s.followed(ctx, app, from, limit)
		if err == nil && entries == nil {
			err = wait(ctx, changed)
		}
		if err != nil {
			return nil, fmt.Errorf("follow from lsn %d: %w", from, err)
		}
		if entries != nil {
			return entries, nil
		}
	}
}

// followed returns the entries for Follow, or a channel that is closed when the caller should try
// again.
func (s *Store) followed(ctx context.Context, app string, from consensus.LSN, limit int) ([]consensus.Entry, <-chan struct{}, error) {
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	if err := s.enter(); err != nil {
		return nil, nil, err
	}
	defer s.leave()
	next, changed := s.awaited(from)
	if changed != nil {
		return nil, changed, nil
	}
	entries, err := s.read(ctx, from, next, cmp.Or(max(limit, 0), consensus.DefaultFollowLimit), consensus.MaxFollowBytes, app)
	if whole := consensus.WholeGroups(entries); len(whole) > 0 {
		entries = whole
	}
	return entries, nil, err
}

// awaited returns the tail, and, if there is no entry at lsn yet, a channel that is closed at the
// next change of the tail.
func (s *Store) awaited(lsn consensus.LSN) (next consensus.LSN, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if lsn >= s.mu.next {
		changed = waitOn(&s.mu.wake)
	}
	return s.mu.next, changed
}

// read returns the entries of [lo, hi), or the prefix that fits limit and maxBytes (see bounded).
// Unless app is "", it may leave out the payloads of other applications. The caller has called
// enter, or is alone.
func (s *Store) read(ctx context.Context, lo, hi consensus.LSN, limit, maxBytes int, app string) ([]consensus.Entry, error) {
	s.mu.RLock()
	next, trimmed := s.mu.next, s.mu.trimmed
	var cached []consensus.Entry
	if c := &s.mu.recent; lo >= c.first && lo < hi && hi <= next {
		cached = c.entries[lo-c.first : hi-c.first]
		cached = slices.Clone(cached[:bounded(cached, limit, maxBytes)])
	}
	s.mu.RUnlock()
	switch {
	case lo == 0 || lo > hi:
		return nil, fmt.Errorf("read lsn %d to %d: %w", lo, hi, consensus.ErrInvalid)
	case lo == hi:
		return nil, nil
	case hi > next:
		return nil, fmt.Errorf("read lsn %d to %d: tail is %d: %w", lo, hi, next, consensus.ErrUnwritten)
	case lo <= trimmed:
		return nil, trimmedError(lo, trimmed)
	case cached != nil:
		return cached, nil
	}
	return s.readDisk(ctx, lo, hi, limit, maxBytes, app)
}

// readDisk is readStored, and notes the damage that remains.
func (s *Store) readDisk(ctx context.Context, lo, hi consensus.LSN, limit, maxBytes int, app string) (entries []consensus.Entry, err error) {
	err = s.again(func() (err error) {
		entries, err = s.readStored(ctx, lo, hi, limit, maxBytes, app)
		return err
	})
	if damage, ok := errors.AsType[*consensus.CorruptError](err); ok {
		err = s.damaged(place{lsn: damage.LSN}, err)
	}
	return entries, err
}

func trimmedError(lsn, trimmed consensus.LSN) error {
	return fmt.Errorf("read lsn %d: trimmed up to %d: %w", lsn, trimmed, consensus.ErrTrimmed)
}

// readStored is read from the disk. It verifies every entry.
func (s *Store) readStored(ctx context.Context, lo, hi consensus.LSN, limit, maxBytes int, app string) ([]consensus.Entry, error) {
	prev, err := s.digestAt(lo - 1)
	if errors.Is(err, consensus.ErrTrimmed) {
		return nil, s.missing(lo)
	} else if err != nil {
		return nil, err
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: key(keyEntry, lo), UpperBound: key(keyEntry, hi)})
	if err != nil {
		return nil, readError(lo, err)
	}
	defer it.Close()
	apart := payloads{store: s, of: it}
	defer apart.close()
	entries := make([]consensus.Entry, 0, min(hi-lo, consensus.LSN(limit), 4096))
	want, sum := lo, 0
	for ok := it.First(); ok && want < hi && len(entries) < limit; ok = it.Next() {
		if want%64 == 0 && ctx.Err() != nil {
			return nil, ctx.Err()
		}
		e, err := apart.entry(want, app)
		if errors.Is(err, errGap) {
			break
		} else if err != nil {
			return nil, err
		}
		if err := e.Verify(prev); err != nil {
			return nil, err
		}
		if sum += len(e.Record.Payload); maxBytes > 0 && len(entries) > 0 && sum > maxBytes {
			return entries, nil
		}
		entries = append(entries, e)
		prev = e.Digest
		want++
	}
	if err := it.Error(); err != nil {
		return nil, readError(want, err)
	}
	if want < hi && len(entries) < limit {
		return nil, s.missing(want)
	}
	return entries, nil
}

var errGap = errors.New("gap")

// readError adds the LSN at which a read failed.
func readError(lsn consensus.LSN, err error) error {
	if pebble.IsCorruptionError(err) || errors.Is(err, syscall.EIO) {
		return &consensus.CorruptError{LSN: lsn, Cause: err}
	}
	return fmt.Errorf("read lsn %d: %w", lsn, err)
}

// missing returns the error for a missing entry below the tail: ErrTrimmed if it was trimmed since
// the caller read the trim point, otherwise ErrCorrupt. It waits for a running trim, which may have
// dropped the entry before moving the trim point.
func (s *Store) missing(lsn consensus.LSN) error {
	s.trim.Lock()
	defer s.trim.Unlock()
	if t := s.Trimmed(); lsn <= t {
		return trimmedError(lsn, t)
	}
	return consensus.Corrupt(lsn, "the entry is missing")
}

// DigestAt returns the digest of the log up to and including an LSN; for 0, the network id.
// ErrUnwritten at or past the tail; ErrTrimmed if the LSN lies below both the trim point and the
// dedup window.
func (s *Store) DigestAt(lsn consensus.LSN) (consensus.Digest, error) {
	if err := s.enter(); err != nil {
		return consensus.Digest{}, err
	}
	defer s.leave()
	if next := s.Next(); lsn >= next {
		return consensus.Digest{}, fmt.Errorf("digest at lsn %d: tail is %d: %w", lsn, next, consensus.ErrUnwritten)
	}
	return s.digestAt(lsn)
}

func (s *Store) digestAt(lsn consensus.LSN) (consensus.Digest, error) {
	s.mu.RLock()
	for _, seg := range slices.Backward(s.mu.segments) {
		if seg.Base == lsn+1 {
			s.mu.RUnlock()
			return seg.BaseDigest, nil
		}
	}
	s.mu.RUnlock()
	v, err := s.get(key(keyRecord, lsn))
	if err == nil {
		if len(v) != pastBytes {
			return consensus.Digest{}, consensus.Corrupt(lsn, "its record key has %d bytes", len(v))
		}
		return consensus.Digest(v[recordKeyBytes:]), nil
	}
	if !errors.Is(err, pebble.ErrNotFound) {
		return consensus.Digest{}, readError(lsn, err)
	}
	s.trim.Lock() // a running trim may have dropped the key
	defer s.trim.Unlock()
	trimmed, digest, err := s.loadTrim()
	switch {
	case err != nil:
		return consensus.Digest{}, err
	case lsn == trimmed:
		return digest, nil
	case lsn < trimmed:
		return consensus.Digest{}, fmt.Errorf("digest at lsn %d: trimmed up to %d: %w", lsn, trimmed, consensus.ErrTrimmed)
	}
	return consensus.Digest{}, consensus.Corrupt(lsn, "its record key is missing")
}

// Sync is virtual.Log.Sync.
func (s *Store) Sync() error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	return s.write(true, func(b *pebble.Batch) error { return b.LogData(nil, nil) })
}

// Trim is virtual.Log.Trim. It syncs the trim point, so that a crash does not move it back.
func (s *Store) Trim(upTo consensus.LSN) error {
	if err := s.enter(); err != nil {
		return err
	}
	defer s.leave()
	s.trim.Lock()
	defer s.trim.Unlock()
	next, trimmed := s.Next(), s.Trimmed()
	if upTo >= next {
		return fmt.Errorf("trim up to lsn %d: tail is %d: %w", upTo, next, consensus.ErrUnwritten)
	}
	if upTo <= trimmed {
		return nil
	}
	v, err := s.get(key(keyRecord, upTo))
	if err != nil {
		return readError(upTo, err)
	}
	if len(v) != pastBytes {
		return consensus.Corrupt(upTo, "its record key has %d bytes", len(v))
	}
	files, err := s.filesOf(trimmed+1, upTo+1)
	if err != nil {
		return fmt.Errorf("trim up to lsn %d: %w", upTo, err)
	}
	point := &wire.Writer{}
	point.Uint64(uint64(upTo))
	point.Fixed(v[recordKeyBytes:])
	err = s.write(true, func(b *pebble.Batch) error {
		keys := error(nil)
		if w := consensus.LSN(s.opts.Window); next-1 > w {
			keys = b.DeleteRange(key(keyRecord, consensus.LSN(0)), key(keyRecord, min(upTo, next-1-w)+1), nil)
		}
		return errors.Join(keys, s.dropAreas(b, upTo), deleteMarks(b, 0, upTo+1), s.weights.remove(b, func(string) consensus.LSN { return upTo }),
			b.DeleteRange(key(keyEntry, consensus.LSN(0)), key(keyEntry, upTo+1), nil),
			b.DeleteRange(key(keyPayload, consensus.LSN(0)), key(keyPayload, upTo+1), nil),
			b.DeleteRange(key(keyFile, consensus.LSN(0)), key(keyFile, upTo+1), nil),
			b.Set([]byte{keyTrim}, point.Buf, nil))
	})
	if err != nil {
		return fmt.Errorf("trim up to lsn %d: %w", upTo, err)
	}
	s.publish(func() {
		s.mu.trimmed = upTo
		s.mu.recent.trim(upTo)
	})
	s.removals.Add(1)
	if err := s.disown(files); err != nil {
		return fmt.Errorf("remove the payloads up to lsn %d: %w", upTo, err)
	}
	return nil
}

// dropAreas deletes the EngineAreas of segments that a trim drops entirely. It keeps the areas of the
// last two segments, because a sealed engine runs until all its members know the Seal.
func (s *Store) dropAreas(b *pebble.Batch, upTo consensus.LSN) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	end := consensus.Epoch(0)
	for i := 0; i+2 < len(s.mu.segments) && s.mu.segments[i+1].Base <= upTo+1; i++ {
		end = s.mu.segments[i].Epoch
	}
	if end == 0 {
		return nil
	}
	return b.DeleteRange(key(keyEngine, consensus.Epoch(0)), key(keyEngine, end+1), nil)
}

// Stamp is virtual.Log.Stamp.
func (s *Store) Stamp(r consensus.Record) consensus.Record {
	r, _ = s.stamp(r)
	return r
}

// stamp also returns the last segment at the moment of the stamp.
func (s *Store) stamp(r consensus.Record) (consensus.Record, consensus.Segment) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if r.NotAfter == 0 && r.App != consensus.AppLog {
		r.NotAfter, r.Recovery = s.mu.next-1+consensus.LSN(s.opts.Window), consensus.LastRecovery(s.mu.segments)
	}
	return r, s.mu.segments[len(s.mu.segments)-1]
}

// Sign is virtual.Log.Sign, with the node key.
func (s *Store) Sign(key ed25519.PrivateKey, r consensus.Record) consensus.Record {
	if r.NotAfter != 0 || r.App == consensus.AppLog {
		return r
	}
	r, seg := s.stamp(r)
	if !seg.Spec.HasAuthors() {
		return r
	}
	if key == nil {
		r.Origin = make([]byte, ed25519.PublicKeySize) // no member accepts it
	} else if self := key.Public().(ed25519.PublicKey); !isMember(seg, self) {
		r.Origin = self
	}
	return s.Accept(seg, key, r)
}

func isMember(seg consensus.Segment, node ed25519.PublicKey) bool {
	_, ok := seg.Spec.Member(node)
	return ok
}

// Expired reports whether no copy of a record can get into the log any more: this node's log has
// passed the record's NotAfter, or was recovered after the record was stamped, or the segment has
// ended for which the record's author has signed, or the record has no author and the log now needs
// one. Outcome then returns the record's fate.
func (s *Store) Expired(r consensus.Record) bool {
	if r.NotAfter == 0 {
		return false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	last := s.mu.segments[len(s.mu.segments)-1]
	return s.mu.next > r.NotAfter || r.Recovery < consensus.LastRecovery(s.mu.segments) || outlived(last, r, s.opts.Window)
}

// Outcome returns the LSN of a record that has expired (Expired), or ErrExpired if the record is
// not in the log. This node holds every entry that the record could be. ErrUnknownFate if the keys
// of some of these entries are gone.
func (s *Store) Outcome(r consensus.Record) (consensus.LSN, error) {
	if err := s.enter(); err != nil {
		return 0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err)
	}
	defer s.leave()
	first, key := consensus.LSN(1), r.Key()
	if w := consensus.LSN(s.opts.Window); r.NotAfter > w {
		first = r.NotAfter - w
	}
	at, next := consensus.LSN(0), first
	err := s.scanTo(keyRecord, uint64(first), putKey(make([]byte, keyBytes), keyRecord, r.NotAfter+1), func(n uint64, v []byte) error {
		switch {
		case len(v) != pastBytes:
			return consensus.Corrupt(consensus.LSN(n), "its record key has %d bytes", len(v))
		case consensus.RecordKey(v[:recordKeyBytes]) == key:
			at = consensus.LSN(n)
		case consensus.LSN(n) != next:
			return fmt.Errorf("record keys from lsn %d on: %w", next, consensus.ErrTrimmed)
		}
		next++
		return nil
	})
	switch {
	case at != 0:
		return at, nil
	case err != nil:
		return 0, fmt.Errorf("%w: %w", consensus.ErrUnknownFate, err)
	}
	if s.Next() <= r.NotAfter {
		return 0, fmt.Errorf("%w: since the record was stamped, the log was recovered or its author's segment has ended", consensus.ErrExpired)
	}
	return 0, fmt.Errorf("%w: it was good up to lsn %d", consensus.ErrExpired, r.NotAfter)
}
