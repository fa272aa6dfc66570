package snapshot

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/view"
	"ledgerd/node/home"
	"ledgerd/node/specs"
)

var (
	// ErrBad means that a file is not a snapshot, is damaged, or has contradictory content.
	ErrBad = errors.New("bad snapshot file")
	// ErrExists means that the file exists.
	ErrExists = errors.New("exists already; nothing was overwritten")
	// errEmpty means that the log has no applied entries.
	errEmpty = errors.New("the log has no applied entries yet, so there is nothing to put into a snapshot")

	errUnchanged = errors.New("no application has applied anything since the newest snapshot")
)

// A file begins with its name and the version of its format.
const (
	magicPrefix = "ledgerd node snapshot "
	format      = 3
	magic       = magicPrefix + "3\n"
)

// lengthBytes is the number of bytes before the state of the log.
const lengthBytes = len(magic) + 4

// Info describes a snapshot file: the LSN of its last entry, its size, and its hash.
type Info = peer.SnapshotInfo

// Log returns the state of the log for a snapshot. *virtual.Log and *consensus.Store
// implement it.
type Log interface {
	Snapshot(ctx context.Context, lsn consensus.LSN) (consensus.LogState, error)
}

// Source makes snapshots from a log and its applications.
type Source struct {
	Log Log
	// Capture returns snapshots of all applications at one LSN, as view.Host.Capture does.
	Capture func(ctx context.Context) (consensus.LSN, []view.Part, error)
	Catalog specs.Catalog      // has the applications, with the versions of their formats
	Told    func(bytes uint64) // is called with the number of written bytes; may be nil

	newest consensus.LSN // of an existing snapshot; Write returns errUnchanged unless it captures more
}

// write writes a snapshot of all applications, which continue meanwhile. Errors: errEmpty;
// view.ErrLogBehind if the applications are ahead of the log; consensus.ErrTrimmed if the log has
// trimmed entries that the snapshot needs; view.ErrStopped if an application has stopped.
func (s Source) write(ctx context.Context, w io.Writer) (Info, error) {
	lsn, parts, err := s.Capture(ctx)
	defer func() {
		for _, part := range parts {
			part.Release()
		}
	}()
	if err != nil {
		return Info{}, err
	}
	if lsn == 0 {
		return Info{}, errEmpty
	}
	if lsn <= s.newest {
		return Info{}, errUnchanged
	}
	state, err := s.Log.Snapshot(ctx, lsn)
	if errors.Is(err, consensus.ErrUnwritten) {
		err = fmt.Errorf("%w: %w", view.ErrLogBehind, err)
	}
	if err != nil {
		return Info{}, err
	}
	out := &sumWriter{buf: bufio.NewWriterSize(w, 1<<18), sum: sha256.New(), told: s.Told}
	if err := s.writeParts(ctx, out, state.Encode(), parts); err != nil {
		return Info{}, err
	}
	return Info{LSN: lsn, Size: out.size, SHA256: consensus.Digest(out.sum.Sum(nil))}, nil
}

func (s Source) writeParts(ctx context.Context, out *sumWriter, state []byte, parts []view.Part) error {
	_, err := out.Write(append(binary.BigEndian.AppendUint32([]byte(magic), uint32(len(state))), state...))
	if err != nil {
		return err
	}
	var table []byte
	for _, part := range parts {
		kind, err := s.Catalog.App(part.App)
		if err != nil {
			return err
		}
		from := out.size
		if err := part.Write(ctx, out); err != nil {
			return err
		}
		table = append(append(table, byte(len(part.App))), part.App...)
		table = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(table, kind.Format), uint64(out.size-from))
	}
	if _, err = out.Write(binary.BigEndian.AppendUint32(table, uint32(len(table)))); err != nil {
		return err
	}
	if _, err = out.Write(out.sum.Sum(nil)); err != nil {
		return err
	}
	return out.buf.Flush()
}

// A sumWriter computes the checksum of its output.
type sumWriter struct {
	buf  *bufio.Writer
	sum  hash.Hash
	size int64
	told func(size uint64) // may be nil
}

func (w *sumWriter) Write(p []byte) (int, error) {
	n, err := w.buf.Write(p)
	w.sum.Write(p[:n])
	if w.size += int64(n); w.told != nil {
		w.told(uint64(w.size))
	}
	return n, err
}

// CreateFile writes a snapshot to a file that does not exist yet (invariant 1). Errors: as of
// Write; ErrExists.
func (s Source) CreateFile(ctx context.Context, path string) (Info, error) {
	if _, err := os.Lstat(path); err == nil {
		return Info{}, fmt.Errorf("%s %w", path, ErrExists)
	}
	return s.create(ctx, filepath.Dir(path), func(Info) string { return filepath.Base(path) })
}

// partSuffix ends the names of files that are being written.
const partSuffix = ".part"

// create writes a snapshot into dir. name returns the final name of the file.
func (s Source) create(ctx context.Context, dir string, name func(Info) string) (c Info, err error) {
	f, err := os.CreateTemp(dir, "making-*"+partSuffix)
	if err != nil {
		return c, fmt.Errorf("%w a snapshot: %w", home.ErrCannotCreate, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("make a snapshot: %w", err), ignoreMissing(os.Remove(f.Name())))
		}
	}()
	c, err = s.write(ctx, consensus.NewBulkFile(f))
	if err == nil {
		err = f.Chmod(0o644)
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return c, err
	}
	if err = os.Rename(f.Name(), filepath.Join(dir, name(c))); err != nil {
		return c, err
	}
	return c, consensus.SyncDir(vfs.Default, dir)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// A File is an open snapshot with a correct checksum and readable headers. Its content is not
