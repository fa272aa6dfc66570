package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"ledgerd/consensus/hosted/s3"
	"ledgerd/node/snapshot"
)

// Nobody signs a listing, so a name alone proves nothing. This file checks the objects on whose names a
// Writer acts (invariant 7).

// knowledge is what a Writer has found out about an object that it has read.
type knowledge struct {
	verified bool  // the object is the last part of a snapshot, and the Writer has verified the whole file
	bad      error // the result of that
}

// sift returns the timeline of a listing without the bad objects that would mislead the writer: a last
// chunk would keep it from copying, and a snapshot would keep it from making one.
func (w *Writer) sift(ctx context.Context, l *listing, tip *segment) (*Timeline, error) {
	b, needed := w.backup, make(map[string]bool)
	sound := func(name string, read func() error) (bool, error) {
		needed[name] = true
		k, known := w.recall(name)
		err := k.bad
		if !known {
			if err = read(); err == nil {
				w.learn(name, knowledge{})
			}
		}
		if !errors.Is(err, ErrBad) && !errors.Is(err, ErrKey) {
			return err == nil, err
		} else if !errors.Is(err, s3.ErrNoObject) { // another writer may have merged or pruned it
			l.ignored[name] = err
		}
		return false, nil
	}
	for _, s := range b.timeline(l, tip).snapshots {
		name := b.name(s.dir, s.leaf(s.parts))
		if ok, err := sound(name, func() error { _, err := b.getSigned(ctx, l, s.dir, s.leaf(s.parts)); return err }); err != nil {
			return nil, err
		} else if !ok {
			delete(l.snapshots, s)
		}
	}
	for {
		t, before := b.timeline(l, tip), len(l.chunks)
		for _, c := range slices.Concat(t.whole[max(len(t.whole)-1, 0):], t.partial[max(len(t.partial)-1, 0):]) {
			if ok, err := sound(b.name(c.dir, c.leaf()), func() error { _, err := b.readChunk(ctx, l, c); return err }); err != nil {
				return nil, err
			} else if !ok {
				l.chunks = slices.DeleteFunc(l.chunks, func(o chunk) bool { return o.last == c.last && o.dir == c.dir && o.leaf() == c.leaf() })
			}
		}
		if len(l.chunks) == before {
			w.mu.Lock()
			defer w.mu.Unlock()
			maps.DeleteFunc(w.mu.known, func(name string, _ knowledge) bool { return !needed[name] })
			return t, nil
		}
	}
}

func (w *Writer) recall(name string) (k knowledge, known bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	k, known = w.mu.known[name]
	return k, known
}

func (w *Writer) learn(name string, k knowledge) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.known[name] = k
}

// verifySnapshot downloads and verifies a snapshot, once. Later listings ignore a bad one.
func (w *Writer) verifySnapshot(ctx context.Context, l *listing, s saved) error {
	name := w.backup.name(s.dir, s.leaf(s.parts))
	if k, _ := w.recall(name); k.verified {
		return k.bad
	}
	defer os.Remove(w.opts.Scratch) //nolint:errcheck // the next download replaces the file
	f, err := w.backup.download(ctx, l, s, w.opts.Scratch, func(uint64, uint64) {})
	if err == nil {
		w.learn(name, knowledge{verified: true})
		return f.Close()
	} else if (errors.Is(err, ErrBad) || errors.Is(err, ErrKey) || errors.Is(err, snapshot.ErrBad)) && !errors.Is(err, s3.ErrNoObject) {
		w.learn(name, knowledge{true, w.backup.bad(name, "ends a bad snapshot: %v", err)})
	}
	return err
}

// problem returns the error of one ignored object, or nil.
func (l *listing) problem() error {
	if len(l.ignored) == 0 {
		return nil
	}
	return fmt.Errorf("delete this object, which would stop a restore: %w", l.ignored[slices.Min(slices.Collect(maps.Keys(l.ignored)))])
}
