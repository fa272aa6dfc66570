package filestore

import (
	"container/list"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A cache has the fetched files that were used last. They are not synced, so Open empties it.
type cache struct {
	fs    vfs.FS
	dir   string
	limit int64 // bytes

	adding sync.Mutex // locked before mu
	mu     struct {
		sync.Mutex
		order    list.List // of cached, the last used first
		byName   map[Name]*list.Element
		room     int64 // the limit, or less on a full disk
		bytes    int64
		left     map[Name]time.Time // the files that have made room within returnTime
		returned time.Time          // when one of those last came back
	}
}

type cached struct {
	name Name
	size int64
}

// leastCachedBytes is what a small file counts for, so that the limit also bounds the number of files.
const leastCachedBytes = 64 << 10

func newCache(fs vfs.FS, dir string, limit int64) *cache {
	c := &cache{fs: fs, dir: dir, limit: limit}
	c.mu.byName, c.mu.left = make(map[Name]*list.Element), make(map[Name]time.Time)
	c.mu.room = limit
	return c
}

func (c *cache) path(name Name) string { return c.fs.PathJoin(c.dir, name.String()) }

// use reports whether the cache has a file, and keeps it longer.
func (c *cache) use(name Name) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, has := c.mu.byName[name]
	if has {
		c.mu.order.MoveToFront(e)
	}
	return has
}

// If a file comes back within returnTime after it has made room, the cache counts as crowded for crowdedTime.
const returnTime, crowdedTime = 5 * time.Second, time.Minute

// crowded reports whether the readers displace each other's files.
func (c *cache) crowded() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.mu.returned) < crowdedTime
}

// add adds or replaces a file, unless it exceeds the whole cache.
func (c *cache) add(name Name, data []byte) error {
	entry := cached{name, max(int64(len(data)), leastCachedBytes)}
	if entry.size > c.limit {
		return nil
	}
	c.adding.Lock()
	defer c.adding.Unlock()
	c.remove(c.makeRoom(entry))
	if err := c.write(c.path(name), data); err != nil {
		return errors.Join(err, ignoreMissing(c.fs.Remove(c.path(name))))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.byName[name], c.mu.bytes = c.mu.order.PushFront(entry), c.mu.bytes+entry.size
	return nil
}

func (c *cache) write(path string, data []byte) error {
	if err := c.fs.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	f, err := c.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	return errors.Join(err, f.Close())
}

// makeRoom forgets files until an entry fits, and returns their names.
func (c *cache) makeRoom(entry cached) (gone []Name) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, has := c.mu.byName[entry.name]; has {
		gone = append(gone, c.forget(e))
	}
	now := time.Now()
	maps.DeleteFunc(c.mu.left, func(_ Name, at time.Time) bool { return now.Sub(at) > returnTime })
	if _, returns := c.mu.left[entry.name]; returns {
		c.mu.returned = now
	}
	for c.mu.bytes+entry.size > c.mu.room {
		gone = append(gone, c.forget(c.mu.order.Back()))
		c.mu.left[gone[len(gone)-1]] = now
	}
	return gone
}

// forget needs c.mu.
func (c *cache) forget(e *list.Element) Name {
	old := c.mu.order.Remove(e).(cached)
	delete(c.mu.byName, old.name)
	c.mu.bytes -= old.size
	return old.name
}

// FitCache deletes the cached files that a list has retired. Until the next call, the cache grows by at most spare
// bytes. If spare is negative, it shrinks now, but keeps room for one file.
func (s *Store) FitCache(l List, spare int64) {
	c := s.cache
	c.adding.Lock()
	defer c.adding.Unlock()
	var gone []Name
	c.mu.Lock()
	c.mu.room = min(c.limit, max(c.mu.bytes+min(spare, c.limit), MaxBytes))
	for name, e := range c.mu.byName {
		if l.Retired(name) {
			gone = append(gone, c.forget(e))
		}
	}
	c.mu.Unlock()
	c.remove(append(gone, c.makeRoom(cached{})...))
}

func (c *cache) remove(names []Name) {
	for _, name := range names {
		_ = c.fs.Remove(c.path(name)) // or the next Open does
	}
}
