package postgres

import (
	"archive/tar"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/klauspost/compress/zstd"

	"ledgerd/apps/postgres/process"
	"ledgerd/apps/postgres/sums"
	"ledgerd/consensus/disk"
)

// The names in the home of a server. The server may run as another user and may be hostile, so the
// node touches its files only through an os.Root.
const (
	dataDir   = "data"     // PGDATA
	newDir    = "data.new" // becomes dataDir when it is complete
	oldDir    = "data.old" // the former dataDir, until it is deleted
	stageDir  = "staged"   // of replaceFile
	probeFile = "probe"    // of awaitDisk

	markerFile = "ledgerd.term" // in a data directory
)

// A writerMarker says that a writer has used a data directory (invariant 7). The directory then has all WAL
// that the log had in that term.
type writerMarker struct {
	Term  uint64 // 0: the directory is a standby's
	Clean bool   // the server has shut down, and the log has all its WAL
	Sum   uint32 // of the fields above; 0 in a marker of version 1.0
}

func (m writerMarker) sum() uint32 { return crc32.ChecksumIEEE(fmt.Append(nil, m.Term, m.Clean)) }

func readMarker(home *os.Root) (m writerMarker, err error) {
	text, err := process.ReadFile(home, path.Join(dataDir, markerFile), 1<<10)
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	} else if err != nil {
		return m, err
	}
	if json.Unmarshal(text, &m) != nil || m.Sum != 0 && m.Sum != m.sum() {
		return m, fmt.Errorf("%w: %s has changed", sums.ErrDamaged, markerFile)
	}
	return m, nil
}

func (s *server) writeMarker(m writerMarker) error {
	m.Sum = m.sum()
	text, _ := json.Marshal(m) // never fails
	return s.replaceFile(markerFile, text)
}

// replaceFile writes a file in the data directory, completely or not at all. A missing parent appears with
// the file, because a server does not start with an empty slot.
func (s *server) replaceFile(name string, content []byte) error {
	// A base backup fails at a file that the server cannot read yet, so the new one begins outside.
	stage, name := path.Join(stageDir, rand.Text()), path.Join(dataDir, name)
	fresh := path.Join(stage, path.Base(name))
	err := errors.Join(s.home.MkdirAll(stage, 0o700), s.writeFile(fresh, string(content)), process.SyncFile(s.home, fresh))
	if !exists(s.home, path.Dir(name)) {
		fresh, name, err = stage, path.Dir(name), errors.Join(err, process.SyncFile(s.home, stage), s.home.Lchown(stage, s.uid, s.gid))
	}
	if err == nil {
		err = errors.Join(s.home.Rename(fresh, name), process.SyncFile(s.home, path.Dir(name)))
	}
	return errors.Join(err, s.home.RemoveAll(stage))
}

// removeMarker makes a standby's directory of a writer's. It also drops the writer's replication slot,
// which would keep all WAL.
func removeMarker(home *os.Root, dir string) error {
	return errors.Join(home.RemoveAll(path.Join(dir, "pg_replslot", slot)), home.RemoveAll(path.Join(dir, markerFile)), process.SyncFile(home, dir))
}

// finishCopy makes a standby's directory of newDir, which has files of another server. It removes the WAL
// files, so the server replays only what the log has. pg_rewind keeps those of the former timeline, and if
// the writer has recycled its own, a server would follow them beyond the fork.
func finishCopy(home *os.Root) error {
	wal := path.Join(newDir, "pg_wal")
	files, err := fs.Glob(home.FS(), path.Join(wal, strings.Repeat("[0-9A-F]", 24)))
	for _, name := range append(files, path.Join(newDir, sums.File)) {
		err = errors.Join(err, home.RemoveAll(name))
	}
	return errors.Join(err, process.SyncFile(home, wal), removeMarker(home, newDir))
}

func exists(home *os.Root, name string) bool {
	_, err := home.Lstat(name)
	return err == nil
}

