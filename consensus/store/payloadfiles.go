package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/redundant"
)

// "Payload files" in doc.go has the design and its rules.

// FilePayloadBytes is the length from which a payload has a file of its own. A shorter payload saves
// too little to be worth a file and its two syncs.
const FilePayloadBytes = 128 << 10

// payloadDir is the directory of the files, in the store's directory. The first file creates it.
const payloadDir = "payloads"

func inFile(r consensus.Record) bool {
	return len(r.Payload) >= FilePayloadBytes && r.App != consensus.AppLog
}

// A fileNumber names a payload file. Numbers begin at 1.
type fileNumber uint64

func (n fileNumber) name() string   { return fmt.Sprintf("%012d", uint64(n)) }
func (n fileNumber) encode() []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// A payloadFile is a file with its content.
type payloadFile struct {
	number  fileNumber
	payload []byte
}

// A hold says that a value in an engine's area may refer to a file.
type hold struct {
	reference []byte              // as in the value
	key       []byte              // of the value, in the store
	record    consensus.RecordKey // zero after a restart

	// Guarded by payloadFiles.mu.
	owned      bool // an entry refers to the file too
	committing bool // the value is not stored yet
}

// referenceBytes is the length of a reference: the file's number, and the SHA-256 of its content.
const referenceBytes = 8 + sha256.Size

func (h *hold) number() fileNumber { return fileNumber(binary.BigEndian.Uint64(h.reference)) }

func (h *hold) set(b *pebble.Batch) error {
	return b.Set(key(keyHold, h.number()), slices.Concat(h.reference, h.key), nil)
}

// payloadFiles is what the store knows about its files. Files that only an entry refers to take no
// memory.
type payloadFiles struct {
	last atomic.Uint64 // the highest number in use

	// writing is held while files are written. It is taken before mu.
	writing struct {
		sync.Mutex
		made bool // the directory is durable
	}

	mu struct {
		sync.Mutex
		holds   map[fileNumber]*hold
		offered map[consensus.RecordKey]*hold // holds whose file no entry has taken yet
		swept   int                           // number of holds that the last sweep left
	}
}

func (f *payloadFiles) newNumber() fileNumber { return fileNumber(f.last.Add(1)) }

// take makes an entry the owner of the file that an engine has written for its record. It returns 0
// if there is no such file.
func (f *payloadFiles) take(record consensus.RecordKey) fileNumber {
	f.mu.Lock()
	defer f.mu.Unlock()
	h := f.mu.offered[record]
	if h == nil {
		return 0
	}
	delete(f.mu.offered, record)
	h.owned = true
	return h.number()
}

func (s *Store) payloadPath(name ...string) string {
	return s.opts.FS.PathJoin(append([]string{s.opts.Dir, payloadDir}, name...)...)
}

// setFiles lets the entries of the verdicts refer to durable files with their large payloads. It
// writes only the files that the engine has not written.
func (s *Store) setFiles(b *pebble.Batch, verdicts []Verdict) (err error) {
	var missing []*Verdict
	refer := func(v *Verdict, n fileNumber) { err = errors.Join(err, b.Set(key(keyFile, v.LSN), n.encode(), nil)) }
	for i := range verdicts {
		if v := &verdicts[i]; v.Kind == Data && inFile(v.Entry.Record) {
			if n := s.files.take(v.Key); n != 0 {
				refer(v, n)
			} else {
				missing = append(missing, v)
			}
		}
	}
	if len(missing) == 0 {
		return err
	}
	s.files.writing.Lock()
	defer s.files.writing.Unlock()
	var files []payloadFile
	for _, v := range missing {
		n := s.files.take(v.Key) // Paxos may apply a value while it writes its own vote
		if n == 0 {
			n = s.files.newNumber()
			files = append(files, payloadFile{n, v.Entry.Record.Payload})
		}
		refer(v, n)
	}
	return errors.Join(err, s.writeFiles(files))
}

// maxOpenPayloads bounds the files that writeFiles has open.
const maxOpenPayloads = 8

