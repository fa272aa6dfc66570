package snapshot

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/node/home"
)

// This file has the closed files that a snapshot names instead of containing them (package filestore).

// maxListBytes bounds the list of one application, because it is read into memory.
const maxListBytes = 1 << 28

// listOf returns the closed files of an application or of its snapshot.
func listOf(state any) filestore.List {
	if lister, ok := state.(filestore.Lister); ok {
		return lister.Files()
	}
	return filestore.List{}
}

type listHeader struct {
	Next         int64
	Open, Closed uint32
}

// encodeList returns nothing for the zero list, so that version 1.0 reads the snapshot.
func encodeList(l filestore.List) (b []byte) {
	if header := (listHeader{l.Next, uint32(len(l.Open)), uint32(len(l.Closed))}); header != (listHeader{}) {
		for _, field := range []any{header, l.Open, l.Closed} {
			b, _ = binary.Append(b, binary.BigEndian, field) // never fails for these types
		}
	}
	return b
}

func decodeList(b []byte) (l filestore.List, ok bool) {
	var header listHeader
	r := bytes.NewReader(b)
	if binary.Read(r, binary.BigEndian, &header) != nil || int64(r.Len()) != 8*int64(header.Open)+int64(binary.Size(filestore.File{}))*int64(header.Closed) {
		return l, false
	}
	l = filestore.List{Closed: make([]filestore.File, header.Closed), Open: make([]int64, header.Open), Next: header.Next}
	err := errors.Join(binary.Read(r, binary.BigEndian, l.Open), binary.Read(r, binary.BigEndian, l.Closed))
	return l, err == nil && slices.IsSorted(l.Open) && slices.IsSortedFunc(l.Closed, func(a, b filestore.File) int { return cmp.Compare(a.ID, b.ID) })
}

func sameFiles(a, b filestore.List) bool {
	return a.Next == b.Next && slices.Equal(a.Open, b.Open) && slices.EqualFunc(a.Closed, b.Closed, func(x, y filestore.File) bool { return x.Name == y.Name })
}

// readLists sets f.Files. Each list has a checksum of its own, so the rest of the file need not be read.
func (f *File) readLists() error {
	f.Files = make(map[string]filestore.List)
	for app, p := range f.parts {
		if p.ListSize == 0 {
			continue
		} else if p.ListSize < 0 || p.ListSize > min(p.Size, maxListBytes) {
			return fmt.Errorf("%w: the list of the files of %.32q has %d bytes", ErrBad, app, p.ListSize)
		}
		b := make([]byte, p.ListSize)
		if _, err := f.file.ReadAt(b, p.at+p.Size-p.ListSize); err != nil {
			return err
		}
		list, ok := decodeList(b)
		if f.Files[app] = list; !ok || sha256.Sum256(b) != p.ListSHA256 {
			return fmt.Errorf("%w: the list of the files of %.32q is damaged", ErrBad, app)
		}
	}
	return nil
}

// Unnamed calls remove for each of an application's closed files that no kept snapshot names. The application
// has retired them, so no later snapshot does. Unnamed waits while a snapshot is made.
func (m *Manager) Unnamed(ctx context.Context, app string, retired []filestore.Name, remove func(filestore.Name) error) error {
	select {
	case m.making <- struct{}{}:
		<-m.making
	case <-ctx.Done():
		return ctx.Err()
	}
	named := make(map[filestore.Name]bool)
	m.mu.Lock()
	for _, kept := range m.mu.files {
		kept.retired[app] = 0
		for _, name := range retired {
			if f, found := kept.lists[app].Find(name); found {
				named[name], kept.retired[app] = true, kept.retired[app]+f.Size
			}
		}
	}
	m.mu.Unlock()
	for _, name := range slices.DeleteFunc(retired, func(name filestore.Name) bool { return named[name] }) {
		if err := remove(name); err != nil {
			return err
		}
	}
	return nil
}

// keptFiles are the closed files of a kept snapshot, by application.
type keptFiles struct {
	lists   map[string]filestore.List
	retired map[string]int64 // bytes on the disk, as of the last call of Unnamed
}

// Release replaces each snapshot that keeps more bytes of retired files on the disk than limit, and than its own
// size. So a deletion frees the disk even if nothing else causes a snapshot. Errors: as of Make.
func (m *Manager) Release(ctx context.Context, limit int64) error {
	for _, old := range slices.Backward(m.List()) {
		var retired int64
		m.mu.Lock()
		for _, size := range m.mu.files[old].retired {
			retired += size
		}
		m.mu.Unlock()
		if retired <= max(limit, old.Size) {
			continue
		}
		apps := m.usableIn(old)
		if m.Newest(apps...) <= old.LSN {
			if _, err := m.Make(ctx, apps...); err != nil {
				return err
			}
		}
		if m.Newest(apps...) > old.LSN {
			m.Discard(old)
		}
	}
	return nil
}