// walk calls visit for each directory and regular file in dir, beginning with dir.
func walk(ctx context.Context, home *os.Root, dir string, visit func(name string, d fs.DirEntry) error) error {
	return fs.WalkDir(home.FS(), dir, func(name string, d fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err != nil || !d.IsDir() && !d.Type().IsRegular() {
			return err
		}
		return visit(name, d)
	})
}

// replaceData makes newDir the data directory.
func replaceData(home *os.Root) error {
	if err := home.RemoveAll(oldDir); err != nil {
		return err
	}
	if err := home.Rename(dataDir, oldDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := errors.Join(home.Rename(newDir, dataDir), process.SyncFile(home, ".")); err != nil {
		return err
	}
	return home.RemoveAll(oldDir)
}

// window bounds the memory of zstd. A larger one saves only 1 % of a new cluster's 4 MB.
const window = 1 << 20

func compress(w io.Writer) *zstd.Encoder {
	out, _ := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(window), zstd.WithEncoderConcurrency(1)) // valid options
	return out
}

func decompress(r io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(r, zstd.WithDecoderMaxWindow(window), zstd.WithDecoderConcurrency(1))
}

// extract makes newDir of a tar archive, and syncs it. It reads the archive to its end.
func extract(ctx context.Context, home *os.Root, archive io.Reader) error {
	if err := errors.Join(home.RemoveAll(newDir), home.Mkdir(newDir, 0o700)); err != nil {
		return err
	}
	dir, err := home.OpenRoot(newDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	for files := tar.NewReader(archive); err == nil; {
		var h *tar.Header
		if h, err = files.Next(); err == nil {
			err = errors.Join(ctx.Err(), extractFile(dir, h, files))
		}
	}
	if err != io.EOF { //nolint:errorlint // a wrapped EOF is a failure
		return fmt.Errorf("extract a data directory: %w", err)
	}
	if _, err := io.Copy(io.Discard, archive); err != nil {
		return err
	}
	if !exists(dir, "global/pg_control") {
		return errors.New("the archive has no data directory")
	}
	if exists(dir, "backup_label") { // a base backup, which continues with the log's WAL
		if err := finishCopy(home); err != nil {
			return err
		}
	}
	return walk(ctx, home, newDir, func(name string, _ fs.DirEntry) error { return process.SyncFile(home, name) })
}

func extractFile(dir *os.Root, h *tar.Header, content io.Reader) error {
	switch h.Typeflag {
	case tar.TypeDir:
		return dir.MkdirAll(path.Clean(h.Name), 0o700)
	case tar.TypeReg:
		f, err := dir.OpenFile(h.Name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(disk.NewBulkFile(f), content)
		return errors.Join(err, f.Close())
	}
	return fmt.Errorf("%.100q is neither a directory nor a regular file", h.Name)
}

// restoreDirectory makes the data directory of a tar archive.
func restoreDirectory(ctx context.Context, dir string, archive io.Reader) error {
	home, lock, err := lockHome(ctx, dir)
	if err != nil {
		return err
	}
	defer home.Close()
	defer lock.Close()
	if err := extract(ctx, home, archive); err != nil {
		return errors.Join(err, home.RemoveAll(newDir))
	}
	return replaceData(home)
}

// archiveStopped writes the data directory of a server that does not run, with its writer marker and
// its own WAL files.
func archiveStopped(ctx context.Context, dir string, w io.Writer) error {
	home, lock, err := lockHome(ctx, dir)
	if err != nil {
		return err
	}
	defer home.Close()
	defer lock.Close()
	out := compress(w)
	files := tar.NewWriter(out)
	err = walk(ctx, home, dataDir, func(name string, d fs.DirEntry) error {
		h := &tar.Header{Typeflag: tar.TypeDir, Name: "." + strings.TrimPrefix(name, dataDir), Mode: 0o700}
		if d.IsDir() {
			return files.WriteHeader(h)
		}
		f, err := home.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err == nil {
			h.Typeflag, h.Size = tar.TypeReg, info.Size()
			err = files.WriteHeader(h)
		}
		if err == nil {
			_, err = io.Copy(files, f)
		}
		return err
	})
	return errors.Join(err, files.Close(), out.Close())
}
