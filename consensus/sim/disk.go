package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"ledgerd/consensus"
	"ledgerd/consensus/store"
)

// disk is a node's file system. It can be copied as a crash would leave it: with all synced data,
// and with all, some or none of the rest.
//
// Unsynced data lies in pebble's buffers until one of pebble's goroutines writes it. So the seed
// does not decide what the files hold, except right before an fsync: everything is written, nothing
// of it is synced, and the writer waits. A crash that keeps unsynced data therefore happens there:
// in the current write, or in an extra one that changes nothing.
type disk struct {
	dir string // of the node's store
	mem *vfs.MemFS
	fs  vfs.FS // mem with faults, for the store

	mu struct { // the hook is called on pebble's goroutines
		sync.Mutex
		armed       bool
		fail        error      // result of the armed fsync
		full        bool       // writes return ENOSPC
		lies        bool       // fsyncs of the write-ahead log do nothing (TrustFailedSync)
		all, synced *vfs.MemFS // at the moment of the fsync
	}
}

// emptyDisk returns a new disk.
func emptyDisk() *disk { return newDisk(vfs.NewCrashableMem(), "log") }

func newDisk(mem *vfs.MemFS, dir string) *disk {
	d := &disk{mem: mem, dir: dir}
	d.fs = fresh{d, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch op.Kind {
		case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
			if strings.HasSuffix(op.Path, ".log") {
				return d.syncing()
			}
		case errorfs.OpFileWrite, errorfs.OpFileWriteAt, errorfs.OpFilePreallocate:
			return d.writing()
		default:
		}
		return nil
	}))}
	return d
}

// fresh creates a new file instead of reusing an old one, because errorfs does not watch reused
// files.
type fresh struct {
	d *disk
	vfs.FS
}

func (f fresh) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	if err == nil && strings.Contains(name, ".log") { // also its mirror
		file = logFile{file, f.d}
	}
	return file, err
}

// logFile is a write-ahead log whose fsyncs may do nothing.
type logFile struct {
	vfs.File
	d *disk
}

func (f logFile) Sync() error {
	if f.d.lying() {
		return nil
	}
	return f.File.Sync()
}

func (f logFile) SyncData() error {
	if f.d.lying() {
		return nil
	}
	return f.File.SyncData()
}

func (f logFile) SyncTo(n int64) (bool, error) {
	if f.d.lying() {
		return true, nil
	}
	return f.File.SyncTo(n)
}

func (d *disk) lying() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.lies
}

// lie makes the fsyncs of the write-ahead log do nothing from now on.
func (d *disk) lie() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.lies = true
}

func (f fresh) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.Remove(old); err != nil {
		return nil, err
	}
	return f.Create(name, category)
}

func (d *disk) syncing() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.mu.armed || d.mu.fail != nil && rotating() {
		return nil
	}
	d.mu.armed = false
	d.mu.all, d.mu.synced = whole(d.mem), d.mem.CrashClone(vfs.CrashCloneCfg{})
	return d.mu.fail
}

// rotating reports whether pebble is closing a full write-ahead log. If that fails, pebble ends the
// process, which the simulation could not survive. The next fsync fails instead.
func rotating() bool {
	var callers [32]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers[:])])
	for {
		f, more := frames.Next()
		if strings.HasSuffix(f.Function, ").rotateWAL") {
			return true
		}
		if !more {
			return false
		}
	}
}

// writing returns ENOSPC while the disk is full.
func (d *disk) writing() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.full {
		return syscall.ENOSPC
	}
	return nil
}

// whole returns a copy of all written data, synced or not.
func whole(mem *vfs.MemFS) *vfs.MemFS {
	return mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(0, 0))})
}

// arm makes the next fsync of a write-ahead log the moment of a crash. The fsync returns fail.
func (d *disk) arm(fail error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.armed, d.mu.fail, d.mu.all, d.mu.synced = true, fail, nil, nil
}

// fill makes the disk full, or makes room again.
func (d *disk) fill(full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.full = full
}

// A loss says how much unsynced data a crash destroys.
type loss int

const (
	none loss = iota // the process was killed
	some             // the power failed: some blocks remain, and a file may end inside a block
	most             // the power failed: nothing remains
)

func (l loss) String() string { return [...]string{"none", "some", "most"}[l] }