// verified yet. The caller must close it.
type File struct {
	Info
	State consensus.LogState // of the log at LSN

	file  *os.File
	parts map[string]extent // by application
}

// An extent is the position of a part in the file, with the version of its format.
type extent struct {
	at, size int64
	format   uint32
}

// OpenFile reads a whole file and checks its checksum and format. It calls progress with the number
// of bytes read. Errors: ErrBad, consensus.ErrVersion, and read errors.
func OpenFile(ctx context.Context, path string, progress func(done, total uint64)) (*File, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	f := &File{file: file}
	if err := f.open(ctx, progress); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), file.Close())
	}
	return f, nil
}

func (f *File) open(ctx context.Context, progress func(done, total uint64)) error {
	stat, err := f.file.Stat()
	if err != nil {
		return err
	}
	if f.Size = stat.Size(); f.Size < int64(lengthBytes+tableEnd) {
		return fmt.Errorf("%w: it has %d bytes", ErrBad, f.Size)
	}
	start := make([]byte, lengthBytes)
	if _, err := f.file.ReadAt(start, 0); err != nil {
		return err
	}
	var version uint32
	if _, err := fmt.Sscanf(string(start), magicPrefix+"%d\n", &version); err != nil {
		return fmt.Errorf("%w: it does not begin like a snapshot", ErrBad)
	}
	if err := errors.Join(consensus.CheckVersion("the snapshot", version, format), f.checkSum(ctx, progress)); err != nil {
		return err
	}
	n := int64(binary.BigEndian.Uint32(start[len(magic):]))
	if int64(lengthBytes)+n > f.Size-tableEnd {
		return fmt.Errorf("%w: the state of the log has %d bytes, the file %d", ErrBad, n, f.Size)
	}
	if err := f.locate(int64(lengthBytes) + n); err != nil {
		return err
	}
	return f.decode(n)
}

// tableEnd is the number of bytes after the table of parts: its length, and the checksum.
const tableEnd = 4 + sha256.Size

// locate reads the table of parts. at is the offset of the first part.
func (f *File) locate(at int64) error {
	var length [4]byte
	end := f.Size - tableEnd
	if _, err := f.file.ReadAt(length[:], end); err != nil {
		return err
	}
	size := int64(binary.BigEndian.Uint32(length[:]))
	if size > end-at {
		return fmt.Errorf("%w: the table has %d bytes, the file %d", ErrBad, size, f.Size)
	}
	table := make([]byte, size)
	if _, err := f.file.ReadAt(table, end-size); err != nil {
		return err
	}
	f.parts = make(map[string]extent)
	for len(table) > 0 {
		name := 1 + int(table[0])
		if len(table) < name+12 {
			return fmt.Errorf("%w: its table is incomplete", ErrBad)
		}
		part := extent{at, int64(binary.BigEndian.Uint64(table[name+4:])), binary.BigEndian.Uint32(table[name:])}
		if part.size < 0 || part.size > end-size-at {
			return fmt.Errorf("%w: the part of %q has %d bytes, the file %d", ErrBad, table[1:name], part.size, f.Size)
		}
		f.parts[string(table[1:name])] = part
		at, table = at+part.size, table[name+12:]
	}
	if at != end-size {
		return fmt.Errorf("%w: %d bytes belong to no application", ErrBad, end-size-at)
	}
	return nil
}

// checkSum reads the whole file and verifies its checksum.
func (f *File) checkSum(ctx context.Context, progress func(done, total uint64)) error {
	sum, buf := sha256.New(), make([]byte, 1<<20)
	end := f.Size - sha256.Size
	for at := int64(0); at < end; {
		if err := ctx.Err(); err != nil {
			return err
		}
		n, err := f.file.ReadAt(buf[:min(int64(len(buf)), end-at)], at)
		if err != nil {
			return err
		}
		sum.Write(buf[:n])
		at += int64(n)
		progress(uint64(at), uint64(end))
	}
	said := buf[:sha256.Size]
	if _, err := f.file.ReadAt(said, end); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if have := sum.Sum(nil); !bytes.Equal(have, said) {
		return fmt.Errorf("%w: its checksum is %x, but its content has %x: it is incomplete or damaged", ErrBad, said, have)
	}
	sum.Write(said)
	f.SHA256 = consensus.Digest(sum.Sum(nil))
	return nil
}

// decode reads the state of the log, which has n bytes.
func (f *File) decode(n int64) (err error) {
	state := make([]byte, n)
	if _, err := f.file.ReadAt(state, int64(lengthBytes)); err != nil {
		return err
	}
	if f.State, err = consensus.DecodeLogState(state); err != nil {
		return fmt.Errorf("%w: %w", ErrBad, err)
	}
	f.LSN = f.State.LSN
	return nil
}

// part returns a reader of an application's snapshot, which is empty if the file has none.
func (f *File) part(app string) *io.SectionReader {
	part := f.parts[app]
	return io.NewSectionReader(f.file, part.at, part.size)
}

// Close closes the file.
func (f *File) Close() error { return f.file.Close() }