// ClosedBytes returns the size of the closed files that a kept snapshot names.
func (m *Manager) ClosedBytes(i Info) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return closedBytes(m.mu.files[i].lists)
}

func closedBytes(lists map[string]filestore.List) (size int64) {
	for _, list := range lists {
		for _, f := range list.Closed {
			size += max(f.Size, 1)
		}
	}
	return size
}

// bundled is the name of the first member of a bundle.
const bundled = "ledgerd.snapshot"

// A Loader returns the verified content of a closed file.
type Loader func(ctx context.Context, app string, f filestore.File) ([]byte, error)

// BundleFile writes the snapshot at the path from to the path to, together with the closed files that it names,
// apart from the pruned ones. If it names none, the result is the snapshot itself, which is renamed if move is
// set. The Info describes the result. written may be nil. Errors: as of OpenFile and load.
func BundleFile(ctx context.Context, from, to string, move bool, load Loader, written func(bytes uint64)) (Info, error) {
	f, err := OpenFile(ctx, from, func(uint64, uint64) {})
	if err != nil {
		return Info{}, err
	}
	defer f.Close()
	info, plain := f.Info, closedBytes(f.Files) == 0
	if plain && move {
		return info, errors.Join(os.Rename(from, to), disk.SyncDir(vfs.Default, filepath.Dir(to)))
	}
	err = home.WriteFileWith(to, 0o600, func(w io.Writer) error {
		if plain {
			_, err := io.Copy(w, f.outer)
			return err
		}
		out := newSumWriter(w, written)
		err := cmp.Or(f.writeBundle(ctx, out, load), out.buf.Flush())
		info.Size, info.SHA256 = out.size, consensus.Digest(out.sum.Sum(nil))
		return err
	})
	return info, err
}

func (f *File) writeBundle(ctx context.Context, w io.Writer, load Loader) error {
	out := tar.NewWriter(w)
	add := func(name string, content io.Reader, size int64) error {
		if err := out.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600, Format: tar.FormatGNU}); err != nil {
			return err
		}
		_, err := io.Copy(out, content)
		return cmp.Or(err, ctx.Err())
	}
	if err := add(bundled, io.NewSectionReader(f, 0, f.Size), f.Size); err != nil {
		return err
	}
	for _, p := range f.table.Parts {
		for _, file := range f.Files[p.App].Closed {
			if file.Tier == filestore.Pruned {
				continue
			}
			data, err := load(ctx, p.App, file)
			if err == nil {
				err = add(path.Join("files", p.App, file.String()), bytes.NewReader(data), int64(len(data)))
			}
			if err != nil {
				return fmt.Errorf("application %s: %w", p.App, err)
			}
		}
	}
	return out.Close()
}

// A bundle has the members of a tar file by their names.
type bundle map[string]*io.SectionReader

// single returns a file as the only member of a bundle.
func single(file *os.File) (bundle, error) {
	stat, err := file.Stat()
	if err != nil {
		return nil, err
	}
	return bundle{bundled: io.NewSectionReader(file, 0, stat.Size())}, nil
}

// openBundle returns the members of a bundle, or else is single.
func openBundle(file *os.File) (bundle, error) {
	plain, err := single(file)
	if err != nil {
		return nil, err
	}
	whole, members := plain[bundled], make(bundle)
	for in := tar.NewReader(whole); ; {
		switch header, err := in.Next(); {
		case len(members) == 0 && (err != nil || header.Name != bundled):
			return plain, nil
		case errors.Is(err, io.EOF):
			return members, nil
		case err != nil:
			return nil, fmt.Errorf("%w: it is incomplete or damaged: %v", ErrBad, err)
		default:
			at, _ := whole.Seek(0, io.SeekCurrent) // never fails
			members[header.Name] = io.NewSectionReader(file, at, header.Size)
		}
	}
}

// OpenBundle is OpenFile for the output of BundleFile.
func OpenBundle(ctx context.Context, path string, progress func(done, total uint64)) (*File, error) {
	return openFile(ctx, path, openBundle, progress)
}

// Bundled returns the unverified content of a closed file in a bundle. It returns nil if the file is no bundle,
// or if its maker had pruned the closed file. Errors: ErrBad, and read errors.
func (f *File) Bundled(app string, name filestore.Name) ([]byte, error) {
	if member := f.members[path.Join("files", app, name.String())]; member != nil {
		return io.ReadAll(io.NewSectionReader(member, 0, filestore.MaxBytes+1))
	}
	_, at, _ := f.file.Outer()
	if listed, _ := f.Files[app].Find(name); at > 0 && listed.Tier != filestore.Pruned {
		return nil, fmt.Errorf("%w: it lacks the file %v of %s", ErrBad, name, app)
	}
	return nil, nil
}