// after returns the disk as a crash leaves it.
func (d *disk) after(st *store.Store, l loss, dice uint64) *disk {
	if l == most || d.lying() {
		return newDisk(d.mem.CrashClone(vfs.CrashCloneCfg{}), d.dir)
	}
	d.mu.Lock()
	var err error
	caught := d.mu.all != nil
	d.mu.Unlock()
	if !caught {
		d.arm(nil)
		err = st.EngineArea(noEpoch).Write(true, func(b *store.EngineBatch) error { return b.Set([]byte("crash")) })
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.all == nil {
		panic(fmt.Sprintf("sim: a synced write did not sync: %v", err))
	}
	if l == none {
		return newDisk(d.mu.all, d.dir)
	}
	tear(d.dir, d.mu.synced, d.mu.all, dice)
	return newDisk(d.mu.synced, d.dir)
}

// noEpoch is an epoch without an engine. Nobody reads its engine area.
const noEpoch consensus.Epoch = 1 << 60

// tear adds some of the unsynced data to the synced data: of the write-ahead logs, and of files
// that are not pebble's. Pebble's other files stay as they were synced, because pebble's own
// goroutines decide which of them exist, and their numbers. For the same reason, a write-ahead log
// is identified by its age.
func tear(logDir string, synced, all *vfs.MemFS, dice uint64) {
	names, err := all.List(logDir)
	if err != nil {
		panic(err)
	}
	slices.Sort(names)
	logs := 0
	for _, name := range slices.Backward(names) {
		path, which := all.PathJoin(logDir, name), name
		switch {
		case strings.HasSuffix(name, ".log"):
			logs++
			which = fmt.Sprintf("log %d", logs)
		case strings.Contains(name, ".log.") && dice%4 == 0: // all or nothing, because pebble's goroutines cut the frames
			rewrite(synced, logDir, path, content(all, path))
			continue
		case pebbles(name):
			continue
		}
		if from, to := content(synced, path), content(all, path); !slices.Equal(from, to) {
			rewrite(synced, logDir, path, mixed(from, to, fate(dice, which)))
		}
	}
}

// pebbles reports whether a file is one of pebble's, other than a write-ahead log.
func pebbles(name string) bool {
	return slices.ContainsFunc([]string{".sst", ".parity", ".mirror", ".blob", ".dbtmp"}, func(s string) bool { return strings.HasSuffix(name, s) }) ||
		slices.ContainsFunc([]string{"MANIFEST-", "OPTIONS-", "marker.", "LOCK"}, func(s string) bool { return strings.HasPrefix(name, s) })
}

// mixed returns from with some of the blocks of to. Half the time the result ends inside a block,
// or has only zeros from there on.
func mixed(from, to []byte, dice func(uint64) uint64) []byte {
	const block = 4096
	b := slices.Clone(from)
	for i := 0; i < len(to); i += block {
		if dice(uint64(i))%2 == 0 {
			continue
		}
		end := min(i+block, len(to))
		if n := end - len(b); n > 0 {
			b = append(b, make([]byte, n)...)
		}
		copy(b[i:end], to[i:end])
	}
	if n := len(b) - len(from); n > 0 && dice(1)%2 == 0 {
		cut := len(from) + int(dice(2)%uint64(n))
		if clear(b[cut:]); dice(3)%2 == 0 {
			b = b[:cut]
		}
	}
	return b
}

// fate returns the dice for one file. They do not depend on the other files, because pebble deletes
// old ones at any time.
func fate(dice uint64, name string) func(uint64) uint64 {
	return func(n uint64) uint64 {
		h := fnv.New64a()
		_, _ = h.Write(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte(name), dice), n))
		x := h.Sum64()
		return x ^ x>>29 ^ x>>47
	}
}

func content(from *vfs.MemFS, path string) []byte {
	f, err := from.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		panic(err)
	}
	defer f.Close()
	b, err := io.ReadAll(f)
	if err != nil {
		panic(err)
	}
	return b
}

func rewrite(fs *vfs.MemFS, logDir, path string, b []byte) {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		panic(err)
	}
	_, err1 := f.Write(b)
	err2, err3 := f.Sync(), f.Close()
	dir, err4 := fs.OpenDir(logDir)
	if err := errors.Join(err1, err2, err3, err4, dir.Sync(), dir.Close()); err != nil {
		panic(err)
	}
}
