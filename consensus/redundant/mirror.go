package redundant

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/internal/wire"
)

// A mirror is the second copy of a write-ahead log or a manifest.
type mirror struct {
	of   string // the name of pebble's file
	salt uint64
}

const mirrorSuffix = ".mirror"

func (m mirror) name() string { return fmt.Sprintf("%s.%016x%s", m.of, m.salt, mirrorSuffix) }

// mirrors returns the mirrors among the names of files.
func mirrors(names []string) (all []mirror) {
	for _, name := range names {
		rest, ok := strings.CutSuffix(name, mirrorSuffix)
		if dot := strings.LastIndexByte(rest, '.'); ok && dot > 0 {
			if salt, err := strconv.ParseUint(rest[dot+1:], 16, 64); err == nil {
				all = append(all, mirror{rest[:dot], salt})
			}
		}
	}
	return all
}

func (f *FS) mirrorOf(name string) (_ mirror, ok bool, err error) {
	names, err := f.List(f.dir)
	for _, m := range mirrors(names) {
		if m.of == name {
			return m, true, nil
		}
	}
	return mirror{}, false, err
}

// removeMirror removes the mirror of a file for good, if there is one.
func (f *FS) removeMirror(name string) error {
	m, ok, err := f.mirrorOf(name)
	if !ok {
		return err
	}
	return cmp.Or(f.FS.Remove(f.path(m.name())), disk.SyncDir(f.FS, f.dir))
}

// A frame describes one write. doc.go draws it.
type frame struct {
	offset, end   int64
	synced        int64
	before, after uint32
	note          []byte
	data          []byte // may be damaged or short
}

func (fr frame) append(b []byte, salt uint64) []byte {
	w := wire.Writer{Buf: b}
	w.Uint64(salt)
	w.Uint64(uint64(fr.offset))
	w.Uint32(uint32(fr.end - fr.offset))
	w.Uint64(uint64(fr.synced))
	w.Uint32(fr.before)
	w.Uint32(fr.after)
	w.Uint8(byte(len(fr.note)))
	w.Fixed(fr.note)
	w.Uint32(crc32.Checksum(w.Buf[len(b):], castagnoli))
	return append(w.Buf, fr.data...)
}

// is reports whether data is what the write has written.
func (fr frame) is(data []byte) bool {
	return int64(len(data)) == fr.end-fr.offset && crc32.Update(fr.before, castagnoli, data) == fr.after
}

// frames returns the frames with a sound header, in the order of their writes.
func frames(b []byte, salt uint64) (all []frame) {
	for mark := binary.BigEndian.AppendUint64(nil, salt); ; b = b[1:] {
		at := bytes.Index(b, mark)
		if at < 0 {
			// A misdirected write may have moved frames.
			slices.SortStableFunc(all, func(a, b frame) int { return cmp.Or(cmp.Compare(a.offset, b.offset), cmp.Compare(a.end, b.end)) })
			return all
		}
		b = b[at:]
		r := wire.Reader{Rest: b[len(mark):]}
		offset, length := int64(r.Uint64()), int64(r.Uint32())
		fr := frame{offset: offset, end: offset + length, synced: int64(r.Uint64()), before: r.Uint32(), after: r.Uint32()}
		fr.note = r.Take(int(r.Uint8()))
		if header := b[:len(b)-len(r.Rest)]; r.Uint32() == crc32.Checksum(header, castagnoli) && r.Err == nil {
			fr.data = span(r.Rest, 0, length)
			all = append(all, fr)
		}
	}
}

// span returns as much of b[from:to] as there is.
func span(b []byte, from, to int64) []byte {
	return b[min(from, int64(len(b))):min(to, int64(len(b)))]
}

// A mirroredFile writes a file and its mirror. Pebble writes and syncs it in one goroutine at a time.
type mirroredFile struct {
	zeroedFile
	fs     *FS
	mirror mirror
	second zeroedFile

	sum       uint32 // of the file
	synced    int64  // length of the file at the last sync
	allocated int64  // size of the mirror at its last fsync
	inPlace   bool   // see disk.OverwritesInPlace
	buffer    []byte
}

