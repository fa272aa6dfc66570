package tiering

import (
	"encoding/gob"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/crypto/blake2b"

	"ledgerd/apps/kit/filestore"
	"ledgerd/node/backup"
	"ledgerd/node/home"
	"ledgerd/node/specs"
)

// A record is what a node knows about the objects with an application's files (invariant 2). It is saved as a gob,
// so that a restart does not read the backup again, and begins no new backup at a place that had the only copies.
type record struct {
	path      string
	place     place
	used      []place          // where files have ever been; a path does not say which disk it led to, so all stay
	elsewhere []filestore.Name // seen at the used places, if this one is new
	mu        struct {
		sync.Mutex
		seenAt  place // where the node last saw a file; a link may lead to an empty mount point now
		objects map[filestore.Name]object
		guarded []filestore.File // of the backup's newest snapshot
		relied  bool             // the node has evicted, and has not had all files on its disk since
		unsaved bool
	}
}

// A place is a backup's URL as the operator has written it, and after backup.Resolve. A link may lead elsewhere later.
type place struct{ URL, Resolved string }

func (p place) is(other place) bool {
	return p.URL == other.URL || p.Resolved == other.Resolved || backup.Resolve(p.URL) == other.Resolved
}

// An object is zero if only a listing has shown it.
type object struct {
	Sum       sum   // of the content that the node has verified
	UnixMilli int64 // when it last did so
	Lost      bool  // the object has been bad or missing since
	Suspect   bool  // it was lost, but a later listing has shown it
}

func (o object) sound() bool { return o.UnixMilli != 0 && !o.Lost }

func (o object) lost() object { return object{Sum: o.Sum, UnixMilli: o.UnixMilli, Lost: true} }

type sum [blake2b.Size256]byte

func sumOf(data []byte) sum { return blake2b.Sum256(data) }

type savedRecord struct {
	Place     place
	Objects   map[filestore.Name]object
	Guarded   []filestore.File
	Used      []place
	Elsewhere []filestore.Name
	Relied    bool
}

// loadRecord returns the record for a backup's URL. After an error, that is an empty one.
func loadRecord(h home.Home, app, url string) (*record, error) {
	r := &record{path: h.FilesDir(app) + ".stored", place: place{url, backup.Resolve(url)}}
	r.mu.seenAt, r.mu.objects = r.place, make(map[filestore.Name]object)
	f, err := os.Open(r.path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	} else if err != nil {
		return r, err
	}
	defer f.Close()
	saved := savedRecord{Objects: make(map[filestore.Name]object)} // so that a damaged length allocates nothing
	if err := gob.NewDecoder(f).Decode(&saved); err != nil {
		return r, err
	}
	r.elsewhere, r.used, r.mu.relied = saved.Elsewhere, saved.Used, saved.Relied
	if len(saved.Objects) > 0 && !slices.Contains(r.used, saved.Place) {
		r.used = append(r.used, saved.Place)
	}
	if saved.Place.is(r.place) {
		r.mu.seenAt, r.mu.objects, r.mu.guarded = saved.Place, saved.Objects, saved.Guarded
	} else {
		r.elsewhere = slices.AppendSeq(r.elsewhere, maps.Keys(saved.Objects))
	}
	if slices.ContainsFunc(r.used, func(p place) bool { return p.is(r.place) }) { // any file may be here
		for _, name := range r.elsewhere {
			if _, known := r.mu.objects[name]; !known {
				r.mu.objects[name] = object{}
			}
		}
		r.elsewhere = nil
	}
	return r, nil
}

// Stored returns the files that the node of a home has stored in the backup with a URL, by application. The node
// may be running.
func Stored(h home.Home, catalog specs.Catalog, url string) (map[string][]filestore.Name, error) {
	all := make(map[string][]filestore.Name)
	for _, kind := range catalog.Apps {
		r, err := loadRecord(h, kind.Name, url)
		if err != nil {
			return nil, err
		}
		for name, o := range r.mu.objects {
			if o.UnixMilli != 0 {
				all[kind.Name] = append(all[kind.Name], name)
			}
		}
	}
	return all, nil
}

