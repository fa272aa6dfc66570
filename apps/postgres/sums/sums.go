package sums

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strconv"

	"ledgerd/apps/postgres/process"
)

// File is the name of the checksums in a data directory.
const File = "ledgerd.sums"

// ErrDamaged is wrapped by an error that names a damaged file.
var ErrDamaged = errors.New("the data directory is damaged")

const (
	pageBytes    = 8 << 10
	segmentPages = 32       // in a file
	maxFileBytes = 64 << 20 // of File, without compression
)

// A log is a directory of numbered entries (access/transam/slru.c).
type log struct {
	dir     string
	counter string                               // of the next entry, in the output of pg_controldata
	entries uint32                               // on a page
	open    func(page []byte, entry uint32) bool // reports whether the entry may still get its value
	clear   func(page []byte, entry uint32)
}

const xact = 0 // in logs

var logs = [...]log{
	{
		dir: "pg_xact", counter: "NextXID", entries: 4 * pageBytes,
		open: func(page []byte, i uint32) bool {
			const committed, aborted = 1, 2
			status := page[i/4] >> (i % 4 * 2) & 3
			return status != committed && status != aborted
		},
		clear: func(page []byte, i uint32) { page[i/4] &^= 3 << (i % 4 * 2) },
	},
	{
		dir: "pg_multixact/offsets", counter: "NextMultiXactId", entries: pageBytes / 4,
		open:  func(page []byte, i uint32) bool { return [4]byte(page[4*i:]) == [4]byte{} },
		clear: func(page []byte, i uint32) { clear(page[4*i:][:4]) },
	},
	{ // groups of four flags and four transactions
		dir: "pg_multixact/members", counter: "NextMultiOffset", entries: pageBytes / 20 * 4,
		open: func(page []byte, i uint32) bool { return [4]byte(page[i/4*20+4+i%4*4:]) == [4]byte{} },
		clear: func(page []byte, i uint32) {
			page[i/4*20+i%4] = 0
			clear(page[i/4*20+4+i%4*4:][:4])
		},
	},
}

// reserved bounds the entries of pg_multixact that sessions have reserved at a checkpoint, and not written yet.
const reserved = 1 << 18

// lastMajor is the newest version of PostgreSQL whose pg_multixact has this layout.
const lastMajor = 18

// A record is the content of File, in gob and gzip.
type record struct {
	Next    [len(logs)]uint32
	Settled [len(logs)]uint32          // earlier entries are final even without a value, as after a crash
	Pages   [len(logs)]map[uint32]page // by their numbers

	Control []byte           // the start of pg_control, if the server had stopped
	Sizes   map[string]int64 // of the tables' files at that time
}

type page struct {
	Sum  uint32
	Open []uint16 // the entries before Next that are not final
}

// Check compares a data directory with its File, if it has one. Errors: ErrDamaged, and those of the files.
func Check(data *os.Root) error {
	old, err := load(data)
	if err != nil {
		return err
	}
	return old.compare(data, nil)
}

// Record is Check, and returns a new content for File. control is the output of pg_controldata from before the
// call. stopped means that the server has shut down cleanly.
func Record(data *os.Root, major int, control []byte, stopped bool) ([]byte, error) {
	old, err := load(data)
	if err != nil {
		return nil, err
	}
	number := func(name string) uint32 {
		m := regexp.MustCompile(`(?m)'s ` + name + `: +(?:\d+:)?(\d+)$`).FindSubmatch(control)
		if m == nil {
			err = fmt.Errorf("pg_controldata does not show %s", name)
			return 0
		}
		n, _ := strconv.ParseUint(string(m[1]), 10, 64) // these are digits
		return uint32(n)
	}
	next := new(record)
	for i, l := range logs {
		if i == xact || major <= lastMajor {
			next.Next[i], next.Pages[i] = number(l.counter), make(map[uint32]page)
			next.Settled[i] = next.Next[i] - reserved
		}
	}
	next.Settled[xact] = number("oldestXID")
	for _, xid := range []uint32{old.Settled[xact], number("oldestActiveXID")} { // 0 after a shutdown
		if xid != 0 && before(next.Settled[xact], xid) {
			next.Settled[xact] = xid
		}
	}
	if err == nil {
		err = old.compare(data, next)
	}
	if err == nil && stopped {
		err = next.measure(data)
	}
	if err != nil {
		return nil, err
	}
	var content bytes.Buffer
	out := gzip.NewWriter(&content)
	err = errors.Join(gob.NewEncoder(out).Encode(next), out.Close())
	return content.Bytes(), err
}

// Checkpoint returns a value that changes with each checkpoint and restartpoint. It costs one small read.
func Checkpoint(data *os.Root) string {
	const end = 40 // of the field checkPoint (catalog/pg_control.h)
	if b := readControl(data); len(b) >= end {
		return string(b[end-8 : end])
	}
	return ""
}

func readControl(data *os.Root) []byte {
	b, _ := process.ReadFile(data, "global/pg_control", 512) // the server reports the error
	return b
}

// before compares numbers that wrap around.
func before(a, b uint32) bool { return int32(a-b) < 0 }

func load(data *os.Root) (*record, error) {
	r := new(record)
	content, err := process.ReadFile(data, File, maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	} else if err != nil {
		return nil, err
	}
	in, err := gzip.NewReader(bytes.NewReader(content))
	if err == nil {
		content, err = io.ReadAll(io.LimitReader(in, maxFileBytes))
	}
	if err == nil {
		err = gob.NewDecoder(bytes.NewReader(content)).Decode(r)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrDamaged, File, err)
	}
	return r, nil
}