func (f *FS) createMirrored(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.removeMirror(name); err != nil {
		return nil, err
	}
	return f.openMirrored(mirror{}, name, func(_, name string) (vfs.File, error) { return f.FS.Create(f.path(name), category) })
}

func (f *FS) reuseMirrored(old mirror, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.openMirrored(old, name, func(old, name string) (vfs.File, error) {
		file, err := f.FS.ReuseForWrite(f.path(old), f.path(name), category)
		if err == nil && !isWAL(name) {
			// With its old name and new content, the mirror would look damaged after a crash.
			if err = disk.SyncDir(f.FS, f.dir); err != nil {
				return nil, errors.Join(err, file.Close())
			}
		}
		return file, err
	})
}

// openMirrored opens a mirror, and then its file. Pebble syncs the directory before it writes.
func (f *FS) openMirrored(old mirror, name string, open func(old, name string) (vfs.File, error)) (vfs.File, error) {
	zeroed := func(oldName, newName string) (z zeroedFile, err error) {
		if z.File, err = open(oldName, newName); err != nil {
			return z, err
		}
		info, err := z.Stat()
		if err != nil {
			return z, errors.Join(err, z.Close())
		}
		if z.size = info.Size(); isWAL(name) {
			z.ahead = zeroPages
		}
		return z, nil
	}
	m := &mirroredFile{fs: f, mirror: mirror{name, rand.Uint64()}}
	var err error
	if m.second, err = zeroed(old.name(), m.mirror.name()); err != nil {
		return nil, err
	}
	if isWAL(name) { // the note must outlast the previous write-ahead log
		m.inPlace, err = disk.OverwritesInPlace(m.second.File), cmp.Or(m.writeFrame(nil), m.syncSecond())
	}
	if err == nil {
		m.zeroedFile, err = zeroed(old.of, name)
	}
	if err != nil {
		return nil, errors.Join(err, m.second.Close())
	}
	return m, nil
}

func (m *mirroredFile) writeFrame(p []byte) error {
	fr := frame{m.end, m.end + int64(len(p)), m.synced, m.sum, crc32.Update(m.sum, castagnoli, p), *m.fs.note.Load(), p}
	m.sum, m.buffer = fr.after, fr.append(m.buffer[:0], m.mirror.salt)
	_, err := m.second.Write(m.buffer)
	return err
}

// Write implements io.Writer.
func (m *mirroredFile) Write(p []byte) (int, error) {
	if err := m.writeFrame(p); err != nil {
		return 0, err
	}
	return m.zeroedFile.Write(p)
}

// Sync implements vfs.File.
func (m *mirroredFile) Sync() error { return m.sync(m.File.Sync) }

// SyncData implements vfs.File.
func (m *mirroredFile) SyncData() error { return m.sync(m.File.SyncData) }

// sync makes both copies durable (invariant 1). Most of an fsync is the flush of the device's cache,
// which covers all files. So if the mirror has only overwritten its own blocks, it is enough that they
// reach the device before the fsync of pebble's file. The durability of pebble's file never depends on
// that. A mirror that has grown needs its own fsync, but its new blocks are then in the same commit of the
// file system's journal as the file's.
func (m *mirroredFile) sync(first func() error) (err error) {
	if m.inPlace {
		err = disk.WriteBack(m.File, m.second.File)
	}
	if err == nil {
		err = first()
	}
	if err == nil && (!m.inPlace || m.second.size != m.allocated) {
		err = m.syncSecond()
	}
	if err != nil {
		return err
	}
	if m.synced = m.end; !isWAL(m.mirror.of) {
		return m.writeFrame(nil) // for invariant 2, because the next write to a manifest may be days away
	}
	return nil
}

func (m *mirroredFile) syncSecond() error {
	m.allocated = m.second.size
	return m.second.SyncData()
}

// Close implements io.Closer.
func (m *mirroredFile) Close() error { return errors.Join(m.File.Close(), m.second.Close()) }

