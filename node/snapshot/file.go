package snapshot

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/store"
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
	format      = 5
	magic       = magicPrefix + "5\n"
)

// lengthBytes is the number of bytes before the state of the log.
const lengthBytes = len(magic) + 4

// Info describes a snapshot file: the LSN of its last entry, its size, and its hash.
type Info = peer.SnapshotInfo

// Log returns the state of the log for a snapshot. *virtual.Log and *store.Store
// implement it.
type Log interface {
	Snapshot(ctx context.Context, lsn consensus.LSN) (store.LogState, error)
}

// Source makes snapshots from a log and its applications.
type Source struct {
	Log Log
	// Capture returns snapshots of applications at one LSN. No names mean all applications that run.
	Capture func(ctx context.Context, apps ...string) (consensus.LSN, []apply.Part, error)
	// Prove returns the members' signatures of an attestation, as many as it can get. Key signs the file.
	// Both are nil in a network without members.
	Prove   func(context.Context, Attestation) []Signature
	Key     ed25519.PrivateKey
	Catalog specs.Catalog      // has the applications, with the versions of their formats
	Load    Loader             // for CreateFile; may be nil if no application has closed files
	Told    func(bytes uint64) // is called with the number of written bytes; may be nil

	exists func(consensus.LSN, []string) bool // such a snapshot; write then returns errUnchanged
}

// write writes a snapshot of applications, which continue meanwhile. Errors: errEmpty;
// apply.ErrLogBehind if the applications are ahead of the log; consensus.ErrTrimmed if the log has
// trimmed entries that the snapshot needs; apps.ErrStopped if an application has stopped.
func (s Source) write(ctx context.Context, w io.Writer, apps ...string) (Info, error) {
	lsn, parts, err := s.Capture(ctx, apps...)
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
	apps = nil
	for _, part := range parts {
		apps = append(apps, part.App)
	}
	if s.exists != nil && s.exists(lsn, apps) {
		return Info{}, errUnchanged
	}
	state, err := s.Log.Snapshot(ctx, lsn)
	if errors.Is(err, consensus.ErrUnwritten) {
		err = fmt.Errorf("%w: %w", apply.ErrLogBehind, err)
	}
	if err != nil {
		return Info{}, err
	}
	out := newSumWriter(w, s.Told)
	if err := s.writeParts(ctx, out, state, parts); err != nil {
		return Info{}, err
	}
	return Info{LSN: lsn, Size: out.size, SHA256: consensus.Digest(out.sum.Sum(nil)), Apps: strings.Join(apps, ",")}, nil
}

// A table describes the parts of a file, in their order.
type table struct {
	Parts         []part
	LogSignatures []Signature // of the log's state
	Maker         Signature   // of the SHA-256 of all bytes before the table
}

type part struct {
	App        string
	Format     uint32
	Size       int64
	StateHash  consensus.Digest `json:"Fingerprint"`
	Signatures []Signature
	// The last ListSize bytes of the part list its closed files.
	ListSize       int64            `json:",omitzero"`
	ListSHA256     consensus.Digest `json:",omitzero"`
	ListSignatures []Signature      `json:",omitzero"` // of File.ListAttestation

	at int64 // offset in the file
}

