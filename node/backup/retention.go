package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"path"
	"slices"
	"time"

	"ledgerd/consensus"
	"ledgerd/node/config"
)

// A Retention says what the writers of a place must keep. The place stores it in the names of empty
// objects, and keeps what any of them asks for. So a forged name cannot cause a deletion.
type Retention struct {
	retain  time.Duration // for which a restore stays possible; 0: for ever
	keep    int           // the least number of snapshots
	addOnly bool          // writers neither delete nor replace an object
}

// RetentionOf returns the retention that a node's settings ask for.
func RetentionOf(c config.Backup) Retention { return Retention{c.Retain, c.Keep, c.AddOnly} }

// String uses the names of the settings.
func (r Retention) String() string {
	return fmt.Sprintf("retain = %v, keep = %d, add_only = %t", r.retain, r.keep, r.addOnly)
}

const retentionDir, retentionLeaf = "retention", "%d-%d-%t"

func (b *Backup) retentionName(r Retention) string {
	return fmt.Sprintf("%s/%v/"+retentionLeaf, retentionDir, b.genesis.ID, r.retain, r.keep, r.addOnly)
}

// union returns the retention that keeps what either one keeps.
func (r Retention) union(o Retention) Retention {
	both := Retention{max(r.retain, o.retain), max(r.keep, o.keep), r.addOnly || o.addOnly}
	if r.retain == 0 || o.retain == 0 {
		both.retain = 0
	}
	return both
}

// Retention returns the retention of the place, and the objects that state it. A place that only nodes of
// 1.0 have written has none.
func (b *Backup) Retention(ctx context.Context) (all Retention, names []string, err error) {
	dir := path.Dir(b.retentionName(all))
	objects, err := b.store.list(ctx, dir)
	if err != nil {
		return all, nil, b.failed("list", dir, err)
	}
	for _, o := range objects {
		var r Retention
		if _, _ = fmt.Sscanf(path.Base(o.Key), retentionLeaf, &r.retain, &r.keep, &r.addOnly); b.retentionName(r) != o.Key {
			continue
		} else if names != nil {
			r = r.union(all)
		}
		all, names = r, append(names, o.Key)
	}
	return all, names, nil
}

// SetRetention replaces the retention of the place. It is the only way to shorten it. key is a node key.
func (b *Backup) SetRetention(ctx context.Context, key ed25519.PrivateKey, r Retention) error {
	_, names, err := b.Retention(ctx)
	if err != nil {
		return err
	} else if err := b.put(ctx, key, b.retentionName(r), nil); err != nil {
		return err
	}
	return b.remove(ctx, slices.DeleteFunc(names, func(name string) bool { return name == b.retentionName(r) }))
}

// joinRetention adopts the retention of the place, after it has lengthened it to the writer's own.
func (w *Writer) joinRetention(ctx context.Context) error {
	b, r := w.backup, w.opts.Retention
	stored, names, err := b.Retention(ctx)
	if err != nil {
		return err
	} else if names != nil {
		r = r.union(stored)
	}
	if before := w.retention.Swap(&r); *before != r && r != w.opts.Retention {
		w.opts.Logger.Warn("the backup keeps more than this node's settings ask for; see `ledgerd backup retention --help`", "retention", r.String())
	}
	if names == nil || r != stored {
		return b.put(ctx, w.opts.Key, b.retentionName(r), nil)
	}
	return nil
}

// oldestNeeded returns the oldest snapshot that the retention needs, or zero if it needs everything.
//
// The log's time and the node's clock may both be wrong. So the time between two snapshots counts at
// most as long as it was planned, and a jump of years ages the backup by one snapshot.
func (w *Writer) oldestNeeded(t *Timeline) saved {
	w.mu.Lock()
	later := min(w.mu.cursor.last.UnixMilli, uint64(max(time.Now().UnixMilli(), 0)))
	w.mu.Unlock()
	r := w.retention.Load()
	retain, step := uint64(r.retain.Milliseconds()), uint64(min(w.opts.SnapshotEvery, r.retain/2).Milliseconds())
	age, kept := uint64(0), make(map[consensus.LSN]bool)
	for _, s := range slices.Backward(t.usable(t.Segments())) {
		if s.UnixMilli < later {
			age, later = age+min(later-s.UnixMilli, step), s.UnixMilli
		}
		if retain > 0 && age >= retain && !kept[s.LSN] && len(kept)+1 >= r.keep {
			return s
		} else if w.verified(s) {
			kept[s.LSN] = true
		}
	}
	return saved{}
}

// superseded reports whether a snapshot is certainly bad, and lies between a sound one and a verified one.
func (w *Writer) superseded(t *Timeline, s saved) bool {
	unreadable := func(part int) bool { k, _ := w.recall(w.backup.partObject(s, part).name); return k.Unreadable }
	return t.listing.ignored[w.backup.snapshotName(s)] && s.dir == t.tip.dir && !slices.ContainsFunc(t.listing.snapshots[s], unreadable) &&
		slices.ContainsFunc(t.snapshots, func(o saved) bool { return o.LSN >= s.LSN && w.verified(o) }) && t.snapshots[0].LSN <= s.LSN
}

// prune deletes all chunks and snapshots before the oldest snapshot that is needed, and the superseded
// snapshots (invariant 6). Abandoned timelines go in the same way, and so do the closed files (invariant 11).
func (w *Writer) prune(ctx context.Context, t *Timeline) error {
	if w.addOnly() || t.abandoned() != nil { // a later timeline may need any of the objects
		return nil
	}
	b, base := w.backup, w.oldestNeeded(t)
	// In this order, an interruption leaves no snapshot that seems complete and lacks a part or an entry.
	var lastParts, rest []string
	for s, parts := range t.listing.snapshots {
		if s.UnixMilli >= base.UnixMilli && !w.superseded(t, s) {
			continue
		}
		for _, part := range parts {
			if name := b.name(s.dir, s.leaf(part)); part == s.parts {
				lastParts = append(lastParts, name)
			} else {
				rest = append(rest, name)
			}
		}
	}
	for _, c := range t.listing.chunks {
		if c.last.UnixMilli < base.UnixMilli {
			rest = append(rest, b.name(c.dir, c.leaf()))
		}
	}
	if len(lastParts)+len(rest) == 0 {
		return nil
	}
	if base.parts > 0 && base != w.base {
		files, err := w.verifySnapshot(ctx, t.listing, base)
		if err != nil {
			return err
		}
		w.base, w.baseFiles = base, files
	}
	if err := b.remove(ctx, lastParts); err != nil {
		return err
	}
	failed := b.remove(ctx, rest)
	_, err := w.refresh(ctx)
	if err == nil && base.parts > 0 && w.opts.Files != nil {
		err = w.pruneFiles(ctx)
	}
	return cmp.Or(failed, err)
}

func (w *Writer) addOnly() bool { return w.retention.Load().addOnly }

func (b *Backup) remove(ctx context.Context, names []string) error {
	slices.Sort(names) // the oldest entries of a segment first
	if err := b.store.remove(ctx, names); err != nil {
		return fmt.Errorf("delete in %s (a place that forbids deletions needs backup.add_only): %w", b.url, err)
	}
	return nil
}
