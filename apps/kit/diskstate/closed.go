package diskstate

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// A closed file moves from the state's directory to Options.Files, beside the updates:
//
//	Tx.CloseFile ──► checkpoint ──► link into the store, and sync it ──► remove the name in the directory
//
// The link shares its bytes with the name in the directory. So it follows the checkpoint: no replay writes to
// a file that the stored pairs call closed, even if a recovery has changed the log. Open finishes the move.
const (
	// freshAge is the age up to which a file moves without a check of its hash. That check would read only
	// the kernel's cache.
	freshAge = time.Minute
	// maxMoves is the number of files that share a sync of the store.
	maxMoves = 64
	// AwaitFile tries for fetchPatience.
	fetchPatience, fetchPause = time.Minute, 2 * time.Second
)

// CloseFile says that a file never changes again. From now on, the image must report e as Closed.
func (tx *Tx) CloseFile(e Extent) {
	if f := tx.files; f.store != nil {
		f.update.closed = append(f.update.closed, e)
	}
}

// SetEvictable says whether this node may keep a closed file only in its backup, and reports whether that is
// new. It is no part of the state, and may be called at any time. Apply must not read such a file.
func (file *File) SetEvictable(evictable bool) (changed bool) {
	return file.evictable.Swap(evictable) != evictable
}

func (file *File) tier() filestore.Tier {
	if file.evictable.Load() {
		return filestore.Evictable
	}
	return filestore.Local
}

func (e Extent) named() filestore.File {
	return filestore.File{Name: filestore.Name{ID: e.File.ID, Hash: e.Hash}, Size: e.Size, Tier: e.File.tier()}
}

// shares reports whether an extent belongs into the store, so that snapshots only name it.
func (f *directory) shares(e Extent) bool { return e.Closed && f.store != nil }

// OnDisk reports whether this node has its own copy of a file. It does not block.
func (d *DB) OnDisk(file *File) bool {
	e := file.moved.Load()
	if e == nil {
		return true
	}
	c, local := d.files.store.Local(e.named().Name)
	return local && !c.Damaged
}

// AtHand is OnDisk, or reports that the file is in the cache.
func (d *DB) AtHand(file *File) bool {
	e := file.moved.Load()
	return e == nil || d.files.store.Has(e.named().Name)
}

// Prefetch is filestore.Store.Prefetch.
func (d *DB) Prefetch(file *File) {
	if e := file.moved.Load(); e != nil {
		d.files.store.Prefetch(e.named())
	}
}

// AwaitFile tries for a while to fetch a file that Tx.LoadFile will need, as on a node that has just joined.
// Apply calls it before it locks out its readers. Only Tx.LoadFile reports a failure.
func (d *DB) AwaitFile(ctx context.Context, e Extent) {
	if d.OnDisk(e.File) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, fetchPatience)
	defer cancel()
	for {
		if _, err := d.files.load(ctx, e); !errors.Is(err, filestore.ErrUnavailable) || wait.Sleep(ctx, fetchPause) != nil {
			return
		}
	}
}

// Files implements filestore.Lister, without a look at the image. A closed file counts as open until it has
// moved. A deleted file stays in the list until the next checkpoint and its last Unpin.
func (d *DB) Files() filestore.List {
	if d.files == nil {
		return filestore.List{}
	}
	d.files.mu.Lock()
	all, next := slices.Clone(d.files.mu.all), d.files.mu.next
	d.files.mu.Unlock()
	if next == 0 {
		return filestore.List{}
	}
	list := filestore.List{Closed: make([]filestore.File, 0, len(all)), Next: next}
	for _, file := range slices.DeleteFunc(all, (*File).gone) {
		if e := file.moved.Load(); e != nil {
			list.Closed = append(list.Closed, e.named())
		} else {
			list.Open = append(list.Open, file.ID)
		}
	}
	return list
}

// Files implements filestore.Lister. It returns when the store has got the closed files.
func (s *fileSnapshot) Files() filestore.List {
	if s.next == 0 {
		return filestore.List{}
	}
	_ = s.pairs.db.move() // Write returns the error
	list := filestore.List{Next: s.next}
	for _, e := range slices.SortedFunc(slices.Values(s.files), func(a, b Extent) int { return a.File.compare(b.File) }) {
		if e.Closed {
			list.Closed = append(list.Closed, e.named())
		} else {
			list.Open = append(list.Open, e.File.ID)
		}
	}
	return list
}

func (file *File) compare(other *File) int { return cmp.Compare(file.ID, other.ID) }

// list adds files for DB.Files. With anew, they replace all others.
func (f *directory) list(files []*File, anew bool) {
	if f.store == nil {
		return
	}
	slices.SortFunc(files, (*File).compare)
	f.mu.Lock()
	defer f.mu.Unlock()
	if anew {
		f.mu.all = nil
	} else if len(f.mu.all)+len(files) > cap(f.mu.all) {
		f.mu.all = slices.DeleteFunc(f.mu.all, (*File).gone)
		f.mu.all = slices.Grow(f.mu.all, len(f.mu.all)) // so that the next search is far away
	}
	f.mu.all, f.mu.next = append(f.mu.all, files...), f.image.NextFile()
}

// beginMove moves the files that a checkpoint has stored as closed, in the background.
func (d *DB) beginMove(closed []Extent) {
	if len(closed) == 0 {
		return
	}
	f := d.files
	for _, e := range closed {
		e.File.Pin()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.mu.waiting) == 0 { // or a goroutine is about to take them
		f.movers.Go(func() { _ = d.move() }) // Options.Fatal gets the error
	}
	f.mu.waiting = append(f.mu.waiting, closed...)
}

// move returns when the files of all earlier checkpoints have moved. After an error, no further file moves.
func (d *DB) move() error {
	f := d.files
	f.moving.Lock()
	defer f.moving.Unlock()
	f.mu.Lock()
	waiting := f.mu.waiting
	f.mu.waiting = nil
	f.mu.Unlock()
	for some := range slices.Chunk(waiting, maxMoves) {
		if f.moving.err != nil {
			break
		}
		if err := f.moveAll(some); errors.Is(err, consensus.ErrCorrupt) {
			f.moving.err = d.report(err)
		} else if err != nil {
			f.moving.err = d.fail(err)
		}
		for _, e := range some {
			d.Unpin(e.File)
		}
	}
	return f.moving.err
}

// moveAll returns a consensus.ErrCorrupt for a damaged file, while a snapshot or the log still has its bytes.
func (f *directory) moveAll(closed []Extent) error {
	for _, e := range closed {
		if err := f.link(f.path(e.File.ID), e, time.Since(e.File.created) < freshAge); err != nil {
			return err
		}
	}
	if err := f.store.Sync(); err != nil {
		return err
	}
	for _, e := range closed {
		e.File.moved.Store(&e)
		_ = f.fs.Remove(f.path(e.File.ID)) // or the next Open removes it
	}
	return nil
}

// link gives the store an extent of a synced file. It checks the hash unless the file is fresh.
func (f *directory) link(path string, e Extent, fresh bool) error {
	info, err := f.fs.Stat(path)
	if exact := err == nil && info.Size() == e.Size; !exact || !fresh {
		data, err := f.loadOwn(path, e)
		if err != nil {
			return err
		} else if !exact { // bytes from before a crash follow the extent
			return f.store.Add(e.named().Name, data)
		}
	}
	return f.store.Link(e.named().Name, path)
}