func (s Source) writeParts(ctx context.Context, out *sumWriter, state store.LogState, parts []apply.Part) error {
	t := table{Parts: make([]part, len(parts))}
	// Members forget old state hashes, so they are asked while the file is written.
	var proving sync.WaitGroup
	defer proving.Wait()
	if s.Prove != nil {
		proving.Go(func() { t.LogSignatures = s.Prove(ctx, attestationOf(state, consensus.AppLog, state.StateHash())) })
		for i, p := range parts {
			proving.Go(func() {
				t.Parts[i].Signatures = s.Prove(ctx, attestationOf(state, apply.StateName(state.Segments, p.App), p.StateHash))
			})
		}
	}
	encoded := state.Encode()
	if _, err := out.Write(append(binary.BigEndian.AppendUint32([]byte(magic), uint32(len(encoded))), encoded...)); err != nil {
		return err
	}
	for i, p := range parts {
		kind, err := s.Catalog.App(p.App)
		if err != nil {
			return err
		}
		from, listed := out.size, &t.Parts[i]
		if err := p.Write(ctx, out); err != nil {
			return fmt.Errorf("application %s: %w", p.App, err)
		}
		if a, needed := listAttestation(state, kind, listOf(p.Snapshot)); needed && s.Prove != nil {
			proving.Go(func() { listed.ListSignatures = s.Prove(ctx, a) })
		}
		if list := encodeList(listOf(p.Snapshot)); list != nil {
			listed.ListSize, listed.ListSHA256 = int64(len(list)), sha256.Sum256(list)
			if _, err := out.Write(list); err != nil {
				return err
			}
		}
		listed.App, listed.Format, listed.Size, listed.StateHash = p.App, kind.Format, out.size-from, p.StateHash
	}
	if proving.Wait(); s.Key != nil {
		t.Maker = attestationOf(state, fileState, consensus.Digest(out.sum.Sum(nil))).Sign(s.Key)
	}
	text, _ := json.Marshal(t) // never fails for these types
	if _, err := out.Write(binary.BigEndian.AppendUint32(text, uint32(len(text)))); err != nil {
		return err
	}
	if _, err := out.Write(out.sum.Sum(nil)); err != nil {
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

func newSumWriter(w io.Writer, told func(size uint64)) *sumWriter {
	return &sumWriter{buf: bufio.NewWriterSize(w, 1<<18), sum: sha256.New(), told: told}
}

func (w *sumWriter) Write(p []byte) (int, error) {
	n, err := w.buf.Write(p)
	w.sum.Write(p[:n])
	if w.size += int64(n); w.told != nil {
		w.told(uint64(w.size))
	}
	return n, err
}

// CreateFile writes a snapshot with its closed files (BundleFile) to a file that does not exist yet
// (invariant 1). Errors: as of Write and Load; ErrExists.
func (s Source) CreateFile(ctx context.Context, path string) (Info, error) {
	if _, err := os.Lstat(path); err == nil {
		return Info{}, fmt.Errorf("%s %w", path, ErrExists)
	}
	thin := path + partSuffix
	defer Remove(thin) //nolint:errcheck // its name says that it is of no use
	if _, err := s.create(ctx, filepath.Dir(path), func(Info) string { return filepath.Base(thin) }); err != nil {
		return Info{}, err
	}
	return BundleFile(ctx, thin, path, true, s.Load, s.Told)
}

// partSuffix ends the names of files that are being written.
const partSuffix = ".part"

// create writes a snapshot into dir. name returns the final name of the file.
func (s Source) create(ctx context.Context, dir string, name func(Info) string, apps ...string) (c Info, err error) {
	f, err := os.CreateTemp(dir, "making-*"+partSuffix) // mode 0600, because a snapshot has all data
	if err != nil {
		return c, fmt.Errorf("%w a snapshot: %w", home.ErrCannotCreate, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("make a snapshot: %w", err), ignoreMissing(os.Remove(f.Name())))
		}
	}()
	c, err = s.write(ctx, disk.NewBulkFile(f), apps...)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return c, err
	}
	if err = os.Rename(f.Name(), filepath.Join(dir, name(c))); err != nil {
		return c, err
	}
	return c, disk.SyncDir(vfs.Default, dir)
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
	State store.LogState            // of the log at LSN
	Files map[string]filestore.List // the closed files that it names, by application

	outer   *os.File
	members bundle            // of outer
	file    *io.SectionReader // the member with the snapshot
	table   table
	parts   map[string]part  // by application
	tableAt int64            // offset of the table
	content consensus.Digest // SHA-256 of the bytes before the table
}

// OpenFile reads a whole file and checks its checksum and format. It calls progress with the number
// of bytes read. Errors: ErrBad, consensus.ErrVersion, and read errors.
func OpenFile(ctx context.Context, path string, progress func(done, total uint64)) (*File, error) {
	return openFile(ctx, path, single, progress)
}

func openFile(ctx context.Context, path string, split func(*os.File) (bundle, error), progress func(done, total uint64)) (*File, error) {
	outer, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	members, err := split(outer)
	f := &File{outer: outer, members: members, file: members[bundled]}
	if err == nil {
		err = f.open(ctx, progress)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", path, err), outer.Close())
	}
	return f, nil
}