// Recover repairs the write-ahead logs and the manifests from their mirrors. The caller holds pebble's
// lock, and has not opened pebble yet. If both copies lack a synced write, pebble gets an ErrCorrupt when
// it opens that file. Recover returns that error itself only if the file is missing.
//
// note is the last one (SetNote), also with ErrCorrupt. It is empty if it may be out of date: the end of
// the last mirror is damaged, or a program without mirrors has written since.
func (f *FS) Recover() (note []byte, err error) {
	names, err := f.List(f.dir)
	if err != nil {
		return nil, err
	}
	f.ruined.Clear()
	all, newest, foreign := mirrors(names), uint64(0), uint64(0)
	for _, m := range all {
		newest = max(newest, walNumber(m.of))
	}
	for _, name := range names {
		if isWAL(name) && !slices.ContainsFunc(all, func(m mirror) bool { return m.of == name }) {
			foreign, err = max(foreign, walNumber(name)), errors.Join(err, f.untilNeeded(name, f.checkUnmirrored(name)))
		}
	}
	for _, m := range all {
		if foreign > newest && !f.exists(m.of) { // version 1.0 has deleted the file
			err = errors.Join(err, f.FS.Remove(f.path(m.name())))
			continue
		}
		last, failed := f.restore(m, true)
		if err = errors.Join(err, f.untilNeeded(m.of, failed)); newest > foreign && walNumber(m.of) == newest {
			note = last
		}
	}
	return note, err
}

// untilNeeded keeps the damage of a file for Open, and returns other errors. Only pebble knows whether it
// needs the file: it keeps old ones for reuse, and a power cut brings back files that it has deleted.
func (f *FS) untilNeeded(name string, err error) error {
	if !errors.Is(err, consensus.ErrCorrupt) || !f.exists(name) {
		return err
	}
	f.ruined.Store(name, err)
	return nil
}

// walNumber returns the number of a write-ahead log; 0 for another file.
func walNumber(name string) uint64 {
	n, _ := strconv.ParseUint(strings.TrimSuffix(name, ".log"), 10, 64)
	return n
}

// restore repairs a file from its mirror, and returns the note as Recover does. Unless the file is
// closed, it leaves the unsynced end to the writer.
func (f *FS) restore(m mirror, closed bool) (note []byte, err error) {
	second, err1 := f.read(m.name(), 0, math.MaxInt64) // first, so that the file is no older
	data, err2 := f.read(m.of, 0, math.MaxInt64)
	all := frames(second, m.salt)
	if err := errors.Join(err1, err2); err != nil || len(all) == 0 {
		return nil, err
	}
	last := all[len(all)-1]
	if !closed {
		all = slices.DeleteFunc(all, func(fr frame) bool { return fr.end > last.synced })
	}
	patches, sound := compare(data, all)
	if err := f.apply(m.of, m.name(), patches); err != nil || !f.exists(m.name()) {
		return nil, err
	}
	if len(patches) > 0 && patches[0].offset < last.synced { // a later write may just have been torn
		f.repaired(m.of)
	}
	// The header of each of pebble's chunks has the number of its file. Padding may come before it.
	const nextHeaderBytes = 32
	if !bytes.Contains(span(data, last.end, last.end+nextHeaderBytes), binary.LittleEndian.AppendUint32(nil, uint32(walNumber(m.of)))) {
		note = slices.Clone(last.note)
	}
	if sound < last.synced {
		err = fmt.Errorf("%w: %s and its mirror are both damaged after byte %d, and were synced up to byte %d", consensus.ErrCorrupt, f.path(m.of), sound, last.synced)
	}
	return note, err
}

// compare returns the patches that a file needs, and the length up to which it is sound with them.
func compare(data []byte, all []frame) (patches []patch, sound int64) {
	sum := uint32(0)
	for _, fr := range all {
		// The frames of a damaged place in the mirror are missing.
		if gap := (frame{offset: sound, end: fr.offset, before: sum, after: fr.before}); fr.offset < sound {
			continue
		} else if !gap.is(span(data, sound, fr.offset)) {
			break
		}
		sound, sum = fr.offset, fr.before
		if fr.is(span(data, fr.offset, fr.end)) {
			sound, sum = fr.end, fr.after
		} else if fr.is(fr.data) {
			sound, sum, patches = fr.end, fr.after, append(patches, patch{fr.offset, fr.data})
		}
	}
	return patches, sound
}
