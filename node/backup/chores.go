package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"ledgerd/consensus"
)

// This file has the chores of a Writer: snapshots and merging. The last chore is in retention.go.

const (
	// mergeEvery is the number of new chunks after which the writer merges and deletes.
	mergeEvery = 256
	// replayBytes bounds the entries that a restore replays after a small snapshot.
	replayBytes = 1 << 30
)

// doChores does the chores that are due. It asks the place nothing if none is.
func (w *Writer) doChores(ctx context.Context) error {
	t, written := w.listed.Load(), w.unlisted.Load()
	if t == nil {
		return nil
	}
	mergeDue := func() bool { return written >= mergeEvery && !w.addOnly() }
	if _, due := w.unverified(t); !due && !mergeDue() && !w.snapshotDue(t) && len(t.listing.ignored) <= w.ignored {
		w.ignored = len(t.listing.ignored)
		return nil
	}
	t, err := w.refresh(ctx) // another node may have done the work
	if err != nil {
		return err
	}
	// Merging must go on while an application fails, and with it each snapshot.
	var failed error
	if w.snapshotDue(t) {
		failed = w.putSnapshot(ctx)
	}
	if s, due := w.unverified(t); due {
		lists, err := w.verifySnapshot(ctx, t.listing, s)
		if failed = cmp.Or(err, failed); err == nil {
			w.guard(lists)
		}
	}
	if mergeDue() {
		if err := w.merge(ctx, t); err != nil {
			return cmp.Or(failed, err)
		}
		w.unlisted.Add(-written)
	}
	if t, err = w.refresh(ctx); err == nil {
		w.ignored, err = len(t.listing.ignored), w.prune(ctx, t)
	}
	return cmp.Or(failed, err)
}

// unverified returns the newest snapshot, unless this node has verified it. Another node has written it.
func (w *Writer) unverified(t *Timeline) (saved, bool) {
	s, found := t.newestFrom(0)
	return s, found && !w.verified(s)
}

// newestFrom returns the newest snapshot that needs no entry before an LSN.
func (t *Timeline) newestFrom(lsn consensus.LSN) (saved, bool) {
	for _, s := range slices.Backward(t.usable(t.Segments())) {
		if s.LSN+1 >= lsn {
			return s, true
		}
	}
	return saved{}, false
}

// snapshotDue reports whether a restore to the end lacks a snapshot, or would replay too much of the log.
func (w *Writer) snapshotDue(t *Timeline) bool {
	w.mu.Lock()
	copied, whole := w.mu.cursor.last, w.mu.cursor.whole
	w.mu.Unlock()
	if copied.LSN == 0 {
		return false
	}
	newest, found := t.newestFrom(whole)
	// Each node waits a little longer than the one before it, so that one snapshot serves for all writers
	// of a place.
	rank := slices.IndexFunc(slices.Concat(t.tip.Spec.Members, t.tip.Spec.Observers), func(m consensus.Member) bool { return m.NodeKey.Equal(w.opts.Key.Public()) })
	every := w.opts.SnapshotEvery + w.opts.SnapshotEvery/32*time.Duration(max(rank, 0))
	if !found || w.opts.Files != nil && w.opts.Files.Broken() || copied.LSN > newest.LSN && copied.UnixMilli >= newest.UnixMilli+uint64(every.Milliseconds()) {
		return true
	}
	size := int64(0)
	for i := len(t.whole) - 1; i >= 0 && t.whole[i].first > newest.LSN; i-- {
		size += t.whole[i].size
	}
	return size > max(replayBytes, 2*partBytes*int64(newest.parts))
}

// putSnapshot makes and stores a snapshot.
func (w *Writer) putSnapshot(ctx context.Context) error {
	f, err := w.opts.Snapshot(ctx)
	if err != nil {
		return fmt.Errorf("make a snapshot for the backup: %w", err)
	}
	defer f.Close()
	s := savedOf(f)
	if t := w.listed.Load(); len(f.State.Segments) > len(t.path) { // its segment comes first
		if _, err := w.refresh(ctx); err != nil {
			return err
		}
	}
	if w.opts.Files != nil {
		if err := w.opts.Files.BackUp(ctx, f); err != nil {
			return err
		}
	}
	for part := 1; part <= s.parts; part++ { // the last part comes last (invariant 5)
		content, err := io.ReadAll(io.NewSectionReader(f, int64(part-1)*partBytes, partBytes))
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		same := func(name string, stored []byte, key ed25519.PublicKey) error {
			if !bytes.Equal(stored, content) {
				return w.backup.bad(name, "is not the part of its name")
			}
			return w.backup.signed(w.listed.Load().listing, s.dir)(name, stored, key)
		}
		if err := w.put(ctx, w.backup.name(s.dir, s.leaf(part)), content, same); err != nil {
			return err
		}
	}
	w.learnSound(w.backup.snapshotName(s))
	w.guard(f.Files)
	w.opts.Logger.Info("snapshot in the backup", "lsn", uint64(s.LSN), "bytes", f.Size)
	return nil
}

// merge replaces consecutive small chunks by chunks of up to chunkBytes. A merged chunk ends after a
// snapshot, so that the retention can delete it.
func (w *Writer) merge(ctx context.Context, t *Timeline) error {
	for rest := t.whole; len(rest) > 0; {
		n, size, end := 0, int64(0), consensus.LSN(math.MaxUint64)
		if i := slices.IndexFunc(t.snapshots, func(s saved) bool { return s.LSN >= rest[0].first }); i >= 0 {
			end = t.snapshots[i].LSN
		}
		for _, c := range rest {
			size += c.size
			if c.size > chunkBytes/2 || size > chunkBytes || c.end != c.last || c.first > end || n > 0 && (c.dir != rest[0].dir || c.first > rest[n-1].last.LSN+1) {
				break
			}
			n++
		}
		if n > 1 {
			if err := w.mergeChunks(ctx, t, rest[:n]); err != nil && !w.notice(err) {
				return err
			}
		}
		rest = rest[max(n, 1):]
	}
	return nil
}

// mergeChunks stores the entries of chunks as one, and deletes all chunks within it (invariant 6).
func (w *Writer) mergeChunks(ctx context.Context, t *Timeline, chunks []chunk) error {
	first, last := chunks[0], chunks[len(chunks)-1].last
	r, t, err := t.read(ctx, first.first)
	if err != nil {
		return err
	}
	r = r.from(first.first).upTo(last.LSN)
	err = t.walk(ctx, positionOf(r.last()), last.LSN, func(entries []consensus.Entry) error {
		r.entries = append(r.entries, entries...)
		return nil
	})
	if err != nil {
		return err
	}
	merged, err := w.putRun(ctx, first.dir, r)
	if err != nil || merged.partial {
		return err
	}
	var names []string
	for _, c := range t.listing.chunks {
		if c.dir == merged.dir && c.first >= merged.first && c.last.LSN <= merged.last.LSN && c.leaf() != merged.leaf() {
			names = append(names, w.backup.name(c.dir, c.leaf()))
		}
	}
	return w.backup.remove(ctx, names)
}

// abandoned returns an error if a node has run on a later timeline.
func (t *Timeline) abandoned() error {
	if tips := t.backup.tips(t.listing); tips[len(tips)-1].timeline() > t.tip.timeline() {
		return fmt.Errorf("%s has the later timeline %d, so a restore or a recovery has abandoned this node's log; docs/backup.md says how to undo a trial", t.backup.url, tips[len(tips)-1].timeline())
	}
	return nil
}