// names returns the files that the node has seen in the backup, also if it has missed them since.
func (r *record) names() []filestore.Name {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.mu.objects))
}

func (r *record) save() error {
	r.mu.Lock()
	if !r.mu.unsaved {
		r.mu.Unlock()
		return nil
	}
	saved := savedRecord{Place: r.mu.seenAt, Objects: maps.Clone(r.mu.objects), Guarded: r.mu.guarded, Used: r.used, Relied: r.mu.relied}
	r.mu.unsaved = false
	r.mu.Unlock()
	for _, name := range r.elsewhere {
		if _, here := saved.Objects[name]; !here {
			saved.Elsewhere = append(saved.Elsewhere, name)
		}
	}
	encode := func(to io.Writer) error { return gob.NewEncoder(to).Encode(saved) }
	return errors.Join(os.MkdirAll(filepath.Dir(r.path), 0o700), home.WriteFileWith(r.path, 0o600, encode))
}

func (r *record) rely(relied bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.relied, r.mu.unsaved = relied, r.mu.unsaved || relied != r.mu.relied
}

func (r *record) relied() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.relied
}

func (r *record) guard(files []filestore.File) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.guarded, r.mu.unsaved = files, r.mu.unsaved || !slices.Equal(files, r.mu.guarded)
}

func (r *record) guarded() []filestore.File {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.guarded
}

func (r *record) get(name filestore.Name) (o object, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o, known = r.mu.objects[name]
	return o, known
}

func (r *record) stored(name filestore.Name) bool {
	o, _ := r.get(name)
	return o.sound()
}

func (r *record) confirm(name filestore.Name, content sum) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.objects[name] = object{Sum: content, UnixMilli: time.Now().UnixMilli()}
	r.mu.seenAt, r.mu.unsaved = r.place, true
}

// lose notes a bad or missing object, and reports whether it was sound before.
func (r *record) lose(name filestore.Name) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	o, known := r.mu.objects[name]
	if known && !o.Lost {
		r.mu.objects[name], r.mu.unsaved = o.lost(), true
	}
	return o.sound()
}

// compare notes a listing that began at a time. It returns how many of the state's files have gone from the backup.
func (r *record) compare(listing []filestore.Name, begun time.Time, state filestore.List) (lost int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(listing) > 0 && r.mu.seenAt != r.place {
		r.mu.seenAt, r.mu.unsaved = r.place, true
	}
	before := r.mu.objects
	r.mu.unsaved = r.mu.unsaved || len(listing) > len(before)
	r.mu.objects = make(map[filestore.Name]object, len(listing))
	for _, name := range listing {
		if r.mu.objects[name] = before[name]; before[name].Lost { // somebody may have brought it back
			r.mu.objects[name] = object{Suspect: true}
		}
		delete(before, name)
	}
	for name, o := range before {
		if at := time.UnixMilli(o.UnixMilli + 1); at.After(begun) && time.Until(at) < time.Second { // stored meanwhile
			r.mu.objects[name] = o
			continue
		}
		r.mu.unsaved = true
		if _, needed := state.Find(name); needed {
			if r.mu.objects[name] = o.lost(); o.sound() {
				lost++
			}
		}
	}
	return lost
}

// stalest returns the stored file that was verified longest ago, unless that was within a period. A time in the
// future is from a wrong clock, and counts like a past one.
func (r *record) stalest(files []filestore.File, period time.Duration) (found filestore.File, due bool) {
	now := time.Now()
	for _, f := range files {
		o, _ := r.get(f.Name)
		if age := now.Sub(time.UnixMilli(o.UnixMilli)).Abs(); o.sound() && age > period {
			found, due, period = f, true, age
		}
	}
	return found, due
}
