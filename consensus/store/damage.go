package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

// This file finds damage, and repairs what needs no other node. "Damage" in doc.go has the design.

// Damage is what a store knows about damage to its files. It outlasts a failed Open. The zero value
// knows of none, and its methods may be called concurrently.
type Damage struct {
	repairs atomic.Uint64
	mu      struct {
		sync.Mutex
		places map[place]error
	}
}

// A place is a table or an entry. The zero place stands for damage that only Reset cures.
type place struct {
	table string
	lsn   consensus.LSN
}

// Repairs returns how many damaged places were repaired.
func (d *Damage) Repairs() uint64 { return d.repairs.Load() }

// CountRepair adds to Repairs. Other stores on the same disk may call it too.
func (d *Damage) CountRepair() { d.repairs.Add(1) }

// Err describes damage that is not repaired yet, with its LSN if that is known; nil if there is none.
// The error is a consensus.ErrCorrupt.
func (d *Damage) Err() error {
	if all := d.list(); len(all) > 0 {
		return d.at(all[0])
	}
	return nil
}

// NeedsReset reports whether other data than entries are damaged, so that Store.Repair cannot help.
func (d *Damage) NeedsReset() bool { return d.at(place{}) != nil }

// list returns the damaged places, the entries first.
func (d *Damage) list() []place {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.SortedFunc(maps.Keys(d.mu.places), func(a, b place) int {
		return cmp.Or(cmp.Compare(a.lsn-1, b.lsn-1), cmp.Compare(a.table, b.table))
	})
}

func (d *Damage) at(p place) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.places[p]
}

// set notes the damage of a place, or with nil its end. It reports whether the place was damaged before.
func (d *Damage) set(p place, err error) (known bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.places == nil {
		d.mu.places = map[place]error{}
	}
	_, known = d.mu.places[p]
	if d.mu.places[p] = err; err == nil {
		delete(d.mu.places, p)
	}
	return known
}

func (d *Damage) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.mu.places)
}

// damaged notes damage, and returns err. The reader may be a client or another node, so the operator
// hears of the damage from here.
func (s *Store) damaged(p place, err error) error {
	if !s.opts.Damage.set(p, err) {
		s.opts.Logger.Error("the log on this disk is damaged", "err", err)
	}
	return err
}

// lost returns the error of a read that cannot wait for Repair. If a table is the cause, the store needs a Reset.
func (s *Store) lost(err error) error {
	if errors.Is(err, consensus.ErrCorrupt) && slices.ContainsFunc(s.opts.Damage.list(), func(p place) bool { return p.table != "" }) {
		s.opts.Damage.set(place{}, err)
	}
	return err
}

func (s *Store) repaired(what string) {
	s.opts.Damage.CountRepair()
	s.opts.Logger.Warn("repaired damage to the log; check the disk", "place", what)
}

// tableFailed repairs a table in which pebble has just found damage. The read fails, but may be repeated.
func (s *Store) tableFailed(info pebble.DataCorruptionInfo) {
	p := place{table: s.opts.FS.PathBase(info.Path)}
	if s.opts.Damage.at(p) != nil {
		return
	}
	err := s.fs.Repair(p.table, disk.Unpaced)
	if err == nil { // the parity may have been made of a damaged table
		err = disk.CheckTable(s.fs, info.Path, disk.Unpaced)
	}
	if err != nil && !errors.Is(err, consensus.ErrCorrupt) {
		err = fmt.Errorf("%w: %v", consensus.ErrCorrupt, err)
	}
	if err != nil {
		_ = s.damaged(p, err)
	}
}

// again calls read, and repeats it as long as it fails with damage that was repaired meanwhile.
func (s *Store) again(read func() error) (err error) {
	const attempts = 4 // a disk may lose the repairs too
	for range attempts {
		before := s.opts.Damage.Repairs()
		if err = read(); err == nil || s.opts.Damage.Repairs() == before || !pebble.IsCorruptionError(err) {
			break
		}
	}
	return err
}