func (f *File) open(ctx context.Context, progress func(done, total uint64)) error {
	n, err := f.readHead()
	if errors.Is(err, ErrBad) && n >= 0 {
		return cmp.Or(f.checkSum(ctx, progress), err) // damage is the likelier cause
	}
	if err == nil {
		err = f.checkSum(ctx, progress)
	}
	if err != nil {
		return err
	}
	return f.decode(n)
}

// maxStateBytes bounds the state of the log, and maxTableBytes the table, because both are read into
// memory.
const (
	maxStateBytes = 1 << 28
	maxTableBytes = 1 << 24
)

// readHead reads the version and the table. It returns the length of the log's state, or -1 if the
// file is no snapshot.
func (f *File) readHead() (stateBytes int64, err error) {
	if f.Size = f.file.Size(); f.Size < int64(lengthBytes+tableEnd) {
		return -1, fmt.Errorf("%w: it has %d bytes", ErrBad, f.Size)
	}
	start := make([]byte, lengthBytes)
	if _, err := f.file.ReadAt(start, 0); err != nil {
		return -1, err
	}
	var version uint32
	if _, err := fmt.Sscanf(string(start), magicPrefix+"%d\n", &version); err != nil {
		return -1, fmt.Errorf("%w: it does not begin like a snapshot", ErrBad)
	}
	if err := consensus.CheckVersion("the snapshot", version, format); err != nil {
		return -1, err
	}
	n := int64(binary.BigEndian.Uint32(start[len(magic):]))
	if int64(lengthBytes)+n > f.Size-tableEnd || n > maxStateBytes {
		return n, fmt.Errorf("%w: the state of the log has %d bytes, the file %d", ErrBad, n, f.Size)
	}
	return n, f.locate(int64(lengthBytes) + n)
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
	if size > min(end-at, maxTableBytes) {
		return fmt.Errorf("%w: the table has %d bytes, the file %d", ErrBad, size, f.Size)
	}
	f.tableAt, f.parts = end-size, make(map[string]part)
	if err := json.NewDecoder(io.NewSectionReader(f.file, f.tableAt, size)).Decode(&f.table); err != nil {
		return fmt.Errorf("%w: its table: %w", ErrBad, err)
	}
	var apps []string
	for _, p := range f.table.Parts {
		if _, twice := f.parts[p.App]; twice || p.App == consensus.AppLog || p.Size < 0 || p.Size > f.tableAt-at {
			return fmt.Errorf("%w: the part of %.32q has %d bytes, the file %d", ErrBad, p.App, p.Size, f.Size)
		}
		p.at = at
		f.parts[p.App], at, apps = p, at+p.Size, append(apps, p.App)
	}
	if f.Apps = strings.Join(apps, ","); at != end-size {
		return fmt.Errorf("%w: %d bytes belong to no application", ErrBad, end-size-at)
	}
	return f.readLists()
}

// checkSum reads the whole file and verifies its checksum.
func (f *File) checkSum(ctx context.Context, progress func(done, total uint64)) error {
	sum, buf := sha256.New(), make([]byte, 1<<20)
	end := f.Size - sha256.Size
	for at := int64(0); at < end; {
		if err := ctx.Err(); err != nil {
			return err
		}
		until := end
		if at < f.tableAt {
			until = f.tableAt
		}
		n, err := f.file.ReadAt(buf[:min(int64(len(buf)), until-at)], at)
		if err != nil {
			return err
		}
		sum.Write(buf[:n])
		if at += int64(n); at == f.tableAt {
			f.content = consensus.Digest(sum.Sum(nil))
		}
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
	if f.State, err = store.DecodeLogState(state); err != nil {
		return fmt.Errorf("%w: %w", ErrBad, err)
	}
	f.LSN = f.State.LSN
	return nil
}

// part returns a reader of an application's snapshot, which is empty if the file has none.
func (f *File) part(app string) *io.SectionReader {
	part := f.parts[app]
	return io.NewSectionReader(f.file, part.at, part.Size-part.ListSize)
}

// ReadAt reads the bytes of the file, as an io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.file.ReadAt(p, offset) }

// Close closes the file.
func (f *File) Close() error { return f.outer.Close() }

// Keep moves the file into the directory of a Manager, which finds it when it is opened.
func (f *File) Keep(dir string) error {
	return errors.Join(os.MkdirAll(dir, 0o700), os.Rename(f.outer.Name(), filepath.Join(dir, fileName(f.Info))), disk.SyncDir(vfs.Default, dir))
}
