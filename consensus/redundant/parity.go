package redundant

import (
	"cmp"
	"crypto/subtle"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
)

const (
	paritySuffix = ".parity"
	stripeBytes  = 2 << 20
	tableColumns = 16
	valueColumns = 2 // of Parity: enough for 4 KiB at any offset

	stripeRecordBytes = 4 + 4*stripeBytes/pageBytes + tableColumns*pageBytes + 4
)

// A stripe has the checksums and the parity of some pages.
type stripe struct {
	columns int
	length  int
	sums    []uint32
	parity  []byte
}

func (s *stripe) add(p []byte) {
	for len(p) > 0 {
		n, at := min(len(p), pageBytes-s.length%pageBytes), s.length%(s.columns*pageBytes)
		if s.length%pageBytes == 0 {
			s.sums = append(s.sums, 0)
		}
		sum := &s.sums[len(s.sums)-1]
		if *sum = crc32.Update(*sum, castagnoli, p[:n]); at == s.length {
			s.parity = append(s.parity, p[:n]...)
		} else {
			subtle.XORBytes(s.parity[at:at+n], s.parity[at:at+n], p[:n])
		}
		s.length, p = s.length+n, p[n:]
	}
}

// seedOf ties the record of a stripe to its place.
func seedOf(table string, number int64) uint32 {
	return crc32.Checksum(binary.BigEndian.AppendUint64([]byte(table), uint64(number)), castagnoli)
}

func (s *stripe) encode(seed uint32) []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, 8+4*len(s.sums)+len(s.parity)), uint32(s.length))
	for _, sum := range s.sums {
		b = binary.BigEndian.AppendUint32(b, sum)
	}
	b = append(b, s.parity...)
	return binary.BigEndian.AppendUint32(b, crc32.Update(seed, castagnoli, b))
}

func decodeStripe(b []byte, columns int, seed uint32) (s stripe, ok bool) {
	end := len(b) - 4
	if end < 4 || crc32.Update(seed, castagnoli, b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return s, false
	}
	s = stripe{columns: columns, length: int(binary.BigEndian.Uint32(b))}
	sumsEnd := 4 + 4*((s.length+pageBytes-1)/pageBytes)
	if sumsEnd+min(s.length, columns*pageBytes) != end {
		return s, false
	}
	for sum := range slices.Chunk(b[4:sumsEnd], 4) {
		s.sums = append(s.sums, binary.BigEndian.Uint32(sum))
	}
	s.parity = b[sumsEnd:end]
	return s, true
}

// repair returns the stripe's data with the damaged pages replaced, and these pages. It changes data.
// If a column has several damaged pages, they stay as they are, and ruined is set.
func (s *stripe) repair(data []byte) (repaired []byte, patches []patch, ruined bool) {
	have := len(data)
	data = append(data, make([]byte, max(0, s.length-have))...)[:s.length]
	pages := slices.Collect(slices.Chunk(data, pageBytes))
	for i, page := range pages {
		if crc32.Checksum(page, castagnoli) == s.sums[i] && i*pageBytes+len(page) <= have {
			continue
		}
		right := slices.Clone(s.parity[i%s.columns*pageBytes:][:len(page)])
		for other := i % s.columns; other < len(pages); other += s.columns {
			if other != i {
				subtle.XORBytes(right, right, pages[other])
			}
		}
		if crc32.Checksum(right, castagnoli) != s.sums[i] {
			ruined = true
			continue
		}
		copy(page, right)
		patches = append(patches, patch{int64(i * pageBytes), right})
	}
	return data, patches, ruined
}

// Parity returns 8 KiB and a thousandth of a value's length, with which Restore repairs any 4 KiB of it.
func Parity(value []byte) []byte {
	s := stripe{columns: valueColumns}
	s.add(value)
	return s.encode(0)
}

// Restore returns a damaged value as Parity got it; nil if the damage is too large. It changes damaged.
func Restore(damaged, parity []byte) []byte {
	if s, ok := decodeStripe(parity, valueColumns, 0); ok {
		if value, _, ruined := s.repair(damaged); !ruined {
			return value
		}
	}
	return nil
}

// A parityWriter takes the bytes of a table, and writes its parity.
type parityWriter struct {
	file   vfs.File
	table  string
	number int64 // of the stripe
	stripe stripe
}

func (f *FS) createParity(table string) (*parityWriter, error) {
	file, err := f.FS.Create(f.path(table+paritySuffix), vfs.WriteCategoryUnspecified)
	return &parityWriter{file: file, table: table, stripe: stripe{columns: tableColumns}}, err
}

func (w *parityWriter) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		some := p[n:min(len(p), n+stripeBytes-w.stripe.length)]
		w.stripe.add(some)
		if n += len(some); w.stripe.length == stripeBytes {
			err = w.endStripe()
		}
	}
	return n, err
}

func (w *parityWriter) endStripe() error {
	_, err := w.file.Write(w.stripe.encode(seedOf(w.table, w.number)))
	w.number, w.stripe = w.number+1, stripe{tableColumns, 0, w.stripe.sums[:0], w.stripe.parity[:0]}
	return err
}

func (w *parityWriter) Close() error {
	return errors.Join(w.endStripe(), w.file.SyncData(), w.file.Close())
}