// writeFiles creates files, and makes them and their names durable. The caller holds files.writing.
func (s *Store) writeFiles(files []payloadFile) error {
	if len(files) == 0 {
		return nil
	}
	defer s.Watch()()
	if !s.files.writing.made {
		if err := s.opts.FS.MkdirAll(s.payloadPath(), 0o755); err != nil {
			return err
		}
		if err := disk.SyncDir(s.opts.FS, s.opts.Dir); err != nil {
			return err
		}
		s.files.writing.made = true
	}
	for some := range slices.Chunk(files, maxOpenPayloads) {
		if err := s.writeTogether(some); err != nil {
			return err
		}
	}
	return disk.SyncDir(s.opts.FS, s.payloadPath())
}

// writeTogether begins the write-back of all files before it waits for the first. So they share one
// commit of the file system's journal.
func (s *Store) writeTogether(files []payloadFile) (err error) {
	var open []vfs.File
	defer func() {
		for _, f := range open {
			err = errors.Join(err, f.Close())
		}
	}()
	for _, p := range files {
		f, err := s.opts.FS.Create(s.payloadPath(p.number.name()), vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		open = append(open, f)
		if _, err := f.WriteAt(p.payload, 0); err != nil { // Write may change its argument
			return err
		}
		if _, err := f.SyncTo(int64(len(p.payload))); err != nil {
			return err
		}
	}
	for _, f := range open {
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return nil
}

// readFile returns the content of a file, unverified.
func (s *Store) readFile(n fileNumber) ([]byte, error) {
	f, err := s.opts.FS.Open(s.payloadPath(n.name()))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	payload := make([]byte, min(info.Size(), consensus.MaxRecordBytes))
	_, err = io.ReadFull(f, payload)
	return payload, err
}

// Refer puts the payload of a record into a file, and returns a reference to the file. The value
// that the batch stores under k must contain the reference. The file stays as long as that value does.
// If the record is applied, its entry shares the file, so the payload is written once.
//
// Refer returns nil if the payload belongs into the value itself: it is short, or the store is a log
// server's.
func (b *EngineBatch) Refer(k []byte, r consensus.Record) (reference []byte, err error) {
	s := b.area.store
	if !inFile(r) || s.opts.Small {
		return nil, nil
	}
	n, bare := s.files.newNumber(), s.hashes.bare(r)
	h := &hold{reference: append(n.encode(), bare.Dropped[:]...), key: b.area.key(k), record: bare.Key()}
	b.files, b.holds = append(b.files, payloadFile{n, r.Payload}), append(b.holds, h)
	// No other node is known to have the payload yet, so the file needs a parity of its own.
	return h.reference, errors.Join(h.set(b.b), b.b.Set(key(keyParity, n), redundant.Parity(r.Payload), nil))
}

// Resolve returns the payload that a reference from EngineBatch.Refer stands for. ErrCorrupt if its
// file is missing, or damaged beyond its parity. Resolve may be called during a Scan.
func (a *EngineArea) Resolve(reference []byte) ([]byte, error) {
	if len(reference) != referenceBytes {
		return nil, fmt.Errorf("%w: reference to a payload of %d bytes", consensus.ErrCorrupt, len(reference))
	}
	s, n, hash := a.store, fileNumber(binary.BigEndian.Uint64(reference)), [sha256.Size]byte(reference[8:])
	payload, err := s.readFile(n)
	if err != nil && !errors.Is(err, fs.ErrNotExist) || sha256.Sum256(payload) == hash {
		return payload, err
	}
	parity, _ := s.get(key(keyParity, n)) // the hash decides
	if payload = redundant.Restore(payload, parity); sha256.Sum256(payload) == hash {
		s.repaired(payloadDir + "/" + n.name())
		return payload, s.rewriteFile(n, payload)
	}
	err = fmt.Errorf("%w: the file %s is missing, or has another hash than its payload", consensus.ErrCorrupt, s.payloadPath(n.name()))
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	if h := s.files.mu.holds[n]; h != nil && !h.owned { // Repair mends the file of an entry
		return nil, s.damaged(place{}, err)
	}
	return nil, err
}

// rewriteFile replaces the content of a damaged or missing file.
func (s *Store) rewriteFile(n fileNumber, payload []byte) error {
	s.files.writing.Lock()
	defer s.files.writing.Unlock()
	fresh := s.files.newNumber()
	if err := s.writeFiles([]payloadFile{{fresh, payload}}); err != nil {
		return err
	}
	return errors.Join(s.opts.FS.Rename(s.payloadPath(fresh.name()), s.payloadPath(n.name())), disk.SyncDir(s.opts.FS, s.payloadPath()))
}

// writeFiles writes the files of the batch, before it is committed, and offers them to Apply.
func (b *EngineBatch) writeFiles() error {
	if len(b.files) == 0 {
		return nil
	}
	f := &b.area.store.files
	f.writing.Lock()
	defer f.writing.Unlock()
	if err := b.area.store.writeFiles(b.files); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, h := range b.holds {
		f.mu.holds[h.number()], f.mu.offered[h.record] = h, h
		h.committing = true
	}
	return nil
}

// sweepAfter is the least number of new holds between two sweeps that a write starts.
const sweepAfter = 64

// committed lets sweeps look at the holds of the batch, and sweeps if there are many.
func (b *EngineBatch) committed() error {
	if len(b.holds) == 0 {
		return nil
	}
	s := b.area.store
	s.files.mu.Lock()
	for _, h := range b.holds {
		h.committing = false
	}
	due := len(s.files.mu.holds) >= 2*s.files.mu.swept+sweepAfter
	s.files.mu.Unlock()
	if due {
		if err := s.sweep(); err != nil {
			s.opts.Logger.Warn("cannot remove payload files", "err", err)
		}
	}
	return s.failure()
}

// committedHolds returns the holds whose values were stored.
func (f *payloadFiles) committedHolds() []*hold {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(f.mu.holds)), func(h *hold) bool { return h.committing })
}