// recoverFiles prepares the directory for pebble, and loads the note. A thorough call follows a failed
// attempt to open pebble, and reads all tables.
func (s *Store) recoverFiles(thorough bool) error {
	fs, dir := s.opts.FS, s.opts.Dir
	names, err := fs.List(dir)
	if err != nil || len(names) == 0 {
		return nil //nolint:nilerr // the directory is new, or pebble reports the error
	}
	lock, err := pebble.LockDirectory(dir, fs)
	if err != nil {
		return openError(err)
	}
	defer lock.Close()
	note, err := s.fs.Recover()
	if s.setPromise(decodePromise(note)); err != nil {
		return err
	}
	tables, err := s.fs.Tables()
	if err != nil {
		return err
	}
	// Pebble would take such a directory for a new one, and delete the tables.
	if found, err := pebble.Peek(dir, fs); err == nil && !found.Exists && len(tables) > 0 {
		return fmt.Errorf("%w: the directory has tables, but no marker names their manifest", consensus.ErrCorrupt)
	}
	if !thorough {
		return nil
	}
	for _, name := range tables {
		_ = s.fs.Repair(name, disk.Unpaced) // pebble reports the damage of the tables that it needs
	}
	return nil
}

// payloadsPerCheck is how many payload files one disk.Check reads.
const payloadsPerCheck = 256

// Checks returns the steps that read the whole store from the disk again. They repair what they can, and
// leave other damage in Options.Damage.
func (s *Store) Checks() (checks []disk.Check, err error) {
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.leave()
	files, err := s.liveFiles()
	for _, name := range files {
		checks = append(checks, disk.Check{Name: name, Run: func(pace disk.Pace) error {
			err := s.fs.Repair(name, pace)
			if errors.Is(err, consensus.ErrCorrupt) && strings.HasSuffix(name, ".sst") {
				return s.damaged(place{table: name}, err)
			} else if errors.Is(err, consensus.ErrCorrupt) {
				return s.damaged(place{}, err)
			}
			return err
		}})
	}
	var owned []ownedFile
	err = errors.Join(err, s.ownedFiles(0, s.Next(), func(lsn consensus.LSN, n fileNumber) error {
		owned = append(owned, ownedFile{lsn, n})
		return nil
	}))
	for some := range slices.Chunk(owned, payloadsPerCheck) {
		name := fmt.Sprintf("%s up to lsn %020d", payloadDir, some[len(some)-1].lsn)
		checks = append(checks, disk.Check{Name: name, Run: func(pace disk.Pace) error { return s.checkPayloads(some, pace) }})
	}
	return checks, err
}

// liveFiles returns the names of the manifest and the tables in use. Pebble keeps the previous manifest, and
// deletes the incomplete tables of a crash at its leisure.
func (s *Store) liveFiles() ([]string, error) {
	found, err1 := pebble.Peek(s.opts.Dir, s.opts.FS)
	levels, err2 := s.db.SSTables()
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	var files []string
	if found.Exists { // not while pebble moves its marker
		files = append(files, s.opts.FS.PathBase(found.ManifestFilename))
	}
	for _, t := range slices.Concat(levels...) {
		files = append(files, t.BackingSSTNum.String()+".sst")
	}
	slices.Sort(files)
	return slices.Compact(files), nil
}

type ownedFile struct {
	lsn    consensus.LSN
	number fileNumber
}

func (s *Store) checkPayloads(files []ownedFile, pace disk.Pace) (damage error) {
	for _, f := range files {
		if err := s.enter(); err != nil {
			return err
		}
		disk.Uncache(s.opts.FS, s.payloadPath(f.number.name()))
		entries, err := s.readDisk(context.Background(), f.lsn, f.lsn+1, 1, 0, "")
		s.leave()
		if err == nil {
			err = pace(len(entries[0].Record.Payload))
		}
		if errors.Is(err, consensus.ErrCorrupt) {
			damage = cmp.Or(damage, err)
		} else if err != nil && !errors.Is(err, consensus.ErrTrimmed) {
			return err
		}
	}
	return damage
}