// A tableFile writes a table and its parity.
type tableFile struct {
	vfs.File
	parity *parityWriter
}

func (f *FS) createTable(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(f.path(name), category)
	if err != nil {
		return nil, err
	}
	parity, err := f.createParity(name)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return tableFile{file, parity}, nil
}

// Write implements io.Writer.
func (t tableFile) Write(p []byte) (int, error) {
	if _, err := t.parity.Write(p); err != nil {
		return 0, err
	}
	return t.File.Write(p)
}

// Close implements io.Closer. Pebble closes a table before it writes the manifest (invariant 3).
func (t tableFile) Close() error {
	return errors.Join(t.parity.Close(), t.File.Close())
}

// Tables returns the names of the tables, sorted. It includes a missing table whose parity is there.
func (f *FS) Tables() ([]string, error) {
	names, err := f.List(f.dir)
	for i, name := range names {
		names[i] = strings.TrimSuffix(name, paritySuffix)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !isTable(name) }), err
}

// Repair reads a complete table or a manifest from the disk, and repairs it. A sound table without a sound parity
// gets one. Pebble may be open, and may remove the file meanwhile. ErrCorrupt if damage remains.
func (f *FS) Repair(name string, pace disk.Pace) error {
	disk.Uncache(f.FS, f.path(name))
	if isManifest(name) {
		m, ok, err := f.mirrorOf(name)
		if ok {
			_, err = f.restore(m, false)
		}
		return err
	}
	disk.Uncache(f.FS, f.path(name+paritySuffix))
	covered, err := f.Mend(name, pace)
	if err == nil && !covered {
		if err = disk.CheckTable(f.FS, f.path(name), pace); err == nil {
			err = f.Protect(name, pace)
		}
	}
	if !f.exists(name) && !f.exists(name+paritySuffix) {
		return nil
	}
	return err
}

// Mend repairs the stripes of a protected file that have a sound parity, and reports whether all have.
func (f *FS) Mend(name string, pace disk.Pace) (covered bool, damage error) {
	covered = true
	for n := int64(0); ; n++ {
		record, err1 := f.read(name+paritySuffix, n*stripeRecordBytes, stripeRecordBytes)
		if len(record) == 0 {
			return false, cmp.Or(err1, damage)
		}
		data, err2 := f.read(name, n*stripeBytes, stripeBytes)
		if err := cmp.Or(err1, err2); err != nil {
			return false, err
		}
		s, ok := decodeStripe(record, tableColumns, seedOf(name, n))
		if covered = covered && ok; !ok {
			continue
		}
		_, patches, ruined := s.repair(data)
		for i := range patches {
			patches[i].offset += n * stripeBytes
		}
		if err := f.apply(name, name+paritySuffix, patches); err != nil {
			return false, err
		}
		if ruined {
			damage = fmt.Errorf("%w: %s has more damage than its parity repairs", consensus.ErrCorrupt, f.path(name))
		} else if len(patches) > 0 && f.exists(name) {
			f.repaired(name)
		}
		if err := pace(len(record) + len(data)); err != nil || s.length < stripeBytes {
			return covered, cmp.Or(damage, err)
		}
	}
}

// Adopt is Repair for a complete table of a pebble instance on another file system. The table gets its parity
// here. Nothing removes that with the table, so it is used only after pebble's own checksums have failed.
func (f *FS) Adopt(name string, pace disk.Pace) error {
	err := disk.CheckTable(f.FS, f.path(name), pace)
	if err == nil && !f.exists(name+paritySuffix) {
		return f.Protect(name, disk.Unpaced) // from the kernel's cache
	} else if !errors.Is(err, consensus.ErrCorrupt) || !f.exists(name) {
		return err
	}
	_, err = f.Mend(name, disk.Unpaced)
	return cmp.Or(err, disk.CheckTable(f.FS, f.path(name), disk.Unpaced))
}

// Protect writes the parity of a table, or of another file that never changes, as it is now.
func (f *FS) Protect(name string, pace disk.Pace) error {
	table, err := f.Open(f.path(name))
	if err != nil {
		return err
	}
	defer table.Close()
	w, err := f.createParity(name)
	if err != nil {
		return err
	}
	if _, err = io.Copy(w, pace.Reader(table)); err == nil {
		err = w.endStripe()
	}
	if err = errors.Join(err, w.file.SyncData(), w.file.Close()); err != nil || !f.exists(name) {
		_ = f.FS.Remove(f.path(name + paritySuffix)) // pebble may have removed it with the table
	}
	return err
}

// Tidy removes the parities and mirrors of files that are gone, which a crash or version 1.0 leaves.
// Pebble is open, so it has all files that it needs.
func (f *FS) Tidy() error {
	f.removal.Lock()
	defer f.removal.Unlock()
	names, err := f.List(f.dir)
	for _, name := range names {
		table, ok := strings.CutSuffix(name, paritySuffix)
		if ok && !f.exists(table) {
			err = errors.Join(err, f.FS.Remove(f.path(name)))
		}
	}
	for _, m := range mirrors(names) {
		if isWAL(m.of) && !f.exists(m.of) { // a manifest may be in the making
			err = errors.Join(err, f.FS.Remove(f.path(m.name())))
		}
	}
	return err
}