// compare checks the files against r, and adds their pages to next, which may be nil.
func (r *record) compare(data *os.Root, next *record) error {
	for i := range logs {
		if err := r.compareLog(data, i, next); err != nil {
			return err
		}
	}
	if err := checkDatabases(data); err != nil || r.Control == nil || !bytes.Equal(r.Control, readControl(data)) {
		return err
	}
	for name, size := range r.Sizes {
		if info, err := data.Lstat(name); errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() < size {
			return fmt.Errorf("%w: %q had %d bytes when the server stopped", ErrDamaged, name, size)
		}
	}
	return nil
}

func (r *record) compareLog(data *os.Root, i int, next *record) error {
	l, found := logs[i], make(map[uint32]bool)
	files, err := fs.ReadDir(data.FS(), l.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, file := range files {
		segment, err := strconv.ParseUint(file.Name(), 16, 20)
		if err != nil {
			continue
		}
		name, first := l.dir+"/"+file.Name(), uint32(segment)*segmentPages
		content, err := process.ReadFile(data, name, segmentPages*pageBytes)
		if err == nil && next != nil && before(next.Settled[i], (first+segmentPages)*l.entries) {
			err = process.SyncFile(data, name)
		}
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		found[uint32(segment)] = true
		for n := first; n < first+segmentPages; n, content = n+1, content[min(pageBytes, len(content)):] {
			whole := len(content) >= pageBytes
			if p, known := r.Pages[i][n]; known && (!whole || l.sum(content, r.Next[i]-n*l.entries, p.Open) != p.Sum) {
				return fmt.Errorf("%w: page %d of %s has changed", ErrDamaged, n-first, name)
			} else if next != nil && whole {
				next.add(i, n, content)
			}
		}
	}
	for n := range r.Pages[i] { // the server removes only its oldest files
		if segment := n / segmentPages; !found[segment] && (found[segment-1] || len(found) == 0) {
			return fmt.Errorf("%w: %s/%04X is missing", ErrDamaged, l.dir, segment)
		}
	}
	return nil
}

// add takes the checksum of page n of a log, if the checkpoint covers a part of it.
func (r *record) add(i int, n uint32, content []byte) {
	l := logs[i]
	first := n * l.entries
	if r.Pages[i] == nil || !before(first, r.Next[i]) {
		return
	}
	var p page
	for e := min(r.Next[i]-first, l.entries); e > 0 && !before(first+e-1, r.Settled[i]); e-- {
		if l.open(content, e-1) {
			p.Open = append(p.Open, uint16(e-1))
		}
	}
	p.Sum = l.sum(content, r.Next[i]-first, p.Open)
	r.Pages[i][n] = p
}

// sum returns the checksum of the first count entries of a page, without the open ones.
func (l log) sum(content []byte, count uint32, open []uint16) uint32 {
	page := bytes.Clone(content[:pageBytes])
	for e := count; e < l.entries; e++ {
		l.clear(page, e)
	}
	for _, e := range open {
		l.clear(page, uint32(e)%l.entries)
	}
	return crc32.ChecksumIEEE(page)
}

// checkDatabases checks the two small files without which nobody can log in to a database. A file that the
// server is just making, or that a crash has left to the replay, is short or begins with zeros.
func checkDatabases(data *os.Root) error {
	version, _ := process.ReadFile(data, "PG_VERSION", pageBytes) // the server checks this one when it starts
	dirs, _ := fs.Glob(data.FS(), "base/*")                       // the pattern is valid
	for file, sound := range map[string]func([]byte) bool{
		"/PG_VERSION":      func(b []byte) bool { return len(b) != len(version) || bytes.Equal(b, version) },
		"/pg_filenode.map": soundMap,
	} {
		for _, dir := range append(dirs, "global") {
			b, _ := process.ReadFile(data, dir+file, pageBytes)
			if len(b) == 0 || b[0] == 0 || sound(b) {
				continue
			}
			if again, _ := process.ReadFile(data, dir+file, pageBytes); bytes.Equal(b, again) { // no torn read
				return fmt.Errorf("%w: %q has changed", ErrDamaged, dir+file)
			}
		}
	}
	return nil
}

// soundMap checks the CRC of a pg_filenode.map (utils/cache/relmapper.c), which has grown with PostgreSQL 16.
func soundMap(b []byte) bool {
	at, known := map[int]int{512: 504, 524: 520}[len(b)]
	return !known || crc32.Checksum(b[:at], crc32.MakeTable(crc32.Castagnoli)) == binary.NativeEndian.Uint32(b[at:])
}

// needed matches the files of tables and indexes, of databases, and of prepared transactions.
var needed = regexp.MustCompile(`^(global|base/\d+)/(\d+(\.\d+)?|PG_VERSION|pg_filenode\.map)$|^pg_twophase/`)

func (r *record) measure(data *os.Root) error {
	r.Control, r.Sizes = readControl(data), make(map[string]int64)
	return fs.WalkDir(data.FS(), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !needed.MatchString(name) {
			return err
		}
		info, err := data.Lstat(name)
		if err == nil && d.Type().IsRegular() {
			r.Sizes[name] = info.Size()
		}
		return err
	})
}
