package backup

import (
	"context"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus/hosted/s3"
	"ledgerd/consensus/wait"
	"ledgerd/node/home"
)

// Nobody signs a listing, so a name alone proves nothing. This file has what a Writer knows from reading
// objects (invariant 7).

// knowledge is the result of the last reading of an object, or of a whole snapshot.
type knowledge struct {
	UnixMilli  int64 // of the node's clock; 0: the scrubber must still read it
	Bad        bool
	Unreadable bool // it is Bad only by errUnreadable
}

// An objectID stands for the URL of an object, which is ten times as long.
type objectID [16]byte

func (w *Writer) idOf(name string) objectID {
	sum := sha256.Sum256([]byte(w.backup.url + "/" + name))
	return objectID(sum[:])
}

func (w *Writer) recall(name string) (k knowledge, known bool) {
	id := w.idOf(name)
	w.mu.Lock()
	defer w.mu.Unlock()
	k, known = w.mu.known[id]
	return k, known
}

// learn stores knowledge, and reports whether the object has become bad or sound.
func (w *Writer) learn(name string, k knowledge) (changed bool) {
	id := w.idOf(name)
	w.mu.Lock()
	defer w.mu.Unlock()
	changed = w.mu.known[id].Bad != k.Bad
	if w.mu.known[id], w.mu.unsaved = k, true; changed {
		w.outdated.Store(true)
	}
	return changed
}

func (w *Writer) learnSound(name string) {
	if w.learn(name, knowledge{UnixMilli: time.Now().UnixMilli()}) {
		w.opts.Logger.Info("an object of the backup is repaired", "object", name)
	}
}

// notice reports whether an error is about a bad or missing object, and leaves that to the scrubber.
func (w *Writer) notice(err error) bool {
	d, is := errors.AsType[damage](err)
	if errors.Is(err, s3.ErrNoObject) { // another writer may have merged or pruned it
		w.outdated.Store(true)
	} else if k, _ := w.recall(d.name); is && !k.Bad {
		w.learn(d.name, knowledge{Bad: true, Unreadable: errors.Is(err, errUnreadable)})
		w.errors.Inc()
		w.opts.Logger.Error("the backup has a bad object", "err", d)
	}
	return is
}

// An object is a chunk or a part of a snapshot.
type object struct {
	name, dir string
	chunk     *chunk // nil for a part
}

func (b *Backup) chunkObject(c *chunk) object { return object{b.name(c.dir, c.leaf()), c.dir, c} }

func (b *Backup) partObject(s saved, part int) object {
	return object{name: b.name(s.dir, s.leaf(part)), dir: s.dir}
}

// examine reads an object, and learns the result. size is its cost in bytes. Damage is no error.
func (w *Writer) examine(ctx context.Context, l *listing, o object) (sound bool, size int64, err error) {
	var content []byte
	if size = partBytes; o.chunk != nil {
		size = min(o.chunk.size, maxObjectBytes)
		_, err = w.backup.readChunk(ctx, l, *o.chunk)
	} else if content, err = w.backup.get(ctx, o.name, w.backup.signed(l, o.dir)); err == nil {
		size = int64(len(content))
	}
	if err == nil {
		w.learnSound(o.name)
	} else if w.notice(err) {
		return false, size, nil
	}
	return err == nil, size, err
}

// sound is examine, but reads no object a second time.
func (w *Writer) sound(ctx context.Context, l *listing, o object) (bool, error) {
	if k, known := w.recall(o.name); known {
		return !k.Bad, nil
	}
	sound, _, err := w.examine(ctx, l, o)
	return sound, err
}

// sift returns the timeline of a listing without the bad objects. It reads those that would mislead the
// writer: a last chunk would keep it from copying, and a snapshot would keep it from making one.
func (w *Writer) sift(ctx context.Context, l *listing, tip *segment) (*Timeline, error) {
	b := w.backup
	bad := func(name string) bool { k, _ := w.recall(name); return k.Bad }
	for s, parts := range l.snapshots {
		if !slices.Contains(parts, s.parts) {
			continue
		}
		sound, err := w.sound(ctx, l, b.partObject(s, s.parts))
		if err != nil {
			return nil, err
		}
		if name := b.snapshotName(s); !sound || len(parts) < s.parts || bad(name) || slices.ContainsFunc(parts, func(part int) bool { return bad(b.partObject(s, part).name) }) {
			l.ignored[name] = true
		}
	}
	for _, c := range l.chunks {
		if name := b.name(c.dir, c.leaf()); bad(name) {
			l.ignored[name] = true
		}
	}
	for {
		t, before := b.timeline(l, tip), len(l.ignored)
		for _, c := range slices.Concat(t.whole[max(len(t.whole)-1, 0):], t.partial[max(len(t.partial)-1, 0):]) {
			o := b.chunkObject(&c)
			if sound, err := w.sound(ctx, l, o); err != nil {
				return nil, err
			} else if !sound {
				l.ignored[o.name] = true
			}
		}
		if len(l.ignored) == before {
			return t, nil
		}
	}
}

// verified reports whether the writer has read a snapshot as a whole, and has found it sound.
func (w *Writer) verified(s saved) bool {
	k, known := w.recall(w.backup.snapshotName(s))
	return known && !k.Bad
}

// partPause limits the download of a snapshot to 64 MiB a second.
const partPause = time.Second / 8

// verifySnapshot downloads and verifies a snapshot, and returns the files that it names. Only the chores call it.
func (w *Writer) verifySnapshot(ctx context.Context, l *listing, s saved) (map[string]filestore.List, error) {
	if err := os.MkdirAll(w.opts.Dir, 0o700); err != nil {
		return nil, err
	}
	scratch := filepath.Join(w.opts.Dir, "from-backup")
	defer os.Remove(scratch) //nolint:errcheck // the next download replaces the file
	f, err := w.backup.download(ctx, l, s, scratch, func(part, _ uint64) {
		w.learnSound(w.backup.partObject(s, int(part)).name)
		_ = wait.Sleep(ctx, partPause) // the download notices the end
	})
	if err != nil {
		return nil, err
	}
	w.learnSound(w.backup.snapshotName(s))
	return f.Files, f.Close()
}

// knowledgeFile has the knowledge as a gob, so that a restart does not read the backup again. Its loss
// costs only that reading, so another format simply takes another name.
const knowledgeFile = "backup-checked"

func (w *Writer) loadKnowledge() {
	known := make(map[objectID]knowledge)
	f, err := os.Open(filepath.Join(w.opts.Dir, knowledgeFile))
	if err == nil {
		err = errors.Join(gob.NewDecoder(f).Decode(&known), f.Close())
	}
	if w.mu.known = known; err != nil && !errors.Is(err, fs.ErrNotExist) {
		clear(known)
		w.opts.Logger.Warn("the node has lost the results of its checks, and reads the backup again", "err", err)
	}
}

func (w *Writer) saveKnowledge() {
	w.mu.Lock()
	known, unsaved := maps.Clone(w.mu.known), w.mu.unsaved
	w.mu.unsaved = false
	w.mu.Unlock()
	if !unsaved {
		return
	}
	encode := func(to io.Writer) error { return gob.NewEncoder(to).Encode(known) }
	if err := errors.Join(os.MkdirAll(w.opts.Dir, 0o700), home.WriteFileWith(filepath.Join(w.opts.Dir, knowledgeFile), 0o600, encode)); err != nil {
		w.opts.Logger.Warn("cannot store the results of the backup's checks; a restart repeats them", "err", err)
	}
}