// stillRefers reports whether the value of a hold still has the reference.
func (s *Store) stillRefers(h *hold) (bool, error) {
	v, err := s.get(h.key)
	if errors.Is(err, pebble.ErrNotFound) {
		return false, nil
	} else if err != nil {
		return false, openError(err)
	}
	return bytes.Contains(v, h.reference), nil
}

// sweep ends the holds whose values were replaced or deleted, and removes their files unless entries
// own them.
func (s *Store) sweep() error {
	var ended []*hold
	for _, h := range s.files.committedHolds() {
		if refers, err := s.stillRefers(h); err != nil {
			return err
		} else if !refers {
			ended = append(ended, h)
		}
	}
	if len(ended) > 0 {
		err := s.write(false, func(b *pebble.Batch) (err error) {
			for _, h := range ended {
				err = errors.Join(err, b.Delete(key(keyHold, h.number()), nil), b.Delete(key(keyParity, h.number()), nil))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return s.removeFiles(s.files.release(ended))
}

// release forgets holds, and returns their files that no entry owns.
func (f *payloadFiles) release(ended []*hold) (unused []fileNumber) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, h := range ended {
		if f.mu.holds[h.number()] != nil && !h.owned { // nil: another sweep was faster
			unused = append(unused, h.number())
		}
		if delete(f.mu.holds, h.number()); f.mu.offered[h.record] == h {
			delete(f.mu.offered, h.record)
		}
	}
	f.mu.swept = len(f.mu.holds)
	return unused
}

// ownedFiles calls f for each entry in [lo, hi) that has a file.
func (s *Store) ownedFiles(lo, hi consensus.LSN, f func(consensus.LSN, fileNumber) error) error {
	return s.scanTo(keyFile, uint64(lo), key(keyFile, hi), func(lsn uint64, v []byte) error {
		if len(v) != 8 {
			return consensus.Corrupt(consensus.LSN(lsn), "the number of its payload's file has %d bytes", len(v))
		}
		return f(consensus.LSN(lsn), fileNumber(binary.BigEndian.Uint64(v)))
	})
}

// filesOf returns the files of the entries in [lo, hi).
func (s *Store) filesOf(lo, hi consensus.LSN) (files []fileNumber, err error) {
	err = s.ownedFiles(lo, hi, func(_ consensus.LSN, n fileNumber) error {
		files = append(files, n)
		return nil
	})
	return files, err
}

// disown removes files whose entries no longer refer to them. It leaves the files that an engine
// still holds to a later sweep.
func (s *Store) disown(files []fileNumber) error {
	s.files.mu.Lock()
	files = slices.DeleteFunc(files, func(n fileNumber) bool {
		h := s.files.mu.holds[n]
		if h != nil {
			h.owned = false
		}
		return h != nil
	})
	s.files.mu.Unlock()
	return errors.Join(s.removeFiles(files), s.sweep())
}

// removeFiles removes files that nothing refers to. It syncs the store first, so that no crash brings
// a reference back. The next start removes the files that a crash or an error has left.
func (s *Store) removeFiles(files []fileNumber) error {
	if len(files) == 0 {
		return nil
	}
	if err := s.write(true, func(b *pebble.Batch) error { return b.LogData(nil, nil) }); err != nil {
		return err
	}
	var failed error
	for _, n := range files {
		if err := s.opts.FS.Remove(s.payloadPath(n.name())); failed == nil && !errors.Is(err, fs.ErrNotExist) {
			failed = err
		}
	}
	return failed
}

// loadFiles reads the holds, and removes the files that nothing refers to. It notes the entries whose
// files are missing as damaged.
func (s *Store) loadFiles() error {
	names, err := s.opts.FS.List(s.payloadPath())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, unused := &s.files, make(map[fileNumber]bool, len(names))
	f.mu.holds, f.mu.offered = map[fileNumber]*hold{}, map[consensus.RecordKey]*hold{}
	for _, name := range names {
		if n, err := strconv.ParseUint(name, 10, 63); err == nil && fileNumber(n).name() == name {
			unused[fileNumber(n)] = true
			f.last.Store(max(f.last.Load(), n))
		}
	}
	err = s.scan(keyHold, 0, func(n uint64, v []byte) error {
		if len(v) < referenceBytes || binary.BigEndian.Uint64(v) != n {
			return fmt.Errorf("%w: the hold on payload file %d is damaged", consensus.ErrCorrupt, n)
		}
		f.last.Store(max(f.last.Load(), n))
		v = slices.Clone(v)
		f.mu.holds[fileNumber(n)] = &hold{reference: v[:referenceBytes], key: v[referenceBytes:]}
		return nil
	})
	if err != nil {
		return err
	}
	err = s.ownedFiles(0, s.mu.next, func(lsn consensus.LSN, n fileNumber) error {
		if h := f.mu.holds[n]; h != nil {
			h.owned = true
		}
		if f.last.Store(max(f.last.Load(), uint64(n))); !unused[n] {
			_ = s.damaged(place{lsn: lsn}, consensus.Corrupt(lsn, "the file %s with its payload is missing", s.payloadPath(n.name())))
		}
		delete(unused, n)
		return nil
	})
	if err != nil {
		return err
	}
	maps.DeleteFunc(unused, func(n fileNumber, _ bool) bool { return f.mu.holds[n] != nil })
	return s.removeFiles(slices.Collect(maps.Keys(unused)))
}

// heldFiles returns the files that the values in an epoch's area refer to, with their holds.
func (s *Store) heldFiles(epoch consensus.Epoch) (files []payloadFile, holds []*hold, err error) {
	area := s.EngineArea(epoch)
	for _, h := range s.files.committedHolds() {
		refers, err := s.stillRefers(h)
		if err != nil {
			return nil, nil, err
		}
		if !refers || !bytes.HasPrefix(h.key, area.prefix) {
			continue
		}
		payload, err := area.Resolve(h.reference)
		if err != nil {
			return nil, nil, err
		}
		files, holds = append(files, payloadFile{h.number(), payload}), append(holds, h)
	}
	return files, holds, nil
}
